//! The format `domu-backup 2`, in which backups are stored in restic. It has the file `contents`, and a file
//! `volumeN/FOLDER/NUMBER.HASH` for each MiB of a volume, called a piece.
//!
//! This makes backups incremental: restic does not read a file that its previous snapshot has under the same name, and
//! here the same name means the same bytes.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::ensure;

use crate::contents::Contents;
use crate::{PIECE, Take, fill, not_whole, number_at, spans};

pub(crate) const VERSION: u8 = 2;
/// The name of the file that has the [`Index`].
pub const INDEX: &str = "contents";
/// How many pieces one folder has.
pub const PER_FOLDER: usize = 256;

/// The first bytes of a piece's BLAKE3.
pub type Hash = [u8; 20];
/// Stands for a hash that is lost. The piece is found by its number alone.
pub const UNKNOWN: Hash = [0; 20];

#[must_use]
pub fn hash(piece: &[u8]) -> Hash {
    let mut hash = Hash::default();
    blake3::Hasher::new().update(piece).finalize_xof().fill(&mut hash);
    hash
}

/// Stands for the hash of a piece that has not been hashed. It makes a name that no other backup has.
#[must_use]
pub fn unhashed(serial: u32) -> Hash {
    let mut hash = Hash::default();
    hash[16..].copy_from_slice(&serial.to_be_bytes());
    hash
}

/// Any bytes match a hash that is [`UNKNOWN`] or [`unhashed`].
#[must_use]
pub fn matches(piece: &[u8], wanted: &Hash) -> bool {
    wanted[..16] == [0; 16] || hash(piece) == *wanted
}

/// The name of the folder of the volume with this index.
#[must_use]
pub fn volume_name(volume: usize) -> String {
    format!("volume{volume}")
}

/// The numbers in names have a fixed width, because restic sorts by name.
pub(crate) fn folder_name(folder: usize) -> String {
    format!("{folder:07}")
}

pub(crate) fn file_name(number: usize, hash: &Hash) -> String {
    let mut name = format!("{number:09}.");
    name.extend(hash.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|it| char::from_digit(it.into(), 16)));
    name
}

/// The piece with this number in its `folder`, whatever its hash is.
pub(crate) fn find(folder: &Path, number: usize) -> io::Result<PathBuf> {
    let any = folder.join(file_name(number, &UNKNOWN));
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.file_stem() == any.file_stem() {
            return Ok(path);
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// The hash in the name of a piece.
pub(crate) fn hash_in(path: &Path) -> Option<Hash> {
    let pairs = path.extension()?.as_encoded_bytes().chunks(2);
    let bytes = pairs.map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok());
    bytes.collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// The file `contents`: the table of contents, and then the hashes of each volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Index {
    pub contents: Contents,
    pub hashes: Vec<Vec<Hash>>,
}

impl Index {
    /// What stands in front of the hashes.
    pub(crate) fn head(&self) -> anyhow::Result<Vec<u8>> {
        self.contents.encode(VERSION)
    }

    /// # Errors
    /// [`nines_cli::No`] says what is damaged.
    pub fn read(input: &mut dyn Read) -> anyhow::Result<Self> {
        let mut input = io::BufReader::new(input);
        let (contents, _) = Contents::read(&mut input, VERSION)?;
        let mut hashes = Vec::new();
        for saved in &contents.volumes {
            let mut of_volume = Vec::new();
            for _ in spans(saved.bytes) {
                let mut hash = Hash::default();
                fill(&mut input, &mut hash, &"its list of checksums")?;
                of_volume.push(hash);
            }
            hashes.push(of_volume);
        }
        Ok(Self { contents, hashes })
    }

    pub(crate) fn wrong_piece(&self, volume: usize, number: usize) -> anyhow::Error {
        not_whole(format_args!(
            "MiB {number} of {} is missing or damaged",
            self.contents.volumes[volume].source_volume()
        ))
    }

    /// Reads a volume from the tar archive of its folder. `take` gets only pieces that are right.
    ///
    /// # Errors
    /// [`nines_cli::No`] names a piece that is missing or wrong.
    pub fn read_volume(&self, volume: usize, archive: &mut dyn Read, take: Take<'_>) -> anyhow::Result<()> {
        let saved = &self.contents.volumes[volume];
        let mut archive = tar::Archive::new(archive);
        let mut piece = vec![0; PIECE];
        let is_file = |entry: &tar::Entry<'_, _>| entry.header().entry_type().is_file();
        // Without `raw`, extended headers of any size would be read into memory.
        let mut files = archive.entries()?.raw(true).filter(|entry| entry.as_ref().map_or(true, is_file));
        for ((offset, length), wanted) in spans(saved.bytes).zip(&self.hashes[volume]) {
            let wrong = || self.wrong_piece(volume, number_at(offset));
            let mut file = files.next().ok_or_else(wrong)??;
            fill(&mut file, &mut piece[..length], saved.source_volume())?;
            ensure!(matches(&piece[..length], wanted), wrong());
            take(offset, &piece[..length])?;
        }
        Ok(())
    }
}

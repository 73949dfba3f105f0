//! Reads any bytes of a volume from its pieces in a mounted backup, for `domu-restore --extract`.
//!
//! restic checks each blob, but `restic repair snapshots` cuts a lost one out of its file, and the rest moves up. So each
//! piece is read whole, and compared with the hash in its name.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::pieces::{PER_FOLDER, find, folder_name, hash_in, matches};
use crate::{PIECE, length_at, number_at, offset_of};

/// Reads `range` of a volume from its pieces in `folder`. `bytes` is the volume's size.
///
/// # Errors
/// A piece cannot be read, or is missing or wrong.
pub fn read(folder: &Path, bytes: u64, range: Range<u64>) -> anyhow::Result<Vec<u8>> {
    ensure!(range.start < range.end && range.end <= bytes, "cannot read beyond the end of the volume");
    let first = number_at(range.start);
    let mut pieces = Vec::new();
    for number in first..=number_at(range.end - 1) {
        let piece = match checked_piece(folder, number, length_at(bytes, offset_of(number))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => read.with_context(|| format!("restic cannot read MiB {number}"))?,
        };
        pieces.extend(piece.with_context(|| format!("MiB {number} is missing or damaged"))?);
    }
    pieces.truncate(usize::try_from(range.end - offset_of(first))?);
    Ok(pieces.split_off(usize::try_from(range.start - offset_of(first))?))
}

/// Reads the piece with this number. `None`: its length or its hash is wrong.
fn checked_piece(volume: &Path, number: usize, length: usize) -> io::Result<Option<Vec<u8>>> {
    let path = find(&volume.join(folder_name(number / PER_FOLDER)), number)?;
    let mut piece = Vec::with_capacity(PIECE);
    File::open(&path)?.take(PIECE as u64 + 1).read_to_end(&mut piece)?;
    let is_right = piece.len() == length && hash_in(&path).is_some_and(|hash| matches(&piece, &hash));
    Ok(is_right.then_some(piece))
}

#[test]
fn a_range_has_the_right_bytes_or_none() {
    use crate::pieces::{file_name, hash, unhashed};
    let volume = tempfile::tempdir().unwrap();
    let data = (0..=250).cycle().take(4 * PIECE + 512).collect::<Vec<_>>();
    let folder = volume.path().join(folder_name(0));
    std::fs::create_dir(&folder).unwrap();
    let right: Vec<_> = data.chunks(PIECE).collect();
    let store = |number, name, piece: &[u8]| std::fs::write(folder.join(file_name(number, &name)), piece).unwrap();
    let at = |start: usize, end: usize| read(volume.path(), data.len() as u64, start as u64..end as u64).ok();
    store(0, hash(right[0]), right[0]);
    store(1, unhashed(7), right[1]);
    assert_eq!(at(PIECE - 3, PIECE + 5).unwrap(), data[PIECE - 3..PIECE + 5]);
    assert_eq!(at(4 * PIECE, data.len()), None);
    store(2, hash(right[2]), right[3]);
    store(3, unhashed(7), &right[3][1..]);
    store(4, hash(right[4]), right[4]);
    assert_eq!([at(PIECE, 2 * PIECE + 1), at(3 * PIECE, 3 * PIECE + 1), at(4 * PIECE, 5 * PIECE)], [None, None, None]);
    assert_eq!(at(4 * PIECE, data.len()).unwrap(), right[4]);
}

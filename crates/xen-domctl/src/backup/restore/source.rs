//! Reads a backup for domu-restore, from a file, a pipe or restic. It hides the difference between the two formats: a
//! stream, which has whole volumes one after the other, and pieces in restic, which can be fetched one by one.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use backup_store::catalog::Stored;
use backup_store::contents::Contents;
use backup_store::fetch::Fetch;
use backup_store::mount::NoMount;
use backup_store::pieces::{Hash, INDEX, Index, hash, volume_name};
use backup_store::remains::{self, Gap};
use backup_store::restic::{Restic, is_readable};
use backup_store::{PIECE, Take, WATCH_INTERVAL, number_at, offset_of, stream};
use nines_cli::{No, log};
use nines_proto::records::Volume;
use nix::fcntl::OFlag;

use super::lost::Lost;
use crate::backup::undo::Step;
use crate::backup::work::{self, Work};

const SALVAGE_HINT: &str = "domu-restore --salvage goes on after damage, and lists what is lost";

/// The numbers of the pieces to read, in ascending order. `None`: the backup is a stream, which is read whole.
pub type Wanted = Option<Vec<usize>>;

/// Where the backup is stored.
#[derive(Clone, Copy)]
pub enum Place<'a> {
    /// `-` is standard input.
    File(&'a Path),
    Restic(&'a Restic<'a>, &'a Stored),
}

/// How the backup's volumes are read.
enum Data<'a> {
    /// With the index of the volume that comes next.
    Stream(Box<dyn Read + 'a>, usize),
    Pieces(&'a Restic<'a>, &'a Stored),
}

/// An open backup.
pub struct Source<'a> {
    work: &'a Work<'a>,
    pub place: Place<'a>,
    /// Its name in messages.
    pub label: String,
    /// The table of contents, and the hashes of the pieces.
    index: Index,
    /// Where the first volume of a stream begins.
    pub start: u64,
    data: Data<'a>,
    /// `--salvage`: damage is no error, and is noted in `lost` instead.
    salvages: bool,
    /// The damage that was found, by the index of its volume.
    pub lost: BTreeMap<usize, Lost>,
    /// The part of the backup's own index that is lost, if any.
    pub gap: Option<Gap>,
    /// `restic mount` has worked at least once.
    has_mounted: Cell<bool>,
}

impl<'a> Source<'a> {
    pub fn open(work: &'a Work<'a>, place: Place<'a>, label: &str, salvages: bool) -> anyhow::Result<Self> {
        let mut gap = None;
        let mut open = || {
            let mut input: Box<dyn Read> = match place {
                Place::Restic(restic, stored) if stored.guest().is_some() => {
                    let (index, found_gap) = read_index(work, restic, stored, salvages)?;
                    gap = found_gap;
                    return Ok((index, 0, Data::Pieces(restic, stored)));
                }
                Place::Restic(restic, stored) => Box::new(restic.dump(&stored.id, &stream_name(stored))?),
                Place::File(path) => Box::new(Watched::open(work, path)?),
            };
            let (contents, start) = Contents::read(&mut input, stream::VERSION)?;
            anyhow::Ok((Index { contents, hashes: Vec::new() }, start, Data::Stream(input, 0)))
        };
        let opened = match place {
            Place::Restic(restic, stored) if stored.guest().is_none() => restic.retry_uncached(open),
            _ => open(),
        };
        let (index, start, data) = opened.with_context(|| label.to_owned())?;
        Ok(Self {
            work,
            place,
            label: label.into(),
            index,
            start,
            data,
            salvages,
            lost: BTreeMap::new(),
            gap,
            has_mounted: gap.is_some().into(),
        })
    }

    pub fn contents(&self) -> &Contents {
        &self.index.contents
    }

    /// Whether no damage has been met so far.
    pub fn is_whole(&self) -> bool {
        self.lost.is_empty() && self.gap.is_none()
    }

    /// The hash of each piece of a volume. A stream has none.
    pub fn hashes(&self, volume: usize) -> Option<&[Hash]> {
        self.index.hashes.get(volume).map(Vec::as_slice)
    }

    /// The numbers of all pieces of a volume.
    pub fn all(&self, volume: usize) -> Wanted {
        self.hashes(volume).map(|hashes| (0..hashes.len()).collect())
    }

    /// Lets the volumes be read again from the first one.
    pub fn rewind(&mut self) -> anyhow::Result<()> {
        if matches!(self.data, Data::Stream(..)) {
            let again = Self::open(self.work, self.place, &self.label, self.salvages)?;
            ensure!(again.index == self.index, "{}: has been replaced during the restore", self.label);
            self.data = again.data;
        }
        Ok(())
    }

    /// Reads the `wanted` pieces of a volume, only to verify them.
    pub fn check(&mut self, volume: usize, wanted: &Wanted) -> anyhow::Result<()> {
        self.read(volume, wanted, &mut |_, _| Ok(()))
    }

    /// Writes a volume of the backup to each of `targets`, which are erased. Blank pieces are left out.
    pub fn fill(&mut self, volume: usize, targets: &[Volume]) -> anyhow::Result<()> {
        let zeros = vec![0; PIECE];
        let blank = hash(&zeros);
        let wanted = self.hashes(volume).map(|hashes| (0..hashes.len()).filter(|at| hashes[*at] != blank).collect());
        self.write(volume, &wanted, targets, |piece| !zeros.starts_with(piece))
    }

    /// Writes the `wanted` pieces of a volume to each of `targets`, except those that `is_needed` rejects.
    pub fn write(
        &mut self,
        volume: usize,
        wanted: &Wanted,
        targets: &[Volume],
        is_needed: impl Fn(&[u8]) -> bool,
    ) -> anyhow::Result<()> {
        log(format_args!("{}: {} MiB", targets[0], self.contents().volumes[volume].bytes >> 20));
        let disks = targets.iter().map(work::open_to_write).collect::<anyhow::Result<Vec<_>>>()?;
        self.read(volume, wanted, &mut |offset, piece| {
            if is_needed(piece) {
                for (disk, target) in disks.iter().zip(targets) {
                    disk.write(offset, piece).with_context(|| format!("{target}: cannot be written"))?;
                }
            }
            Ok(())
        })?;
        for (disk, target) in disks.iter().zip(targets) {
            disk.sync().with_context(|| format!("{target}: cannot be written"))?;
        }
        Ok(())
    }

    /// Passes the `wanted` pieces of a volume to `take`. Volumes must be read in their order.
    fn read(&mut self, volume: usize, wanted: &Wanted, take: Take<'_>) -> anyhow::Result<()> {
        let mut has_taker_failed = false;
        let take: Take<'_> = &mut |offset, piece| {
            let taken = take(offset, piece);
            has_taker_failed |= taken.is_err();
            taken
        };
        let read = match self.data {
            Data::Stream(..) => self.read_stream(volume, take),
            Data::Pieces(restic, stored) => {
                self.fetch(restic, stored, volume, wanted.as_deref().unwrap_or_default(), take)
            }
        };
        if read.is_err() && !has_taker_failed && !self.salvages && self.work.check().is_ok() {
            log(format_args!("{SALVAGE_HINT}"));
        }
        read.with_context(|| self.label.clone())
    }

    fn read_stream(&mut self, volume: usize, take: Take<'_>) -> anyhow::Result<()> {
        let Data::Stream(input, next) = &mut self.data else { return Ok(()) };
        let first = *next;
        *next = volume + 1;
        // The volumes in front of the wanted one are read and dropped.
        for at in first..=volume {
            let saved = &self.index.contents.volumes[at];
            let mut reached = 0;
            let mut has_taker_failed = false;
            let read = stream::read_volume(input, saved, &mut |offset, piece| {
                work::show_progress(saved.source_volume(), offset, saved.bytes);
                reached = offset + piece.len() as u64;
                self.work.check()?;
                let taken = if at == volume { take(offset, piece) } else { Ok(()) };
                has_taker_failed |= taken.is_err();
                taken
            });
            match read {
                Err(error) if self.salvages && !has_taker_failed && self.work.check().is_ok() => {
                    log(format_args!("{}: {error:#}", self.label));
                    // After a failed read, nothing tells where the next volume begins.
                    if !error.is::<No>() {
                        *input = Box::new(io::empty());
                    }
                    if at == volume {
                        self.lost.insert(at, Lost::Stream { reached });
                    }
                }
                read => read?,
            }
        }
        Ok(())
    }

    fn fetch(
        &mut self,
        restic: &Restic<'_>,
        stored: &Stored,
        volume: usize,
        numbers: &[usize],
        take: Take<'_>,
    ) -> anyhow::Result<()> {
        let work = self.work;
        let index = &self.index;
        let salvages = self.salvages;
        let mut done = 0;
        let mut watched = |offset, piece: &[u8]| {
            work.check()?;
            if numbers.binary_search(&number_at(offset)).is_err() {
                return Ok(());
            }
            work::show_progress(
                index.contents.volumes[volume].source_volume(),
                offset_of(done),
                offset_of(numbers.len()),
            );
            done += 1;
            take(offset, piece)
        };

        let folder = &mount_point(work)?;
        let has_gap = self.gap.is_some();
        let has_mounted = &self.has_mounted;
        self.lost.remove(&volume);
        let fetch = Fetch { restic, stored, index, volume, folder, salvages, has_gap, has_mounted };
        match fetch.run(numbers, &mut watched) {
            Err(error) if error.is::<NoMount>() && !salvages && work.check().is_ok() => {
                log(format_args!("fetching the whole backup piece by piece, because {error}"));
                restic.retry_uncached(|| {
                    index.read_volume(volume, &mut restic.dump(&stored.id, &volume_name(volume))?, &mut watched)
                })
            }
            Err(error) => Err(error),
            Ok(lost) => {
                if !lost.is_empty() {
                    self.lost.insert(volume, Lost::Pieces(lost));
                }
                Ok(())
            }
        }
    }
}

fn read_index(
    work: &Work<'_>,
    restic: &Restic<'_>,
    stored: &Stored,
    salvages: bool,
) -> anyhow::Result<(Index, Option<Gap>)> {
    match restic.retry_uncached(|| Index::read(&mut restic.dump(&stored.id, INDEX)?)) {
        Ok(index) => Ok((index, None)),
        Err(error) if work.check().is_err() => Err(error),
        Err(_) if salvages => remains::read(restic, stored, &mount_point(work)?),
        Err(error) => {
            log(format_args!("{SALVAGE_HINT}"));
            Err(error)
        }
    }
}

fn mount_point(work: &Work<'_>) -> anyhow::Result<PathBuf> {
    let folder = super::new_folder()?;
    work.undo.later(Step::Unmount(folder.clone()))?;
    Ok(folder)
}

/// The only file of a snapshot that has a whole stream, as those of 0.3.0 have.
pub fn stream_name(stored: &Stored) -> String {
    format!("{}.backup", stored.name().unwrap_or_default())
}

/// A file or a pipe whose reader notices a signal.
struct Watched<'a> {
    work: &'a Work<'a>,
    file: File,
}

impl<'a> Watched<'a> {
    fn open(work: &'a Work<'a>, path: &Path) -> anyhow::Result<Self> {
        let file = if path == Path::new("-") {
            io::stdin().as_fd().try_clone_to_owned()?.into()
        } else {
            ensure!(path.exists(), "no such file");
            ensure!(!path.is_dir(), "is a directory: name a backup file, or use --restic for a repository");
            // A named pipe may have no writer yet.
            File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?
        };
        ensure!(!file.is_terminal(), "a backup is not read from a terminal: name a file");
        Ok(Self { work, file })
    }
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !is_readable(&self.file, WATCH_INTERVAL)? {
            self.work.check().map_err(io::Error::other)?;
        }
        self.file.read(buffer)
    }
}

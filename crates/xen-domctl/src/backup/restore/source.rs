//! A backup that is being read: from a file, a pipe or restic, in either format.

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
use backup_store::{PIECE, TICK, Take, number_at, offset_of, stream};
use nines_cli::{No, log};
use nines_proto::records::Volume;
use nix::fcntl::OFlag;

use super::lost::Lost;
use crate::backup::undo::Step;
use crate::backup::work::{self, Work};

const SALVAGE: &str = "domu-restore --salvage goes on after damage, and lists what is lost";

/// The rising numbers of the pieces to read. `None`: the backup is a stream, which is read whole.
pub type Wanted = Option<Vec<usize>>;

#[derive(Clone, Copy)]
pub enum Place<'a> {
    /// `-` is standard input.
    File(&'a Path),
    Restic(&'a Restic<'a>, &'a Stored),
}

enum Data<'a> {
    /// With the index of the volume that comes next.
    Stream(Box<dyn Read + 'a>, usize),
    Pieces(&'a Restic<'a>, &'a Stored),
}

pub struct Source<'a> {
    work: &'a Work<'a>,
    pub place: Place<'a>,
    /// Its name in messages.
    pub label: String,
    index: Index,
    /// Where the first volume of a stream begins.
    pub start: u64,
    data: Data<'a>,
    /// Damage is no error, and is noted in `lost` by the index of its volume.
    salvages: bool,
    pub lost: BTreeMap<usize, Lost>,
    pub gap: Option<Gap>,
    has_mounted: Cell<bool>,
}

impl<'a> Source<'a> {
    pub fn open(work: &'a Work<'a>, place: Place<'a>, label: &str, salvages: bool) -> anyhow::Result<Self> {
        let mut gap = None;
        let mut open = || {
            let mut input: Box<dyn Read> = match place {
                Place::Restic(restic, stored) if stored.guest().is_some() => {
                    let index;
                    (index, gap) = read_index(work, (restic, stored), salvages)?;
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

    pub fn rewind(&mut self) -> anyhow::Result<()> {
        if matches!(self.data, Data::Stream(..)) {
            let again = Self::open(self.work, self.place, &self.label, self.salvages)?;
            ensure!(again.index == self.index, "{}: has been replaced during the restore", self.label);
            self.data = again.data;
        }
        Ok(())
    }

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

    pub fn write(
        &mut self,
        volume: usize,
        wanted: &Wanted,
        targets: &[Volume],
        is_needed: impl Fn(&[u8]) -> bool,
    ) -> anyhow::Result<()> {
        log(format_args!("{}: {} MiB", targets[0], self.contents().volumes[volume].bytes >> 20));
        let disks = targets.iter().map(|target| work::open(target, true)).collect::<anyhow::Result<Vec<_>>>()?;
        let on_each = |act: &dyn Fn(usize) -> io::Result<()>| {
            (0..disks.len()).try_for_each(|at| act(at).with_context(|| format!("{}: cannot be written", targets[at])))
        };
        self.read(volume, wanted, &mut |offset, piece| {
            if is_needed(piece) { on_each(&|at| disks[at].write(offset, piece)) } else { Ok(()) }
        })?;
        on_each(&|at| disks[at].sync())
    }

    /// Volumes must be read in their order.
    fn read(&mut self, volume: usize, wanted: &Wanted, take: Take<'_>) -> anyhow::Result<()> {
        let mut is_taken = true;
        let take: Take<'_> = &mut |offset, piece| take(offset, piece).inspect_err(|_| is_taken = false);
        let read = match self.data {
            Data::Stream(..) => self.read_stream(volume, take),
            Data::Pieces(restic, stored) => {
                self.fetch((restic, stored), volume, wanted.as_deref().unwrap_or_default(), take)
            }
        };
        if read.is_err() && is_taken && !self.salvages && self.work.check().is_ok() {
            log(format_args!("{SALVAGE}"));
        }
        read.with_context(|| self.label.clone())
    }

    fn read_stream(&mut self, volume: usize, take: Take<'_>) -> anyhow::Result<()> {
        let Data::Stream(input, next) = &mut self.data else { return Ok(()) };
        for at in std::mem::replace(next, volume + 1)..=volume {
            let (saved, mut reached, mut is_taken) = (&self.index.contents.volumes[at], 0, true);
            let read = stream::read_volume(input, saved, &mut |offset, piece| {
                work::show(&saved.copies[0], offset, saved.bytes);
                reached = offset + piece.len() as u64;
                self.work.check()?;
                if at == volume { take(offset, piece).inspect_err(|_| is_taken = false) } else { Ok(()) }
            });
            match read {
                Err(error) if self.salvages && is_taken && self.work.check().is_ok() => {
                    log(format_args!("{}: {error:#}", self.label));
                    // After a failed read, nothing tells where the next volume begins.
                    if !error.is::<No>() {
                        *input = Box::new(io::empty());
                    }
                    self.lost.extend((at == volume).then_some((at, Lost::Stream { reached })));
                }
                read => read?,
            }
        }
        Ok(())
    }

    fn fetch(
        &mut self,
        (restic, stored): (&Restic<'_>, &Stored),
        volume: usize,
        numbers: &[usize],
        take: Take<'_>,
    ) -> anyhow::Result<()> {
        let (work, index, salvages, mut done) = (self.work, &self.index, self.salvages, 0);
        let mut watched = |offset, piece: &[u8]| {
            work.check()?;
            if numbers.binary_search(&number_at(offset)).is_err() {
                return Ok(());
            }
            work::show(&index.contents.volumes[volume].copies[0], offset_of(done), offset_of(numbers.len()));
            done += 1;
            take(offset, piece)
        };
        let (folder, has_gap, has_mounted) = (&mount_point(work)?, self.gap.is_some(), &self.has_mounted);
        self.lost.remove(&volume);
        let fetch = Fetch { restic, stored, index, volume, folder, salvages, has_gap, has_mounted };
        match fetch.run(numbers, &mut watched) {
            Err(error) if error.is::<NoMount>() && !salvages && work.check().is_ok() => {
                log(format_args!("fetching the whole backup piece by piece, because {error}"));
                restic.retry_uncached(|| {
                    index.read_volume(volume, &mut restic.dump(&stored.id, &volume_name(volume))?, &mut watched)
                })
            }
            lost => lost.map(|lost| self.lost.extend((!lost.is_empty()).then_some((volume, Lost::Pieces(lost))))),
        }
    }
}

fn read_index(
    work: &Work<'_>,
    (restic, stored): (&Restic<'_>, &Stored),
    salvages: bool,
) -> anyhow::Result<(Index, Option<Gap>)> {
    match restic.retry_uncached(|| Index::read(&mut restic.dump(&stored.id, INDEX)?)) {
        Ok(index) => Ok((index, None)),
        Err(error) if work.check().is_err() => Err(error),
        Err(_) if salvages => remains::read(restic, stored, &mount_point(work)?),
        Err(error) => {
            log(format_args!("{SALVAGE}"));
            Err(error)
        }
    }
}

fn mount_point(work: &Work<'_>) -> anyhow::Result<PathBuf> {
    let folder = super::new_folder()?;
    work.undo.later(Step::Unmount(folder.clone()))?;
    Ok(folder)
}

/// The file in which version 0.3.0 has stored a backup.
pub fn stream_name(stored: &Stored) -> String {
    format!("{}.backup", stored.name().unwrap_or_default())
}

/// A file or a pipe whose reader notices a signal.
struct Watched<'a>(&'a Work<'a>, File);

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
        Ok(Self(work, file))
    }
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !is_readable(&self.1, TICK)? {
            self.0.check().map_err(io::Error::other)?;
        }
        self.1.read(buffer)
    }
}

//! A backup that is being read: from a file, a pipe or restic, in either format.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context as _, ensure};
use backup_store::catalog::Stored;
use backup_store::contents::Contents;
use backup_store::pieces::{INDEX, Index, volume_name};
use backup_store::restic::{Restic, is_readable};
use backup_store::{PIECE, TICK, Take, stream};
use nines_cli::log;
use nines_proto::records::Volume;
use nix::fcntl::OFlag;

use crate::backup::work::{self, Work};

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
}

impl<'a> Source<'a> {
    pub fn open(work: &'a Work<'a>, place: Place<'a>, label: &str) -> anyhow::Result<Self> {
        let open = || {
            let mut input: Box<dyn Read> = match place {
                Place::Restic(restic, stored) if stored.guest().is_some() => {
                    return Ok((Index::read(&mut restic.dump(&stored.id, INDEX)?)?, 0, Data::Pieces(restic, stored)));
                }
                Place::Restic(restic, stored) => Box::new(restic.dump(&stored.id, &stream_name(stored))?),
                Place::File(path) => Box::new(Watched::open(work, path)?),
            };
            let (contents, start) = Contents::read(&mut input, stream::VERSION)?;
            anyhow::Ok((Index { contents, hashes: Vec::new() }, start, Data::Stream(input, 0)))
        };
        let (index, start, data) = open().with_context(|| label.to_owned())?;
        Ok(Self { work, place, label: label.into(), index, start, data })
    }

    pub fn contents(&self) -> &Contents {
        &self.index.contents
    }

    pub fn rewind(&mut self) -> anyhow::Result<()> {
        if matches!(self.data, Data::Stream(..)) {
            let again = Self::open(self.work, self.place, &self.label)?;
            ensure!(again.index == self.index, "{}: has been replaced meanwhile", self.label);
            *self = again;
        }
        Ok(())
    }

    pub fn check(&mut self, volume: usize) -> anyhow::Result<()> {
        self.read(volume, &mut |_, _| Ok(()))
    }

    /// Writes a volume of the backup to each of `targets`. If they `are_erased`, blank pieces are left out.
    pub fn write(&mut self, volume: usize, targets: &[Volume], are_erased: bool) -> anyhow::Result<()> {
        log(format_args!("{}: {} MiB", targets[0], self.contents().volumes[volume].bytes >> 20));
        let disks = targets.iter().map(|target| work::open(target, true)).collect::<anyhow::Result<Vec<_>>>()?;
        let on_each = |act: &dyn Fn(usize) -> io::Result<()>| {
            (0..disks.len()).try_for_each(|at| act(at).with_context(|| format!("{}: cannot be written", targets[at])))
        };
        let zeros = vec![0; PIECE];
        self.read(volume, &mut |offset, piece| {
            if are_erased && zeros.starts_with(piece) { Ok(()) } else { on_each(&|at| disks[at].write(offset, piece)) }
        })?;
        on_each(&|at| disks[at].sync())
    }

    /// Volumes must be read in their order.
    fn read(&mut self, volume: usize, take: Take<'_>) -> anyhow::Result<()> {
        let (work, volumes) = (self.work, &self.index.contents.volumes);
        let mut watched = |at: usize, offset, piece: &[u8]| {
            work::show(&volumes[at].copies[0], offset, volumes[at].bytes);
            work.check().and_then(|()| if at == volume { take(offset, piece) } else { Ok(()) })
        };
        let read = match &mut self.data {
            Data::Stream(input, next) => (std::mem::replace(next, volume + 1)..=volume).try_for_each(|at| {
                stream::read_volume(input, &volumes[at], &mut |offset, piece| watched(at, offset, piece))
            }),
            Data::Pieces(restic, stored) => {
                let mut archive = restic.dump(&stored.id, &volume_name(volume))?;
                self.index.read_volume(volume, &mut archive, &mut |offset, piece| watched(volume, offset, piece))
            }
        };
        read.with_context(|| self.label.clone())
    }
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
            ensure!(path.exists() && !path.is_dir(), "no such file");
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

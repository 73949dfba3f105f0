//! Writes a backup as one stream, to a file, a pipe or a volume. A separate thread does the writing. So if the output
//! hangs, the backup can still be called off and remove its snapshots.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};

use anyhow::{Context as _, bail};
use backup_store::contents::Contents;
use backup_store::settings::Settings;
use backup_store::{WATCH_INTERVAL, stream};
use nines_cli::log;

use super::frozen::Held;
use super::lock::Lock;
use super::room::Room;
use super::undo::Step;
use super::work::Work;
use super::{Order, random_id, records};
use crate::context::Context;

/// How many pieces may wait for the thread.
const MAX_QUEUED_PIECES: usize = 4;

pub(super) fn back_up(work: &Work<'_>, order: Order<'_>, mut output: Output<'_>) -> anyhow::Result<()> {
    let is_nightly = false;
    Lock::take(work, order.name, is_nightly)?;
    let held = Held::new(work, order, &Settings::default())?;
    let volumes = &held.contents.volumes;
    output.check_room(&held.contents)?;
    let frozen = held.freeze(work, order, &Settings::default())?;
    let read = |volume: usize, offset, length| {
        if offset == 0 {
            log(format_args!("{}: {} MiB", volumes[volume].source_volume(), volumes[volume].bytes >> 20));
        }
        Ok(frozen.read(volume, offset, length)?.to_vec())
    };
    stream::write(&held.contents, read, |bytes| output.write(bytes))?;
    output.finish(order.name, held.contents.time)
}

/// For `xen-domctl snapshot`: writes a backup of the domain to the open volume `device`.
pub fn to_device(context: &Context, name: &str, device: File) -> anyhow::Result<()> {
    Work::run(context, |work| {
        let output = Output::start(work, Path::new("its volume"), Finish::Sync, || Ok(device))?;
        back_up(work, Order { name, ..Order::default() }, output)
    })
}

/// What is done with the output after its last byte.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Finish {
    Sync,
    /// For pipes, which cannot be synced.
    Close,
}

/// The destination of a backup stream, and the channels to the thread that writes to it.
pub struct Output<'a> {
    work: &'a Work<'a>,
    path: PathBuf,
    /// For a regular file, the temporary path that it has until it is complete and synced.
    part: Option<PathBuf>,
    /// The bytes for the thread to write. `None` ends the output.
    pieces: Sender<Option<Vec<u8>>>,
    /// The thread answers when the output is open, and after each item of `pieces`.
    written: Receiver<io::Result<()>>,
    /// How many of those answers have not come yet.
    waiting: usize,
}

impl<'a> Output<'a> {
    /// Opens the path that the user has typed. `-` is standard output.
    pub fn open(work: &'a Work<'a>, typed: &Path) -> anyhow::Result<Self> {
        let path = typed.to_owned();
        match fs::metadata(typed).map(|it| it.file_type()) {
            _ if typed == Path::new("-") => {
                Self::start(work, typed, Finish::Close, || Ok(io::stdout().as_fd().try_clone_to_owned()?.into()))
            }
            Ok(kind) if kind.is_fifo() || kind.is_char_device() => {
                Self::start(work, typed, Finish::Close, || File::create(path))
            }
            Ok(kind) if !kind.is_file() => bail!("{}: is neither a file nor a pipe", typed.display()),
            _ => {
                let target = || fs::read_link(typed).map(|target| typed.with_file_name(target));
                let path = std::path::absolute(typed.canonicalize().or_else(|_| target()).unwrap_or(path))?;
                let mut part = path.clone().into_os_string();
                part.push(format!(".part.{:.6}", random_id()?));
                work.undo.later(Step::RemoveFile(part.clone()))?;
                let file = File::options().write(true).create_new(true).mode(0o600).open(&part);
                Ok(Self { part: Some(part.into()), ..Self::start(work, &path, Finish::Sync, || file)? })
            }
        }
    }

    fn start(
        work: &'a Work<'a>,
        path: &Path,
        finish: Finish,
        open: impl FnOnce() -> io::Result<File> + Send + 'static,
    ) -> anyhow::Result<Self> {
        let (pieces, queue) = mpsc::channel();
        let (answers, written) = mpsc::channel();
        std::thread::spawn(move || {
            let result = open().and_then(|file| write_pieces(file, &queue, &answers, finish));
            let _ = answers.send(result);
        });
        let mut output = Self { work, path: path.into(), part: None, pieces, written, waiting: 1 };
        output.wait_until(0)?;
        Ok(output)
    }

    /// No guest is paused for a backup that cannot fit.
    fn check_room(&self, contents: &Contents) -> anyhow::Result<()> {
        let Some(part) = &self.part else { return Ok(()) };
        Room::of(&File::open(part)?, contents).map(drop).with_context(|| self.failure())
    }

    pub fn write(&mut self, bytes: Vec<u8>) -> anyhow::Result<()> {
        self.send(Some(bytes), MAX_QUEUED_PIECES)
    }

    /// Only a file counts as the domain's last backup: nobody knows whether the reader of a pipe keeps it.
    pub fn finish(mut self, name: &str, time: u64) -> anyhow::Result<()> {
        self.send(None, 0)?;
        let Some(part) = &self.part else { return Ok(()) };
        let Some(folder) = self.path.parent() else { return Ok(()) };
        fs::rename(part, &self.path).with_context(|| self.failure())?;
        File::open(folder).and_then(|folder| folder.sync_all()).with_context(|| self.failure())?;
        let is_nightly = false;
        records::note_backup(self.work.context, name, time, None, is_nightly);
        Ok(())
    }

    /// Gives the thread a piece, and waits until at most `ahead` pieces are unwritten.
    fn send(&mut self, piece: Option<Vec<u8>>, ahead: usize) -> anyhow::Result<()> {
        // If the thread has ended, its error is among the answers.
        let is_sent = self.pieces.send(piece).is_ok();
        self.waiting += 1;
        self.wait_until(if is_sent { ahead } else { 0 })
    }

    fn wait_until(&mut self, left: usize) -> anyhow::Result<()> {
        while self.waiting > left {
            match self.written.recv_timeout(WATCH_INTERVAL) {
                Ok(written) => {
                    written.with_context(|| self.failure())?;
                    self.waiting -= 1;
                }
                Err(RecvTimeoutError::Timeout) => self.work.check()?,
                Err(RecvTimeoutError::Disconnected) => bail!(self.failure()),
            }
        }
        Ok(())
    }

    fn failure(&self) -> String {
        format!("{}: the backup cannot be written", self.path.display())
    }
}

/// The work of the thread. Its result is the last answer.
fn write_pieces(
    mut file: File,
    queue: &Receiver<Option<Vec<u8>>>,
    answers: &Sender<io::Result<()>>,
    finish: Finish,
) -> io::Result<()> {
    if file.is_terminal() {
        return Err(io::Error::other("the output is a terminal: name a file"));
    }
    let is_new_file = file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() == 0);
    let mut room = if is_new_file { Room::Unknown(Vec::new()) } else { Room::Enough };

    loop {
        answers.send(Ok(())).map_err(io::Error::other)?;
        let Some(piece) = queue.recv().map_err(io::Error::other)? else { break };
        room.check(&file, &piece).map_err(io::Error::other)?;
        file.write_all(&piece)?;
    }
    if finish == Finish::Sync {
        file.sync_all()?;
    }
    Ok(())
}

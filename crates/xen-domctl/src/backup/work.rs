//! The frame around one backup or restore, a [`Work`]. It tells long-running code when to stop, which is after a signal
//! or when another command waits for one of its locks. At the end it runs the cleanup steps and frees the locks.

use std::cell::{Cell, RefCell};
use std::io::{IsTerminal, Write, stderr};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use nines_cli::{Exit, No, log};
use nines_proto::records::{Use, Volume};
use nines_sys::blk::Disk;

use super::lock::{LOCK_POLL_INTERVAL, Lock, RepositoryLock};
use super::undo::{Step, Undo};
use crate::context::Context;
use crate::volume::Active;

/// The work was interrupted or called off.
#[derive(Debug, thiserror::Error)]
#[error("interrupted before the work was finished")]
pub struct CalledOff;

pub struct Work<'a> {
    pub context: &'a Context,
    pub undo: Undo<'a>,
    /// The locks of the domain's backup, once they are taken.
    pub lock: RefCell<Option<Lock>>,
    /// The repository's lock, if this work has to watch it.
    pub repository: RefCell<Option<RepositoryLock>>,
    /// When the locks were last checked for waiting commands.
    last_poll: Cell<Instant>,
    is_called_off: Cell<bool>,
}

impl<'a> Work<'a> {
    /// Runs `job`, and then its cleanup steps, whether it has worked or not.
    pub fn run<T>(context: &'a Context, job: impl FnOnce(&Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let work = Self {
            context,
            undo: Undo::new(context),
            lock: RefCell::new(None),
            repository: RefCell::new(None),
            last_poll: Cell::new(Instant::now()),
            is_called_off: Cell::new(false),
        };
        let done = job(&work);

        drop(work.repository.take());
        let is_undone = match work.lock.take() {
            Some(lock) => lock.release_after(|| work.undo.all()),
            None => work.undo.all(),
        };
        match (done, is_undone) {
            (Err(_), true) if work.is_called_off.get() || context.is_interrupted() => Err(CalledOff.into()),
            (done, true) => done,
            (Err(error), false) => Err(anyhow::anyhow!("{error:#}")),
            (Ok(_), false) => Err(anyhow::anyhow!("the work is done, but the cleanup has failed")),
        }
    }

    /// Fails with [`CalledOff`] if the work has to end. Anything that takes long calls this several times a second.
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.is_called_off.get() && !self.context.is_interrupted(), CalledOff);
        if self.last_poll.get().elapsed() < LOCK_POLL_INTERVAL {
            return Ok(());
        }
        self.last_poll.set(Instant::now());
        let Some(why) = self.reason_to_end() else { return Ok(()) };
        log(format_args!("{why}"));
        self.is_called_off.set(true);
        Err(CalledOff.into())
    }

    /// A message, if another command waits for one of this work's locks.
    fn reason_to_end(&self) -> Option<String> {
        if let Some(why) = self.lock.borrow_mut().as_mut().and_then(Lock::reason_to_end) {
            return Some(why);
        }
        self.repository.borrow_mut().as_mut()?.reason_to_end()
    }

    /// Activates a volume on this host alone, until the work ends.
    pub fn activate(&self, volume: &Volume) -> anyhow::Result<()> {
        let step = Step::Deactivate(volume.clone());
        let used = Use::alone(volume.clone());
        let activated = self.undo.after(step.clone(), || self.context.vg_tool.set(&used, Active::Exclusive, None));
        if activated.is_err() {
            self.undo.keep(|open| *open == step);
            return Err(No(format!("{volume}: cannot be activated on this host")).into());
        }
        Ok(())
    }
}

/// Work that was called off exits as a shell's command does after SIGTERM.
pub fn exit(context: &Context, done: anyhow::Result<Exit>) -> anyhow::Result<Exit> {
    if !done.as_ref().is_err_and(anyhow::Error::is::<CalledOff>) {
        return done;
    }
    let signal = if context.is_interrupted() { context.signals.read_signal()? } else { None };
    Ok(Exit::Code(signal.and_then(|signal| u8::try_from(128 + signal.ssi_signo).ok()).unwrap_or(143)))
}

pub fn path_of(volume: &Volume) -> PathBuf {
    Path::new("/dev").join(volume.to_string())
}

pub fn open_to_read(volume: &Volume) -> anyhow::Result<Disk> {
    Disk::open_to_read(&path_of(volume)).with_context(|| volume.to_string())
}

pub fn open_to_write(volume: &Volume) -> anyhow::Result<Disk> {
    Disk::open_to_write(&path_of(volume)).with_context(|| volume.to_string())
}

/// On a terminal, shows how far the work has come in a volume. The next message replaces the line.
pub fn show_progress(volume: &Volume, offset: u64, bytes: u64) {
    let done = (offset >> 20) + 1;
    let total = bytes.div_ceil(1 << 20);
    if (done.is_multiple_of(16) || done == total) && stderr().is_terminal() {
        let text = if done < total {
            format!("{volume}: {done} of {total} MiB, {}%", done * 100 / total)
        } else {
            String::new()
        };
        let _ = write!(stderr(), "{text}\x1b[K\r");
    }
}

//! One backup or restore: it notices a signal or a command that waits for it, and undoes its steps at the end.

use std::cell::{Cell, RefCell};
use std::io::{IsTerminal, Write, stderr};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use nines_cli::{Exit, No, log};
use nines_proto::records::{Use, Volume};
use nines_sys::blk::Disk;

use super::lock::{LOOK, Lock, RepositoryLock};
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
    pub lock: RefCell<Option<Lock>>,
    pub repository: RefCell<Option<RepositoryLock>>,
    looked: Cell<Instant>,
    is_called_off: Cell<bool>,
}

impl<'a> Work<'a> {
    pub fn run<T>(context: &'a Context, job: impl FnOnce(&Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let (looked, is_called_off) = (Instant::now().into(), false.into());
        let work = Self {
            context,
            undo: Undo::new(context),
            lock: None.into(),
            repository: None.into(),
            looked,
            is_called_off,
        };
        let done = job(&work);
        work.repository.take();
        let undo = || work.undo.all();
        let is_undone = work.lock.take().map_or_else(undo, |lock| lock.release_after(undo));
        match (done, is_undone) {
            (Err(_), true) if work.is_called_off.get() || context.is_interrupted() => Err(CalledOff.into()),
            (done, true) => done,
            (Err(error), false) => Err(anyhow::anyhow!("{error:#}")),
            (Ok(_), false) => Err(anyhow::anyhow!("the work is done, but the cleanup has failed")),
        }
    }

    /// Anything that takes long calls this several times a second.
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.is_called_off.get() && !self.context.is_interrupted(), CalledOff);
        if self.looked.get().elapsed() >= LOOK {
            self.looked.set(Instant::now());
            let why = self.lock.borrow_mut().as_mut().and_then(Lock::reason_to_end);
            if let Some(why) = why.or_else(|| self.repository.borrow_mut().as_mut()?.reason_to_end()) {
                log(format_args!("{why}"));
                self.is_called_off.set(true);
                return Err(CalledOff.into());
            }
        }
        Ok(())
    }

    /// Activates a volume on this host alone, until the work ends.
    pub fn activate(&self, volume: &Volume) -> anyhow::Result<()> {
        let (step, used) = (Step::Deactivate(volume.clone()), Use::alone(volume.clone()));
        self.undo.after(step.clone(), || self.context.vg_tool.set(&used, Active::Exclusive, None)).map_err(|_| {
            self.undo.keep(|it| *it == step);
            No(format!("{volume}: cannot be activated on this host")).into()
        })
    }
}

/// Work that was called off exits as a shell's command does after SIGTERM.
pub fn exit(context: &Context, done: anyhow::Result<Exit>) -> anyhow::Result<Exit> {
    if !done.as_ref().is_err_and(anyhow::Error::is::<CalledOff>) {
        return done;
    }
    let signal = context.is_interrupted().then(|| context.signals.read_signal()).transpose()?.flatten();
    Ok(Exit::Code(signal.and_then(|signal| u8::try_from(128 + signal.ssi_signo).ok()).unwrap_or(143)))
}

pub fn path_of(volume: &Volume) -> PathBuf {
    Path::new("/dev").join(volume.to_string())
}

pub fn open(volume: &Volume, write: bool) -> anyhow::Result<Disk> {
    Disk::open(&path_of(volume), write, false).with_context(|| volume.to_string())
}

/// On a terminal, shows how far the work has come in a volume. The next message replaces the line.
pub fn show(volume: &Volume, offset: u64, bytes: u64) {
    let (done, total) = ((offset >> 20) + 1, bytes.div_ceil(1 << 20));
    if (done % 16 == 0 || done == total) && stderr().is_terminal() {
        let text = (done < total).then(|| format!("{volume}: {done} of {total} MiB, {}%", done * 100 / total));
        let _ = write!(stderr(), "{}\x1b[K\r", text.unwrap_or_default());
    }
}

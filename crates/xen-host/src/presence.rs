//! Lets our command `xend` find this host's Xen daemons, and keep them stopped although init respawns them.
//!
//! Each daemon has a file, and holds fcntl locks on some of its bytes. The kernel frees such a lock when its process
//! ends, does not pass it on to children, and reports which process holds it.

use std::fs::{File, OpenOptions};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use anyhow::Context as _;
use nines_cli::{Ready, log};
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc::{F_RDLCK, F_UNLCK, F_WRLCK, c_int, c_short, flock};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signalfd::SignalFd;
use nix::unistd::{Pid, setsid};

use crate::notes::RunDir;

/// A daemon that `xend` has started has this variable in its environment.
pub const BY_XEND: &str = "STARTED_BY_XEND";
/// How often a stopped daemon checks for `xend start`, in milliseconds.
const POLL_INTERVAL_MS: u16 = 250;

/// The daemons that replace Xen's former xend daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Daemon {
    Receive,
    Keeper,
}

/// The bytes of a daemon's file. A lock on each byte states one fact about the daemon.
#[derive(Debug, Clone, Copy)]
pub enum Byte {
    /// The daemon's process exists. It may be waiting for `xend start`.
    Present,
    /// The daemon does its work: it is not stopped by `xend stop`.
    Works,
    /// The process was started by `xend`, not by init, so it is not respawned when it ends.
    Unsupervised,
}

/// A daemon's open file. Dropping it frees this process's locks.
#[derive(Debug)]
pub struct Presence(File);

/// The file that `xend stop` creates. While it exists, no daemon begins to work.
#[must_use]
pub fn stop_file(run: &RunDir) -> PathBuf {
    run.hidden("xend.stopped")
}

impl Daemon {
    /// The daemon's command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Receive => "xen-domctl receive",
            Self::Keeper => "xen-keeper",
        }
    }

    /// A daemon calls this at its start and keeps the result. After `xend stop`, the call blocks until `xend start`.
    /// `None`: a signal asks the daemon to end.
    ///
    /// # Errors
    /// The daemon's file cannot be created.
    pub fn attend(self, signals: &SignalFd) -> anyhow::Result<Option<Presence>> {
        let run = RunDir::open()?;
        let presence = self.file(&run)?;
        if std::env::var_os(BY_XEND).is_some() {
            // This fails only for a process that leads a process group, and `xend` starts no such process.
            let _ = setsid();
            presence.lock(Byte::Unsupervised)?;
        }
        presence.lock(Byte::Present)?;
        if stop_file(&run).exists() {
            log(format_args!("stopped by xend stop; waiting for xend start"));
            // systemd must not wait for the daemon meanwhile: the unit that runs `xend start` comes after it.
            Ready::new(None).announce()?;
        }
        loop {
            while stop_file(&run).exists() {
                let mut watched = [PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
                let has_signal = poll(&mut watched, PollTimeout::from(POLL_INTERVAL_MS))? > 0;
                if has_signal {
                    return Ok(None);
                }
            }
            // `xend stop` creates the file, then checks the lock. We do the reverse, so one side sees the other.
            presence.lock(Byte::Works)?;
            if !stop_file(&run).exists() {
                return Ok(Some(presence));
            }
            fcntl(&presence.0, FcntlArg::F_SETLK(&region(F_UNLCK, Byte::Works)))?;
        }
    }

    /// Whether the daemon has run in this boot, and does not work now. False if this user may not look.
    #[must_use]
    pub fn has_ended(self) -> bool {
        let Ok(file) = File::open(self.path(&RunDir::from_env())) else { return false };
        let mut region = region(F_WRLCK, Byte::Works);
        let asked = fcntl(&file, FcntlArg::F_GETLK(&mut region));
        asked.is_ok() && c_int::from(region.l_type) == F_UNLCK
    }

    fn path(self, run: &RunDir) -> PathBuf {
        run.hidden(&self.name().replace(' ', "-"))
    }

    pub fn file(self, run: &RunDir) -> anyhow::Result<Presence> {
        let path = self.path(run);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(&path);
        file.map(Presence).with_context(|| path.display().to_string())
    }
}

impl Presence {
    /// Takes a shared lock on the byte. It is shared because a host may run several `xen-domctl receive`.
    fn lock(&self, byte: Byte) -> nix::Result<()> {
        fcntl(&self.0, FcntlArg::F_SETLK(&region(F_RDLCK, byte))).map(drop)
    }

    /// Another process that has locked this byte.
    pub fn holder(&self, byte: Byte) -> nix::Result<Option<Pid>> {
        let mut region = region(F_WRLCK, byte);
        fcntl(&self.0, FcntlArg::F_GETLK(&mut region))?;
        // A process in another PID namespace is reported as pid 0, which kill(2) would take for our process group.
        let is_locked = c_int::from(region.l_type) != F_UNLCK;
        Ok((is_locked && region.l_pid > 0).then(|| Pid::from_raw(region.l_pid)))
    }
}

fn region(kind: c_int, byte: Byte) -> flock {
    flock { l_type: c_short::try_from(kind).unwrap_or_default(), l_whence: 0, l_start: byte as i64, l_len: 1, l_pid: 0 }
}

//! A program that leads a process group of its own, so that a signal to the group also reaches what the program has
//! started. The caller decides how long the program may run, and when to end it.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::poll::poll_until;
use crate::proc::{open_process, unblock_signals};

/// Why [`Group::wait_until`] has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Woken {
    /// The program has exited, and can be reaped.
    Ended,
    /// One of the other descriptors is ready.
    Ready,
    TimedOut,
}

/// A started program.
#[derive(Debug)]
pub struct Group {
    /// The program itself.
    pub leader: Child,
    process: OwnedFd,
}

impl Group {
    /// Starts the command. The child does not inherit the signals that this process blocks.
    ///
    /// # Errors
    /// As fork(2) and execve(2). `ENOSYS`: Linux before 5.3.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        let mut leader = unblock_signals(command.process_group(0)).spawn()?;
        match open_process(leader.id()) {
            Ok(process) => Ok(Self { leader, process }),
            Err(error) => {
                // Without a pidfd the process cannot be watched, so kill it.
                let _ = leader.kill();
                let _ = leader.wait();
                Err(error)
            }
        }
    }

    /// Sends a signal to every process of the group. Call this only before the program is reaped: afterwards the kernel
    /// may reuse the group's id.
    pub fn signal(&self, signal: Signal) {
        if let Ok(group) = i32::try_from(self.leader.id()) {
            // The only error, ESRCH, means that the group is empty.
            let _ = killpg(Pid::from_raw(group), signal);
        }
    }

    /// Waits until the program has exited or one of the `others` is ready, at most until the deadline.
    ///
    /// # Errors
    /// As poll(2).
    pub fn wait_until<'a>(
        &'a self,
        others: impl IntoIterator<Item = PollFd<'a>>,
        deadline: Option<Instant>,
    ) -> io::Result<Woken> {
        let mut fds = vec![PollFd::new(self.as_fd(), PollFlags::POLLIN)];
        fds.extend(others);
        let is_ready = poll_until(&mut fds, deadline)?;
        Ok(match fds[0].any() {
            Some(true) => Woken::Ended,
            _ if is_ready => Woken::Ready,
            _ => Woken::TimedOut,
        })
    }

    /// Whether the program exits within this time.
    ///
    /// # Errors
    /// As poll(2).
    pub fn ends_within(&self, timeout: Duration) -> io::Result<bool> {
        Ok(self.wait_until([], Some(Instant::now() + timeout))? == Woken::Ended)
    }

    /// Sends SIGTERM, so that the program can undo its work, and SIGKILL if it has not exited after `grace`.
    ///
    /// # Errors
    /// As poll(2).
    pub fn terminate(&self, grace: Duration) -> io::Result<()> {
        self.signal(Signal::SIGTERM);
        if !self.ends_within(grace)? {
            self.signal(Signal::SIGKILL);
        }
        Ok(())
    }
}

/// The descriptor is readable when the group's leader has exited.
impl AsFd for Group {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.process.as_fd()
    }
}

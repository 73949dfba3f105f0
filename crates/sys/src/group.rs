//! A program that leads a process group of its own, so that a signal to the group also reaches what the program has
//! started. The caller decides how long the program may run, and when to end it.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::proc::{open_process, unblock_signals};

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
}

/// The descriptor is readable when the group's leader has exited.
impl AsFd for Group {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.process.as_fd()
    }
}

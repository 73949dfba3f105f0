//! SIGHUP usually asks for a reload. But if the target was started from a terminal, SIGHUP can also mean that this
//! terminal is gone. Then the target exits, as vblade does, because the user who closed the terminal expects that the
//! disk is no longer exported.

use std::time::{Duration, Instant};

use nines_sys::proc::hangup::{Hangup, Terminal};
use nix::sys::signalfd::siginfo;

/// How long a shell may take to end after it has sent SIGHUP to its jobs.
const SHELL_EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which the target checks whether the shell has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The shell and the terminal that the target was started from.
#[derive(Debug)]
pub(super) struct Shell {
    terminal: Terminal,
    /// A deadline, set when the shell sends SIGHUP. If the shell still runs then, the signal only asked for a reload.
    exit_deadline: Option<Instant>,
}

impl Default for Shell {
    fn default() -> Self {
        Self { terminal: Terminal::at_start(), exit_deadline: None }
    }
}

impl Shell {
    /// Whether a SIGHUP means that the terminal is gone. Otherwise it asks for a reload.
    pub fn is_exit_signal(&mut self, signal: &siginfo) -> bool {
        match self.terminal.classify(signal) {
            Hangup::Gone => true,
            Hangup::Reload => false,
            Hangup::ReloadOrShellExit => {
                self.exit_deadline = Some(Instant::now() + SHELL_EXIT_TIMEOUT);
                false
            }
        }
    }

    /// Whether the shell has ended after its SIGHUP, and the terminal is gone with it.
    pub fn is_gone(&mut self) -> bool {
        let Some(until) = self.exit_deadline else { return false };
        // The last check follows the deadline, because this process may be held up after a check.
        if Instant::now() >= until {
            self.exit_deadline = None;
        }
        self.terminal.is_gone()
    }

    /// The time until [`is_gone`](Self::is_gone) must be called again. `None`: no SIGHUP of the shell is pending.
    pub fn due_in(&self) -> Option<Duration> {
        self.exit_deadline.map(|_| POLL_INTERVAL)
    }
}

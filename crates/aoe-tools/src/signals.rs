//! Handles the signals that end a program, so that it can clean up first.

use std::time::Duration;

use nines_sys::proc::signal_fd;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, SigmaskHow, Signal, pthread_sigmask, raise};
use nix::sys::signalfd::SignalFd;
use std::os::fd::AsFd;

/// Blocks the termination signals, and receives them through a signalfd.
#[derive(Debug)]
pub struct Signals(SignalFd);

const ENDING: [Signal; 5] = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM, Signal::SIGALRM];

impl Signals {
    /// Blocks the signals from now on. Call it before the first thread starts.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn hold() -> anyhow::Result<Self> {
        Ok(Self(signal_fd(&ENDING).map_err(|error| anyhow::anyhow!("signals: {error}"))?))
    }

    /// The next signal that has arrived, if there is one.
    #[must_use]
    pub fn take(&self) -> Option<Signal> {
        let info = self.0.read_signal().ok().flatten()?;
        Signal::try_from(i32::try_from(info.ssi_signo).ok()?).ok()
    }

    /// Waits for a signal.
    #[must_use]
    pub fn wait(&self, timeout: Duration) -> Option<Signal> {
        let mut polled = [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)];
        let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
        // Ignore errors: if the poll is interrupted, the caller waits again.
        let _ = poll(&mut polled, timeout);
        self.take()
    }
}

impl AsFd for Signals {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Ends the process by the signal, as if it had not been blocked. Returns only if the signal is ignored.
pub fn end_by(signal: Signal) {
    let one: SigSet = [signal].into_iter().collect();
    // The raised signal stays pending while it is blocked. Unblocking it ends the process.
    let _ = raise(signal);
    let _ = pthread_sigmask(SigmaskHow::SIG_UNBLOCK, Some(&one), None);
}

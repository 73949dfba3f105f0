//! Standard output, whose reader may end early: `cluster-stat | head -1`.
//!
//! Every program writes with this module, so that [`crate::run`] can tell two errors apart. A closed standard output is
//! not a failure. A broken pipe to a child or a broken socket is a failure.

use std::io::{self, StdoutLock, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Instant;

use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};

/// Nobody reads standard output any more. A program with this error exits with status 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("standard output was closed by its reader")]
pub struct StdoutClosed;

impl From<StdoutClosed> for io::Error {
    fn from(closed: StdoutClosed) -> Self {
        Self::new(io::ErrorKind::BrokenPipe, closed)
    }
}

/// Whether `error` is [`StdoutClosed`], whatever context it was given.
#[must_use]
pub fn is_stdout_closed(error: &anyhow::Error) -> bool {
    let causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.filter_map(io::Error::get_ref).any(|inner| inner.is::<StdoutClosed>())
}

/// Standard output, locked by this thread.
#[derive(Debug)]
pub struct Stdout(StdoutLock<'static>);

/// Locks standard output. If its reader has ended, writing fails with [`StdoutClosed`].
#[must_use]
pub fn stdout() -> Stdout {
    Stdout(io::stdout().lock())
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map_err(mark_closed)
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).map_err(mark_closed)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush().map_err(mark_closed)
    }
}

fn mark_closed(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::BrokenPipe { StdoutClosed.into() } else { error }
}

/// Waits until one of `fds` is readable, or until the time `until`. Returns for each of them whether it is readable.
/// A program that writes nothing for a long time notices here that its reader has ended.
///
/// # Errors
/// The reader of standard output has ended ([`StdoutClosed`]), or poll(2) fails.
pub fn wait_readable(fds: &[BorrowedFd<'_>], until: Option<Instant>) -> io::Result<Vec<bool>> {
    wait(io::stdout().as_fd(), fds, until)
}

fn wait(stdout: BorrowedFd<'_>, fds: &[BorrowedFd<'_>], until: Option<Instant>) -> io::Result<Vec<bool>> {
    // No events are requested for stdout: poll(2) always reports the error of a pipe without a reader.
    let mut polled = vec![PollFd::new(stdout, PollFlags::empty())];
    polled.extend(fds.iter().map(|fd| PollFd::new(*fd, PollFlags::POLLIN)));
    poll_until(&mut polled, until)?;
    let mut happened = polled.iter().map(|fd| fd.revents().is_some_and(|events| !events.is_empty()));
    let is_closed = happened.next() == Some(true);
    if is_closed { Err(StdoutClosed.into()) } else { Ok(happened.collect()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;
    use std::time::Duration;

    #[test]
    fn only_a_broken_pipe_of_standard_output_means_that_its_reader_has_gone() {
        let broken = || io::Error::from(io::ErrorKind::BrokenPipe);
        assert!(is_stdout_closed(&anyhow::Error::from(mark_closed(broken())).context("list")));
        assert!(!is_stdout_closed(&anyhow::Error::from(broken()).context("stdout")));
        let full = mark_closed(io::ErrorKind::StorageFull.into());
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        assert!(!is_stdout_closed(&full.into()));
    }

    #[test]
    fn a_reader_that_goes_ends_a_wait() {
        let (reader, stdout) = io::pipe().unwrap();
        let (news, mut teller) = io::pipe().unwrap();
        let soon = || Some(Instant::now() + Duration::from_millis(1));
        assert_eq!(wait(stdout.as_fd(), &[news.as_fd()], soon()).unwrap(), [false]);
        teller.write_all(b"x").unwrap();
        assert_eq!(wait(stdout.as_fd(), &[news.as_fd()], None).unwrap(), [true]);
        drop(reader);
        let gone = wait(stdout.as_fd(), &[], None).context("wait").unwrap_err();
        assert!(is_stdout_closed(&gone), "{gone:#}");
    }
}

//! poll(2) with a deadline instead of a timeout in milliseconds.

use std::io;
use std::time::Instant;

use nix::errno::Errno;
use nix::poll::{PollFd, PollTimeout, poll};

/// Waits until one of `fds` has an event, but not longer than `until`. Returns whether one has an event.
///
/// # Errors
/// As poll(2).
pub fn poll_until(fds: &mut [PollFd<'_>], until: Option<Instant>) -> io::Result<bool> {
    loop {
        let left = until.map(|until| until.saturating_duration_since(Instant::now()));
        // Round up. A timeout of 0 ms would make this loop run without a pause in the last millisecond.
        let milliseconds = left.map(|left| i32::try_from(left.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX));
        let timeout = milliseconds.map_or(PollTimeout::NONE, |left| left.try_into().unwrap_or(PollTimeout::MAX));
        match poll(fds, timeout) {
            Ok(0) if until.is_none_or(|until| Instant::now() < until) => {}
            Ok(ready) => return Ok(ready > 0),
            Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::poll::PollFlags;
    use std::os::fd::AsFd;
    use std::time::Duration;

    #[test]
    fn a_wait_ends_with_an_event_or_after_its_time_and_never_before() {
        let (reader, writer) = io::pipe().unwrap();
        let mut fds = [PollFd::new(reader.as_fd(), PollFlags::POLLIN)];
        for microseconds in [0, 1, 999, 1500] {
            let until = Instant::now() + Duration::from_micros(microseconds);
            assert!(!poll_until(&mut fds, Some(until)).unwrap());
            assert!(Instant::now() >= until);
        }
        drop(writer);
        assert!(poll_until(&mut fds, None).unwrap());
        assert!(poll_until(&mut fds, Some(Instant::now())).unwrap(), "an event counts after the time as well");
    }
}

//! Waiting with a deadline: for an event with poll(2), or by repeated checks where there is none.

use std::cell::Cell;
use std::io;
use std::time::{Duration, Instant};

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

/// How long to wait for something that sends no event, and how often to check it.
#[derive(Debug)]
pub struct Polling {
    began: Instant,
    /// When the last check began, counted from `began`.
    last_check: Cell<Duration>,
    limit: Duration,
    pause: Duration,
}

impl Polling {
    #[must_use]
    pub fn new(limit: Duration, pause: Duration) -> Self {
        Self { began: Instant::now(), last_check: Cell::default(), limit, pause }
    }

    /// Sleeps until the next check. `false`: the time was up before the last check began. So a process that was held up
    /// after a check gets another one.
    #[must_use]
    pub fn again(&self) -> bool {
        if self.last_check.get() >= self.limit {
            return false;
        }
        std::thread::sleep(self.pause);
        self.last_check.set(self.began.elapsed());
        true
    }

    /// Whether `is_done` becomes true in time. It is called at least once.
    pub fn until(&self, mut is_done: impl FnMut() -> bool) -> bool {
        self.try_until(|| Ok::<_, ()>(is_done())) == Ok(true)
    }

    /// As [`Self::until`].
    ///
    /// # Errors
    /// The first error of `is_done`.
    pub fn try_until<E>(&self, mut is_done: impl FnMut() -> Result<bool, E>) -> Result<bool, E> {
        while !is_done()? {
            if !self.again() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::poll::PollFlags;
    use std::os::fd::AsFd;

    #[test]
    fn polling_looks_again_after_a_look_that_has_outlasted_the_limit() {
        let limit = Duration::from_millis(1);
        let mut looks = 0;
        let is_done = Polling::new(limit, Duration::ZERO).until(|| {
            std::thread::sleep(2 * limit);
            looks += 1;
            looks == 2
        });
        assert!(is_done);
    }

    #[test]
    fn polling_looks_once_without_any_time_and_stops_at_the_first_answer() {
        let mut looks = 0..9;
        let polling = |limit| Polling::new(limit, Duration::ZERO);
        assert!(!polling(Duration::ZERO).until(|| looks.next() == Some(1)));
        assert!(polling(Duration::MAX).until(|| looks.next() == Some(3)));
        assert_eq!(polling(Duration::MAX).try_until(|| looks.next().map_or(Ok(true), Err)), Err(4));
    }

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

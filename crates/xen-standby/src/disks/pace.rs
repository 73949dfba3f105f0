//! Throttles a guest's buffered disk writes, by delaying their answers. The buffer is faster than any disk, so a guest
//! could otherwise fill its journal at once, or ask for minutes of flushes in one epoch (the time between two
//! checkpoints).

use std::time::{Duration, Instant};

use super::buffer::MAX_JOURNAL;

/// Requests are answered at once until the volumes would need this long for them.
const MAX_BACKLOG_TIME: Duration = Duration::from_millis(100);
/// The longest delay for a slow volume. A disk that was away must not slow the next epoch down.
const MAX_REQUEST_DELAY: Duration = Duration::from_millis(20);
/// The number of bytes at the start of an epoch to which the rate limit does not apply.
const BURST: usize = MAX_JOURNAL / 8;
/// The rest of the journal lasts for an epoch and this time, because it can take several checkpoints to end an epoch. A
/// longer time would keep a task in a large fsync beyond the feed's timeout.
const JOURNAL_TIME_MARGIN: Duration = Duration::from_secs(4);

/// The rate limit for all disks of one guest.
#[derive(Debug)]
pub struct Pace {
    /// How long the volumes take for a request.
    request: Duration,
    /// The shortest time in which a guest may fill its journal.
    fill_time: Duration,
    /// When the bytes written so far would be done at the allowed rate.
    due: Instant,
    /// The guest is suspended for a checkpoint, which waits for the outstanding answers. So nothing is delayed.
    pub is_suspended: bool,
}

impl Pace {
    pub fn new(epoch: Duration) -> Self {
        Self {
            request: MAX_REQUEST_DELAY,
            fill_time: epoch + JOURNAL_TIME_MARGIN,
            due: Instant::now(),
            is_suspended: false,
        }
    }

    /// The delay for a request of `bytes`. `requests` and `length` are the epoch's totals, including this request.
    pub fn delay(&mut self, now: Instant, bytes: usize, requests: u32, length: usize) -> Duration {
        if self.is_suspended {
            return Duration::ZERO;
        }
        let limited_bytes = bytes.min(length.saturating_sub(BURST));
        let share = limited_bytes as f64 / (MAX_JOURNAL - BURST) as f64;
        self.due = self.due.max(now) + self.fill_time.mul_f64(share);
        let for_bytes = self.due - now;
        let for_requests = if self.request * requests > MAX_BACKLOG_TIME { self.request } else { Duration::ZERO };
        for_bytes.max(for_requests)
    }

    /// Measures the time per request from the last epoch that was written to the volumes.
    pub fn learn(&mut self, took: Duration, requests: u32) {
        self.request = took.checked_div(requests).unwrap_or(self.request).min(MAX_REQUEST_DELAY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds in which a guest fills the journal when it writes to all its `disks` at once.
    fn fills(disks: usize, request: Duration, is_suspended: bool) -> u128 {
        let mut pace = Pace { is_suspended, ..Pace::new(Duration::from_millis(200)) };
        pace.learn(request, 1);
        let began = Instant::now();
        let mut clocks = vec![began; disks];
        for number in 1..=512 {
            let now = clocks.iter_mut().min().unwrap();
            *now += pace.delay(*now, 128 << 10, number, (number as usize) << 17);
        }
        (clocks.into_iter().max().unwrap() - began).as_millis()
    }

    #[test]
    fn the_journal_lasts_for_many_checkpoints_on_the_fastest_disks() {
        assert_eq!([1, 4].map(|disks| fills(disks, Duration::ZERO, false)), [4200; 2]);
    }

    #[test]
    fn a_slow_disk_slows_the_guest_but_not_its_checkpoint() {
        assert_eq!([false, true].map(|is_suspended| fills(1, MAX_REQUEST_DELAY, is_suspended)), [507 * 20, 0]);
    }
}

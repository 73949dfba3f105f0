//! Remembers an export's **doubles**: other targets that answer from the same AoE address. Linux uses all targets at an
//! address as paths to one disk, so a double with a different disk corrupts data.
//!
//! There is no I/O and no clock here; [`crate::serve`] receives the answers and asks which disk each target has.

use std::time::{Duration, Instant};

use nines_proto::mac::Mac;

use crate::interface::InterfaceId;

/// How many other targets are remembered for one export. A mistake in a configuration causes only a few. Without a
/// limit, forged answers could fill the memory.
const MAX_DOUBLES: usize = 8;
/// Timeout for another target to identify its disk. After the timeout, its disk counts as a different one.
const IDENTIFY_TIMEOUT: Duration = Duration::from_millis(500);
/// A target that has sent nothing for this long is considered gone: it has left three queries unanswered.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(200);
/// The retry interval for asking another target to identify its disk.
pub const IDENTIFY_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The interval between the periodic probes for the addresses of the served exports.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// Measures how long another target has left our questions unanswered.
///
/// While this process is held up, it neither asks nor reads answers. So the time between two checks counts only up to
/// the interval at which they are due.
#[derive(Debug, Clone, Copy)]
struct Stopwatch {
    counted: Duration,
    checked: Instant,
}

impl Stopwatch {
    fn start(now: Instant) -> Self {
        Self { counted: Duration::ZERO, checked: now }
    }

    /// Adds the time since the last check, at most `interval`, and returns the sum.
    fn advance(&mut self, now: Instant, interval: Duration) -> Duration {
        self.counted += now.saturating_duration_since(self.checked).min(interval);
        self.checked = now;
        self.counted
    }
}

/// Another target that answers from the same AoE address as one of our exports.
#[derive(Debug, Clone, Copy)]
pub struct Double {
    /// The Ethernet address of the other target.
    pub mac: Mac,
    /// The interface that received the last answer of the other target.
    pub interface: InterfaceId,
    /// Whether the other target serves the same disk as our export. `None`: not known yet.
    same: Option<bool>,
    since_first_answer: Stopwatch,
    since_last_answer: Stopwatch,
}

/// All other targets that answer from the address of one export.
#[derive(Debug, Default)]
pub struct Doubles(Vec<Double>);

impl Doubles {
    /// Notes an answer of another target. Returns true if that target has to be asked which disk it has.
    pub fn note_answer(&mut self, mac: Mac, interface: InterfaceId, now: Instant) -> bool {
        if let Some(known) = self.0.iter_mut().find(|known| known.mac == mac) {
            known.interface = interface;
            known.since_last_answer = Stopwatch::start(now);
            return known.same.is_none();
        }
        if self.0.len() >= MAX_DOUBLES {
            return false;
        }
        let started = Stopwatch::start(now);
        self.0.push(Double { mac, interface, same: None, since_first_answer: started, since_last_answer: started });
        true
    }

    /// Records whether another target has the same disk. Returns true when its disk is first found to differ.
    pub fn record_comparison(&mut self, mac: Mac, same: bool) -> bool {
        let Some(known) = self.0.iter_mut().find(|known| known.mac == mac) else { return false };
        let is_news = !same && known.same != Some(false);
        known.same = Some(same);
        is_news
    }

    /// Returns the targets that have not identified their disk in time. From now on their disks count as different.
    pub fn expire_unidentified(&mut self, now: Instant) -> Vec<Mac> {
        let mut late = Vec::new();
        for known in self.0.iter_mut().filter(|known| known.same.is_none()) {
            let waited = known.since_first_answer.advance(now, IDENTIFY_RETRY_DELAY);
            if waited >= IDENTIFY_TIMEOUT {
                known.same = Some(false);
                late.push(known.mac);
            }
        }
        late
    }

    /// Forgets the targets that have been silent for `SILENCE_TIMEOUT`. Returns those of them that had a different disk.
    pub fn forget(&mut self, now: Instant) -> Vec<Mac> {
        for known in &mut self.0 {
            known.since_last_answer.advance(now, PROBE_INTERVAL);
        }
        let gone = self.0.extract_if(.., |known| known.since_last_answer.counted >= SILENCE_TIMEOUT);
        gone.filter(|known| known.same == Some(false)).map(|known| known.mac).collect()
    }

    /// The targets that have not identified their disk yet.
    pub fn unknown(&self) -> impl Iterator<Item = &Double> {
        self.0.iter().filter(|known| known.same.is_none())
    }

    /// The targets whose disk differs from the disk of our export.
    pub fn with_other_disk(&self) -> impl Iterator<Item = &Double> {
        self.0.iter().filter(|known| known.same == Some(false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Mac = Mac([2, 0, 0, 0, 0, 1]);

    #[test]
    fn another_disk_is_new_once_until_it_is_gone() {
        let mut doubles = Doubles::default();
        let start = Instant::now();
        assert!(doubles.note_answer(ONE, 0.into(), start) && doubles.note_answer(ONE, 1.into(), start));
        assert!(!doubles.record_comparison(ONE, true) && !doubles.note_answer(ONE, 0.into(), start));
        assert_eq!(doubles.with_other_disk().count(), 0);
        assert!(doubles.record_comparison(ONE, false) && !doubles.record_comparison(ONE, false));
        assert_eq!(doubles.with_other_disk().count(), 1);
        for round in 1..=3 {
            assert!(doubles.forget(start + round * PROBE_INTERVAL).is_empty());
        }
        assert_eq!(doubles.forget(start + SILENCE_TIMEOUT), [ONE]);
        assert!(!doubles.record_comparison(ONE, false), "no such target");
    }

    #[test]
    fn a_target_that_does_not_say_which_disk_it_has_has_another() {
        let mut doubles = Doubles::default();
        let start = Instant::now();
        doubles.note_answer(ONE, 0.into(), start);
        for retry in 1..=4 {
            assert!(doubles.expire_unidentified(start + retry * IDENTIFY_RETRY_DELAY).is_empty());
        }
        assert_eq!((doubles.expire_unidentified(start + IDENTIFY_TIMEOUT), doubles.unknown().count()), (vec![ONE], 0));
        assert!(doubles.expire_unidentified(start + IDENTIFY_TIMEOUT).is_empty());
    }

    #[test]
    fn a_hold_up_of_this_process_is_no_silence_of_another_target() {
        let mut doubles = Doubles::default();
        let start = Instant::now();
        doubles.note_answer(ONE, 0.into(), start);
        assert!(doubles.expire_unidentified(start + 10 * IDENTIFY_TIMEOUT).is_empty(), "its answer may be unread");
        assert_eq!((doubles.unknown().count(), doubles.with_other_disk().count()), (1, 0));

        doubles.record_comparison(ONE, false);
        assert!(doubles.forget(start + 10 * SILENCE_TIMEOUT).is_empty(), "it was not asked");
        assert_eq!(doubles.with_other_disk().count(), 1);
    }

    #[test]
    fn forged_addresses_take_bounded_memory() {
        let mut doubles = Doubles::default();
        let start = Instant::now();
        let asked =
            (0..=255).filter(|number| doubles.note_answer(Mac([2, 0, 0, 0, 0, *number]), 0.into(), start)).count();
        assert_eq!((asked, doubles.0.len()), (MAX_DOUBLES, MAX_DOUBLES));
    }
}

//! Follows the rounds in which xl copies a migrating guest's memory, and forecasts the final pause. If that would be too
//! long, it advises to slow the guest down or to call the migration off. The caller passes the time in.
//!
//! The first round has all pages, and each later one those that the guest has written meanwhile. After five rounds, or
//! after a tiny one, xl suspends the guest and copies the rest, however much that is (Xen 4.17 to 4.20,
//! `simple_precopy_policy`). So if each round takes a third of the time of the one before, the pause will too.

use std::time::{Duration, Instant};

use crate::stream::{Edge, FULL_BATCH, Record};

const LIVE_ROUNDS: usize = 5;
/// xl suspends the guest after a round with fewer pages than this.
const TINY_ROUND: u64 = 50;
/// Without a limit, a guest is slowed if its last round would take longer than this.
const TARGET_PAUSE: Duration = Duration::from_secs(2);
/// A guest's CPU time is divided by at most this, so that it still answers and feeds its watchdog.
const MAX_DIVISOR: u32 = 32;
/// Replaces [`MAX_DIVISOR`] in the second round, which is long and says little about the later ones.
const MAX_EARLY_DIVISOR: u32 = 4;
/// During a shorter round the guest may write no page. xl then suspends it, and the stream does not show that.
const QUICK_ROUND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Advice {
    /// Divide the guest's CPU time by this number. 1 gives it all back.
    Slow(u32),
    /// The pause would pass its limit.
    CallOff,
}

#[derive(Debug, Clone, Copy)]
struct Round {
    began: Instant,
    /// When its latest record had passed.
    ended: Instant,
    pages: u64,
    /// The number of the latest page. Within a round the numbers rise.
    last_page: u64,
    /// Its last record has begun.
    is_complete: bool,
    /// How much the guest was slowed when the round began.
    divisor: u32,
}

#[derive(Debug)]
pub struct Rounds {
    /// The longest pause that is allowed.
    limit: Option<Duration>,
    rounds: Vec<Round>,
    /// By how much the guest's CPU time is divided now.
    divisor: u32,
    /// When xl asked the guest to suspend.
    suspended: Option<Instant>,
    has_had_quick_round: bool,
}

impl Rounds {
    pub fn new(limit: Option<Duration>) -> Self {
        Self { limit, rounds: Vec::new(), divisor: 1, suspended: None, has_had_quick_round: false }
    }

    /// How many rounds have begun.
    pub fn count(&self) -> usize {
        self.rounds.len()
    }

    /// When xl asked the guest to suspend.
    pub fn suspended(&self) -> Option<Instant> {
        self.suspended
    }

    /// Whether xl has asked the guest to suspend, or may do so at any moment.
    pub fn is_ending(&self) -> bool {
        self.suspended.is_some() || self.has_had_quick_round
    }

    /// Whether the guest has suspended, so that the last round has begun.
    pub fn has_stopped(&self) -> bool {
        let Some(suspended) = self.suspended else { return false };
        self.rounds.last().is_some_and(|round| round.began >= suspended)
    }

    /// Takes in the start or the end of a record of the stream. `None`: nothing has to change.
    pub fn step(&mut self, edge: Edge, now: Instant) -> Option<Advice> {
        match edge {
            Edge::Start(Record::Pages { count, first, last }) => {
                let is_new_round = self.rounds.last().is_none_or(|round| round.is_complete || first <= round.last_page);
                if is_new_round {
                    self.end_round();
                    let began = self.rounds.last().map_or(now, |round| round.ended);
                    let divisor = self.divisor;
                    self.rounds.push(Round { began, ended: now, pages: 0, last_page: 0, is_complete: false, divisor });
                }
                let round = self.rounds.last_mut()?;
                round.pages += u64::from(count);
                round.last_page = last;
                round.is_complete = count < FULL_BATCH;
                // A full record does not fit into the pipe. So xl still writes it, and has not suspended the guest.
                if !round.is_complete && self.suspended.is_none() {
                    return self.advise(now);
                }
            }
            Edge::End(Record::Pages { .. }) => {
                let round = self.rounds.last_mut()?;
                round.ended = now;
                if round.is_complete {
                    self.end_round();
                }
            }
            // The CPUs' state follows the last round. This corrects the guess after a round without any page.
            Edge::Start(_) => self.suspended = self.rounds.last().map(|round| round.began),
            Edge::End(_) => {}
        }
        // A guest needs its CPUs to suspend quickly.
        if self.suspended.is_some() && self.divisor > 1 {
            self.divisor = 1;
            return Some(Advice::Slow(1));
        }
        None
    }

    fn end_round(&mut self) {
        let Some(round) = self.rounds.last() else { return };
        if round.ended - round.began < QUICK_ROUND {
            self.has_had_quick_round = true;
        }
        let is_last_live_round = self.rounds.len() == LIVE_ROUNDS || round.pages < TINY_ROUND;
        if is_last_live_round && self.suspended.is_none() {
            self.suspended = Some(round.ended);
        }
    }

    fn advise(&mut self, now: Instant) -> Option<Advice> {
        let [.., former, round] = self.rounds[..] else { return None };
        // The round is not over, so the forecast is too low, and grows with each record.
        let taken = now - round.began;
        let shrinking = taken.div_duration_f64(former.ended - former.began).min(1.0);
        let forecast = (self.count()..=LIVE_ROUNDS).fold(taken, |time, _| time.mul_f64(shrinking));
        if self.count() == LIVE_ROUNDS && self.limit.is_some_and(|limit| forecast > limit) {
            return Some(Advice::CallOff);
        }

        // The other half of a limit is for setting up the guest's devices.
        let aim = self.limit.map_or(TARGET_PAUSE, |limit| limit / 2);
        let max_divisor = if self.count() == 2 { MAX_EARLY_DIVISOR } else { MAX_DIVISOR };
        let before = self.divisor;
        while self.divisor < max_divisor && forecast > aim * (self.divisor / round.divisor) {
            self.divisor *= 2;
        }
        (self.divisor != before).then_some(Advice::Slow(self.divisor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pages in a GiB, and in a second of 1 Gbit/s.
    const GIB: u64 = 1 << 18;
    const LINK: u32 = 28_600;

    /// Moves a guest of 256 GiB, which writes to `hot` pages at `percent` of the link's speed. Returns the largest
    /// divisor, and the pause in seconds unless the move is called off.
    fn moved(hot: u64, percent: u64, limit: Option<u64>) -> (u32, Option<f64>) {
        let mut rounds = Rounds::new(limit.map(Duration::from_secs));
        let mut now = Instant::now();
        let mut pages = 256 * GIB;
        let mut divisor = 1;
        let mut max_divisor = 1;
        let mut suspended = None;
        for number in 1.. {
            let mut written = 1;
            for first in (0..pages).step_by(1024) {
                let count = u32::try_from(1024.min(pages - first)).unwrap();
                let record = Record::Pages { count, first, last: first + u64::from(count) - 1 };
                written += u64::from(count) * percent / 100 / u64::from(divisor);
                let advice = rounds.step(Edge::Start(record), now);
                now += Duration::from_secs(count.into()) / LINK;
                match rounds.step(Edge::End(record), now).or(advice) {
                    Some(Advice::Slow(by)) => (divisor, max_divisor) = (by, max_divisor.max(by)),
                    Some(Advice::CallOff) => {
                        assert_eq!(suspended, None, "too late");
                        return (max_divisor, None);
                    }
                    None => {}
                }
            }
            if suspended.is_some() {
                break;
            }
            suspended = (number == 5 || pages < 50).then_some(now);
            pages = written.min(hot);
        }
        assert_eq!((rounds.suspended(), divisor), (suspended, 1));
        rounds.step(Edge::Start(Record::Libxc(8)), now);
        assert_eq!(rounds.suspended(), suspended);
        (max_divisor, suspended.map(|since| (now - since).as_secs_f64()))
    }

    /// Whether the copy is ending after each of these rounds, which have 500 pages and take so many milliseconds.
    fn is_ending_after<const N: usize>(milliseconds: [u64; N]) -> [bool; N] {
        let mut rounds = Rounds::new(None);
        let mut now = Instant::now();
        let record = Record::Pages { count: 500, first: 0, last: 499 };
        milliseconds.map(|length| {
            rounds.step(Edge::Start(record), now);
            now += Duration::from_millis(length);
            rounds.step(Edge::End(record), now);
            rounds.is_ending()
        })
    }

    #[test]
    fn a_copy_is_ending_only_after_a_quick_round_or_the_last_live_one() {
        assert_eq!(is_ending_after([90_000, 9000, 5000, 5000, 5000]), [false, false, false, false, true]);
        assert_eq!(is_ending_after([90_000, 2000, 300]), [false, false, true]);
    }

    #[test]
    fn a_guest_whose_rounds_shrink_or_are_short_is_left_alone() {
        for (hot, percent) in [(10, 1), (64 * GIB, 15), (GIB / 8, 1000)] {
            assert!(matches!(moved(hot, percent, None), (1, Some(..2.0))), "{hot} {percent}");
        }
    }

    #[test]
    fn a_guest_that_would_stand_still_for_over_a_minute_is_slowed() {
        for (hot, percent) in [(8 * GIB, 110), (8 * GIB, 400), (256 * GIB, 60), (256 * GIB, 200)] {
            let result = moved(hot, percent, None);
            assert!(matches!(result, (2.., Some(..2.0))), "{hot} {percent}: {result:?}");
        }
    }

    #[test]
    fn only_a_limit_calls_a_move_off_and_does_so_while_the_guest_runs() {
        assert!(matches!(moved(8 * GIB, 4000, None), (MAX_DIVISOR, Some(70.0..))));
        assert_eq!(moved(8 * GIB, 4000, Some(10)), (MAX_DIVISOR, None));
        assert!(matches!(moved(8 * GIB, 4000, Some(200)), (1, Some(_))));
    }
}

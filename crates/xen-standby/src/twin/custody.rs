//! Decides whether the guest's volumes can still be trusted to fit its twin. It has no clock.
//!
//! While the domain's lock is free, a person may use the volumes. So a twin runs only if its start begins soon after the
//! guest's host has lost the lock. This process may be held up at any point, so that time counts from the moment at which
//! the cluster was asked, and it is checked again at the start itself.

use std::time::{Duration, Instant};

use super::machine::Lock;

/// How long a twin waits for its start when the domain's lock is free.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// The last times at which the domain's lock is known to have protected the volumes.
#[derive(Debug)]
pub struct Custody {
    /// The guest's host had the lock at this time or later.
    held: Instant,
    /// When a start on this host, which began in time, was last seen at work.
    starting: Option<Instant>,
}

impl Custody {
    pub fn new(now: Instant) -> Self {
        Self { held: now, starting: None }
    }

    /// Notes that the guest's host has the lock. `asked` is the time just before the cluster was asked.
    pub fn note_held(&mut self, asked: Instant) {
        self.held = self.held.max(asked);
    }

    /// A command on this host is about to start the domain. It may take long, but it must have begun in time.
    pub fn note_starting(&mut self, now: Instant) {
        if self.may_run(now) {
            self.starting = Some(now);
        }
    }

    /// Nobody has the lock. Returns whether a failover may still come (`Free`), or the twin is too old for one
    /// (`Gone`).
    pub fn classify_free_lock(&self, now: Instant) -> Lock {
        if is_recent(self.held, now) { Lock::Free } else { Lock::Gone }
    }

    /// Whether a start that asks for the twin now may have it.
    pub fn may_run(&self, now: Instant) -> bool {
        is_recent(self.held, now) || self.starting.is_some_and(|seen| is_recent(seen, now))
    }
}

fn is_recent(time: Instant, now: Instant) -> bool {
    now.saturating_duration_since(time) < FAILOVER_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_twin_that_was_held_up_for_longer_than_a_failover_does_not_run() {
        let asked = Instant::now();
        let mut custody = Custody::new(asked);
        assert_eq!(custody.classify_free_lock(asked + FAILOVER_TIMEOUT / 2), Lock::Free);

        // After the hold-up, the twin finds the old answer, then a free lock or a start.
        let now = asked + FAILOVER_TIMEOUT;
        custody.note_held(asked);
        assert_eq!(custody.classify_free_lock(now), Lock::Gone);
        custody.note_starting(now);
        assert!(!custody.may_run(now));

        custody.note_held(now);
        assert!(custody.may_run(now));
    }

    #[test]
    fn a_slow_start_that_began_in_time_gets_the_twin_but_a_later_one_does_not() {
        let mut now = Instant::now();
        let mut custody = Custody::new(now);
        for _ in 0..10 {
            now += FAILOVER_TIMEOUT / 2;
            custody.note_starting(now);
        }
        assert!(custody.may_run(now));
        assert_eq!(custody.classify_free_lock(now), Lock::Gone, "the start has failed");
        assert!(!custody.may_run(now + FAILOVER_TIMEOUT), "the twin was held up, and this may be another start");
    }
}

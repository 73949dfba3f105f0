//! What happens to a domain that has ended on this host. A guest that was powered off stays off. A guest that crashed
//! is started again on the same host. After a few times, that is a crash loop.

use std::collections::BTreeMap;
use std::time::Duration;

use nines_proto::records::{Reason, Wanted};

use super::{Cause, Decision, Found, Outcome, RETRY_DELAY, View, growing_pause};

/// The pauses before the first, the second and the third restart.
const RESTART_DELAYS: [Duration; 3] = [Duration::ZERO, Duration::from_secs(10), Duration::from_secs(60)];
/// A restart stops counting toward a crash loop after this time.
const RESTART_WINDOW: Duration = Duration::from_secs(600);
/// How long the keeper waits before it handles an ended domain, because a person's command may be working on it. The
/// keeper does not wait if the domain should run and the cause of its end is known.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// How long a migrating domain may seem to have ended. The last steps of a migration take no longer.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default)]
pub struct Ended {
    /// For each domain that has ended, when this keeper noticed it.
    since: BTreeMap<String, Duration>,
    /// For each crashed domain, the times at which this keeper has restarted it.
    restarts: BTreeMap<String, Vec<Duration>>,
    /// For each domain, how often releasing its lock or its volumes has failed.
    failed_releases: BTreeMap<String, u32>,
}

impl Ended {
    pub fn new(restarts: BTreeMap<String, Vec<Duration>>) -> Self {
        Self { restarts, ..Self::default() }
    }

    pub fn has_running_timer(&self) -> bool {
        !self.since.is_empty()
    }

    pub fn restarts(&self) -> &BTreeMap<String, Vec<Duration>> {
        &self.restarts
    }

    /// Whether the lock or the volumes of an ended domain could not be released.
    pub fn is_stuck(&self, domain: &str) -> bool {
        self.failed_releases.contains_key(domain)
    }

    /// Whether the domain has had all its quick restarts on this host.
    pub fn is_exhausted(&self, domain: &str) -> bool {
        self.restarts.get(domain).is_some_and(|times| times.len() >= RESTART_DELAYS.len())
    }

    /// `is_refused` says whether this host must not start a domain now.
    pub fn decide(&mut self, view: View<'_>, is_refused: impl Fn(&str) -> bool) -> Vec<Decision> {
        let situation = view.situation;
        let now = view.now;
        // Keep the state while a command runs: during a restart, xl already lists the domain as running.
        let is_pending = |domain: &String| cause_of_end(view, domain).is_some() || view.work.is_on(domain);
        self.since.retain(|domain, _| is_pending(domain));
        self.failed_releases.retain(|domain, _| is_pending(domain));
        self.restarts.retain(|domain, times| {
            times.retain(|then| now.saturating_sub(*then) < RESTART_WINDOW);
            !times.is_empty() && situation.domains.contains_key(domain)
        });

        let mut decisions = Vec::new();
        for (domain, enrolled) in &situation.domains {
            let Some(cause) = cause_of_end(view, domain) else { continue };
            if !view.work.is_free(domain, now) {
                continue;
            }
            let noticed = *self.since.entry(domain.clone()).or_insert(now);
            let age = now.saturating_sub(noticed);
            // While a domain is being moved, it can seem to have ended.
            if view.is_moving(domain) && age < HANDOVER_TIMEOUT {
                continue;
            }
            let decision = match enrolled.value.state {
                // For a restart the keepers choose a host again, because the domain may need more memory now.
                _ if situation.is_asked_to_end(domain) && (cause != Cause::Unknown || age >= SETTLE_TIME) => {
                    Some(release(domain, "it was asked to shut down"))
                }
                Wanted::Up => {
                    let may_start = !is_refused(domain) && !view.is_in_maintenance();
                    self.decide_for_wanted(domain, cause, age, may_start)
                }
                Wanted::Stopped | Wanted::GivenUp => (age >= SETTLE_TIME).then(|| release(domain, "it is not to run")),
            };
            decisions.extend(decision);
        }
        decisions
    }

    /// What to do about an ended domain that should run. `age` is the time since its end was noticed.
    fn decide_for_wanted(&self, domain: &str, cause: Cause, age: Duration, may_start: bool) -> Option<Decision> {
        let start = || Decision::Start { domain: domain.to_owned() };
        match cause {
            Cause::PoweredOff => return Some(stop(domain, &Reason::PoweredOff)),
            Cause::Destroyed => return Some(stop(domain, &Reason::EndedWithXl)),
            Cause::Unknown if age < SETTLE_TIME => return None,
            Cause::Rebooted | Cause::Crashed | Cause::Unknown => {}
        }
        if !may_start {
            return Some(release(domain, "it cannot start here now"));
        }
        if cause == Cause::Rebooted {
            return Some(start());
        }
        let times = self.restarts.get(domain).map_or(0, Vec::len);
        // The pauses before further restarts are those of a crash loop, during which `may_start` is false.
        let has_paused = RESTART_DELAYS.get(times).is_none_or(|pause| age >= *pause);
        has_paused.then(start)
    }

    /// Records the outcome of a start. A start counts as a restart if the domain had ended on this host.
    pub fn restarted(&mut self, now: Duration, domain: &str, outcome: &Outcome) {
        if self.since.contains_key(domain) && !matches!(outcome, Outcome::Refused(_)) {
            self.since.remove(domain);
            self.restarts.entry(domain.to_owned()).or_default().push(now);
        }
    }

    /// Records a failure to release the domain's lock or volumes. Returns the delay before the retry.
    pub fn not_released(&mut self, domain: &str) -> Duration {
        let times = self.failed_releases.entry(domain.to_owned()).or_default();
        *times += 1;
        growing_pause(RETRY_DELAY, *times - 1)
    }
}

/// Why the domain has ended on this host. `None`: it has not, or it is saved.
fn cause_of_end(view: View<'_>, domain: &str) -> Option<Cause> {
    match view.here.domains.get(domain) {
        Some(Found::Ended(cause)) if view.is_here(domain) && view.situation.stays_saved(domain).is_none() => {
            Some(*cause)
        }
        _ => None,
    }
}

/// Frees the domain's lock and volumes, and leaves its enrolment as it is.
fn release(domain: &str, why: &str) -> Decision {
    Decision::Release { domain: domain.to_owned(), state: Wanted::Up, why: why.to_owned() }
}

/// As [`release`], and marks the domain as stopped.
fn stop(domain: &str, why: &Reason) -> Decision {
    Decision::Release { domain: domain.to_owned(), state: Wanted::Stopped, why: why.to_string() }
}

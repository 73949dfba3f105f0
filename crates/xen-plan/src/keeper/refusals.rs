//! The domains that this host could not start, and when it tries again. It never gives up. A start is refused if
//! something is missing, such as a disk, and has failed if xl could not build the domain. Only failures can be the fault
//! of this host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_proto::records::Refusal;

use super::backoff::{Backoff, MAX_PUBLISHED};
use super::{Outcome, View};

const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// Failures are forgotten after this time.
const FAILURE_WINDOW: Duration = Duration::from_secs(600);

/// A domain that this host could not start, and that has not run anywhere since.
#[derive(Debug, Clone, Default)]
struct Tried {
    why: String,
    backoff: Backoff,
}

#[derive(Debug, Clone, Default)]
pub struct Refusals {
    tried: BTreeMap<String, Tried>,
    /// For each domain, the times at which its start has failed on this host.
    failures: BTreeMap<String, Vec<Duration>>,
    /// The domains that were up at the last look.
    up: Option<BTreeSet<String>>,
    now: Duration,
}

impl Refusals {
    pub fn has_running_timer(&self) -> bool {
        !self.tried.is_empty()
    }

    /// Whether this host must not try to start the domain now.
    pub fn refuses(&self, domain: &str) -> bool {
        self.tried.get(domain).is_some_and(|tried| tried.backoff.pauses(self.now))
    }

    /// Records the outcome of a start.
    pub fn ended(&mut self, now: Duration, domain: &str, outcome: Outcome) {
        let why = match outcome {
            Outcome::Done => {
                self.tried.remove(domain);
                return;
            }
            Outcome::Refused(why) => why,
            Outcome::Failed(why) => {
                self.failures.entry(domain.to_owned()).or_default().push(now);
                why
            }
        };
        self.postpone(now, domain, why);
    }

    fn postpone(&mut self, now: Duration, domain: &str, why: String) {
        let tried = self.tried.entry(domain.to_owned()).or_default();
        tried.why = why;
        tried.backoff.extend(now, FIRST_PAUSE);
    }

    pub fn update(&mut self, view: View<'_>) {
        let situation = view.situation;
        let now = view.now;
        self.now = now;
        let up: BTreeSet<_> = situation.held.keys().filter(|domain| situation.is_started(domain)).cloned().collect();
        match self.up.take() {
            None => self.adopt(view),
            // A domain has ended, and may have freed the memory or the volume that a refused start lacked.
            Some(before) if !before.is_subset(&up) => {
                let refused = self.tried.iter_mut().filter(|(domain, _)| !self.failures.contains_key(*domain));
                for (_, tried) in refused {
                    tried.backoff.cut_short(now);
                }
            }
            Some(_) => {}
        }
        self.up = Some(up);

        // Another host's try ends no pause here. Otherwise the hosts would take turns without any pause.
        let runs = |domain: &str| view.runs_here(domain) || view.runs_elsewhere(domain);
        self.tried.retain(|domain, tried| {
            let still_counts = tried.backoff.update(view, domain);
            still_counts && !runs(domain)
        });
        self.failures.retain(|domain, times| {
            times.retain(|then| now.saturating_sub(*then) < FAILURE_WINDOW);
            // Forget the failures of a domain that runs here now.
            !times.is_empty() && situation.wanted(domain).is_some() && !view.runs_here(domain)
        });
    }

    /// Takes over the refusals that an earlier keeper of this host has published.
    fn adopt(&mut self, view: View<'_>) {
        let Some(report) = view.situation.report(&view.situation.node) else { return };
        for (domain, refusal) in &report.refused {
            self.postpone(view.now, domain, refusal.why.clone());
            if refusal.failures > 0 {
                self.failures.insert(domain.clone(), vec![view.now]);
            }
        }
    }

    /// The domains whose start has failed here in the last ten minutes, and that have not run here since.
    pub fn failed(&self) -> impl Iterator<Item = &String> {
        self.failures.keys()
    }

    /// Forgets all failed starts. Called when the fault of this host has been fixed.
    pub fn forget_failures(&mut self) {
        self.failures.clear();
    }

    /// The domains that this host does not try to start now, and why. The other hosts have to know them to make a plan.
    pub fn refusals(&self) -> impl Iterator<Item = (String, Refusal)> {
        let refused = self.tried.iter().filter(|(domain, _)| self.refuses(domain));
        refused.take(MAX_PUBLISHED).map(|(domain, tried)| {
            let failures = self.failures.get(domain).map_or(0, Vec::len);
            (domain.clone(), Refusal { why: tried.why.clone(), failures })
        })
    }

    /// See [`nines_proto::records::Report::retries`].
    pub fn retries(&self) -> impl Iterator<Item = (String, u64)> {
        self.tried.iter().take(MAX_PUBLISHED).map(|(domain, tried)| (domain.clone(), tried.backoff.next_try()))
    }
}

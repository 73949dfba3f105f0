//! The domains that this host could not start, and when it tries again. A refused start is not the domain's fault: the
//! keeper retries with exponential backoff and after each change in the cluster, and never gives up. A failed start is
//! counted, and after too many failures the domain is given up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_proto::records::Refusal;

use super::{Decision, Outcome, View, give_up, longer};

/// The delay before the first retry. Each further delay is twice as long.
const PAUSE: Duration = Duration::from_secs(10);
/// Failures are forgotten after this time.
const MEMORY: Duration = Duration::from_secs(600);
/// After this many failures on all hosts together, the domain is given up.
const FAILURES: usize = 3;
/// At most this many refusals are published, because the size of a key is limited.
const PUBLISHED: usize = 24;

/// A domain that this host could not start.
#[derive(Debug, Clone, Default)]
struct Tried {
    why: String,
    times: u32,
    /// This host does not try again before this time.
    again: Duration,
}

#[derive(Debug, Clone, Default)]
pub struct Refusals {
    tried: BTreeMap<String, Tried>,
    /// For each domain, the times at which its start has failed on this host.
    failures: BTreeMap<String, Vec<Duration>>,
    /// The cause of each domain's last failed start. `tried` forgets the cause as soon as another host tries.
    causes: BTreeMap<String, String>,
    /// The members of the cluster at the last look, and the domains that were up.
    known: Option<(BTreeSet<String>, BTreeSet<String>)>,
    now: Duration,
}

impl Refusals {
    pub fn counts_time(&self) -> bool {
        !self.tried.is_empty()
    }

    /// Whether this host must not try to start the domain now.
    pub fn has(&self, domain: &str) -> bool {
        self.tried.get(domain).is_some_and(|tried| tried.again > self.now)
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
                self.causes.insert(domain.to_owned(), why.clone());
                why
            }
        };
        let tried = self.tried.entry(domain.to_owned()).or_default();
        tried.why = why;
        tried.again = now + longer(PAUSE, tried.times);
        tried.times += 1;
    }

    pub fn look(&mut self, view: View<'_>) {
        let (situation, now) = (view.situation, view.now);
        self.now = now;
        let members: BTreeSet<_> = situation.nodes.keys().filter(|name| situation.is_member(name)).cloned().collect();
        // A domain that is still being started does not count as up. Otherwise a start that fails would look like a
        // domain that ends and leaves its memory to others.
        let up = situation.held.keys().filter(|domain| !situation.plan.value.starts.contains_key(*domain));
        let up: BTreeSet<_> = up.cloned().collect();
        match &self.known {
            None => self.adopt(view),
            Some((before, were_up)) => {
                // A host has joined, or a domain has ended, so a start that was refused may be possible now.
                if !members.is_subset(before) || !were_up.is_subset(&up) {
                    let failures = &self.failures;
                    let refused = self.tried.iter_mut().filter(|(domain, _)| !failures.contains_key(*domain));
                    refused.for_each(|(_, tried)| tried.again = now);
                }
            }
        }
        self.known = Some((members, up));
        let is_up = |domain: &String| match situation.held.get(domain) {
            Some(holder) => holder.node != situation.node || view.runs_here(domain),
            None => false,
        };
        self.tried.retain(|domain, _| situation.wanted(domain).is_some() && !is_up(domain));
        self.failures.retain(|domain, times| {
            times.retain(|then| now.saturating_sub(*then) < MEMORY);
            // Forget the failures of a domain that runs here now.
            !times.is_empty() && situation.wanted(domain).is_some() && !view.runs_here(domain)
        });
        self.causes.retain(|domain, _| self.failures.contains_key(domain));
    }

    /// Takes over the refusals that an earlier keeper of this host has published.
    fn adopt(&mut self, view: View<'_>) {
        let Some(report) = view.situation.report(&view.situation.node) else { return };
        for (domain, refusal) in &report.refused {
            self.tried.insert(domain.clone(), Tried { why: refusal.why.clone(), times: 1, again: view.now + PAUSE });
            if refusal.failures > 0 {
                self.failures.insert(domain.clone(), vec![view.now; refusal.failures.min(FAILURES)]);
                self.causes.insert(domain.clone(), refusal.why.clone());
            }
        }
    }

    /// Gives up a domain whose starts have failed too often on all hosts together.
    pub fn give_up(&self, view: View<'_>) -> Vec<Decision> {
        let situation = view.situation;
        let others = |domain: &str| -> usize {
            let others = situation.nodes.iter().filter(|(name, _)| **name != situation.node);
            let reports = others.filter_map(|(_, node)| node.report.as_ref());
            reports
                .filter_map(|report| report.value.refused.get(domain))
                .fold(0usize, |sum, refusal| sum.saturating_add(refusal.failures))
        };
        let waits = |domain: &&String| !situation.held.contains_key(*domain);
        let hopeless = self.failures.iter().filter(|(domain, _)| waits(domain));
        let hopeless = hopeless.filter(|(domain, failures)| failures.len().saturating_add(others(domain)) >= FAILURES);
        let given_up = hopeless.filter_map(|(domain, _)| {
            let why = self.causes.get(domain).map_or("", String::as_str);
            give_up(situation, domain, format!("{FAILURES} starts in ten minutes have failed: {why}"))
        });
        given_up.collect()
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
    pub fn published(&self) -> BTreeMap<String, Refusal> {
        let told = |(domain, tried): (&String, &Tried)| {
            let failures = self.failures.get(domain).map_or(0, Vec::len);
            (domain.clone(), Refusal { why: tried.why.clone(), failures })
        };
        self.tried.iter().filter(|(_, tried)| tried.again > self.now).take(PUBLISHED).map(told).collect()
    }
}

//! Begins the rebuilds of lost mirror copies that are due, one command at a time. This host does that for its own domains,
//! and for *loose* volumes: mirrored volumes that no running domain has. `rebuild.rs` says which rebuilds are due.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::moves::movable;
use super::{Decision, Outcome, View, growing_pause};
use crate::rebuild::Outlook;

/// Delay before the first retry of a command that has rebuilt nothing, for example because the disk is not lost.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(10);
/// A report lists at most this many domains, because the size of a key is limited.
const MAX_PUBLISHED: usize = 32;

#[derive(Debug, Clone)]
struct Retry {
    /// How many commands in a row have rebuilt nothing.
    failures: u32,
    /// When the next one may run.
    due: Duration,
}

#[derive(Debug, Clone, Default)]
pub struct Rebuilds {
    /// By the name of the domain or of the loose volume.
    tries: BTreeMap<String, Retry>,
}

impl Rebuilds {
    /// Records the outcome of a command.
    pub fn ended(&mut self, now: Duration, domain: &str, outcome: &Outcome) {
        let failures = self.tries.remove(domain).map_or(0, |retry| retry.failures);
        if *outcome != Outcome::Done {
            let due = now + growing_pause(FIRST_RETRY_DELAY, failures);
            self.tries.insert(domain.to_owned(), Retry { failures: failures.saturating_add(1), due });
        }
    }

    /// The domains whose last command has rebuilt nothing, for this host's report.
    pub fn failed(&self) -> BTreeSet<String> {
        self.tries.keys().take(MAX_PUBLISHED).cloned().collect()
    }

    pub fn decide(&mut self, view: View<'_>) -> Option<Decision> {
        let is_loose = |owner: &str| view.situation.loose.contains_key(owner);
        let is_own = |owner: &str| view.situation.rebuilder(owner) == Some(&view.situation.node);
        self.tries.retain(|domain, _| is_own(domain));
        let has_nothing_to_rebuild =
            view.here.domains.is_empty() && !view.situation.loose.keys().any(|volume| is_own(volume));
        if has_nothing_to_rebuild || view.is_in_maintenance() || view.work.rebuilds() > 0 {
            return None;
        }

        let mut due = view.situation.rebuilds(view.here.time, None);
        self.tries.retain(|domain, _| due.iter().any(|rebuild| rebuild.domain == *domain));
        due.retain(|rebuild| matches!(rebuild.outlook, Outlook::Due(_)) && is_own(&rebuild.domain));
        let may_try = |domain: &String| self.tries.get(domain).is_none_or(|retry| retry.due <= view.now);
        let mut domains = due.into_iter().map(|rebuild| rebuild.domain);
        domains
            .find(|domain| may_try(domain) && (is_loose(domain) || movable(view, domain)))
            .map(|domain| Decision::Rebuild { domain })
    }
}

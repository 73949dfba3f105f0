//! Begins the rebuilds that are due for this host's domains and loose volumes, one command at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::moves::movable;
use super::{Decision, Outcome, View, growing_pause};
use crate::rebuild::Outlook;

/// Delay before the first retry of a command that has rebuilt nothing, for example because the disk is not lost.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(10);
/// A report lists at most this many domains, because the size of a key is limited.
const MAX_PUBLISHED: usize = 32;

#[derive(Debug, Clone, Default)]
pub struct Rebuilds {
    /// For each domain, how many commands in a row have rebuilt nothing, and when the next one may run.
    tries: BTreeMap<String, (u32, Duration)>,
}

impl Rebuilds {
    pub fn ended(&mut self, now: Duration, domain: &str, outcome: &Outcome) {
        let count = self.tries.remove(domain).map_or(0, |(count, _)| count);
        if *outcome != Outcome::Done {
            self.tries
                .insert(domain.to_owned(), (count.saturating_add(1), now + growing_pause(FIRST_RETRY_DELAY, count)));
        }
    }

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
        let is_rested = |domain: &String| self.tries.get(domain).is_none_or(|(_, next)| *next <= view.now);
        let mut domains = due.into_iter().map(|rebuild| rebuild.domain);
        domains
            .find(|domain| is_rested(domain) && (is_loose(domain) || movable(view, domain)))
            .map(|domain| Decision::Rebuild { domain })
    }
}

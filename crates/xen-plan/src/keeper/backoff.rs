//! The growing pause between this host's tries to run one domain. A pause ends early when the cluster changes.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{View, growing_pause};

/// A report lists at most this many domains for each kind of pause, because the size of a key is limited.
pub const MAX_PUBLISHED: usize = 24;

#[derive(Debug, Clone, Default)]
pub struct Backoff {
    tries: u32,
    /// This host does not try again before this time.
    until: Duration,
    /// `until` in seconds since 1970. It is computed once for each pause, because each change is a new report.
    announced: Option<u64>,
    /// The revision of the domain's enrolment at the first call of [`Self::update`].
    revision: Option<u64>,
    /// The members of the cluster at the last call of [`Self::update`].
    members: Option<BTreeSet<String>>,
}

impl Backoff {
    /// Begins the next pause. The first one lasts for `first`, and each further one twice as long as the one before.
    pub fn extend(&mut self, now: Duration, first: Duration) {
        self.until = now + growing_pause(first, self.tries);
        self.tries = self.tries.saturating_add(1);
        self.announced = None;
    }

    /// Ends the present pause. The next one is longer all the same.
    pub fn cut_short(&mut self, now: Duration) {
        if self.pauses(now) {
            self.until = now;
            self.announced = None;
        }
    }

    /// Whether this host still has to wait.
    pub fn pauses(&self, now: Duration) -> bool {
        now < self.until
    }

    /// The time of the next try, in seconds since 1970.
    pub fn next_try(&self) -> u64 {
        self.announced.unwrap_or_default()
    }

    /// Returns whether the former tries still count. They do not after a person has changed the domain's enrolment, or
    /// has written it again with `xen-domctl start`.
    pub fn update(&mut self, view: View<'_>, domain: &str) -> bool {
        let situation = view.situation;
        let Some(enrolled) = situation.domains.get(domain) else { return false };
        // A host that joins may bring what was missing, and one that is lost may have had the domain.
        let members: BTreeSet<_> = situation.nodes.keys().filter(|node| situation.is_member(node)).cloned().collect();
        if self.members.as_ref().is_some_and(|before| *before != members) {
            self.cut_short(view.now);
        }
        self.members = Some(members);
        let left = self.until.saturating_sub(view.now);
        self.announced.get_or_insert(view.here.time.saturating_add(left.as_secs()));

        if situation.wanted(domain).is_none() {
            return false;
        }
        let first_revision = *self.revision.get_or_insert(enrolled.revision);
        first_revision == enrolled.revision
    }
}

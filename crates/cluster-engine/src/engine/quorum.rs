//! Tracks the leader and the quorum, and explains why nothing can be decided when the quorum is missing.

use cluster_conf::NodeId;
use nines_proto::ctl::{ErrorKind, utc};

use super::calls::Refused;
use super::{Engine, Now, View};

/// The leader and the quorum, as this node last reported them in its messages.
#[derive(Debug)]
pub(super) struct Lead {
    /// The last leader that was reported.
    leader: Option<NodeId>,
    /// Since when there is no leader.
    leaderless_since: Option<u64>,
    /// Whether the last report said "quorate". `None` before the first report.
    quorate: Option<bool>,
    /// The number of elections that this node started or saw end. It varies the election timeout.
    elections: u64,
}

impl Lead {
    pub(super) fn new(now: Now) -> Self {
        Self { leader: None, leaderless_since: Some(now.ms), quorate: None, elections: 0 }
    }

    pub(super) fn elections(&self) -> u64 {
        self.elections
    }

    /// For how many milliseconds there has been no leader.
    pub(super) fn leaderless_for(&self, now: Now) -> u64 {
        self.leaderless_since.map_or(0, |since| now.ms.saturating_sub(since))
    }

    pub(super) fn count_election(&mut self) {
        self.elections += 1;
    }
}

impl View {
    /// The number of voters that were heard within the token time, including this node.
    pub(super) fn votes_present(&self, now: Now) -> usize {
        let here = |node: &NodeId| *node == self.me() || self.present(now, *node);
        self.voters().iter().filter(|node| here(node)).count()
    }

    pub(super) fn hears_majority(&self, now: Now) -> bool {
        self.votes_present(now) >= self.votes_needed()
    }

    /// Whether a majority is present. Messages from the first half token time after a long pause do not count.
    pub(super) fn has_fresh_majority(&self, now: Now) -> bool {
        let here = |node: &&NodeId| **node == self.me() || self.peers.is_freshly_heard(now, **node, self.token_ms);
        self.voters().iter().filter(here).count() >= self.votes_needed()
    }

    pub(super) fn votes_expected(&self) -> usize {
        self.raw.store().conf_state().voters.len()
    }

    pub(super) fn votes_needed(&self) -> usize {
        self.votes_expected() / 2 + 1
    }

    /// Says since when `node` is missing, for a message.
    fn missing(&self, node: NodeId) -> String {
        let name = self.conf.name_of(node);
        let since = match (self.peers.last_heard(node), self.member(node)) {
            (Some(heard), _) => Some(heard),
            (None, Some(member)) if !member.is_present() => Some(member.since),
            (None, _) => None,
        };
        match since {
            Some(since) => format!("{name} lost since {}", utc(since)),
            None => format!("{name} not seen since this daemon started"),
        }
    }
}

impl Engine {
    /// Logs a change of the leader, and has the waiting calls proposed to the new one.
    pub(super) fn watch_leader(&mut self, now: Now) {
        let leader = self.view.leader();
        if leader == self.lead.leader {
            return;
        }
        self.lead.leader = leader;
        self.lead.leaderless_since = if leader.is_none() { Some(now.ms) } else { None };
        self.lead.count_election();
        self.calls.new_leader();
        let term = self.view.raw.raft.term;
        match leader {
            None => self.log(format!("no leader (term {term})")),
            Some(leader) => self.log(format!("node {} leads (term {term})", self.view.conf.name_of(leader))),
        }
    }

    /// Logs when the cluster gains or loses its quorum.
    pub(super) fn watch_quorum(&mut self, now: Now) {
        let reason = self.why_blocked(now);
        if self.lead.quorate == Some(reason.is_none()) {
            return;
        }
        self.lead.quorate = Some(reason.is_none());
        match reason {
            Some(reason) => self.log(format!("not quorate: {reason}")),
            None => {
                let votes = self.view.votes_present(now);
                let expected = self.view.votes_expected();
                self.log(format!("quorate: {votes} of {expected} votes"));
            }
        }
    }

    /// Why nothing can be granted now, and what would change that.
    pub(super) fn why_blocked(&self, now: Now) -> Option<String> {
        let votes = self.view.votes_present(now);
        let needed = self.view.votes_needed();
        let expected = self.view.votes_expected();
        if votes < needed {
            let me = self.view.me();
            let missing: Vec<NodeId> =
                self.view.voters().into_iter().filter(|node| *node != me && !self.view.present(now, *node)).collect();
            let what: Vec<String> = missing.iter().map(|node| self.view.missing(*node)).collect();
            let lack = needed - votes;
            let gone = missing.len();
            let remedy = match (lack, gone) {
                (1, 1) => "it must return".to_owned(),
                (lack, gone) if lack == gone => "all of them must return".to_owned(),
                (1, _) => "one of them must return".to_owned(),
                (lack, _) => format!("{lack} of them must return"),
            };
            let remedy = self.pair.reason(now, &self.view, &self.fencer).unwrap_or(remedy);
            return Some(format!("{votes} of {expected} votes, {needed} needed: {}; {remedy}", what.join(", ")));
        }

        let leaderless = self.lead.leaderless_since.is_some_and(|since| now.ms >= since + 2 * self.view.token_ms);
        if leaderless && self.view.identity.catching_up {
            return Some(
                "this node lost its log and has no vote before a leader of the others brings it up to date".into(),
            );
        }
        if let Some(reason) = self.leases.lease_over(now, &self.view) {
            return Some(reason);
        }
        if leaderless {
            return Some(format!("{votes} of {expected} votes are here, but no leader is elected yet"));
        }
        None
    }

    /// Why no call of this host can be decided now.
    pub(super) fn why_undecidable(&self, now: Now) -> Option<String> {
        if let Some(reason) = self.why_blocked(now) {
            return Some(format!("not quorate: {reason}"));
        }
        if let Some(member) = self.view.member(self.view.me())
            && !member.is_present()
            && let Some(hold) = &member.held
        {
            return Some(format!("this host is not let in: {}", hold.why));
        }
        self.view.former_reason()
    }

    /// Whether a call about `name` can be decided now.
    pub(super) fn can_decide(&self, now: Now, name: &str) -> Result<(), Refused> {
        match self.why_undecidable(now) {
            Some(reason) => Err((ErrorKind::Inquorate, format!("{name}: {reason}"))),
            None => Ok(()),
        }
    }
}

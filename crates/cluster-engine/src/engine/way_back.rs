//! Speeds up the recovery after an outage. A node then needs three steps: an election, the leader's heartbeat, and a
//! lease. Each would normally wait for its timer. Here each begins as soon as the one before it has ended. That is safe
//! at any time, and the timers still repeat what gets lost.

use cluster_conf::NodeId;

use super::{Engine, Now};

/// The ticks between the campaigns of two nodes. If they campaigned together, they would split the votes.
const TICKS_BETWEEN_CAMPAIGNS: usize = 2;

#[derive(Debug, Default)]
pub(super) struct WayBack {
    /// At the last event, this node had neither a leader nor a majority.
    is_cut_off: bool,
    /// The last entry after which this node has asked for a lease.
    asked_at: u64,
}

impl Engine {
    /// Lets the election timeout end early when a majority is back. A daemon that starts keeps its whole timeout, because
    /// the greeting of a further node may show that its log is out of date.
    pub(super) fn hasten_election(&mut self, now: Now) {
        let view = &self.view;
        let is_leaderless = view.leader().is_none() && view.was_admitted;
        let is_cut_off = is_leaderless && view.votes_present(now) < view.votes_needed();
        let has_majority_again = self.way_back.is_cut_off && !is_cut_off;
        self.way_back.is_cut_off = is_cut_off;
        if !has_majority_again || !is_leaderless {
            return;
        }

        // The voters start their elections one after the other: hosts before witnesses, and lower ids first.
        let rank = |node: NodeId| (view.conf.node(node).is_none_or(|node| node.witness), node);
        let is_ahead = |node: &NodeId| view.present(now, *node) && rank(*node) < rank(view.me());
        let ahead = view.voters().into_iter().filter(is_ahead).count();
        let raft = &mut self.view.raw.raft;
        let elapsed = raft.randomized_election_timeout().saturating_sub(TICKS_BETWEEN_CAMPAIGNS * ahead + 1);
        raft.election_elapsed = raft.election_elapsed.max(elapsed);
        self.time.hurry(now.ms);
    }

    /// Asks for a lease, if the entries that were just applied may allow one: they begin a term, or make this node a member.
    pub(super) fn ask_after_entries(&mut self, now: Now) {
        let applied = self.view.applied();
        if self.way_back.asked_at != applied {
            self.way_back.asked_at = applied;
            self.ask_for_lease(now);
        }
    }

    pub(super) fn ask_for_lease(&mut self, now: Now) {
        let view = &self.view;
        let may_get = view.leader().is_some() && view.is_member(view.me()) && view.raw.raft.apply_to_current_term();
        if may_get && view.admitted() && !self.leases.has_lease(now, view) {
            self.ping(now);
        }
    }

    /// Acts on a new lease. The next tick comes at once, because it unseals a sealed host. A leader can grant leases
    /// from now on, and its ping makes the others ask for one.
    pub(super) fn lease_began(&mut self, now: Now) {
        self.time.hurry(now.ms);
        if self.view.leads() {
            self.ping(now);
        }
    }
}

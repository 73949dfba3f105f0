//! Chooses the node to which this leader hands the leadership.
//!
//! A leader hands it over when it stops, when it is to lose its vote, or when it cannot do its work, for example
//! because of a broken network path. It also does so if it is a witness, a node that only votes and runs no guests.

use cluster_conf::NodeId;
use raft::ProgressState;

use crate::engine::{Now, View};
use crate::state::fence::Operation;

/// How many log entries a node may lag behind and still count as caught up.
const MAX_LAG: u64 = 64;

impl View {
    /// The node to hand the leadership to. It must be a member that can take over, because nothing is decided during
    /// the transfer. A witness is chosen only if no other host can lead, or if the witness reaches more nodes.
    pub(crate) fn best_next_leader(&self) -> Option<NodeId> {
        // The network paths are evaluated for the time of the last tick.
        let now = Now { ms: self.peers.last_ms(), unix: 0 };
        let score = |id| self.leader_score(now, id);
        let is_fit = |id: NodeId| self.is_let_in(id) && self.caught_up(id) && self.can_write(now, id);
        let can_take_over = |id: &NodeId| *id != self.me() && !self.should_not_vote(*id) && is_fit(*id);
        let candidates = self.voters().into_iter().filter(can_take_over);
        let (witnesses, hosts): (Vec<NodeId>, Vec<NodeId>) = candidates.partition(|id| self.is_witness(*id));

        let best_host = self.peers.best_candidate(&hosts, score);
        let best_witness = self.peers.best_candidate(&witnesses, score);
        match (best_host, best_witness) {
            (Some(host), Some(witness)) if score(witness) > score(host) => Some(witness),
            (Some(host), _) => Some(host),
            (None, witness) => witness,
        }
    }

    /// The node that should take over the leadership, because this node loses its vote or is only a witness.
    pub(crate) fn successor(&self, now: Now) -> Option<NodeId> {
        let me = self.me();
        if self.should_not_vote(me) {
            return self.best_next_leader();
        }
        // A witness stays leader while a fencing keeps failing, because the host that led before could not fence.
        let keeps_failing = |operation: &Operation| operation.node != me && operation.attempts >= 3;
        if !self.is_witness(me) || self.state.fencing.all_pending().any(keeps_failing) {
            return None;
        }
        let host = self.best_next_leader()?;
        // A node that is to be fenced would only hand the leadership back.
        if self.is_witness(host) || self.state.fencing.pending(host).is_some() {
            return None;
        }
        if self.leader_score(now, host) >= self.leader_score(now, me) { Some(host) } else { None }
    }

    /// Whether the other node's disk works, as far as this node has been told.
    pub(crate) fn can_write(&self, now: Now, node: NodeId) -> bool {
        self.peers.stall(now, node, self.token_ms).is_none()
    }

    fn is_witness(&self, node: NodeId) -> bool {
        self.conf.node(node).is_some_and(|node| node.witness)
    }

    /// Whether `node` should have no vote, because it departs or the configuration gives it none.
    pub(crate) fn should_not_vote(&self, node: NodeId) -> bool {
        self.conf.node(node).is_none_or(|node| node.votes == 0) || self.departs(node)
    }

    /// Whether the node has left the cluster.
    pub(super) fn has_left(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.has_left())
    }

    /// Whether the run of `node` that this node hears is a member in the log, and knows that itself. Such a run votes
    /// again, even if it started without a log.
    pub(crate) fn is_let_in(&self, node: NodeId) -> bool {
        let Some(member) = self.member(node) else { return false };
        let Some(hello) = self.peers.hello(node) else { return false };
        let is_same_run = member.incarnation == hello.incarnation && member.store == hello.store;
        // A node submits calls to the log only when it knows that it has joined. It numbers them from 1.
        let has_made_a_call = member.next_seq > 1;
        member.is_present() && is_same_run && has_made_a_call
    }

    /// Whether the node is a member and has the committed entries.
    pub(super) fn caught_up(&self, node: NodeId) -> bool {
        self.is_member(node) && self.follows(node)
    }

    /// Whether the node has the committed entries, except for the newest ones, which are always in transit.
    pub(super) fn follows(&self, node: NodeId) -> bool {
        let committed = self.raw.raft.raft_log.committed;
        self.progress(node).is_some_and(|progress| {
            progress.state == ProgressState::Replicate && progress.matched + MAX_LAG >= committed
        })
    }
}

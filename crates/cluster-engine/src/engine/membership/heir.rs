//! Which nodes can lead, and when the leader hands the leadership over because of the configuration.

use cluster_conf::NodeId;
use raft::ProgressState;

use crate::engine::{Now, View};
use crate::state::fence::Operation;

/// How many log entries a node may lag behind and still count as caught up.
const MAX_LAG: u64 = 64;

impl View {
    /// The node to hand the leadership to. It must be a member that can take over, because nothing is decided during
    /// the transfer. A witness is chosen only if no other host can lead, or if the witness reaches more nodes.
    pub(crate) fn heir(&self) -> Option<NodeId> {
        // The network paths are evaluated for the time of the last tick.
        let now = Now { ms: self.peers.last_ms(), unix: 0 };
        let reach = |id| self.merit(now, id);
        let is_fit = |id: NodeId| self.is_let_in(id) && self.caught_up(id) && self.can_write(now, id);
        let can_take_over = |id: &NodeId| *id != self.me() && !self.away(*id) && is_fit(*id);
        let (witnesses, hosts): (Vec<NodeId>, Vec<NodeId>) =
            self.voters().into_iter().filter(can_take_over).partition(|id| self.is_witness(*id));
        let host = self.peers.heir(&hosts, reach);
        let witness = self.peers.heir(&witnesses, reach);
        // A witness becomes the leader if it reaches more nodes than the best host does.
        let better = |witness: &NodeId| host.is_none_or(|host| reach(*witness) > reach(host));
        witness.filter(better).or(host)
    }

    /// The node that should take over the leadership, because this node loses its vote or is only a witness.
    pub(crate) fn successor(&self, now: Now) -> Option<NodeId> {
        let me = self.me();
        if self.away(me) {
            return self.heir();
        }
        // A witness stays leader while a fencing keeps failing, because the host that led before could not fence.
        let keeps_failing = |operation: &Operation| operation.node != me && operation.attempts >= 3;
        if !self.is_witness(me) || self.state.fencing.all_pending().any(keeps_failing) {
            return None;
        }
        // Skip a node that is to be fenced, because it would only hand the leadership back.
        let is_better = |heir: &NodeId| {
            !self.is_witness(*heir)
                && self.state.fencing.pending(*heir).is_none()
                && self.merit(now, *heir) >= self.merit(now, me)
        };
        self.heir().filter(is_better)
    }

    /// Whether the other node's disk works, as far as this node has been told.
    pub(crate) fn can_write(&self, now: Now, node: NodeId) -> bool {
        self.peers.stall(now, node, self.token_ms).is_none()
    }

    fn is_witness(&self, node: NodeId) -> bool {
        self.conf.node(node).is_some_and(|node| node.witness)
    }

    /// Whether `node` should have no vote, because it has left or the configuration gives it none.
    pub(crate) fn away(&self, node: NodeId) -> bool {
        self.conf.node(node).is_none_or(|node| node.votes == 0) || self.gone(node)
    }

    /// Whether the node has left the cluster.
    pub(super) fn gone(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.has_left())
    }

    /// Whether the log has the currently heard run of `node` as a member, and that run has made a call. The call proves
    /// that the run knows it has joined. Such a run votes again, even if it started without a log.
    pub(crate) fn is_let_in(&self, node: NodeId) -> bool {
        let member = self.member(node).filter(|member| member.is_present() && member.next_seq > 1);
        let heard = self.peers.hello(node);
        member
            .zip(heard)
            .is_some_and(|(member, hello)| (member.incarnation, &member.store) == (hello.incarnation, &hello.store))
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

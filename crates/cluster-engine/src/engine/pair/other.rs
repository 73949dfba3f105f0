//! Finds out whether this node is one of a pair (the only two voters of a cluster), which node is the other one, and
//! how long this node waits before it fences that node.

use std::time::Duration;

use cluster_conf::NodeId;
use cluster_conf::bound::{HEAD_START, grace_of_pair};
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, EntryType};

use super::OPERATIONS;
use crate::Incarnation;
use crate::engine::fencing::Target;
use crate::engine::{Now, View};
use crate::ms;
use crate::state::fence::OperationId;

impl View {
    /// The only other voter, if the two are a pair.
    pub(crate) fn peer_of_pair(&self) -> Option<NodeId> {
        let is_changing = !self.raw.store().conf_state().voters_outgoing.is_empty();
        if is_changing { None } else { self.second_of_two() }
    }

    /// The only other voter, as in `peer_of_pair`, but also while the change to these two voters is not complete.
    fn second_of_two(&self) -> Option<NodeId> {
        let me = self.me();
        let voters = self.voters();
        if voters.len() != 2 || !voters.contains(&me) {
            return None;
        }
        let peer = voters.into_iter().find(|node| *node != me && self.conf.node(*node).is_some())?;
        // A pair that gets more nodes stays a pair until a third node votes, which may take days.
        let grows = self.was_pair && self.conf.nodes.len() > 2;
        if self.conf.two_node || grows || self.could_be_pair([me, peer]) { Some(peer) } else { None }
    }

    /// Whether these nodes act as a pair when they are the last two voters of a larger cluster.
    pub(crate) fn could_be_pair(&self, nodes: [NodeId; 2]) -> bool {
        self.conf.nodes.iter().filter(|node| node.votes > 0).count() > 2 && self.conf.can_fence_each_other(nodes)
    }

    /// Whether this node, which has lost its log, may vote for `candidate`. Of two voters, the other has every
    /// committed entry, unless this node once went on alone. Then a third node may know more, so all must be heard.
    pub(crate) fn trusts_log_of(&self, now: Now, candidate: NodeId) -> bool {
        let me = self.me();
        let is_not_ahead = |node: NodeId| {
            node == me || (self.present(now, node) && self.peers.epoch(node) <= self.peers.epoch(candidate))
        };
        if !self.peers.pairs_with(candidate, me) {
            return false;
        }
        let has_third_node = self.could_be_pair([me, candidate]);
        let mut with_vote = self.conf.nodes.iter().filter(|node| node.votes > 0).map(|node| node.id);
        !has_third_node || with_vote.all(is_not_ahead)
    }

    /// Whether the other nodes may have formed a majority without this node. That is possible in two cases. A change of
    /// the voters is incomplete, so more nodes vote. Or this node's log has a change, perhaps already in force
    /// elsewhere, after which this node is no longer one of two voters.
    pub(super) fn may_be_outvoted(&self) -> bool {
        if !self.raw.store().conf_state().voters_outgoing.is_empty() {
            return true;
        }
        let me = self.me();
        let applied = self.applied();
        let mut entries = self.raw.store().entries().iter().rev().take_while(|entry| entry.index > applied);
        let ends_pair =
            |one: &ConfChangeSingle| NodeId(one.node_id) == me || one.get_change_type() == ConfChangeType::AddNode;
        entries.any(|entry| {
            if entry.get_entry_type() != EntryType::EntryConfChangeV2 {
                return false;
            }
            let change = ConfChangeV2::parse_from_bytes(&entry.data).unwrap_or_default();
            change.changes.iter().any(ends_pair)
        })
    }

    /// The second of two voters, or the only voter that remained when this node left the cluster. If that node has
    /// failed, an administrator may want to continue with this node's log.
    pub(super) fn other_of_pair(&self) -> Option<NodeId> {
        let left_to = match self.voters()[..] {
            [voter] if self.conf.two_node && self.learners().contains(&self.me()) => Some(voter),
            _ => None,
        };
        self.second_of_two().or(left_to)
    }

    /// The operation number that an administrator must give to acknowledge that the other node is off.
    pub(super) fn pair_operation(&self) -> OperationId {
        OperationId(OPERATIONS.0 | (self.identity.forced.epoch + 1))
    }

    /// The last run of `node` that has joined, according to the log.
    pub(super) fn committed_run(&self, node: NodeId) -> Incarnation {
        self.member(node).map_or(Incarnation::NONE, |member| member.incarnation)
    }

    /// As [`Self::wait_before_fencing`], but shorter if this host's watchdog would reset it before it has fenced
    /// `peer`. A peer that announced its restart and holds locks or keys always gets the full time.
    pub(super) fn wait_before_fencing_peer(&self, peer: NodeId) -> u64 {
        let full_wait = self.wait_before_fencing(peer);
        let is_in_time = match &self.conf.watchdog {
            Some(watchdog) if self.is_armed(self.me()) => {
                watchdog.quorum_grace >= grace_of_pair(Duration::from_millis(full_wait))
            }
            _ => true,
        };
        let has_announced = self.member(peer).is_some_and(|member| member.restarts);
        if is_in_time || (has_announced && self.state.protected(peer)) { full_wait } else { self.post_fail_delay() }
    }

    /// How long this node waits to let the other node of a pair fence first. 0 for the node with the lower id, and
    /// where the delays of the fence devices decide who is first.
    pub(super) fn head_start(&self, peer: NodeId) -> u64 {
        let differ = (self.conf.fence_delay(peer) - self.conf.fence_delay(self.me())).abs() > f64::EPSILON;
        if self.me() < peer || differ { 0 } else { ms(HEAD_START) }
    }

    /// The extra wait after a failed attempt. The fence devices of both nodes may be behind the same switch, and come
    /// back at the same moment. So the head start applies again, or the nodes could fence each other.
    pub(crate) fn pair_pause(&self, target: Target) -> u64 {
        if target.operation == self.pair_operation() { self.head_start(target.node) } else { 0 }
    }
}

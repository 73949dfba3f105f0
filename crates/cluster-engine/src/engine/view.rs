//! What this node knows. All parts of the engine read it, and only the engine itself changes it.
//!
//! This file has the queries that many parts use. Other queries are in the file of their subject.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_conf::{Conf, NodeId};
use raft::{RawNode, StateRole};

use super::Now;
use super::former::Former;
use super::peers::Peers;
use super::start::TICKS_PER_TOKEN;
use crate::Incarnation;
use crate::log::{Identity, Store};
use crate::state::{MemberRecord, State};

/// What this node knows about itself, about the cluster and about the other nodes.
pub(super) struct View {
    /// The configuration in force.
    pub conf: Conf,
    /// The watchdog's `quorum_grace` in the cluster.conf with which this daemon has started.
    pub grace_at_start: Option<Duration>,
    /// The token time of `conf`, in milliseconds.
    pub token_ms: u64,
    /// Whether the last configuration with two nodes was that of a pair. It is kept here, because finding out means
    /// parsing the old configurations.
    pub was_pair: bool,
    /// Only `change_identity` may change this, because it also writes the identity to the disk.
    pub identity: Identity,
    /// The boot id of this host.
    pub boot: String,
    /// Descriptions of things that only a member may have, such as active volumes, found on this host before it joined.
    pub leftovers: Vec<String>,
    /// The former run of the daemon, while its programs still use locks.
    pub former: Former,
    /// The addresses of each node, one for each network that it shares with this node.
    pub addresses: BTreeMap<NodeId, Vec<String>>,
    pub peers: Peers,
    /// The raft library's node, which holds the log.
    pub raw: RawNode<Store>,
    /// The replicated state.
    pub state: State,
    /// The last log entry that `state` contains. The raft library is told a little later that the entry was applied.
    pub state_at: u64,
    /// According to the log, this run of the daemon has been a member.
    pub was_admitted: bool,
    /// Set while this node leaves: until when it waits for the others to go on without its vote.
    pub leaving: Option<u64>,
    /// The daemon is about to end.
    pub stopping: bool,
}

impl View {
    pub fn me(&self) -> NodeId {
        self.identity.node
    }

    /// The name of this node.
    pub fn name(&self) -> String {
        self.conf.name_of(self.me())
    }

    /// The run that this daemon acts as: its own run, or a former run whose programs still use locks.
    pub fn run(&self) -> Incarnation {
        self.former.run().unwrap_or(self.identity.incarnation)
    }

    /// The time between two ticks of the raft library.
    pub fn tick_ms(&self) -> u64 {
        (self.token_ms / u64::from(TICKS_PER_TOKEN)).max(1)
    }

    /// Whether this node is the leader.
    pub fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// The last log entry that this node has applied.
    pub fn applied(&self) -> u64 {
        self.raw.raft.raft_log.applied
    }

    /// Whether `node` was heard within the last token time.
    pub fn present(&self, now: Now, node: NodeId) -> bool {
        self.peers.present(now, node, self.token_ms)
    }

    /// The log's member record for `node`.
    pub fn member(&self, node: NodeId) -> Option<&MemberRecord> {
        self.state.members.get(&node)
    }

    /// Whether `node` is a member that is not lost, according to the log.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(MemberRecord::is_present)
    }

    /// Whether the log records the watchdog of `node` as armed.
    pub fn is_armed(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.armed)
    }

    /// Whether the log's record of this node is about this run of the daemon, with the same boot and the same log on
    /// disk.
    pub fn admitted(&self) -> bool {
        let Some(member) = self.member(self.me()) else { return false };
        member.incarnation == self.run() && member.store == self.identity.store && member.boot == self.boot
    }

    /// Whether the log's decisions on this node's calls belong to this run. This is still true just after this run was
    /// removed from the cluster, because its clients wait for answers.
    pub fn gets_decisions(&self) -> bool {
        let is_member_as_itself = !self.acts_as_former_run() && self.admitted();
        let was_removed = self.was_admitted && self.member(self.me()).is_none();
        is_member_as_itself || was_removed
    }

    pub fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }
}

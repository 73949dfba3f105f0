//! The commands in the replicated log. Every node applies them to its state in the same order. They are stored as JSON,
//! so the names of variants and fields are part of the format on disk. Each `time` is in seconds since 1970.

use cluster_conf::NodeId;
use nines_proto::ctl::{FenceTested, KeyOwner, Mode};
use serde::{Deserialize, Serialize};

use super::configured::{Leave, Proposed, Stored};
use super::fence::{Ended, OperationId};
use super::{HostBound, is_false};
use crate::Incarnation;
use crate::log::Forced;

/// One change to the replicated state, as it is stored in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Command {
    /// A node's daemon has joined, in this incarnation and this boot of its host.
    Joined {
        node: NodeId,
        incarnation: Incarnation,
        /// The boot id of its host.
        boot: String,
        /// The random name of its log on disk.
        store: String,
        /// The node reported leftovers from before it joined: things that only a member may have, such as guests.
        #[serde(default, skip_serializing_if = "is_false")]
        unclean: bool,
        /// Always true in new entries. Only nodes of 0.6.0 test it.
        #[serde(default, skip_serializing_if = "is_false")]
        changes_grace: bool,
        time: u64,
    },
    /// This run of the node is silent. It keeps its locks.
    Lost { node: NodeId, incarnation: Incarnation, time: u64 },
    /// A call of one of a node's clients. The node numbers its calls. They take effect in that order and each only
    /// once, even if some were sent twice or overtook others on the way to the leader.
    Call { node: NodeId, incarnation: Incarnation, seq: u64, time: u64, call: Op },
    /// Requests the fencing of a lost run that holds locks or keys. Incarnation 0 means that the node never joined.
    FenceAsked { node: NodeId, name: String, incarnation: Incarnation, who: String, why: String, time: u64 },
    /// An attempt to fence a node has ended.
    FenceDone { operation: OperationId, incarnation: Incarnation, end: Ended, time: u64 },
    /// A node is up, but is kept out of the cluster because of what it reported about itself.
    Held { node: NodeId, name: String, why: String, time: u64 },
    /// The first configuration of the cluster, from the file of its first leader.
    Configured { conf: Box<Proposed>, time: u64 },
    /// The audit record for a change of the voters in the same log entry: each change with its node.
    Voters { changes: Vec<(String, NodeId)>, who: String, time: u64 },
    /// A node of a pair went on alone, because the run of its peer has certainly ended.
    Forced { forced: Box<Forced>, time: u64 },
}

/// What a call asks for. Most calls come from clients, and a few from the node itself.
///
/// In the calls about locks, `connection` is the client's connection that owns the lock, or `None` for a sticky lock.
/// `now_or_never` refuses the call if it would have to wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Op {
    Lock {
        resource: String,
        connection: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session: Option<String>,
        mode: Mode,
        now_or_never: bool,
        note: String,
    },
    Convert {
        resource: String,
        connection: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session: Option<String>,
        mode: Mode,
        now_or_never: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<String>,
    },
    Unlock {
        resource: String,
        connection: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<String>,
    },
    Offer {
        resource: String,
        to: NodeId,
    },
    Accept {
        resource: String,
        offer: u64,
    },
    Retract {
        resource: String,
        offer: u64,
    },
    /// Undoes the call `call`, because its caller gave up or is gone.
    Withdraw {
        resource: String,
        call: u64,
    },
    /// A connection closed.
    Close {
        connection: u64,
    },
    Put {
        key: String,
        value: String,
        if_revision: Option<u64>,
        owner: KeyOwner,
        connection: u64,
    },
    Delete {
        key: String,
        if_revision: Option<u64>,
    },
    /// Reads a key when the log has reached this call, so that all earlier writes are seen.
    Get {
        key: String,
    },
    Keys {
        prefix: String,
    },
    /// An administrator asks to fence a node. The call is answered when the fencing has ended.
    Fence {
        node: NodeId,
        name: String,
        who: String,
        why: String,
    },
    /// An administrator confirms that this run of a node has ended.
    FenceAck {
        node: NodeId,
        name: String,
        operation: OperationId,
        incarnation: Incarnation,
        who: String,
    },
    /// An administrator asks to test whether the fence devices power-cycle a node. The log records the test first.
    FenceTest {
        node: NodeId,
        name: String,
        who: String,
    },
    /// A node's fence devices were tested.
    FenceTested {
        node: NodeId,
        tested: FenceTested,
    },
    /// A node may join again. If `devices` is set, it is the boot id for which the node's `<unfence>` agents succeeded.
    Unfence {
        node: NodeId,
        name: String,
        who: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        devices: Option<String>,
        /// The number of the last fencing when the unfence agents started. A later fencing invalidates their result.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        after: Option<OperationId>,
    },
    /// The daemon was told to end. Its host keeps running, and keeps its locks and keys.
    Restarts {
        name: String,
        /// The others are to wait longer for its watchdog, until it is armed again.
        #[serde(default, skip_serializing_if = "is_false")]
        is_long: bool,
    },
    /// The calling node has armed its watchdog, or is about to disarm it. It repeats the call to change its bound.
    Armed {
        name: String,
        armed: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bound: Option<HostBound>,
    },
    /// Puts another configuration in force.
    Configure {
        conf: Box<Proposed>,
    },
    /// Whether the configuration of this version is on the node's disk, and if not, why.
    Stored(Stored),
    /// The node goes by the grace of this configuration, and by no earlier one.
    ConfirmsGrace {
        version: u32,
    },
    /// The node leaves the cluster.
    Leave(Leave),
}

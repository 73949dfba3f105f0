//! The answers of `cluster-join` to the calls `status` and `locks`: the cluster's members, its quorum, its problems,
//! and who holds which lock. `cluster-stat` prints them, and the other daemons act on them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Mode;

/// The cluster as one daemon sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The version of the protocol: [`super::VERSION`].
    pub version: u32,
    /// The cluster's name in cluster.conf.
    pub cluster: String,
    /// The `config_version` of cluster.conf.
    pub config_version: u32,
    /// This host's name in cluster.conf.
    pub node: String,
    pub quorate: bool,
    /// Why the cluster is not quorate, and what would change that. Absent if it is quorate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Votes of the present members.
    pub votes: u32,
    /// Votes needed for a quorum.
    pub votes_needed: u32,
    /// Votes of all nodes.
    pub votes_expected: u32,
    /// Whether this host is one of only two voters. Each of them may continue alone after it has fenced the other.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pair: bool,
    /// The node that leads the consensus now, if this host knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The consensus term.
    pub term: u64,
    /// The last log entry that this host has applied.
    pub applied: u64,
    /// Problems that endanger data, such as two hosts that may have the same lock.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub danger: Vec<Note>,
    /// What the cluster waits for or needs from an administrator, most urgent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
    /// Counts of events since this daemon started, such as refused traffic, by the kind of event.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub counters: BTreeMap<String, u64>,
    /// How much of the room for keys is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fill: Option<super::Fill>,
    /// Every node of cluster.conf, by node id.
    pub members: Vec<Member>,
}

/// A problem, or something the cluster waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub what: String,
    /// The command that an administrator can run to solve the problem or to learn more, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    #[serde(default)]
    pub kind: NoteKind,
    /// The node that the note is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// What kind of problem or wait a note is about.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NoteKind {
    /// Two hosts may have the same lock.
    Danger,
    /// This host's watchdog is about to reset it.
    Reset,
    /// A node is away, waits to be fenced, or was fenced.
    Lost,
    /// A node is kept out of the cluster.
    Held,
    /// This host is not unfenced yet: its fence devices still block its storage, so it gets no locks.
    Unfence,
    /// Fence devices failed their last test.
    Devices,
    /// Programs still use locks of a former run of cluster-join.
    Programs,
    /// A problem with cluster.conf, or with the set of voters.
    Configuration,
    /// A link or a path between two nodes does not work.
    Network,
    /// The disk with the node's log is nearly full, or cannot be written.
    Disk,
    /// A domain is not running although it should, or has a stale copy of its data; or a host takes no domains.
    Domain,
    /// An AoE address has the wrong disk.
    WrongDisk,
    /// A kind that this version does not know.
    #[default]
    #[serde(other)]
    Other,
}

impl NoteKind {
    /// The name of the kind, as JSON has it.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Danger => "danger",
            Self::Reset => "reset",
            Self::Lost => "lost",
            Self::Held => "held",
            Self::Unfence => "unfence",
            Self::Devices => "devices",
            Self::Programs => "programs",
            Self::Configuration => "configuration",
            Self::Network => "network",
            Self::Disk => "disk",
            Self::Domain => "domain",
            Self::WrongDisk => "wrong-disk",
            Self::Other => "other",
        }
    }
}

impl Note {
    #[must_use]
    pub fn new(kind: NoteKind, what: impl Into<String>) -> Self {
        Self { what: what.into(), command: None, kind, node: None }
    }

    /// Sets the node that the note is about.
    #[must_use]
    pub fn about(self, node: impl Into<String>) -> Self {
        Self { node: Some(node.into()), ..self }
    }

    /// Sets the command that the note recommends to the administrator.
    #[must_use]
    pub fn with(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }
}

/// One node of cluster.conf.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: u64,
    pub name: String,
    /// The address and port of the node's session with this host.
    pub address: String,
    pub votes: u32,
    pub state: MemberState,
    /// When the node entered this state, in seconds since 1970. Absent if the node was never seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The number of the node's run, which grows with each start of `cluster-join`. 0 if the node never joined.
    pub incarnation: u64,
    /// The node's role in the consensus.
    #[serde(default)]
    pub role: Role,
    /// The node only votes: it has no guests and no disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// The state of each network to the node, in the order of cluster.conf. Empty for this host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<LinkState>,
    /// This witness is reached over the second network, but from this host's first address: it lacks `altnet`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detour: bool,
    /// The host's boot id (`/proc/sys/kernel/random/boot_id`).
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub boot: String,
    /// The release of the node's `cluster-join`. Absent if this host has no greeting of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

impl Member {
    /// Whether the node is known to run another release than this program.
    #[must_use]
    pub fn has_other_release(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version != env!("CARGO_PKG_VERSION"))
    }

    /// Whether the node is known to run 0.6, the only earlier release that can be a member.
    #[must_use]
    pub fn is_before_0_7(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version.starts_with("0.6."))
    }
}

/// A node's role in the consensus.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    #[default]
    Voter,
    /// The node receives the log but does not vote, either permanently or until it has caught up.
    Learner,
    /// The node is in cluster.conf, but is not part of the consensus yet.
    None,
}

/// One of the networks to another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkState {
    pub address: String,
    pub up: bool,
    /// When the link last went up or down, in seconds since 1970. Absent if the link was never up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
}

/// Whether a node is a member of the cluster and, if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberState {
    /// The node has joined and answers.
    Member,
    /// The node has joined but does not answer. Its locks stay until it returns or is fenced.
    Lost,
    /// The node is in cluster.conf but has never joined.
    Absent,
    /// The node left in an orderly way and holds nothing.
    Left,
    /// The node was lost and is certainly off. The locks it held are free.
    Fenced,
    /// The node is up but kept out. The notes of the status say why.
    Held,
}

/// A resource that somebody holds or waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockState {
    pub resource: String,
    pub granted: Vec<LockHolder>,
    /// The requests that wait, in the order in which they will be granted.
    pub waiting: Vec<LockHolder>,
}

/// A holder of a lock, or a request that waits for the lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    /// The host's name in cluster.conf.
    pub node: String,
    pub mode: Mode,
    /// The generation of the grant; 0 while waiting.
    pub generation: u64,
    /// When the lock was granted or, for a waiting request, when it was requested. In seconds since 1970.
    pub since: u64,
    pub sticky: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The host that this lock is offered to, and the offer's number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offered_to: Option<(String, u64)>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
}

//! What `cluster-join` reports about fencing, that is, about making sure that a lost host is off before its locks are
//! freed. `cluster-fence` and `cluster-stat` show these reports.

use serde::{Deserialize, Serialize};

/// The name prefixes of the fence agents that talk to a management controller on the host's own board.
const ON_BOARD: [&str; 10] = [
    "fence_alom",
    "fence_amt",
    "fence_drac",
    "fence_idrac",
    "fence_ilo",
    "fence_imm",
    "fence_ipmilan",
    "fence_redfish",
    "fence_rsa",
    "fence_rsb",
];

/// Pending and past fence operations, and the fence methods of each node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fences {
    pub pending: Vec<FenceOperation>,
    /// The past operations, oldest first.
    pub history: Vec<FenceOperation>,
    pub nodes: Vec<FenceNode>,
}

/// The fencing of one run of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceOperation {
    /// The operation's number, which is never reused in this cluster. A manual acknowledgement must give it.
    pub operation: u64,
    /// The node's name.
    pub node: String,
    /// The run of the node that is fenced. 0 if the cluster has never seen the node.
    pub incarnation: u64,
    /// Who requested the fencing. The field `why` has the reason.
    pub who: String,
    pub why: String,
    /// When the fencing was requested, in seconds since 1970.
    pub asked: u64,
    /// How many attempts have failed. Each attempt tries all fence methods.
    pub attempts: u32,
    /// The last thing that happened: `agent fence_x exited 1: ...`, `waiting 4 s for the watchdog`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub state: String,
    /// When the operation ended, in seconds since 1970. Absent while it is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<u64>,
    /// How the operation ended. Absent while it is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<FenceEnd>,
}

/// How a fence operation ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FenceEnd {
    /// The agents of `method` succeeded; the node `by` ran them.
    Agent { method: String, by: String },
    /// So much time has passed that the host is certainly sealed, or reset by its watchdog.
    Watchdog,
    /// A person confirmed that the node is off.
    Acknowledged { who: String },
    /// The node came back with a new boot id, which proves that the fenced run has ended.
    Returned,
    /// The fencing is no longer needed: the node came back before an agent ran, or nothing waits for the fencing.
    Void,
}

/// How a node can be fenced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceNode {
    pub node: String,
    /// The node's fence methods as `method: device (agent)`, in the order in which they are tried.
    pub methods: Vec<String>,
    /// After how many seconds the node's watchdog has certainly reset it. Absent without a watchdog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound: Option<u64>,
    /// After how many seconds its filters have certainly cut it off. Absent unless they are in place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub short_bound: Option<u64>,
    /// Why an armed node has no `short_bound`, if it has said so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why_long: Option<String>,
    /// Whether the node's watchdog is armed, because the node holds locks or keys.
    pub armed: bool,
    /// Whether the node was fenced too often, and is kept out until `cluster-fence unfence`.
    pub held: bool,
    /// The last test of the node's devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tested: Option<FenceTested>,
}

impl FenceNode {
    /// Whether the node can only be fenced manually. `is_person` says whether an agent stands for manual fencing.
    #[must_use]
    pub fn is_manual_only(&self, is_person: fn(&str) -> bool) -> bool {
        self.methods.iter().flat_map(|method| agents(method)).all(is_person)
    }

    /// Whether no method works without a person once the host has lost its power, because its IPMI is dead too.
    #[must_use]
    pub fn needs_own_power(&self, is_person: fn(&str) -> bool) -> bool {
        let fails = |agent: &str| is_person(agent) || Self::is_on_board(agent);
        self.methods.iter().all(|method| agents(method).any(fails))
    }

    /// Whether the device of this agent loses its power with the host.
    #[must_use]
    pub fn is_on_board(agent: &str) -> bool {
        ON_BOARD.iter().any(|name| agent.starts_with(name))
    }

    /// The node's state as a word for a table: `held`, `armed` or `-`.
    #[must_use]
    pub fn state(&self) -> &'static str {
        match (self.held, self.armed) {
            (true, _) => "held",
            (false, true) => "armed",
            (false, false) => "-",
        }
    }
}

/// The agents in an item of [`FenceNode::methods`].
fn agents(method: &str) -> impl Iterator<Item = &str> {
    method.split(", ").map(|device| device.rsplit_once('(').map_or("", |(_, agent)| agent.trim_end_matches(')')))
}

/// The result of a test of a node's fence devices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceTested {
    /// Seconds since 1970.
    pub time: u64,
    /// Whether every device passed.
    pub good: bool,
    /// Whether the node was switched off and on. Otherwise only its status was read.
    pub really: bool,
    /// What the devices reported.
    pub what: String,
}

impl FenceOperation {
    /// The operation's number as an administrator types it: without bit 52. That bit marks a fencing that a two-node
    /// cluster has decided outside the log.
    #[must_use]
    pub fn short_number(&self) -> u64 {
        self.operation & !(1 << 52)
    }
}

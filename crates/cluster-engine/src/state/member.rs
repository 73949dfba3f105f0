//! What the replicated state records about each node: whether it is a member, which run of its daemon has joined, and
//! whether its watchdog is armed.

use serde::{Deserialize, Serialize};

use super::fence::Hold;
use super::is_false;

use crate::Incarnation;

/// The membership state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The node never joined.
    Absent,
    Member,
    /// The node is silent. It keeps its locks and keys until it is back or fenced.
    Lost,
    /// The node left in an orderly way, and holds nothing.
    Left,
    /// The node's last boot in the cluster is certainly over, and its locks and keys are free.
    Fenced,
}

/// How long the others wait for a lost host whose watchdog is armed, as that host has recorded it.
///
/// Only a leader acts on this. Nodes of 0.6.0 drop it, so no change of the replicated state may depend on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HostBound {
    /// Until its filters have closed.
    Short,
    /// Until its watchdog has reset it.
    Long { why: String },
}

/// The record of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Record", into = "Record")]
pub struct MemberRecord {
    pub standing: Standing,
    /// When `standing` last changed, in seconds since 1970.
    pub since: u64,
    /// The last run that has joined.
    pub incarnation: Incarnation,
    /// The boot id of the host during that run.
    pub boot: String,
    /// The name of the node's log on its disk. If a node starts over with an empty log, the name is a different one.
    pub store: String,
    /// The number that the node's next call must have.
    pub next_seq: u64,
    /// Whether the node's watchdog is armed. It resets the host when the node is no longer a member.
    pub armed: bool,
    /// Why the node is kept out of the cluster, although it may be up.
    pub held: Option<Hold>,
    /// Whether an administrator allowed the node to join although guests or volumes are already active on it.
    pub waived: bool,
    /// The boot for which the node's unfence agents have succeeded. Cleared when the node is lost or fenced.
    pub unfenced: Option<String>,
    /// Whether the node's daemon was told to end, and is expected back.
    pub restarts: bool,
    /// A daemon that has ended may have left the watchdog with a longer timeout, and no later one has armed it yet.
    pub restarts_long: bool,
    /// The flag of the run's [`super::Command::Joined`]. Only nodes of 0.6.0 test it.
    pub changes_grace: bool,
    /// What this run has last recorded. Without a record, the long bound counts.
    pub bound: Option<HostBound>,
}

impl MemberRecord {
    /// The record of a node that never joined.
    pub(super) fn unknown(time: u64) -> Self {
        Self {
            standing: Standing::Absent,
            since: time,
            incarnation: Incarnation::NONE,
            boot: String::new(),
            store: String::new(),
            next_seq: 1,
            armed: false,
            held: None,
            waived: false,
            unfenced: None,
            restarts: false,
            restarts_long: false,
            changes_grace: false,
            bound: None,
        }
    }

    #[must_use]
    pub fn is_present(&self) -> bool {
        self.standing == Standing::Member
    }

    #[must_use]
    pub fn has_short_bound(&self) -> bool {
        self.bound == Some(HostBound::Short)
    }

    #[must_use]
    pub fn has_left(&self) -> bool {
        self.standing == Standing::Left
    }

    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.standing == Standing::Fenced
    }
}

/// A member record in the format of snapshots: every version of this program writes `standing` as three flags.
#[derive(Serialize, Deserialize)]
struct Record {
    present: bool,
    since: u64,
    incarnation: Incarnation,
    boot: String,
    store: String,
    next_seq: u64,
    #[serde(default, skip_serializing_if = "is_false")]
    armed: bool,
    #[serde(default, skip_serializing_if = "is_false")]
    fenced: bool,
    #[serde(default, skip_serializing_if = "is_false")]
    left: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held: Option<Hold>,
    #[serde(default, skip_serializing_if = "is_false")]
    waived: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unfenced: Option<String>,
    #[serde(default, skip_serializing_if = "is_false")]
    restarts: bool,
    #[serde(default, skip_serializing_if = "is_false")]
    restarts_long: bool,
    #[serde(default, skip_serializing_if = "is_false")]
    changes_grace: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bound: Option<HostBound>,
}

impl From<Record> for MemberRecord {
    fn from(record: Record) -> Self {
        let standing = match record {
            Record { present: true, .. } => Standing::Member,
            Record { left: true, .. } => Standing::Left,
            Record { fenced: true, .. } => Standing::Fenced,
            Record { incarnation: Incarnation::NONE, .. } => Standing::Absent,
            _ => Standing::Lost,
        };

        let Record {
            since,
            incarnation,
            boot,
            store,
            next_seq,
            armed,
            held,
            waived,
            unfenced,
            restarts,
            restarts_long,
            changes_grace,
            bound,
            ..
        } = record;
        Self {
            standing,
            since,
            incarnation,
            boot,
            store,
            next_seq,
            armed,
            held,
            waived,
            unfenced,
            restarts,
            restarts_long,
            changes_grace,
            bound,
        }
    }
}

impl From<MemberRecord> for Record {
    fn from(member: MemberRecord) -> Self {
        let present = member.is_present();
        let fenced = member.is_fenced();
        let left = member.has_left();
        let MemberRecord {
            since,
            incarnation,
            boot,
            store,
            next_seq,
            armed,
            held,
            waived,
            unfenced,
            restarts,
            restarts_long,
            changes_grace,
            bound,
            ..
        } = member;
        Self {
            present,
            since,
            incarnation,
            boot,
            store,
            next_seq,
            armed,
            fenced,
            left,
            held,
            waived,
            unfenced,
            restarts,
            restarts_long,
            changes_grace,
            bound,
        }
    }
}

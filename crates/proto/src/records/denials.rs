//! The key `xen/denials/NODE`: the fenced hosts that the AoE targets of NODE ignore.
//!
//! A write that a host sent just before it was fenced may still be queued at a target, and could overwrite what its
//! guest writes after the failover. So vg-keeper writes the key once no request of these hosts can reach a disk any
//! more, and `xen-domctl create` waits for the key.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{keys, value_of};
use crate::ctl::{KeyEntry, Member, MemberState, Status};

/// The value of the key.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Denials {
    /// The denied hosts, and the number of each one's last run.
    #[serde(default)]
    pub hosts: BTreeMap<String, u64>,
    /// If some target or export has not answered, the exports that have answered. `None`: all have answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<BTreeSet<String>>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// The hosts that the targets must deny, as in [`Denials::hosts`]: fenced hosts, and held hosts (up but kept out).
#[must_use]
pub fn due(status: &Status) -> BTreeMap<String, u64> {
    let is_out = |member: &&Member| matches!(member.state, MemberState::Fenced | MemberState::Held);
    status.members.iter().filter(is_out).map(|member| (member.name.clone(), member.incarnation)).collect()
}

/// Returns why this host must wait before it starts a domain on these exports of the host `home`. `entries` are the
/// keys that begin with [`keys::DENIALS`]. A host without such a key has no AoE target to wait for.
#[must_use]
pub fn hindrance(status: &Status, entries: &[KeyEntry], home: &str, exports: &BTreeSet<String>) -> Option<String> {
    // An empty `home` means that the disks are on several hosts, so check all hosts.
    if home.is_empty() {
        let mut names = status.members.iter().map(|member| &member.name).filter(|name| !name.is_empty());
        return names.find_map(|name| hindrance(status, entries, name, exports));
    }
    let is_member = status.members.iter().any(|member| member.name == home && member.state == MemberState::Member);
    if !is_member {
        return None;
    }
    let Denials { hosts, only, .. } = value_of(entries, &keys::denials(home))?;
    let have_answered = only.is_none_or(|only| exports.is_subset(&only));
    // Do not wait for a held node to be denied. Only hosts that hear the node see it as held, and `home` may not.
    let mut fenced = status.members.iter().filter(|member| member.state == MemberState::Fenced);
    let is_denied = |member: &Member| have_answered && hosts.get(&member.name) == Some(&member.incarnation);
    let what = match fenced.find(|member| !is_denied(member)) {
        Some(fenced) => format!("may still take writes of {}, which was fenced", fenced.name),
        None if hosts.contains_key(&status.node) => "still deny this host".to_owned(),
        None => return None,
    };
    Some(format!("the targets of {home} {what}; see the log of vg-keeper there"))
}

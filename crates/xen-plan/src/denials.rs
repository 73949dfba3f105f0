//! The key `xen/denials/NODE`: which fenced hosts the AoE targets of a host ignore. vg-keeper writes it when none of
//! their requests can touch a disk any more, and `xen-domctl create` waits for that.

use std::collections::BTreeMap;

use nines_proto::ctl::{KeyEntry, Member, MemberState, Status};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub const PREFIX: &str = "xen/denials/";

#[must_use]
pub fn key(node: &str) -> String {
    format!("{PREFIX}{node}")
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Denials {
    /// The denied hosts, and the number of each one's last run.
    #[serde(default)]
    pub hosts: BTreeMap<String, u64>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// The hosts that have to be denied, as in [`Denials::hosts`]. A fenced host that is up and kept out is one of them.
#[must_use]
pub fn due(status: &Status) -> BTreeMap<String, u64> {
    let is_out = |member: &&Member| matches!(member.state, MemberState::Fenced | MemberState::Held);
    status.members.iter().filter(is_out).map(|member| (member.name.clone(), member.incarnation)).collect()
}

/// The members whose targets are not ready for a start on this host, each with the reason. `entries` are the keys that
/// begin with [`PREFIX`]. A host without a key has no target that could be asked.
#[must_use]
pub fn unready(status: &Status, entries: &[KeyEntry]) -> BTreeMap<String, String> {
    let due = due(status);
    let reason = |member: &Member| {
        let (host, key) = (&member.name, key(&member.name));
        let Denials { hosts, .. } = serde_json::from_str(&entries.iter().find(|entry| entry.key == key)?.value).ok()?;
        let what = match due.iter().find(|(fenced, run)| hosts.get(*fenced) != Some(run)) {
            Some((fenced, _)) => format!("may still take writes of {fenced}, which was fenced"),
            None if hosts.contains_key(&status.node) => "still deny this host".to_owned(),
            None => return None,
        };
        Some((host.clone(), format!("the AoE targets of {host} {what}; see the log of vg-keeper there")))
    };
    status.members.iter().filter(|member| member.state == MemberState::Member).filter_map(reason).collect()
}

//! The key `xen/denials/NODE`: which fenced hosts the AoE targets of a host ignore. vg-keeper writes it when none of
//! their requests can touch a disk any more, and `xen-domctl create` waits for that.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{keys, value_of};
use crate::ctl::{KeyEntry, Member, MemberState, Status};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Denials {
    /// The denied hosts, and the number of each one's last run.
    #[serde(default)]
    pub hosts: BTreeMap<String, u64>,
    /// If some target or export has not answered, the exports that have. `None`: all have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<BTreeSet<String>>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// The hosts that have to be denied, as in [`Denials::hosts`]. A fenced host that is up and kept out is one of them.
#[must_use]
pub fn due(status: &Status) -> BTreeMap<String, u64> {
    let is_out = |member: &&Member| matches!(member.state, MemberState::Fenced | MemberState::Held);
    status.members.iter().filter(is_out).map(|member| (member.name.clone(), member.incarnation)).collect()
}

/// Why this host cannot start a domain on these exports of the host `home` yet. `entries` are the keys that begin with
/// [`keys::DENIALS`]. A host without a key has no target that could be asked.
#[must_use]
pub fn hindrance(status: &Status, entries: &[KeyEntry], home: &str, exports: &BTreeSet<String>) -> Option<String> {
    status.members.iter().find(|member| member.name == home && member.state == MemberState::Member)?;
    let Denials { hosts, only, .. } = value_of(entries, &keys::denials(home))?;
    let have_answered = only.is_none_or(|only| exports.is_subset(&only));
    // A held node is not waited for. It looks held only to those who hear it, so the other host may not deny it.
    let mut fenced = status.members.iter().filter(|member| member.state == MemberState::Fenced);
    let what = match fenced.find(|fenced| !have_answered || hosts.get(&fenced.name) != Some(&fenced.incarnation)) {
        Some(fenced) => format!("may still take writes of {}, which was fenced", fenced.name),
        None if hosts.contains_key(&status.node) => "still deny this host".to_owned(),
        None => return None,
    };
    Some(format!("the AoE targets of {home} {what}; see the log of vg-keeper there"))
}

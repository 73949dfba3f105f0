//! The key `xen/maintenance/NODE`: a host in maintenance, whose domains are moved to other hosts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{domain_lock, keys, value_of};
use crate::ctl::{KeyEntry, LockState, Status};

/// The maintenance state of a host. After maintenance, the key stays until the last domain is about to move back.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Maintenance {
    pub on: bool,
    /// An administrator has started the maintenance, so node-drain does not end it when the host boots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting: bool,
    /// The domains that the maintenance moves.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub moves: BTreeMap<String, Moved>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// The move of one domain away from the host in maintenance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    pub to: String,
    /// Why the domain could not be moved to the host `to`. No other host is left to try.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failed: String,
}

/// The hosts in maintenance that run no domain any more.
#[must_use]
pub fn vacated(status: &Status, entries: &[KeyEntry], locks: &[LockState]) -> BTreeSet<String> {
    let is_in_maintenance = |node: &str| {
        let record: Option<Maintenance> = value_of(entries, &keys::maintenance(node));
        record.is_some_and(|record| record.on)
    };
    let has_domain = |node: &str| locks.iter().filter_map(domain_lock::held).any(|(_, holder)| holder.node == node);
    let nodes = status.members.iter().map(|member| &member.name);
    nodes.filter(|node| is_in_maintenance(node) && !has_domain(node)).cloned().collect()
}

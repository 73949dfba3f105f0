//! The key `xen/backups/NAME`: when a domain was last backed up. All times are seconds since 1970.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::keys;
use crate::ctl::KeyEntry;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// When the last complete backup to a file or to restic began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<u64>,
    /// The same, but only the backups of `domu-backup --all` count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nightly: Option<u64>,
    /// Since when `domu-backup --all` is to back the domain up. `None`: it is not, and no backup is overdue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<u64>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Backup {
    /// The records among `entries` that this version can read, by the names of their domains.
    #[must_use]
    pub fn all(entries: &[KeyEntry]) -> BTreeMap<String, Self> {
        let read = |entry: &KeyEntry| {
            Some((entry.key.strip_prefix(keys::BACKUPS)?.to_owned(), serde_json::from_str(&entry.value).ok()?))
        };
        entries.iter().filter_map(read).collect()
    }
}

//! What the cluster remembers of the backups that `domu-backup` makes, so that any host can tell when one is overdue.
//!
//! The key `xen/backups/NAME` has the last backups of a domain, and `xen/repository` the state of the restic
//! repository. All times are seconds since 1970.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::keys;
use crate::ctl::KeyEntry;

/// Ends the name of a backup's snapshot.
pub const BACKUP_SNAPSHOT: &str = "_backup";

/// The backup record of one domain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// When the last complete backup to a file or to restic began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<u64>,
    /// The same, but only the backups of `domu-backup --all` count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nightly: Option<u64>,
    /// The last complete backup to restic that a host of version 0.6.0 or later has made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restic: Option<LastBackup>,
    /// Since when `domu-backup --all` is meant to back the domain up. `None`: it is not, so no backup is overdue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<u64>,
    /// The setting SKIP of `domu-backup` names the domain, so it has no backups on purpose. `expected` overrules this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
    /// When the domain's backups in restic were last read back: all their data has been read since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<u64>,
    /// A random id that marks this guest's backups in restic.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub guest: String,
    /// When the guest got that id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The UUIDs of its volumes. A domain of the same name that has none of them is another guest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The backups that may lack changed data, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspect: Option<Suspect>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// When a backup in restic began, and its serial number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    pub time: u64,
    pub serial: u32,
}

/// The serial numbers of incremental backups that relied on a wrong bitmap of changed blocks, and when that was
/// noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspect {
    pub first: u32,
    pub last: u32,
    pub time: u64,
}

/// What the cluster knows of its restic repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Repository {
    /// The cluster's random id in the tags of its backups.
    pub cluster: String,
    /// When the first nightly run ended.
    pub since: Option<u64>,
    /// When each part of the repository was last read without an error, or 0.
    pub checked: Vec<u64>,
    /// When the last check has found damage.
    pub damaged: Option<u64>,
    /// When old backups were last removed.
    pub pruned: u64,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Backup {
    /// When the last backup that is known to be in restic began. A time after [`Self::time`] is ignored, because it
    /// comes from a clock that was ahead.
    #[must_use]
    pub fn last_in_restic(&self) -> Option<u64> {
        let last_of_any_kind = self.time?;
        let candidates = [self.restic.map(|backup| backup.time), self.nightly];
        candidates.into_iter().flatten().filter(|time| *time <= last_of_any_kind).max()
    }

    /// The records among `entries` that this version can read, by the names of their domains.
    #[must_use]
    pub fn all(entries: &[KeyEntry]) -> BTreeMap<String, Self> {
        let read = |entry: &KeyEntry| {
            let domain = entry.key.strip_prefix(keys::BACKUPS)?;
            let record: Self = serde_json::from_str(&entry.value).ok()?;
            Some((domain.to_owned(), record))
        };
        entries.iter().filter_map(read).collect()
    }
}

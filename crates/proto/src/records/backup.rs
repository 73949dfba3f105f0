//! The keys `xen/backups/NAME`, with the last backup of a domain, and `xen/repository`. All times are seconds since 1970.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::keys;
use crate::ctl::KeyEntry;

/// Ends the name of a backup's snapshot.
pub const BACKUP_SNAPSHOT: &str = "_backup";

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
    /// Since when `domu-backup --all` is to back the domain up. `None`: it is not, and no backup is overdue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<u64>,
    /// SKIP names the domain, so it is without backups on purpose. `expected` overrules this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
    /// When its backups in restic were last read back: all their data has been read since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<u64>,
    /// The random id of its backups in restic.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub guest: String,
    /// When it got that id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The UUIDs of its volumes. A domain of the same name that has none of them is another guest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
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

/// The serial numbers of backups that have trusted a wrong map of changes, and when that was noticed.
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
    /// When the last backup that is known to be in restic began. A time after [`Self::time`] is of a clock that was ahead.
    #[must_use]
    pub fn last_in_restic(&self) -> Option<u64> {
        self.restic.map(|it| it.time).into_iter().chain(self.nightly).filter(|time| Some(*time) <= self.time).max()
    }

    /// The records among `entries` that this version can read, by the names of their domains.
    #[must_use]
    pub fn all(entries: &[KeyEntry]) -> BTreeMap<String, Self> {
        let read = |entry: &KeyEntry| {
            Some((entry.key.strip_prefix(keys::BACKUPS)?.to_owned(), serde_json::from_str(&entry.value).ok()?))
        };
        entries.iter().filter_map(read).collect()
    }
}

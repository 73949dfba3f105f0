//! The key `xen/saved/NAME`: a domain whose memory is in a file.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A saved domain. Only the file that contains `token` can be restored. The key is deleted before the guest resumes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    pub token: String,
    /// Where the file was written. It may have been copied since.
    pub file: String,
    pub host: String,
    /// Seconds since 1970.
    pub since: u64,
    /// The revision of the key `xen-domctl/NAME`. Every start changes it, also a start by a version that does not know
    /// saved domains.
    pub start: u64,
    #[serde(default)]
    pub disks: Vec<Fingerprint>,
    /// The ids of its volumes. vg-tool merges no snapshot into them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The host that has last asked for the domain's lock.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub asked_by: String,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Saved {
    /// A part of a message: the domain's file and host, and the command that restores it.
    #[must_use]
    pub fn told(&self) -> String {
        format!("saved to {} on {}; xen-domctl restore lets it run on", self.file, self.host)
    }
}

/// A fingerprint of a disk's content at the time when its domain was saved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The guest's name for the disk.
    pub vdev: String,
    /// The size of the disk in bytes.
    pub size: u64,
    pub crc: u32,
}

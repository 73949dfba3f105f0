//! The key `xen/saved/NAME`: a domain whose memory is in a file. A guest that resumes on disks which have changed since
//! would corrupt them. So this record allows only one file to be restored, once, and only if the disks look unchanged.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A saved domain. Only the file that contains `token` can be restored. The key is deleted before the guest resumes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    pub token: String,
    /// The path to which the memory image was written. The file may have been copied since.
    pub file: String,
    pub host: String,
    /// Seconds since 1970.
    pub since: u64,
    /// The revision of the key `xen-domctl/NAME`. Every start of the domain changes that revision, even a start by a
    /// program version that does not know saved domains.
    pub start: u64,
    #[serde(default)]
    pub disks: Vec<Fingerprint>,
    /// The ids of the domain's volumes. vg-tool merges no snapshot into them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The host that has last asked for the domain's lock.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub asked_by: String,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Saved {
    /// Text for a message: the file and the host where the domain is saved, and the command that restores it.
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
    /// A checksum of the first and the last sectors of the disk.
    pub crc: u32,
}

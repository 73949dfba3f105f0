//! The key `lvm/groups/ID`: which metadata of a clustered volume group is the newest. The disks alone cannot say that
//! while some of them are away. vg-tool changes the key while it has the group's lock.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Map;

/// The record of a group. The numbers are sequence numbers of its metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    /// This metadata may have been used, so no older metadata may be.
    pub committed: u32,
    /// The highest number that a disk may have. vg-tool raises it before a commit, and raises `committed` afterwards.
    pub begun: u32,
    /// The ids of the disks that were away when the committed metadata was written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub behind: Vec<String>,
    /// How many moves of data the committed metadata has.
    #[serde(default)]
    pub moves: usize,
    /// The bytes of all extents, and of the free ones. These and `metadata` only serve reports.
    #[serde(default)]
    pub size: u64,
    #[serde(default)]
    pub free: u64,
    /// How many percent of the smallest metadata area are used.
    #[serde(default)]
    pub metadata: u8,
    /// The allocatable disks that were in reach, by their host: a node's name, or the Ethernet address of an AoE target.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, Space>,
    /// The volumes that enrolled domains name and the group does not have, as VG/LV.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<String>,
    /// Fields that only later versions know. They are written back unchanged.
    #[serde(flatten)]
    pub other: Map<String, serde_json::Value>,
}

/// The extents of one host's disks in a group, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    pub size: u64,
    pub free: u64,
}

impl Space {
    pub fn add(&mut self, other: Self) {
        (self.size, self.free) = (self.size.saturating_add(other.size), self.free.saturating_add(other.free));
    }
}

/// The id of the group that has the volume with this id.
#[must_use]
pub fn group_of(volume: &str) -> &str {
    volume.get(..32).unwrap_or_default()
}

/// What a host may do with the newest metadata that it can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// Nothing, because newer metadata was in use.
    TooOld,
    /// It has to be written again with a higher number first. Otherwise the metadata of an interrupted change could
    /// return with a disk, and win.
    InDoubt,
    /// It has to be recorded as committed first.
    Unrecorded,
    Newest,
}

impl Group {
    #[must_use]
    pub fn standing(&self, seqno: u32) -> Standing {
        match seqno {
            _ if seqno < self.committed => Standing::TooOld,
            _ if seqno < self.begun => Standing::InDoubt,
            _ if seqno > self.committed => Standing::Unrecorded,
            _ => Standing::Newest,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_committed_metadata_is_used_as_it_is() {
        let group = Group { committed: 5, begun: 7, ..Group::default() };
        let wanted = [Standing::TooOld, Standing::InDoubt, Standing::InDoubt, Standing::Unrecorded];
        assert_eq!([4, 5, 6, 7].map(|seqno| group.standing(seqno)), wanted);
        assert_eq!(Group { begun: 5, ..group }.standing(5), Standing::Newest);
        assert_eq!(Group::default().standing(1), Standing::Unrecorded, "a group of an earlier version has no key");
    }
}

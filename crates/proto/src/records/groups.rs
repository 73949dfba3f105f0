//! The key `lvm/groups/ID`: which metadata of a clustered volume group is the newest. The disks alone cannot show that
//! while some of them are unreachable. vg-tool changes the key while it holds the group's lock.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Map;

/// [`Group::moved`] has at most this many volumes.
const MAX_MOVED: usize = 128;
/// It has only this many letters of each volume's id.
const ID_LETTERS: usize = 8;

/// A metadata area counts as nearly full at this percentage.
pub const METADATA_WARNING: u8 = 80;
/// At this percentage no new guest is enrolled, because the snapshots of backups and the rebuilds of lost copies need
/// room there too.
pub const METADATA_FULL: u8 = 90;

/// The record of a volume group. `committed` and `begun` are sequence numbers of its LVM metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    /// The metadata with this number may have been used, so older metadata must not be used any more.
    pub committed: u32,
    /// The highest sequence number that may be on a disk. vg-tool raises it before a commit, and `committed` after it.
    pub begun: u32,
    /// The ids of the disks that were unreachable when the committed metadata was written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub behind: Vec<String>,
    /// The ids of the disks that can be read but not written, as many SSDs at their end. They count as failed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unwritable: BTreeSet<String>,
    /// The number of unfinished moves (`pvmove`) in the committed metadata.
    #[serde(default)]
    pub moves: usize,
    /// The number of lost copies that keep their extents until their successors are in sync.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub rebuilds: usize,
    /// The number of volumes whose extents are being erased, or are yet to be.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub erasing: usize,
    /// The size of all extents in bytes. This field, `free` and `metadata` are used only for reports.
    #[serde(default)]
    pub size: u64,
    #[serde(default)]
    pub free: u64,
    /// How full the smallest metadata area is, in percent.
    #[serde(default)]
    pub metadata: u8,
    /// The space on the reachable allocatable disks, by host: a node's name, or the Ethernet address of an AoE target.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, Space>,
    /// The volumes that enrolled domains refer to but that do not exist in the group, as VG/LV.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<String>,
    /// The volumes that were last moved to other extents, as by a rebuild or `pvmove`, each with the sequence number of
    /// that change. The size of a key is limited, so a volume goes by the first letters of its own id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub moved: BTreeMap<String, u32>,
    /// Read it with [`Group::remarks`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remarks: Option<Remarks>,
    /// Fields that only later versions know. They are written back unchanged.
    #[serde(flatten)]
    pub other: Map<String, serde_json::Value>,
}

/// The volumes of a group that need an administrator's attention. Names are without that of the group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remarks {
    /// The sequence number of the metadata that these lists describe.
    pub seqno: u32,
    /// One snapshot of each origin, except those of backups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<Snapshot>,
    /// The volumes with the writes that `--accept-stale` has given up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given_up: Vec<String>,
    /// The mirrored volumes that have lost such writes for good, because there was no room to keep them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overwritten: Vec<String>,
}

/// A copy-on-write snapshot. Its origin can be active on one host only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub name: String,
    pub origin: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub invalid: bool,
}

/// The total and the free space of one host's disks in a group, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    pub size: u64,
    pub free: u64,
}

impl Space {
    pub fn add(&mut self, other: Self) {
        self.size = self.size.saturating_add(other.size);
        self.free = self.free.saturating_add(other.free);
    }
}

/// Returns the group's id from a volume's id, which begins with it.
#[must_use]
pub fn group_of(volume: &str) -> &str {
    volume.get(..32).unwrap_or_default()
}

/// What a host may do with the newest metadata that it can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The metadata must not be used, because newer metadata has been in use.
    TooOld,
    /// The metadata must first be written again with a higher number. Otherwise a returning disk could bring back the
    /// metadata of an interrupted change, which would win.
    InDoubt,
    /// The metadata must first be recorded as committed.
    Unrecorded,
    Newest,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // serde passes a reference
fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl Group {
    /// The remarks about the committed metadata. A host of 0.6.0 changes the group, and keeps the remarks as they were.
    #[must_use]
    pub fn remarks(&self) -> Option<&Remarks> {
        self.remarks.as_ref().filter(|remarks| remarks.seqno == self.committed)
    }

    /// Whether vg-tool may be copying data between the group's disks.
    #[must_use]
    pub fn is_copying(&self) -> bool {
        self.moves > 0 || self.rebuilds > 0
    }

    /// What a host may do with metadata that has this sequence number.
    #[must_use]
    pub fn standing(&self, seqno: u32) -> Standing {
        match seqno {
            _ if seqno < self.committed => Standing::TooOld,
            _ if seqno < self.begun => Standing::InDoubt,
            _ if seqno > self.committed => Standing::Unrecorded,
            _ => Standing::Newest,
        }
    }

    /// Notes that the metadata `begun` moves the volumes with these ids. It is made from the metadata `base`, so it
    /// also moves back the volumes that have moved after that.
    pub fn note_moved<'a>(&mut self, base: u32, volumes: impl Iterator<Item = &'a str>) {
        for seqno in self.moved.values_mut().filter(|seqno| **seqno > base) {
            *seqno = self.begun;
        }
        self.moved.extend(volumes.map(|id| (id.chars().take(ID_LETTERS).collect(), self.begun)));
        let mut newest: Vec<_> = std::mem::take(&mut self.moved).into_iter().collect();
        newest.sort_by_key(|(_, seqno)| std::cmp::Reverse(*seqno));
        self.moved = newest.into_iter().take(MAX_MOVED).collect();
    }

    /// Whether the volume with this id is known to have moved after the metadata `seqno`.
    #[must_use]
    pub fn has_moved(&self, volume: &str, seqno: u32) -> bool {
        let Some(id) = volume.get(..ID_LETTERS) else { return false };
        self.moved.get(id).is_some_and(|moved| *moved > seqno)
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

    #[test]
    fn remarks_keep_the_names_of_their_fields_and_hold_for_one_sequence_number() {
        let text = include_str!("../../../../tests/golden/records/group-remarks.json").trim_end();
        let group: Group = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&group).unwrap(), text);
        assert!(group.remarks().is_some_and(|it| it.snapshots[1].invalid && it.given_up == ["db_given_up"]));
        assert_eq!(Group { committed: 8, ..group }.remarks(), None);
    }

    #[test]
    fn the_latest_moves_are_kept_and_an_undone_move_is_a_move() {
        let id = |number: u32| format!("{number:08}-and-the-rest");
        let mut group = Group::default();
        for seqno in 1..=200 {
            group.begun = seqno;
            group.note_moved(seqno - 1, [id(seqno).as_str()].into_iter());
        }
        assert_eq!(group.moved.len(), MAX_MOVED);
        assert!(group.has_moved(&id(200), 199) && !group.has_moved(&id(199), 199));
        group.begun = 201;
        group.note_moved(199, std::iter::empty());
        assert!(group.has_moved(&id(200), 200) && !group.has_moved(&id(199), 199));
    }
}

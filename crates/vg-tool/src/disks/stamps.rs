//! Recognises a disk that has replaced another one.
//!
//! A replacement disk can get the PV id of the old disk, but it lacks the data. So each disk also has a stamp, a second
//! identifier, which the group's metadata records in a tag (see `lvm2_format::identity`).

use lvm2_format::Pv;
use lvm2_format::identity::{Life, Stamp};

use crate::disks::scan::Found;

/// The prefix of the tag that records the stamp of a physical volume's disk.
pub const TAG: &str = "vg-tool.stamp.";

/// Whether `found` is a replacement disk: it has the id of `pv`, but is not the disk that holds the volumes' data.
#[must_use]
pub fn is_replaced(pv: &Pv, found: &Found) -> bool {
    match found.identity.life {
        Life::Unused => found.areas.iter().all(|area| area.text.is_none()),
        life => recorded(pv).is_some_and(|stamp| life != Life::Stamped(stamp)),
    }
}

#[must_use]
pub fn is_stamp(tag: &str) -> bool {
    tag.starts_with(TAG)
}

/// The stamp that the metadata records for this physical volume, if any.
pub fn recorded(pv: &Pv) -> Option<Stamp> {
    pv.tags.iter().find_map(|tag| Stamp::parse(tag.strip_prefix(TAG)?.as_bytes()))
}

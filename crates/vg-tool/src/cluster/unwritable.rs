//! Disks that can be read but not written, as many SSDs at their end. Such a disk gets neither metadata nor extents, and its
//! legs are rebuilt. Unlike a missing disk, it still gives its bytes.
//!
//! Only a write shows that state. So whoever has a doubt tries one, and the group's key keeps the result for all hosts.

use lvm2_format::{Id, Vg};
use nines_sys::blk;

use super::seqno::Newest;
use crate::disks::dev::Disk;
use crate::disks::groups::{Group, World};
use crate::disks::scan::Found;

/// Writes the first header of the disk back, which the caller's lock of the group protects. `None`: the disk cannot be
/// read either. It takes two failures, because a connection can break and return between a read and a write.
fn takes_writes(found: &Found) -> Option<bool> {
    let place = found.label.metadata.first().map_or(0, |area| area.offset);
    let open = |writes| Disk::open(&found.device.path, writes, false);
    let read = || open(false).and_then(|disk| disk.read(place, 512)).ok().filter(|bytes| !bytes.is_empty());
    for _ in 0..2 {
        let bytes = read()?;
        let written = open(true).and_then(|disk| disk.write(place, &bytes).and_then(|()| disk.sync()));
        if written.is_ok() {
            return Some(true);
        }
    }
    read().map(|_| false)
}

/// The unwritable disks of a group. Those that have missed a change are tried, and with `again` the recorded ones.
pub fn find(world: &World, group: &Group, newest: &mut Newest, again: bool) -> Vec<Id> {
    let mut unwritable = Vec::new();
    for found in group.devices.iter().flatten().map(|at| &world.pvs[*at]) {
        let id = found.label.id;
        let is_doubtful = newest.is_behind(&id.to_string()) || blk::is_read_only(&found.device.sysfs);
        let is_due = if newest.is_unwritable(id) { again } else { is_doubtful && !found.is_slow };
        if is_due && let Some(works) = takes_writes(found) {
            newest.note_writable(id, works);
        }
        if newest.is_unwritable(id) {
            unwritable.push(id);
        }
    }
    unwritable
}

/// Tries a disk, and records it if it is unwritable. Returns whether it is.
pub fn probe(vg: &Vg, found: &Found) -> bool {
    let is_unwritable = takes_writes(found) == Some(false);
    if is_unwritable && let Ok(mut newest) = Newest::read(vg) {
        newest.note_writable(found.label.id, false);
    }
    is_unwritable
}

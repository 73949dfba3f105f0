//! Detects disks that can be read but not written, as many worn-out SSDs are. Such a disk gets neither metadata nor
//! extents, and its legs are rebuilt elsewhere. Unlike a missing disk, it can still supply its data.
//!
//! Only a write shows that state. So a command that suspects a disk makes a test write, and stores the result for all
//! hosts in the cluster's record of the group.

use lvm2_format::{Id, Vg};
use nines_sys::blk;

use super::seqno::Newest;
use crate::disks::dev::Disk;
use crate::disks::groups::{Group, World};
use crate::disks::scan::Found;

/// Tests whether the disk can be written, by writing its first header back unchanged. The caller must hold the group's
/// lock. `None`: the disk cannot be read either. Only two failed writes count, because a connection can break and
/// return between a read and a write.
fn takes_writes(found: &Found) -> Option<bool> {
    let place = found.label.metadata.first().map_or(0, |area| area.offset);
    let path = &found.device.path;
    let read =
        || Disk::open_to_read(path).and_then(|disk| disk.read(place, 512)).ok().filter(|bytes| !bytes.is_empty());
    for _ in 0..2 {
        let bytes = read()?;
        let written = Disk::open_to_write(path).and_then(|disk| disk.write(place, &bytes).and_then(|()| disk.sync()));
        if written.is_ok() {
            return Some(true);
        }
    }
    read().map(|_| false)
}

/// The unwritable disks of a group. Tests the disks that have missed a change or that the kernel has as read-only. With
/// `retest`, also tests those that are recorded as unwritable.
pub fn find(world: &World, group: &Group, newest: &mut Newest, retest: bool) -> Vec<Id> {
    let mut unwritable = Vec::new();
    for found in group.devices.iter().flatten().map(|at| &world.pvs[*at]) {
        let id = found.label.id;
        let is_suspect = newest.is_behind(&id.to_string()) || blk::is_read_only(&found.device.sysfs);
        let needs_test = if newest.is_unwritable(id) { retest } else { is_suspect && !found.is_slow };
        if needs_test && let Some(works) = takes_writes(found) {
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

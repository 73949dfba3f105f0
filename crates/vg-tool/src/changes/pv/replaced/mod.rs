//! Handles replaced disks. A disk that was given the id of another disk has none of that disk's data. It counts as
//! missing until an admin's command writes the group's metadata to it. Before that write, the copies on it are marked
//! as stale, and it gets a stamp (see `lvm2_format::identity`). A clustered group also keeps the stamp in a tag, in
//! case the former disk comes back.

mod local;
mod missing;
mod records;

use lvm2_edit::{disks, forget_lost, set_unerased};
use lvm2_format::identity::{Life, STAMP_AT, Stamp};
use lvm2_format::{Id, Vg};

use crate::args::host::Host;
use crate::args::stop::{Context, Result};
use crate::changes::session::Session;
use crate::disks::dev::{self, Disk};
use crate::disks::groups::World;
use crate::disks::scan::Found;
use crate::disks::stamps::{TAG, is_replaced, is_stamp, recorded};
pub use missing::replace_missing;

/// Prepares the replaced disks of `vg`, which is about to be written. Returns the indexes in [`World::pvs`] of the disks
/// to write it to. A replaced disk that is marked as missing or is among `left_out` gets nothing, so it is still
/// recognised later.
///
/// # Errors
/// A mirror has its only in-sync copy on a replaced disk, or the cluster has no majority.
pub fn adopt(session: &Session, world: &World, vg: &mut Vg, left_out: &[Id]) -> Result<Vec<usize>> {
    // Take the stamps from the current metadata: a restored backup file may have older stamps.
    let now = world.groups.iter().find(|group| group.vg.id == vg.id).map_or(&vg.pvs, |group| &group.vg.pvs);
    let pvs: Vec<_> = vg.pvs.iter().map(|pv| now.iter().find(|now| now.id == pv.id).unwrap_or(pv).clone()).collect();
    let used = vg.used();
    let devices = world.devices_of(vg);
    let present = devices.iter().enumerate().filter_map(|(index, device)| Some((index, (*device)?)));
    let is_new = |(index, device): &(usize, usize)| {
        used.iter().any(|(pv, ..)| pv == index) && is_replaced(&pvs[*index], &world.pvs[*device])
    };
    // Each entry is a disk's index in `vg.pvs`, and its index in `world.pvs`.
    let (mut new, known): (Vec<_>, Vec<_>) = present.partition(is_new);
    new.retain(|(index, _)| !vg.pvs[*index].flags.has("MISSING") && !left_out.contains(&vg.pvs[*index].id));

    let intact = session.options.values("has-data").map(|path| Ok(world.pv_on(dev::find(&world.devices, path)?)));
    let intact = intact.collect::<Result<Vec<_>>>()?;
    // The replaced disks without data. The admin names the others with `--has-data`.
    let blank: Vec<_> =
        new.iter().filter(|(_, device)| !intact.contains(&Some(*device))).map(|(index, _)| *index).collect();
    if !blank.is_empty() {
        if vg.is_clustered() {
            for half in records::mark_copies_stale(session, vg, &blank, false)? {
                // A thin volume or a snapshot shows nothing of the disk itself.
                if vg.lvs.with_id(half).is_some_and(|lv| lv.kind() == "striped" && vg.snapshot(lv).is_none()) {
                    set_unerased(vg, half, true);
                }
            }
        } else {
            local::resync(session, world, vg, &blank)?;
        }
    }

    forget_lost(vg, |vg, holder| disks(vg, holder).iter().any(|pv| blank.contains(pv)));

    let mut written = Vec::new();
    for (index, device) in known.iter().chain(&new).copied() {
        let found = &world.pvs[device];
        let life = match recorded(&pvs[index]) {
            _ if blank.contains(&index) => stamp(found, Stamp::from_random(Host::new_id()?))?,
            // A disk that still has its data gets its former stamp back, so the volumes that wait for it continue.
            Some(former) if new.contains(&(index, device)) => stamp(found, former)?,
            _ => found.identity.life,
        };
        let is_clustered = vg.is_clustered();
        let tags = &mut vg.pvs[index].tags;
        tags.retain(|tag| !is_stamp(tag));
        if is_clustered && let Life::Stamped(stamp) = life {
            tags.push(format!("{TAG}{stamp}"));
        }
        written.push((index, device));
    }
    written.sort_unstable();
    Ok(written.into_iter().map(|(_, device)| device).collect())
}

/// Writes a stamp to the disk.
fn stamp(found: &Found, stamp: Stamp) -> Result<Life> {
    let name = found.device.name();
    let sector = stamp
        .encode(&found.label)
        .ok_or("has no room in its label to mark it as a new disk; label it with vg-tool pvcreate")
        .at(&name)?;
    let disk = Disk::open_to_write(&found.device.path).at(&name)?;
    disk.write(STAMP_AT, &sector).and_then(|()| disk.sync()).at(&name)?;
    Ok(Life::Stamped(stamp))
}

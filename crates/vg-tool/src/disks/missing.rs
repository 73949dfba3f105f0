//! What may be changed in a group while some of its disks are missing.

use std::collections::HashMap;

use lvm2_edit::{Lost, changed_volumes, disks};
use lvm2_format::{Lv, Pv, Vg};

use crate::args::stop::{Result, Stop};
use crate::disks::groups::{Group, World};

/// Checks that the group has all its disks.
///
/// # Errors
/// A disk is missing.
pub fn check_whole(group: &Group) -> Result<()> {
    let name = &group.vg.name;
    if group.missing().is_empty() {
        return Ok(());
    }
    Err(Stop::failed(format_args!("Cannot change VG {name} while PVs are missing."))
        .then("See vgreduce --removemissing and vgextend --restoremissing.")
        .then(format_args!("Cannot process volume group {name}")))
}

/// Checks that neither the volume nor a part of it lies on a missing disk. `vg` is the group before or after a change.
///
/// # Errors
/// The volume is partial.
pub fn check_volume(group: &Group, vg: &Vg, lv: &Lv) -> Result<()> {
    let missing: Vec<_> = group.missing().into_iter().map(|index| &group.vg.pvs[index]).collect();
    let mut used = vg.parts(lv).into_iter().chain([lv]).flat_map(|part| disks(vg, part));
    let Some(pv) = used.find_map(|index| missing.iter().find(|pv| pv.id == vg.pvs[index].id)) else { return Ok(()) };
    Err(Stop::failed(format_args!(
        "Cannot change {}/{} while its PV {} is missing (last written to {}).",
        vg.name, lv.name, pv.id, pv.device
    )))
}

/// Checks that the group can be written as `new`. A volume on a missing disk may be renamed, removed or taken off that
/// disk, but gets no other extents there.
///
/// # Errors
/// The change needs a missing disk.
pub fn check_change(world: &World, group: &Group, new: &Vg) -> Result<()> {
    // A disk that now belongs to another group is found by its PV id, but counts as missing in this group.
    let was_missing = |id| group.vg.pvs.iter().zip(&group.devices).any(|(pv, device)| pv.id == id && device.is_none());
    let may_be_missing = |pv: &Pv| pv.flags.has("MISSING") || (new.is_clustered() && was_missing(pv.id));
    for (pv, device) in new.pvs.iter().zip(world.devices_of(new)) {
        let blocks_change = if device.is_some() { was_missing(pv.id) } else { !may_be_missing(pv) };
        if blocks_change {
            return Err(Stop::failed(format_args!("{}: physical volume {} not found", pv.device, pv.id)));
        }
    }
    if group.missing().is_empty() {
        return Ok(());
    }
    // Give the old volumes their new names, so that a mere rename does not count as a change below.
    let mut renamed = Vg::clone(&group.vg);
    let names: HashMap<_, _> = new.lvs.iter().map(|lv| (lv.id, &lv.name)).collect();
    for lv in &mut renamed.lvs {
        if let Some(name) = names.get(&lv.id) {
            lv.name.clone_from(name);
        }
    }
    // A holder is a volume that keeps the extents of a lost copy. It gets no new extents, so it needs no check.
    let is_taken_over = |holder: &Lv| renamed.lvs.iter().any(|lv| lv.segments == holder.segments);
    let holders: Vec<_> = Lost::all(new).filter(|lost| is_taken_over(lost.holder)).map(|lost| lost.holder.id).collect();
    let changed = changed_volumes(new, &renamed).into_iter();
    let mut changed = changed.filter(|lv| new.parts(lv).is_empty() && !holders.contains(&lv.id));
    changed.try_for_each(|lv| check_volume(group, new, lv))
}

//! Finds disks that no longer match a group's metadata: they have shrunk, or have left the group. For example, a disk
//! that was missing when its group was removed returns with old metadata, which lists the former disks.

use lvm2_format::label::EXTENSION_VERSION;
use lvm2_format::{SECTOR, Vg, salvage};

use crate::args::stop::{Result, Stop};
use crate::disks::dev::{Device, Disk};
use crate::disks::groups::{Group, World};
use crate::disks::scan::Found;

/// The largest metadata area that is searched for former texts, in bytes. It is read into memory.
const LARGEST_AREA: u64 = 256 << 20;

/// Counts the group's disks as missing if they are free now, or belong to another group.
pub fn mark_departed_as_missing(group: &mut Group, pvs: &[Found]) {
    for device in &mut group.devices {
        let Some(pv) = device.map(|index| &pvs[index]) else { continue };
        let fate = match new_owner(pv, &group.vg) {
            Some(other) => format!("belongs to VG {} now", other.name),
            None if was_released(pv) && !is_rolled_back(pv, &group.vg) => {
                format!("has left VG {}, whose metadata on the other disks is outdated", group.vg.name)
            }
            None => continue,
        };
        group.warnings.push(format!("WARNING: PV {} on {} {fate}.", pv.label.id, pv.device.name()));
        *device = None;
    }
}

/// The group that a physical volume belongs to now. `None`: it still belongs to `vg`, or to no group.
fn new_owner<'p>(pv: &'p Found, vg: &Vg) -> Option<&'p Vg> {
    let mut texts = pv.areas.iter().filter_map(|area| area.text.as_deref());
    if texts.clone().any(|text| text.id == vg.id) {
        return None;
    }
    texts.find(|text| text.pvs.iter().any(|own| own.id == pv.label.id))
}

/// Whether a disk was removed from a group: it is free, but once had metadata. A replacement disk that has the id of a
/// lost disk is free too, but never had metadata.
fn was_released(pv: &Found) -> bool {
    // Only a label with this version of the extension says whether the disk is in use.
    let has_used_flag = pv.label.extension.as_ref().is_some_and(|extension| extension.version >= EXTENSION_VERSION);
    let is_empty = pv.areas.iter().all(|area| area.text.is_none() && area.problem.is_none());
    has_used_flag && !pv.label.is_used() && is_empty && pv.areas.iter().any(|area| area.was_written)
}

/// Whether a released disk is older than `vg`: it has joined the group again, and then got an earlier image of itself.
/// Its areas still have the texts from before its release. A disk that has left after `vg` has that text or a later one.
fn is_rolled_back(pv: &Found, vg: &Vg) -> bool {
    // An ignored area has missed the texts that the other disks got.
    !pv.areas.iter().filter_map(|area| area.header).any(|header| header.is_ignored())
        && newest_former_seqno(pv, vg).is_some_and(|seqno| seqno < vg.seqno)
}

/// The highest sequence number among the texts that are left on a disk. `None` if one of them is not of `vg`, because the
/// numbers of another group do not tell what came first.
fn newest_former_seqno(pv: &Found, vg: &Vg) -> Option<u32> {
    let disk = Disk::open_to_read(&pv.device.path).ok()?;
    let mut newest = None;
    for region in &pv.label.metadata {
        if region.size > LARGEST_AREA {
            return None;
        }
        let area = disk.read(region.offset, region.size).ok()?;
        for text in salvage::texts(area.get(SECTOR..)?) {
            if text.id != vg.id {
                return None;
            }
            newest = newest.max(Some(text.seqno));
        }
    }
    newest
}

/// Checks that no other group lists a disk of this group. If the disk has no metadata, its owner cannot be determined.
///
/// # Errors
/// Two groups list the same disk, so a change could allocate extents that the other group uses.
pub fn check_unshared(world: &World, group: &Group) -> Result<()> {
    for other in world.groups.iter().filter(|other| other.vg.id != group.vg.id) {
        if let Some(pv) = group.devices.iter().flatten().find(|pv| other.devices.contains(&Some(**pv))) {
            let name = &group.vg.name;
            let device = world.pvs[*pv].device.name();
            return Err(Stop::failed(format_args!(
                "Cannot change VG {name}: VG {} lists {device} too as one of its disks.",
                other.vg.name
            ))
            .then("If one of them was removed, an old disk has brought it back. Use pvremove -ff on that disk."));
        }
    }
    Ok(())
}

/// Warns of disks that are smaller than the metadata says, in LVM2's words.
pub fn warn_of_sizes(group: &mut Group, pvs: &[Found]) {
    let before = group.warnings.len();
    for (pv, device) in group.vg.pvs.iter().zip(&group.devices) {
        let Some(index) = *device else { continue };
        group.warnings.extend(shrunk(&pvs[index].device, pv.dev_size));
    }
    if group.warnings.len() > before {
        let name = &group.vg.name;
        group.warnings.push(format!("WARNING: One or more devices used as PVs in VG {name} have changed sizes."));
    }
}

/// The warning for a device that is smaller than its physical volume of `sectors`.
pub fn shrunk(device: &Device, sectors: u64) -> Option<String> {
    (device.size < sectors).then(|| {
        format!(
            "WARNING: Device {} has size of {} sectors which is smaller than corresponding PV size of {sectors} \
             sectors. Was device resized?",
            device.name(),
            device.size
        )
    })
}

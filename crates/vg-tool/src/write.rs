//! Brings new metadata to the disks of a group, and erases it on disks that have left the group.

use lvm2_edit::{Disk, check_fit};
use lvm2_format::Vg;

use crate::commit::Writer;
use crate::groups::World;
use crate::lock::Cluster;
use crate::session::Session;
use crate::stop::{Result, Stop};
use crate::{archive, backup, replaced};

/// Writes the group with the next sequence number to all its disks.
///
/// # Errors
/// The write has failed, and the group is unchanged.
pub fn write(session: &Session, world: &World, vg: &mut Vg, lock: Option<&Cluster>) -> Result<()> {
    write_with(Writer::open, session, world, vg, lock)
}

fn write_with(
    open: fn(&World, &[usize]) -> Result<Writer>,
    session: &Session,
    world: &World,
    vg: &mut Vg,
    lock: Option<&Cluster>,
) -> Result<()> {
    vg.seqno = vg.seqno.checked_add(1).ok_or_else(|| Stop::failed(format_args!("VG {}: seqno overflow", vg.name)))?;
    let devices = world.devices_of(vg);
    let used = vg.used();
    for (index, (pv, device)) in vg.pvs.iter_mut().zip(&devices).enumerate() {
        // A disk can fail while the command runs. The group must then still be written to the others.
        let Some(device) = device else { continue };
        pv.device = world.pvs[*device].device.name();
        // Clear the mark of a disk that was away during an earlier change: without volumes, it has no stale data.
        if !used.iter().any(|(pv, _, _)| *pv == index) {
            pv.flags.set(lvm2_format::vg::PV_FLAGS, "MISSING", false);
        }
    }
    let mut writer = open(world, &replaced::adopt(session, world, vg)?)?;
    writer.set_used(true);
    let description = format!("Write from {}.", session.host.command);
    writer.commit(vg, &session.host, &description, session.say, lock)
}

/// Writes `vg` over the metadata on its disks, even if that is damaged, and erases the group on the disks `outdated`.
/// `old` is the present group, if it can be read. The caller has the group's locks, and has found all its disks.
///
/// # Errors
/// A disk does not fit `vg`, or cannot be written. The group is as it was.
pub fn rewrite(
    session: &Session,
    world: &World,
    old: Option<&Vg>,
    mut vg: Vg,
    outdated: &[usize],
    lock: Option<&Cluster>,
) -> Result<()> {
    let devices = world.devices_of(&vg);
    for (pv, found) in vg.pvs.iter().zip(&devices).filter_map(|(pv, device)| Some((pv, &world.pvs[(*device)?]))) {
        check_fit(&vg, pv, Disk { device: &found.device.name(), size: found.size, label: &found.label })?;
    }
    let mut leaving = old.map(|old| left(world, old, &vg)).unwrap_or_default();
    leaving.extend(world.unowned(outdated).into_iter().filter(|pv| !devices.contains(&Some(*pv))));
    if session.is_test {
        return Ok(());
    }
    if let Some(old) = old {
        archive::archive(&session.conf, &session.host, old)?;
        // Readers use the highest sequence number, so the new text needs a higher number than every text on the disks.
        vg.seqno = vg.seqno.max(old.seqno);
    }
    write_with(Writer::open_for_repair, session, world, &mut vg, lock)?;
    release(session, world, &leaving, &vg.name, lock);
    backup::backup(&session.conf, &session.host, &vg, session.say);
    Ok(())
}

/// The indexes in [`World::pvs`] of the disks that `old` has and `new` has not.
pub fn left(world: &World, old: &Vg, new: &Vg) -> Vec<usize> {
    let kept = world.devices_of(new);
    // A disk may have become another group's since `old` was written.
    let is_ours = |pv: &usize| {
        let listing = world.groups.iter().filter(|group| group.devices.contains(&Some(*pv))).map(|group| &group.vg);
        world.pvs[*pv].areas.iter().flat_map(|area| &area.text).chain(listing).all(|vg| vg.id == old.id)
    };
    world.devices_of(old).into_iter().filter(|pv| !kept.contains(pv)).flatten().filter(is_ours).collect()
}

/// Erases the group's metadata on disks that have left it. The change is done by then, so a failure is a warning.
pub fn release(session: &Session, world: &World, pvs: &[usize], group: &str, lock: Option<&Cluster>) {
    if let Err(stop) = Writer::open(world, pvs).and_then(|mut writer| writer.remove(group, lock)) {
        session.say.warning(format_args!("A disk that has left VG {group} still has its metadata: {}", stop.message));
    }
}

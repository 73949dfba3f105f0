//! Replaces the metadata on a group's disks with an earlier version. The group may be damaged or gone, so a restore
//! cannot use the normal transaction, which edits the current metadata.

use lvm2_edit::changed_volumes;
use lvm2_format::Vg;
use nines_proto::ctl::Mode;

use crate::args::stop::{Result, Stop};
use crate::changes::opened::check_known;
use crate::changes::session::Session;
use crate::changes::transaction::enrolled;
use crate::changes::transaction::write::rewrite;
use crate::changes::{guest_md, in_use};
use crate::cluster::lock::{Cluster, Kind};
use crate::disks::groups::{Group, World};

/// Makes `vg` the group's metadata. `is_chosen` means that the admin has named the file that it comes from.
///
/// # Errors
/// The metadata does not fit the disks, or a volume that would change is active. Nothing was written.
pub fn restore(session: &Session, vg: Vg, is_chosen: bool) -> Result<()> {
    session.check_access(&vg)?;
    check_known(&vg, "restore")?;
    let is_forced = session.options.has("force");
    // A thin pool has its own metadata, which a restore of the group's metadata does not roll back.
    if !is_forced && vg.lvs.iter().flat_map(|lv| &lv.segments).any(|segment| segment.kind().starts_with("thin")) {
        let name = &vg.name;
        return Err(Stop::failed(format_args!(
            "Consider using option --force to restore Volume Group {name} with thin volumes."
        )));
    }
    let mut global = session.lock_global()?;
    let lock_name = format!("V_{}", vg.name);
    let mut cluster = Cluster::join_for(&vg)?;
    if let Some(cluster) = &mut cluster {
        cluster.lock(&lock_name, Mode::Pw, session.command)?;
    }
    let _file = session.file_lock(&lock_name, Kind::Exclusive)?;
    let world = World::scan(&session.conf, &session.filter);
    check_disks(session, &world, &vg)?;
    let now = world.groups.iter().find(|group| group.vg.id == vg.id);
    match now {
        Some(Group { vg: now, .. }) => {
            crate::changes::moving::check_none(now)?;
            check_same_group(session, now, &vg, is_chosen)?;
            // Require all disks: a missing disk may return with newer metadata, which would undo the restore.
            if let Some((pv, _)) = now.pvs.iter().zip(world.devices_of(now)).find(|(_, device)| device.is_none()) {
                return Err(Stop::failed(format_args!(
                    "Cannot restore VG {} while PV {} is missing.",
                    now.name, pv.id
                ))
                .then("If it is gone for good, see vgreduce --removemissing."));
            }
            in_use::check_inactive(session, cluster.as_mut(), now, &changed_volumes(now, &vg))?;
            guest_md::check_places(cluster.as_mut(), &world, now, &vg)?;
            enrolled::confirm_restore(session, now, &vg)?;
            guest_md::prepare(session, cluster.as_mut(), &world, now, &vg)?;
        }
        None => {
            // Ask the cluster even about a local group: it may have become clustered after the file was written.
            let mut asked = cluster.as_mut().or(global.cluster.as_mut());
            in_use::check_active_are_in(session, asked.as_deref_mut(), &vg)?;
            if !is_forced {
                in_use::check_inactive(session, asked, &vg, &vg.lvs.iter().collect::<Vec<_>>()).map_err(|stop| {
                    stop.then("If you are sure that the file describes the active volumes, use --force.")
                })?;
            }
        }
    }
    let outdated = now.map(|group| group.outdated.as_slice()).unwrap_or_default();
    rewrite(session, &world, now.map(|group| &*group.vg), vg, outdated, &[], cluster.as_ref())
}

/// Checks that each disk of `vg` is present exactly once, and that no other group uses these disks or the name.
fn check_disks(session: &Session, world: &World, vg: &Vg) -> Result<()> {
    let name = &vg.name;
    let devices = world.devices_of(vg);
    let mut missing = 0;
    for (pv, device) in vg.pvs.iter().zip(&devices) {
        if device.is_none() {
            session.say.warning(format_args!("Couldn't find device with uuid {}.", pv.id));
        }
        missing += usize::from(device.is_none() || pv.is_marked_missing());
    }
    if missing > 0 {
        return Err(Stop::failed(format_args!(
            "Cannot restore Volume Group {name} with {missing} PVs marked as missing."
        )));
    }
    if world.duplicates.iter().any(|other| vg.pvs.iter().any(|pv| pv.id == other.label.id)) {
        return Err(Stop::failed(format_args!("Cannot update volume group {name} with duplicate PV devices.")));
    }
    for index in devices.into_iter().flatten() {
        let found = &world.pvs[index];
        let listing = world.groups.iter().filter(|group| group.devices.contains(&Some(index))).map(|group| &group.vg);
        let texts = found.areas.iter().flat_map(|area| &area.text);
        let other = listing.chain(texts).find(|other| other.id != vg.id).map(|other| &other.name);
        let mut unread = found.areas.iter().filter_map(|area| area.problem.as_ref()?.group.as_ref());
        if let Some(other) = other.or_else(|| unread.find(|other| *other != name)) {
            let device = found.device.name();
            return Err(Stop::failed(format_args!(
                "PV {device} is used by another VG, {other}, so please use vgreduce first."
            )));
        }
    }
    if world.groups.iter().any(|group| group.vg.name == *name && group.vg.id != vg.id) {
        return Err(Stop::failed(format_args!("Another volume group is called {name} now.")));
    }
    Ok(())
}

/// Checks that restoring `earlier` changes neither the group's name nor its clustered flag, which decide its locks.
fn check_same_group(session: &Session, now: &Vg, earlier: &Vg, is_chosen: bool) -> Result<()> {
    session.check_access(now)?;
    let name = &earlier.name;
    if now.name != *name {
        return Err(Stop::failed(format_args!(
            "VG {name} is called {0} now. Run this first: vgrename {0} {name}",
            now.name
        )));
    }
    if now.is_clustered() != earlier.is_clustered() {
        let (was, value) = if earlier.is_clustered() { ("clustered", 'y') } else { ("not clustered", 'n') };
        return Err(Stop::failed(format_args!(
            "VG {name} was {was} when the metadata backup was written. Run this first: vgchange -c{value} {name}"
        )));
    }
    // A host backs up only its own changes, so its backup may lack the changes of other hosts.
    if now.is_clustered() && !is_chosen && earlier.seqno < now.seqno {
        return Err(Stop::failed(format_args!(
            "This host's backup has seqno {}, and VG {name} has seqno {}: another host has changed it since.",
            earlier.seqno, now.seqno
        ))
        .then("Use the backup of that host, or name the file with --file to undo these changes."));
    }
    Ok(())
}

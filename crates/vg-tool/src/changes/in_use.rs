//! Checks for changes that are unsafe while a volume is in use. The command must have locked the group for a change.

use lvm2_format::{Lv, Vg};
use nines_sys::dm::Info;

use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::cluster::lock::Cluster;
use crate::devices::{dm_uuid, gate, mappable};

/// Checks that the volumes are active on no host. Other hosts are checked only with `cluster`.
///
/// # Errors
/// A volume is active. The message says where, and what to do.
pub fn check_inactive(session: &Session, cluster: Option<&mut Cluster>, vg: &Vg, lvs: &[&Lv]) -> Result<()> {
    check_inactive_here(session, vg, lvs)?;
    match cluster {
        Some(cluster) => cluster.check_unlocked(vg, lvs, true),
        None => Ok(()),
    }
}

/// Checks that every active volume of the group is also in `vg`, which comes from a file. Otherwise the extents of that
/// volume would count as free. Other hosts are checked only with `cluster`.
///
/// # Errors
/// An active volume is missing from `vg`. The message says where it is active.
pub fn check_active_are_in(session: &Session, cluster: Option<&mut Cluster>, vg: &Vg) -> Result<()> {
    let refuse = |volume: &str, host: &str| {
        Err(Stop::failed(format_args!(
            "Logical volume {volume} is active on {host}, and is not in the file with the metadata backup."
        ))
        .then("Use a newer file, or shut down its domain and remove its device first."))
    };
    let devices = match session.mapper() {
        Some(mapper) => mapper.list().at("device-mapper")?,
        None => Vec::new(),
    };
    for device in devices {
        if device.uuid.as_ref().and_then(|uuid| uuid.strip_prefix("LVM-")).is_some_and(|ids| is_unknown_volume(vg, ids))
        {
            return refuse(&device.name, "this host");
        }
    }
    let Some(cluster) = cluster else { return Ok(()) };
    for (resource, holder) in cluster.granted()? {
        if is_unknown_volume(vg, &resource) {
            return refuse(if holder.note.is_empty() { &resource } else { &holder.note }, &holder.node);
        }
    }
    Ok(())
}

/// Whether `ids` begins with the id of the group, but names none of the group's volumes.
fn is_unknown_volume(vg: &Vg, ids: &str) -> bool {
    ids.strip_prefix(vg.id.compact()).is_some_and(|rest| !vg.lvs.iter().any(|lv| rest.starts_with(lv.id.compact())))
}

/// Checks that this host can give the volumes new tables or names: they are active on no other host, and this program
/// can map those that are active here. Returns the volumes that are active here, with their devices.
///
/// # Errors
/// A volume cannot change now. The message says why, and what to do.
pub fn check_changeable<'a>(session: &Session, opened: &mut Opened, lvs: &[&'a Lv]) -> Result<Vec<(&'a Lv, Info)>> {
    let vg = opened.vg();
    if let Some(cluster) = &mut opened.cluster {
        // Without device-mapper, this host cannot change a device. So a lock of this host is a reason to refuse too.
        cluster.check_unlocked(&vg, lvs, session.mapper().is_none())?;
    }
    let mut active = Vec::new();
    for lv in lvs {
        if mappable(&vg, vg.root(lv)).is_err() {
            check_inactive_here(session, &vg, &[lv])?;
        } else if let Some(info) = session.is_active(&vg, lv)?
            && vg.whole(lv).is_none()
        {
            active.push((*lv, info));
        }
    }
    Ok(active)
}

/// Checks that a volume has no gate. A gate shows that a domain uses the volume.
///
/// # Errors
/// The volume has a gate, or the kernel does not answer.
pub fn check_no_gate(session: &Session, vg: &Vg, lv: &Lv) -> Result<()> {
    let name = format!("{}/{}", vg.name, lv.name);
    if session.mapper().map_or(Ok(false), |mapper| gate::is_there(mapper, vg, lv)).at(&name)? {
        return Err(Stop::failed(format_args!(
            "Logical volume {name} is prepared for a guest (behind a gate), so this change is not possible."
        ))
        .then(format_args!("Shut down its domain, or deactivate it first: lvchange -an {name}")));
    }
    Ok(())
}

/// As [`check_changeable`], but also checks that the active volumes are not open. Returns the active volumes that have
/// no snapshots, origin or pool. The others cannot be deactivated alone, so their devices are renamed instead.
///
/// # Errors
/// A volume cannot be renamed now. The message says why, and what to do.
pub fn check_renamable(session: &Session, opened: &mut Opened, lvs: &[&Lv]) -> Result<Vec<Lv>> {
    let vg = opened.vg();
    let active = check_changeable(session, opened, lvs)?;
    for (lv, _) in &active {
        check_no_gate(session, &vg, lv)?;
    }
    if let Some((lv, _)) = active.iter().find(|(_, device)| device.open_count > 0) {
        return Err(Stop::failed(format_args!("Logical volume {}/{} in use.", vg.name, lv.name))
            .then("Unmount it, or shut down its domain, before you rename it."));
    }
    let is_whole_family = |lv: &&Lv| vg.with_dependents(vg.root(lv)).len() == 1;
    Ok(active.into_iter().map(|(lv, _)| lv).filter(is_whole_family).cloned().collect())
}

/// Checks that the volumes have no device on this host.
fn check_inactive_here(session: &Session, vg: &Vg, lvs: &[&Lv]) -> Result<()> {
    let Some(mapper) = session.mapper() else { return Ok(()) };
    let devices = mapper.list().at("device-mapper")?;
    for lv in lvs {
        // Compare only the prefix: the devices of some volumes, such as thin pools, have a suffix after the uuid.
        let uuid = dm_uuid(vg, lv);
        let has_layer = devices.iter().flat_map(|device| &device.uuid).any(|other| other.starts_with(&uuid));
        if has_layer || session.is_active(vg, lv)?.is_some() {
            let name = format!("{}/{}", vg.name, lv.name);
            return Err(Stop::failed(format_args!("Logical volume {name} is active on this host."))
                .then(format_args!("Shut down its domain, or deactivate it first: lvchange -an {name}")));
        }
    }
    Ok(())
}

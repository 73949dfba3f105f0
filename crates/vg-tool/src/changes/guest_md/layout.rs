//! Checks how a metadata change affects the copies of guests' mirrors. Every command calls this before it writes.

use std::cmp::Ordering;

use lvm2_edit::changed_volumes;
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};
use md_format::Superblock;
use nines_cli::now;
use nines_proto::records::copies::Copy;
use nines_proto::records::keys;

use super::{Half, failed, grow, volume_of};
use crate::args::stop::{Context, Result, Stop};
use crate::changes::session::Session;
use crate::cluster::lock::Cluster;
use crate::disks::groups::World;

/// Updates the mirror records and md superblocks before the metadata `new` is written. In test mode, only checks.
///
/// # Errors
/// A guest would lose its mirror or its newest data, or the cluster has no majority.
pub fn prepare(session: &Session, cluster: Option<&mut Cluster>, world: &World, old: &Vg, new: &Vg) -> Result<()> {
    let Some(cluster) = cluster else { return Ok(()) };
    let mut removed = Vec::new();
    for lv in &old.lvs {
        let Some(after) = new.lvs.with_id(lv.id) else {
            if let Some(half) = Half::of(cluster, old, lv)? {
                cluster.check_unsaved(old, &[lv])?;
                check_removal(cluster, &half, new)?;
                removed.push(lv);
            }
            continue;
        };
        match new.sectors(after).cmp(&old.sectors(lv)) {
            Ordering::Equal => {}
            // A snapshot's COW store, a hidden part and a thin pool are not disks of a guest, so need no check.
            _ if old.snapshot(lv).is_some() || old.whole(lv).is_some() || lv.is_pool() => {}
            Ordering::Greater => grow::prepare(session, cluster, world, (old, lv), (new, after))?,
            Ordering::Less => check_shrinking(cluster, world, (old, lv), (new, after))?,
        }
    }
    if session.is_test {
        return Ok(());
    }
    for lv in removed {
        // If all copies are removed, the record stays: it is valid again when vgcfgrestore brings them back.
        if let Some(half) = Half::of(cluster, old, lv)?.filter(|half| half.others().any(|other| stays(new, other))) {
            half.change(cluster, |record| record.with_full_resync_due(&half.copy.id, now(), "its volume was removed"))?;
            let Half { name, domain, .. } = &half;
            session
                .say
                .warning(format_args!("The mirror of domain {domain} is degraded until {name} is created again."));
        }
    }
    Ok(())
}

/// Whether the copy still exists when `vg` is written: it is a volume of `vg`, or belongs to another group.
fn stays(vg: &Vg, copy: &Copy) -> bool {
    !copy.id.starts_with(vg.id.compact()) || volume_of(vg, copy).is_some()
}

/// The last in-sync copy may be removed only together with all other copies, and only if the domain is not enrolled.
fn check_removal(cluster: &mut Cluster, half: &Half, new: &Vg) -> Result<()> {
    let domain = &half.domain;
    if !half.copy.is_in_sync() || half.others().any(|other| other.is_in_sync() && stays(new, other)) {
        return Ok(());
    }
    if let Some(Copy { volume, .. }) = half.others().find(|other| stays(new, other)) {
        return Err(half.refusal("and the only one in sync").then(format_args!(
            "To go on with the stale data in {volume}: xen-domctl create --accept-stale REASON {domain}\n\
             To give the mirror up: xen-domctl copies --forget {domain}"
        )));
    }
    match cluster.client.current_key(&keys::domain(domain)).map_err(|error| failed(&error))? {
        (_, None) => Ok(()),
        (_, Some(_)) => Err(half
            .refusal("which is enrolled and would have no data left")
            .then(format_args!("Run this first: xen-domctl unenroll {domain}"))),
    }
}

/// Refuses to shrink a half of a guest's mirror, because md expects its superblock at the end. It is allowed if it puts
/// the superblock at the end again, which undoes an `lvextend` of LVM2.
fn check_shrinking(
    cluster: &mut Cluster,
    world: &World,
    (vg, lv): (&Vg, &Lv),
    (new_vg, new_lv): (&Vg, &Lv),
) -> Result<()> {
    let Some(half) = Half::of(cluster, vg, lv)? else { return Ok(()) };
    if let (Some(before), Some(after)) = (world.extents(vg, lv), world.extents(new_vg, new_lv))
        && Superblock::of(&before).at(&half.name)?.is_none()
        && Superblock::of(&after).at(&half.name)?.is_some()
    {
        return Ok(());
    }
    Err(half.refusal("which would not find its array on a smaller volume").then(format_args!(
        "If the guest has made its array smaller, or has none any more: xen-domctl copies --forget {}",
        half.domain
    )))
}

/// Checks that restoring the metadata `earlier` does not move a guest's mirror copy or a leg to other extents. Those
/// extents would have old data, while the copy still counted as in sync.
///
/// # Errors
/// A copy or a leg would move, or the cluster has no majority.
pub fn check_places(cluster: Option<&mut Cluster>, world: &World, now: &Vg, earlier: &Vg) -> Result<()> {
    let Some(cluster) = cluster else { return Ok(()) };
    for lv in changed_volumes(now, earlier) {
        let then = earlier.lvs.with_id(lv.id).and_then(|then| world.extents(earlier, then));
        let moves = match (then, world.extents(now, lv)) {
            (Some(former), Some(present)) => !former.lies_like(&present),
            _ => false,
        };
        let is_leg = now.whole(lv).is_some_and(|whole| Mirrored::of(now, whole).is_some());
        if moves && (is_leg || Half::of(cluster, now, lv)?.is_some()) {
            let name = format!("{}/{}", now.name, lv.name);
            return Err(Stop::failed(format_args!(
                "{name} is a part of a mirror, and has moved since the metadata backup was written."
            ))
            .then("Its former extents have stale data. Use a newer file."));
        }
    }
    Ok(())
}

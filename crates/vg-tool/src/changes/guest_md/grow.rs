//! Keeps a guest's md mirror intact when one of its volumes grows.
//!
//! md's superblocks of versions 0.90 and 1.0 are at the end of a volume. When the volume grows, they must move to the
//! new end, or the guest's next boot finds two plain file systems. So the superblock is written to the new end before
//! the volume grows. The volume must not be in use: the guest would keep updating the old superblock.

use lvm2_format::{Lv, Vg};
use md_format::extents::Extents;
use md_format::{Medium, Superblock};

use super::{Half, volume_of};
use crate::args::stop::{Context, Result, Stop};
use crate::changes::session::Session;
use crate::cluster::lock::Cluster;
use crate::devices::gate;
use crate::disks::dev::Disk;
use crate::disks::groups::World;

/// Copies an md superblock at the end of `lv` to the new end, before the volume grows to its size in `new`.
pub fn prepare(
    session: &Session,
    cluster: &mut Cluster,
    world: &World,
    (vg, lv): (&Vg, &Lv),
    (new_vg, new_lv): (&Vg, &Lv),
) -> Result<()> {
    let name = format!("{}/{}", vg.name, lv.name);
    let (Some(before), Some(after)) = (world.extents(vg, lv), world.extents(new_vg, new_lv)) else {
        let size = new_lv.extents() * new_vg.extent_size * 512;
        let Some(half) = Half::of(cluster, vg, lv)? else { return Ok(()) };
        return check_not_at_end(session, vg, lv, &half, size);
    };
    let Some(patch) = Superblock::for_new_end(&before, after.size()).at(&name)? else { return Ok(()) };
    cluster.check_unsaved(vg, &[lv])?;
    if vg.snapshots_of(lv).iter().any(|snapshot| snapshot.is_merging) {
        return Err(Stop::failed(format_args!(
            "{name} has md's superblock at its end, and cannot grow while a snapshot is merged into it."
        )));
    }
    if is_in_use(session, cluster, vg, lv)? && !is_dropped(cluster, world, vg, lv, &before)? {
        return Err(Stop::failed(format_args!("Logical volume {name} is in use, and has md's superblock at its end."))
            .then("Shut its domain down, or take this half out of the guest's array first: see fivenines-paper(7)."));
    }
    if !session.is_test {
        after.write(&patch).at(&name)?;
    }
    session.say.result(format_args!("Moving the md superblock of {name} to its new end."));
    Ok(())
}

/// Whether a guest's md array may be using the volume, on any host.
fn is_in_use(session: &Session, cluster: &mut Cluster, vg: &Vg, lv: &Lv) -> Result<bool> {
    // A rebooting guest closes its disks for a moment, but their gates stay. So a gate counts as use too.
    let has_gate = session.mapper().map_or(Ok(false), |mapper| gate::is_there(mapper, vg, lv)).at(&lv.name)?;
    let is_open = session.is_active(vg, lv)?.is_some_and(|device| device.open_count > 0);
    Ok(has_gate || is_open || !cluster.other_holders(vg, lv)?.is_empty())
}

/// Whether the superblock of an in-sync copy says that the guest's md has dropped this copy.
fn is_dropped(cluster: &mut Cluster, world: &World, vg: &Vg, lv: &Lv, extents: &Extents) -> Result<bool> {
    let Some(half) = Half::of(cluster, vg, lv)? else { return Ok(false) };
    let Some(own) = Superblock::of(extents).at(&half.name)? else { return Ok(false) };
    let read = |copy| Superblock::of(&world.extents(vg, volume_of(vg, copy)?)?).ok()?;
    let mut partners = half.record.partners(&half.copy).filter_map(read);
    Ok(partners.any(|partner| partner.shares_array(&own) && partner.has_dropped(&own)))
}

/// Refuses to grow a thin or striped copy with an md superblock at its end: new extents cannot be written in advance.
fn check_not_at_end(session: &Session, vg: &Vg, lv: &Lv, half: &Half, size: u64) -> Result<()> {
    if session.is_active(vg, lv)?.is_none() {
        return Err(half.refusal("and is not linear").then("Extend it on a host where it is active."));
    }
    let disk = Disk::open_to_read(&session.nodes.path(&vg.name, &lv.name));
    match disk.and_then(|disk| Superblock::for_new_end(&disk, size)).at(&half.name)? {
        None => Ok(()),
        Some(_) => Err(half
            .refusal("is not linear, and has md's superblock at its end")
            .then("Replace one copy after the other with a larger volume of the same name: see fivenines-paper(7).")),
    }
}

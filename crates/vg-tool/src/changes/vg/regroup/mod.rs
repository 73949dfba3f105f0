//! Changes that give disks to a group with another id: vgsplit, vgmerge and `vgchange --uuid`; and new ids for disks.
//!
//! The usual commit is not enough here. Readers choose the newest text for each id, so half a commit would show the
//! same volumes in two groups. Instead, one metadata area of a leaving disk decides:
//!
//! 1. The deciding area gets the old group once more, with the highest sequence number.
//! 2. The other areas of the leaving disks are emptied.
//! 3. A disk that stays gets what is left of the old group, with a lower number, so that readers still ignore it.
//! 4. The deciding area gets the new group. This one write also uncovers the text of step 3.
//! 5. Both groups are written to all their disks in the usual way.

mod area;
mod clones;

use lvm2_edit::{check_resizeable, inseparable, move_disks, volumes_on};
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Id, Label, Lv, Vg};

use crate::args::host::Host;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::commit::Writer;
use crate::changes::transaction::enrolled::{self, Harm, full_name};
use crate::changes::transaction::lost_volumes;
use crate::changes::transaction::write::precommit;
use crate::changes::{guest_md, in_use, moving};
use crate::cluster::lock::{Cluster, still_locked};
use crate::cluster::seqno::Newest;
use crate::disks::dev::sectors;
use crate::disks::groups::World;
use crate::disks::scan::Found;
use crate::disks::stamps::is_stamp;
use crate::disks::{backup, missing};
pub use area::{Area, text_of};
pub use clones::import_clones;

/// Locks and reads the group `name`, which is to give disks to the group `to`.
///
/// # Errors
/// Both are the same group, or it cannot be changed.
pub fn open_source(session: &Session, name: &str, to: &str) -> Result<Opened> {
    if name == to {
        return Err(Stop::failed(format_args!("Duplicate volume group name \"{name}\"")));
    }
    Opened::lock_and_read(session, name, Purpose::Change)
}

/// As [`give_disks`], to an existing group, which this function locks.
///
/// # Errors
/// As [`give_disks`].
pub fn give_to_group(session: &Session, from: &mut Opened, to: &str, ids: &[Id]) -> Result<()> {
    let mut to = Opened::lock_and_read(session, to, Purpose::Change)?;
    missing::check_whole(to.group())?;
    to.archive(session)?;
    give_disks(session, from, Vg::clone(&to.vg()), to.cluster.as_ref(), ids)
}

/// Moves the disks `ids` and their volumes from the group `from` to `to`. The caller holds the global lock, and the
/// locks of `to`; `lock` is its connection to the cluster, if it is another one than that of `from`.
///
/// # Errors
/// The groups are unchanged, unless the message says otherwise.
pub fn give_disks(session: &Session, from: &mut Opened, to: Vg, lock: Option<&Cluster>, ids: &[Id]) -> Result<()> {
    let old = from.vg();
    let before = to.clone();
    check_resizeable(&old)?;
    check_resizeable(&to)?;
    let (rest, mut new) = move_disks(Vg::clone(&old), to, ids)?;
    let leaving = from.world.pvs.iter().filter(|found| ids.contains(&found.label.id));
    sectors::check(&session.conf, &from.world, &before, leaving.map(|found| &found.device))?;
    // The volumes of a clone have the ids of their originals.
    let mut taken = std::collections::HashSet::new();
    for lv in new.lvs.iter_mut() {
        let is_unique = taken.insert(lv.id);
        if !is_unique {
            lv.id = Host::new_id()?;
        }
    }

    let rest = if rest.pvs.is_empty() { None } else { Some(rest) };
    let moved = if rest.is_some() { inseparable(&old, &volumes_on(&old, ids)) } else { old.lvs.iter().collect() };
    check_ids_unused(session, from, &moved)?;
    let harms: Vec<_> = moved.iter().map(|lv| (full_name(&old, lv), Harm::Renaming)).collect();
    enrolled::confirm(session, &old, &harms)?;
    hand_over(session, from, rest, new.clone(), lock)?;
    if !session.is_test {
        lost_volumes::note(session, &before, &new);
    }
    Ok(())
}

/// Writes `vg`, the edited group of `opened`, with a new id.
///
/// # Errors
/// As [`give_disks`].
pub fn renew_group_id(session: &Session, opened: &mut Opened, vg: Vg) -> Result<()> {
    let old = opened.vg();
    check_ids_unused(session, opened, &old.lvs.iter().collect::<Vec<_>>())?;
    hand_over(session, opened, None, Vg { id: Host::new_id()?, ..vg }, None)
}

/// Writes `vg`, the edited group of `opened`, with a new id for the disk `path`. One write changes label and metadata.
///
/// # Errors
/// As [`give_disks`].
pub fn renew_disk_id(session: &Session, opened: &mut Opened, mut vg: Vg, path: &str) -> Result<()> {
    let old = opened.vg();
    let (index, at) = opened.present(path)?;
    check_ids_unused(session, opened, &old.lvs.iter().collect::<Vec<_>>())?;
    opened.archive(session)?;
    let found = &opened.world.pvs[at];
    let lock = opened.cluster.as_ref();
    let area = Area::all([found]).into_iter().find(|area| area.is_beside_label() && !area.header.is_ignored());
    let mut area = area.ok_or("has no metadata area in use, so a crash could take it out of its group").at(path)?;
    let label = Label { id: Host::new_id()?, ..found.label.clone() };
    session.filter.check_stays_listed(&found.device, label.id)?;
    if session.is_test {
        return Ok(());
    }
    vg.pvs[index].id = label.id;
    vg.pvs[index].tags.retain(|tag| !is_stamp(tag));
    vg.seqno = reserve(&vg, 1)?;
    still_locked(lock, &vg.name)?;
    let slot = area.prepare(&text_of(session, &vg)?)?;
    still_locked(lock, &vg.name)?;
    area.commit(slot, Some(&label))?;
    write_to_all_disks(session, vg, lock)
}

/// Checks that nothing knows the volumes by their present ids: no device, no lock and no record of the cluster.
fn check_ids_unused(session: &Session, opened: &mut Opened, lvs: &[&Lv]) -> Result<()> {
    let vg = opened.vg();
    missing::check_whole(opened.group())?;
    moving::check_none(&vg)?;
    if !opened.group().outdated.is_empty() {
        return Err(Stop::failed(format_args!(
            "A disk that has left VG {0} still has its metadata. Run this first: vgck --updatemetadata {0}",
            vg.name
        )));
    }
    in_use::check_inactive(session, opened.cluster.as_mut(), &vg, lvs)?;
    let Some(cluster) = &mut opened.cluster else { return Ok(()) };
    cluster.check_unsaved(&vg, lvs)?;
    for lv in lvs {
        let advice = match Mirrored::of(&vg, lv) {
            Some(_) => {
                "Make it linear first with lvconvert -m 0, or take the group out of the cluster with vgchange -cn."
            }
            None if guest_md::is_half(opened, lv)? => {
                "If all copies are in sync, run xen-domctl copies --forget first."
            }
            None => continue,
        };
        let name = format!("{}/{}", vg.name, lv.name);
        return Err(
            Stop::failed(format_args!("The cluster would forget which copies of {name} are in sync.")).then(advice)
        );
    }
    Ok(())
}

/// Carries out the five steps. `rest` is what is left of the old group, if it keeps a disk.
fn hand_over(
    session: &Session,
    from: &mut Opened,
    mut rest: Option<Vg>,
    mut new: Vg,
    lock: Option<&Cluster>,
) -> Result<()> {
    from.archive(session)?;
    let old = from.vg();
    let world = &from.world;
    let own = from.cluster.as_ref();
    let locked = || still_locked(own, &old.name).and_then(|()| still_locked(lock, &old.name));
    let is_leaving = |found: &&Found| new.pvs.iter().any(|pv| pv.id == found.label.id);
    let (leaving, staying): (Vec<_>, Vec<_>) = disks(world, &old).partition(is_leaving);
    let mut leaving = Area::all(leaving);
    let mut staying = Area::all(staying);
    let (deciding, others) = match leaving.split_first_mut() {
        Some(areas) if rest.is_none() || !staying.is_empty() => areas,
        _ => {
            return Err(Stop::failed("Cannot split: Nowhere to store metadata for new Volume Group")
                .then("The disks that leave and the disks that stay each need a metadata area."));
        }
    };
    let size = text_of(session, &new)?.len() as u64;
    for area in Area::all(disks(world, &new)).into_iter().filter(|area| !area.header.is_ignored()) {
        area.header.place(size).at(area.device.name())?;
    }
    if session.is_test {
        return Ok(());
    }
    let put = |area: &mut Area<'_>, vg: &Vg| {
        locked()?;
        let slot = area.prepare(&text_of(session, vg)?)?;
        locked()?;
        area.commit(slot, None)
    };
    let highest = reserve(&old, 2)?;
    put(deciding, &Vg { seqno: highest, ..Vg::clone(&old) })?;
    for area in others {
        locked()?;
        area.clear()?;
    }
    if let Some(rest) = &mut rest {
        rest.seqno = highest - 1;
        put(&mut staying[0], rest)?;
    }
    // A group that does not exist yet gets no record, which a crash would leave behind.
    let exists = world.groups.iter().any(|group| group.vg.id == new.id);
    new.seqno = if exists { reserve(&new, 1)? } else { new.seqno.saturating_add(1) };
    put(deciding, &new)?;
    let left = match rest {
        Some(rest) => write_to_all_disks(session, rest.clone(), own).map(|()| lost_volumes::note(session, &old, &rest)),
        None => {
            forget(session, &old, &new);
            Ok(())
        }
    };
    write_to_all_disks(session, new, lock.or(own)).and(left)
}

/// Removes the record and the backup of a group that has become a part of `new`.
fn forget(session: &Session, old: &Vg, new: &Vg) {
    if old.name != new.name {
        lost_volumes::note(session, old, &Vg { lvs: Default::default(), ..old.clone() });
        backup::forget(&session.conf, old);
    }
    if old.is_clustered() {
        Newest::forget(old);
    }
}

fn disks<'a>(world: &'a World, vg: &Vg) -> impl Iterator<Item = &'a Found> + use<'a> {
    world.devices_of(vg).into_iter().flatten().map(|at| &world.pvs[at])
}

/// Reserves the next `count` sequence numbers of a group, and returns the last one.
fn reserve(vg: &Vg, count: u32) -> Result<u32> {
    if vg.is_clustered() {
        return Newest::read(vg)?.reserve(vg, count);
    }
    vg.seqno.checked_add(count).ok_or("the metadata's seqno is at its maximum").at(&vg.name)
}

/// Writes a group that is committed on one disk to all its disks.
fn write_to_all_disks(session: &Session, mut vg: Vg, lock: Option<&Cluster>) -> Result<()> {
    let world = World::scan(&session.conf, &session.filter);
    let written = precommit(Writer::open, session, &world, &mut vg, &[], lock).and_then(|it| it.commit(session, lock));
    let advice = format!("VG {0} has changed, but not on all its disks. Run: vgck --updatemetadata {0}", vg.name);
    written.map_err(|stop| stop.then(advice))?.record(&vg)?;
    backup::backup(&session.conf, &session.host, &vg, session.say);
    Ok(())
}

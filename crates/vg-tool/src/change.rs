//! One change of a volume group, in one transaction. A command says what the group becomes; this
//! file does the rest, always in this order:
//!
//! 1. lock the group and read it,
//! 2. let the command edit it,
//! 3. archive the old metadata,
//! 4. write the new metadata, and then erase it on disks that have left the group,
//! 5. activate a new or renamed volume, or give a longer one its new table (a shorter one gets it before step 4),
//! 6. back up the new metadata,
//! 7. give back the locks.
//!
//! If a step fails, the metadata stays as it was, or is written again as it was. Volumes that were
//! deactivated for a removal stay inactive, and a volume that has grown keeps its new extents.

use lvm2_format::{Lv, Vg};

use crate::active::FirstActivation;
use crate::backup;
use crate::commit::Writer;
use crate::each::each;
use crate::groups::World;
use crate::lock::{Cluster, Kind};
use crate::opened::{Opened, Purpose};
use crate::session::Session;
use crate::stop::{Result, Stop};
use crate::write::{left, release, rewrite, write};

/// What a command changes.
#[derive(Debug)]
pub enum Change {
    /// The group stays as it is.
    Nothing,
    /// The group becomes this. If `edit` has labelled a disk for it, it must call
    /// [`Opened::read_again`] as well.
    Write(Vg),
    /// The group becomes this, and its new volume is activated. If that fails, the group becomes
    /// what it was.
    WriteAndActivate(Vg, FirstActivation),
    /// The group becomes this, in which the volume of this name has another length. If the volume is active here, its
    /// device gets the new length too.
    Resize(Vg, String),
    /// The group becomes this, in which the group or a volume has another name. These volumes, which are active here
    /// and not in use, get new devices with the new names.
    Rename(Vg, Vec<Lv>),
    /// The group is written again, also to damaged metadata areas. Outdated disks lose its metadata.
    Rewrite,
    /// The group is removed. Its disks stay physical volumes.
    RemoveGroup,
}

/// Changes the group `name`. `edit` gets the locked group. It returns the change, and an answer for
/// the command.
///
/// # Errors
/// A step failed and the others were undone. The message says so if one could not be undone.
pub fn change_group<T>(
    session: &Session,
    name: &str,
    edit: impl FnOnce(&mut Opened) -> Result<(Change, T)>,
) -> Result<T> {
    change_opened(session, Opened::lock_and_read(session, name, Purpose::Change)?, edit)
}

/// As [`change_group`], for a group that the command has locked itself.
///
/// # Errors
/// As [`change_group`].
pub fn change_opened<T>(
    session: &Session,
    mut opened: Opened,
    edit: impl FnOnce(&mut Opened) -> Result<(Change, T)>,
) -> Result<T> {
    let changed = edit(&mut opened).and_then(|(change, answer)| {
        apply(session, &mut opened, change)?;
        Ok(answer)
    });
    match (changed, opened.unlock_deactivated(session)) {
        (Ok(answer), Ok(())) => Ok(answer),
        (Ok(_), Err(stop)) | (Err(stop), Ok(())) => Err(stop),
        (Err(stop), Err(also)) => Err(stop.then(also.message)),
    }
}

fn apply(session: &Session, opened: &mut Opened, change: Change) -> Result<()> {
    let (mut vg, first) = match change {
        Change::Nothing => return Ok(()),
        Change::Write(vg) => (vg, None),
        Change::WriteAndActivate(vg, first) => (vg, Some(first)),
        Change::RemoveGroup => return remove(session, opened),
        Change::Resize(vg, name) => return resize(session, opened, vg, &name),
        Change::Rename(vg, active) => return rename(session, opened, vg, &active),
        Change::Rewrite => {
            let (old, outdated) = (opened.vg(), &opened.group().outdated);
            return rewrite(session, &opened.world, Some(&old), Vg::clone(&old), outdated, opened.cluster.as_ref());
        }
    };
    if let Some(first) = &first {
        first.check(&session.conf, &vg)?;
    }
    // A disk that has become another group's still has its id, but this group has no device for it.
    let group = opened.group();
    let is_lost = |id| group.vg.pvs.iter().zip(&group.devices).any(|(pv, device)| pv.id == id && device.is_none());
    let devices = opened.world.devices_of(&vg);
    if let Some((pv, _)) = vg.pvs.iter().zip(devices).find(|(pv, device)| device.is_none() || is_lost(pv.id)) {
        return Err(Stop::failed(format_args!("{}: physical volume {} not found", pv.device, pv.id)));
    }
    opened.archive(session)?;
    write(session, &opened.world, &mut vg, opened.cluster.as_ref())?;
    let old = opened.replace(vg);
    release(session, &opened.world, &left(&opened.world, &old, &opened.vg()), &old.name, opened.cluster.as_ref());
    if let Some(first) = first
        && let Err(stop) = opened.activation(session).and_then(|mut activation| first.run(&mut activation, session.say))
    {
        let undone = undo(session, opened, &old, &first);
        let stays = |cause: Stop| format!("Logical volume {}/{} stays: {}", old.name, first.volume, cause.message);
        return Err(match undone {
            Ok(()) => stop,
            Err(cause) => stop.then(stays(cause)),
        });
    }
    backup::backup(&session.conf, &session.host, &opened.vg(), session.say);
    // After a rename, the backup with the old name may be that of a second group of this name.
    if !opened.world.groups.iter().any(|group| group.vg.name == old.name) {
        backup::forget(&session.conf, &old);
    }
    Ok(())
}

/// Changes the metadata and the device of a volume in such an order that the device never maps a free extent.
fn resize(session: &Session, opened: &mut Opened, vg: Vg, name: &str) -> Result<()> {
    let old = opened.vg();
    let (before, after) = match (old.lv(name), vg.lv(name)) {
        (Some(before), Some(after)) if session.is_active(&old, before)?.is_some() => (before, after.clone()),
        _ => return apply(session, opened, Change::Write(vg)),
    };
    if after.extents() > before.extents() {
        apply(session, opened, Change::Write(vg))?;
        return opened.activation(session)?.reload(&after).map_err(|stop| {
            stop.then(format_args!(
                "{}/{name} has grown. Its device gets the new size at its next activation.",
                old.name
            ))
        });
    }
    opened.archive(session)?;
    opened.activation(session)?.reload(&after)?;
    apply(session, opened, Change::Write(vg)).map_err(|stop| {
        match opened.activation(session).and_then(|activation| activation.reload(before)) {
            Ok(()) => stop,
            Err(also) => stop.then(also.message),
        }
    })
}

/// Writes new names while the volumes `active` have no device, so that a crash leaves no device with a wrong name.
fn rename(session: &Session, opened: &mut Opened, vg: Vg, active: &[Lv]) -> Result<()> {
    opened.archive(session)?;
    let written = active
        .iter()
        .try_for_each(|lv| opened.deactivate_briefly(session, lv))
        .and_then(|()| apply(session, opened, Change::Write(vg)));
    // After a failure these are the old names.
    let now = opened.vg();
    let lvs = now.lvs.iter().filter(|lv| active.iter().any(|other| other.id == lv.id));
    let is_complete = each(lvs, |lv| opened.activate_again(session, lv).map(|()| true));
    written?;
    if is_complete { Ok(()) } else { Err(Stop::failed("The new name is written, but a volume is not active again.")) }
}

/// Writes the old group again after its new volume could not be activated.
fn undo(session: &Session, opened: &mut Opened, old: &Vg, first: &FirstActivation) -> Result<()> {
    first.undo(&mut opened.activation(session)?)?;
    let mut vg = Vg { seqno: opened.vg().seqno, ..old.clone() };
    opened.read_again(session)?;
    write(session, &opened.world, &mut vg, opened.cluster.as_ref())
}

fn remove(session: &Session, opened: &mut Opened) -> Result<()> {
    opened.archive(session)?;
    let pvs: Vec<usize> = opened.group().devices.iter().flatten().copied().collect();
    Writer::open(&opened.world, &pvs)?.remove(&opened.vg().name, opened.cluster.as_ref())?;
    backup::forget(&session.conf, &opened.vg());
    Ok(())
}

/// Creates the group `name`. `build` gets what is on all disks. It labels those that are no physical
/// volumes yet, and returns the group and what is on the disks then.
///
/// # Errors
/// There is no new group. Disks that were labelled stay physical volumes.
pub fn create_group(
    session: &Session,
    name: &str,
    is_clustered: bool,
    build: impl FnOnce(&World) -> Result<(World, Vg)>,
) -> Result<()> {
    let global = session.lock_global()?;
    if is_clustered && global.cluster.is_none() {
        // This host has no cluster.conf. Nobody could use the new group without a cluster, so check that there is one.
        drop(Cluster::join()?);
    }
    let _lock = session.file_lock(&format!("V_{name}"), Kind::Exclusive)?;
    let world = World::scan(&session.conf, &session.filter);
    session.warn(&world, |_| false);
    if world.groups.iter().any(|group| group.vg.name == name) {
        return Err(Stop::failed(format_args!("A volume group called {name} already exists.")));
    }
    let (world, mut vg) = build(&world)?;
    write(session, &world, &mut vg, global.cluster.as_ref())?;
    backup::backup(&session.conf, &session.host, &vg, session.say);
    Ok(())
}

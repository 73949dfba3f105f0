//! One change of a volume group, in one transaction. The command computes the new metadata. This module does the rest,
//! always in this order:
//!
//! 1. lock the group and read it,
//! 2. let the command edit it, and ask if that harms a disk of an enrolled domain,
//! 3. archive the old metadata,
//! 4. prepare the devices, so that none maps an extent that becomes free (`restack`),
//! 5. write the new metadata, and record its number in the cluster,
//! 6. make the devices agree with the metadata,
//! 7. erase the metadata on disks that have left the group, and back it up,
//! 8. activate a new or renamed volume,
//! 9. release the locks.
//!
//! In test mode the steps 3 to 8 are left out.
//!
//! If a step fails, the metadata stays as it was, or is written again as it was. Volumes that were
//! deactivated for a removal stay inactive, and a volume that has grown keeps its new extents.

pub mod commit;
pub mod enrolled;
pub mod lost_volumes;
pub mod restack;
pub mod separation;
pub mod write;

use lvm2_edit::{TRANSIENT, find, is_reserve, remove_volumes, without_tails};
use lvm2_format::{Lv, Vg};

use crate::args::keep_going::each;
use crate::args::stop::{Result, Stop};
use crate::changes::lv::erase;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::properties::volume::set_read_ahead;
use crate::changes::session::Session;
use crate::changes::transaction::commit::Writer;
use crate::changes::transaction::write::{left, precommit, release, rewrite};
use crate::changes::{guest_md, sectors};
use crate::cluster::legs;
use crate::cluster::lock::{Cluster, Kind};
use crate::cluster::seqno::Newest;
use crate::devices::FirstActivation;
use crate::disks::groups::World;
use crate::disks::{backup, missing};

/// What a command changes.
#[derive(Debug)]
pub enum Change {
    /// The group stays as it is.
    Nothing,
    /// Write this metadata, and update the devices of active volumes. If `edit` has labelled a disk for the group, it
    /// must call [`Opened::read_again`] as well.
    Write(Vg),
    /// Write this metadata, and activate the new volume. If the activation fails, the old metadata is restored.
    WriteAndActivate(Vg, FirstActivation),
    /// Write this metadata, and recreate the devices of these volumes, for example under new names. The volumes are
    /// active here and not in use.
    Reactivate(Vg, Vec<Lv>),
    /// Write this metadata, which describes the same volumes in extents of another size. No device changes.
    Recount(Vg),
    /// Write the metadata again, also to damaged metadata areas, and erase it on outdated disks.
    Rewrite,
    /// The group is removed. Its disks stay physical volumes.
    RemoveGroup,
}

/// Changes the group `name`. `edit` gets the locked group, and returns the change and a result for the command.
///
/// # Errors
/// A step failed, and the earlier steps were undone. The message says so if a step could not be undone.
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
    if let Change::Write(vg) | Change::WriteAndActivate(vg, _) = &change {
        separation::check(session, &opened.vg(), vg)?;
        erase::check_undisturbed(session, opened, vg)?;
    }
    if let Change::Write(vg) | Change::WriteAndActivate(vg, _) | Change::Reactivate(vg, _) = &change {
        enrolled::confirm_change(session, &opened.vg(), vg)?;
    }
    if session.is_test {
        let Change::Write(vg) = &change else { return Ok(()) };
        let old = opened.vg();
        return guest_md::prepare(session, opened.cluster.as_mut(), &opened.world, &old, vg);
    }
    match change {
        Change::Nothing => Ok(()),
        Change::Write(vg) => commit(session, opened, vg),
        Change::WriteAndActivate(vg, first) => create(session, opened, vg, &first),
        Change::RemoveGroup => remove(session, opened),
        Change::Reactivate(vg, active) => reactivate(session, opened, vg, &active),
        Change::Recount(vg) => {
            rewrite(session, &opened.world, Some(&opened.vg()), vg, &[], &[], opened.cluster.as_ref())
        }
        Change::Rewrite => {
            let old = opened.vg();
            let group = opened.group();
            missing::check_change(&opened.world, group, &old)?;
            rewrite(
                session,
                &opened.world,
                Some(&old),
                Vg::clone(&old),
                &group.outdated,
                &group.replaced,
                opened.cluster.as_ref(),
            )
        }
    }
}

/// Checks that the disks and the devices allow this new metadata. A command that changes a record first calls it before that.
///
/// # Errors
/// The change needs a missing disk, or a volume whose requests wait.
pub fn check_change(session: &Session, opened: &Opened, new: &Vg) -> Result<()> {
    missing::check_change(&opened.world, opened.group(), new)?;
    restack::check_no_queued_requests(session, &opened.vg(), new)
}

/// Writes the group, and updates the devices of the volumes that are active here to match it.
fn commit(session: &Session, opened: &mut Opened, vg: Vg) -> Result<()> {
    let mut vg = without_tails(&vg).unwrap_or(vg);
    check_change(session, opened, &vg)?;
    let old = opened.vg();
    if !differ_in_transients_alone(&old, &vg) {
        opened.archive(session)?;
    }
    guest_md::prepare(session, opened.cluster.as_mut(), &opened.world, &old, &vg)?;
    let written = restack::hold_mirrors(session, opened, &vg).and_then(|()| {
        legs::prepare(&old, &vg)?;
        let pools = restack::prepare(session, opened, &vg)?;
        let written = opened.write(session, &mut vg)?;
        Ok((written, pools))
    });
    let (written, pools) = written.map_err(|stop| match opened.finish_devices(session) {
        Ok(()) => stop,
        Err(also) => stop.then(also.message),
    })?;

    let old = opened.replace(vg);
    let is_everywhere = written.is_everywhere();
    let recorded = match written.record(&opened.vg()) {
        Err(stop) if !is_everywhere => {
            return Err(stop.then(
                "The active volumes are not changed yet. If the new metadata stays, the next command changes them.",
            ));
        }
        recorded => recorded,
    };
    let finished = opened.finish_devices(session).map_err(|stop| {
        stop.then(format_args!("VG {} has changed. The next command tries again to change the devices.", old.name))
    });

    // The change is committed, so all of these steps are taken even if one fails.
    legs::forget(&old, &opened.vg());
    crate::changes::mirror::record_homes(opened, &old);
    sectors::forget(opened, &old);
    crate::changes::unflushed::follow(opened, &old);
    lost_volumes::note(session, &old, &opened.vg());
    if old.is_clustered() && !opened.vg().is_clustered() {
        Newest::forget(&old);
    }
    release(session, &opened.world, &left(&opened.world, &old, &opened.vg()), &old.name, opened.cluster.as_ref());
    let finished = finished.and_then(|()| restack::forget_messages(session, opened, &pools));
    backup::backup(&session.conf, &session.host, &opened.vg(), session.say);
    // After a rename, the backup with the old name may be that of a second group of this name.
    if !opened.world.groups.iter().any(|group| group.vg.name == old.name) {
        backup::forget(&session.conf, &old);
    }
    recorded.and(finished)
}

/// Whether only transient snapshots or reserves have come, gone or changed. Each night's backups would fill the archive
/// with that.
fn differ_in_transients_alone(old: &Vg, new: &Vg) -> bool {
    let changed = |of: &Vg, other: &Vg| -> Vec<bool> {
        let is_tagged = |lv: &Lv| lv.tags.iter().any(|tag| tag == TRANSIENT) || is_reserve(&lv);
        let is_transient = |lv: &Lv| is_tagged(lv) || of.snapshot(lv).is_some_and(|snapshot| is_tagged(snapshot.store));
        of.lvs.iter().filter(|lv| other.lvs.with_id(lv.id) != Some(lv)).map(is_transient).collect()
    };
    let changed = [changed(old, new), changed(new, old)].concat();
    !changed.is_empty() && !changed.contains(&false)
}

/// Writes a group with a new volume, and activates the volume. If that fails, the volume is removed again.
fn create(session: &Session, opened: &mut Opened, vg: Vg, first: &FirstActivation) -> Result<()> {
    first.check(&session.conf, &vg)?;
    let made = commit(session, opened, vg).and_then(|()| first.run(&mut opened.activation(session)?, session.say));
    let made = made.and_then(|()| set_read_ahead(session, &opened.vg(), find(&opened.vg(), &first.volume)?));
    let Err(stop) = made else { return Ok(()) };
    if opened.vg().lv(&first.volume).is_none() {
        return Err(stop);
    }
    let mut undo = || {
        first.undo(&mut opened.activation(session)?)?;
        opened.read_again(session)?;
        let vg = remove_volumes(Vg::clone(&opened.vg()), std::slice::from_ref(&first.volume))?;
        commit(session, opened, vg)
    };
    Err(match undo() {
        Ok(()) => stop,
        Err(cause) => {
            stop.then(format_args!("Logical volume {}/{} stays: {}", opened.vg().name, first.volume, cause.message))
        }
    })
}

/// Writes the group while the volumes `active` have no device, so that a crash leaves no device with a wrong name.
fn reactivate(session: &Session, opened: &mut Opened, vg: Vg, active: &[Lv]) -> Result<()> {
    opened.archive(session)?;
    let written = active
        .iter()
        .try_for_each(|lv| opened.deactivate_briefly(session, lv))
        .and_then(|()| commit(session, opened, vg));
    // Use the names in the present metadata, which are the old names if the write has failed.
    let now = opened.vg();
    let lvs = now.lvs.iter().filter(|lv| active.iter().any(|other| other.id == lv.id));
    let is_complete = each(lvs, |lv| opened.activate_again(session, lv).map(|()| true));
    written?;
    if is_complete {
        Ok(())
    } else {
        Err(Stop::failed("The change is written, but a volume could not be activated again."))
    }
}

fn remove(session: &Session, opened: &mut Opened) -> Result<()> {
    opened.archive(session)?;
    let old = opened.vg();
    let empty = Vg { lvs: Default::default(), ..Vg::clone(&old) };
    erase::check_undisturbed(session, opened, &empty)?;
    enrolled::confirm_change(session, &old, &empty)?;
    guest_md::prepare(session, opened.cluster.as_mut(), &opened.world, &old, &empty)?;
    // Erase the outdated disks first. Otherwise, after a crash, their old metadata would bring the group back.
    let outdated = opened.world.unowned(&opened.group().outdated);
    Writer::open(&opened.world, &outdated)?.remove(&opened.vg().name, opened.cluster.as_ref())?;
    let pvs: Vec<usize> = opened.group().devices.iter().flatten().copied().collect();
    Writer::open(&opened.world, &pvs)?.remove(&opened.vg().name, opened.cluster.as_ref())?;
    legs::forget(&old, &empty);
    if old.is_clustered() {
        Newest::forget(&old);
    }
    backup::forget(&session.conf, &opened.vg());
    Ok(())
}

/// Creates the group `name`. `build` gets a scan of all disks, labels the new physical volumes, and returns the group.
///
/// # Errors
/// There is no new group. Disks that were labelled stay physical volumes.
pub fn create_group(
    session: &Session,
    name: &str,
    is_clustered: bool,
    build: impl FnOnce(&World) -> Result<Vg>,
) -> Result<()> {
    let global = session.lock_global()?;
    if is_clustered && global.cluster.is_none() {
        // This host has no cluster.conf. Nobody could use the new group without a cluster, so check that there is one.
        drop(Cluster::join()?);
    }
    let _lock = session.file_lock(&format!("V_{name}"), Kind::Exclusive)?;
    let world = World::scan(&session.conf, &session.filter);
    session.warn_of_disks(&world);
    if world.groups.iter().any(|group| group.vg.name == name) {
        return Err(Stop::failed(format_args!("A volume group called {name} already exists.")));
    }
    let vg = build(&world)?;
    let mut vg = without_tails(&vg).unwrap_or(vg);
    if session.is_test {
        return Ok(());
    }
    // The first scan did not see the new labels.
    let world = World::scan(&session.conf, &session.filter);
    if let Some((pv, _)) = vg.pvs.iter().zip(world.devices_of(&vg)).find(|(_, device)| device.is_none()) {
        return Err(Stop::failed(format_args!("{}: cannot find the label that was just written", pv.device)));
    }
    let lock = global.cluster.as_ref();
    let precommitted = precommit(Writer::open, session, &world, &mut vg, &[], lock)?;
    let written = precommitted.commit(session, lock)?;
    written.record(&vg)?;
    backup::backup(&session.conf, &session.host, &vg, session.say);
    Ok(())
}

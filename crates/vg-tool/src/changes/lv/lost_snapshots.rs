//! A snapshot has one copy, so it is lost with its disk. In a clustered group that must not cost its origin too. The origin
//! goes on, and the metadata says that the snapshot is invalid. The snapshot's own header cannot say so while its disk is
//! away, and the snapshot would return with a mixture of old and new data.

use lvm2_edit::{TRANSIENT, invalidate_snapshots};
use lvm2_format::family::Snapshot;
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Id, Lv, Vg};
use nines_sys::dm::Usage;

use crate::args::stop::{Context, Result};
use crate::changes::mirror::lost::{Parts, copies};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::enrolled::{self, full_name};
use crate::changes::transaction::{Change, change_opened};
use crate::devices::{limits, usage};
use crate::disks::missing;

/// Gives up the snapshots that keep the volumes `origins` from being activated. Returns the group, locked as before.
///
/// # Errors
/// The group cannot be locked again, or the cluster has no majority.
pub fn give_up_missing(session: &Session, mut opened: Opened, origins: &[String]) -> Result<Opened> {
    if in_the_way(session, &mut opened, origins)?.is_empty() {
        return Ok(opened);
    }
    let group = opened.vg().name.clone();
    drop(opened);
    // If this fails, the activation refuses these origins, and the other volumes are still activated.
    invalidate(session, &group, |opened| in_the_way(session, opened, origins));
    Opened::lock_and_read(session, &group, Purpose::Activate)
}

fn in_the_way(session: &Session, opened: &mut Opened, origins: &[String]) -> Result<Vec<Id>> {
    let vg = opened.vg();
    let mut stores = Vec::new();
    if !vg.is_clustered() || session.is_test || opened.group().missing().is_empty() {
        return Ok(stores);
    }
    for origin in origins.iter().filter_map(|name| vg.lv(name)) {
        let mut lost = vg.snapshots_of(origin);
        lost.retain(|snapshot| is_lasting(snapshot.store) && !is_in_reach(opened, snapshot.store));
        if !lost.is_empty() && are_dispensable(&vg, &lost)? && can_start(session, opened, origin)? {
            stores.extend(lost.iter().map(|snapshot| snapshot.store.id));
        }
    }
    Ok(stores)
}

/// A merging snapshot has data that its origin needs. Another one may be all that a domain has.
fn are_dispensable(vg: &Vg, snapshots: &[Snapshot<'_>]) -> Result<bool> {
    let disks = enrolled::disks(vg)?;
    let is_disk = |store: &Lv| disks.iter().any(|disk| disk.volume == full_name(vg, store));
    Ok(snapshots.iter().all(|snapshot| !snapshot.is_merging && !is_disk(snapshot.store)))
}

/// Whether only its snapshots keep the volume from starting here. No snapshot is given up for a start that fails anyway.
fn can_start(session: &Session, opened: &mut Opened, origin: &Lv) -> Result<bool> {
    let vg = opened.vg();
    let is_free = opened.cluster.as_mut().is_some_and(|cluster| cluster.check_unlocked(&vg, &[origin], false).is_ok());
    if !is_free || session.is_active(&vg, origin)?.is_some() || !limits::may_activate(&session.conf, &vg, origin) {
        return Ok(false);
    }
    if Mirrored::of(&vg, origin).is_none() {
        return Ok(is_in_reach(opened, vg.root(origin)));
    }
    let accepts_stale = session.options.has("accept-stale");
    if accepts_stale && enrolled::refuse_protected(&vg, origin).is_err() {
        return Ok(false);
    }
    let has_data = |leg: &Parts<'_>| leg.copy.is_in_sync() || accepts_stale && leg.copy.has_had_all();
    let legs = copies(opened, &vg, origin)?;
    Ok(legs.iter().any(|leg| has_data(leg) && leg.is_in_reach(opened)))
}

/// The snapshots of these volumes that the kernel has given up, and whose header may not say so. A deactivation writes
/// the header if the disk is there.
///
/// # Errors
/// The kernel does not answer.
pub fn broken(session: &Session, opened: &Opened, volumes: &[&Lv], deactivates: bool) -> Result<Vec<Id>> {
    let vg = opened.vg();
    let mut stores = Vec::new();
    if !vg.is_clustered() || session.is_test {
        return Ok(stores);
    }
    // A command that names a snapshot works on its whole family.
    let origins = volumes.iter().map(|lv| vg.snapshot(lv).map_or(*lv, |snapshot| snapshot.origin));
    for Snapshot { store, is_merging, .. } in origins.flat_map(|origin| vg.snapshots_of(origin)) {
        if is_merging || stores.contains(&store.id) || !is_lasting(store) || deactivates && is_in_reach(opened, store) {
            continue;
        }
        if usage(session.need_mapper()?, &vg, store).at(&store.name)? == Some(Usage::Invalid) {
            stores.push(store.id);
        }
    }
    Ok(stores)
}

/// Locks the group for a change, and marks the snapshots that `choose` returns as invalid. A failure is only a warning.
pub fn invalidate(session: &Session, group: &str, choose: impl FnOnce(&mut Opened) -> Result<Vec<Id>>) {
    let edit = |opened: &mut Opened| {
        let stores = choose(opened)?;
        let vg = opened.vg();
        let names: Vec<_> = stores.iter().filter_map(|id| vg.lvs.with_id(*id)).map(|lv| full_name(&vg, lv)).collect();
        if names.is_empty() {
            return Ok((Change::Nothing, names));
        }
        Ok((Change::Write(invalidate_snapshots(Vg::clone(&vg), &stores)), names))
    };
    match Opened::lock_and_read(session, group, Purpose::Change).and_then(|it| change_opened(session, it, edit)) {
        Ok(names) => {
            for name in names {
                session.say.warning(format_args!("The snapshot {name} is lost. Remove it: vg-tool lvremove {name}"));
            }
        }
        Err(stop) => session.say.warning(format_args!("Cannot mark a lost snapshot as invalid: {}", stop.message)),
    }
}

fn is_lasting(store: &Lv) -> bool {
    store.tags.iter().all(|tag| tag != TRANSIENT)
}

fn is_in_reach(opened: &Opened, lv: &Lv) -> bool {
    missing::check_volume(opened.group(), &opened.vg(), lv).is_ok()
}

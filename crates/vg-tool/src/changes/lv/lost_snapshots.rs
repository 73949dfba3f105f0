//! Lets an origin start although the disk of one of its snapshots is missing.
//!
//! A snapshot has only one copy, so it is lost with its disk. In a clustered group that must not keep its origin down.
//! The origin starts without the snapshot, and the metadata marks the snapshot as invalid. The snapshot's own header
//! cannot be marked while its disk is away, so the snapshot would otherwise return with a mixture of old and new data.
//!
//! A read-only origin starts without invalidating anything (see `devices::snapshot`). Two kinds of snapshot keep a
//! writeable origin down until an admin decides: see [`Obstacle`].

use lvm2_edit::{TRANSIENT, invalidate_snapshots};
use lvm2_format::family::Snapshot;
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Id, Lv, Vg};
use nines_sys::dm::Usage;

use crate::args::stop::{Context, Result, Stop};
use crate::changes::mirror::lost::{Parts, copies};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::enrolled::{self, full_name};
use crate::changes::transaction::{Change, change_opened};
use crate::devices::{limits, usage};
use crate::disks::missing;

/// Why a snapshot on a missing disk must not be given up.
enum Obstacle {
    /// Only the snapshot knows how far its merge has come, so the origin may be a mixture of two states.
    Merge,
    /// It has the data of this domain, which the first write to the origin would destroy.
    DiskOf(String),
}

impl Obstacle {
    fn of(vg: &Vg, snapshot: Snapshot<'_>, disks: &[enrolled::Disk]) -> Option<Self> {
        if snapshot.is_merging {
            return Some(Self::Merge);
        }
        let disk = disks.iter().find(|disk| disk.volume == full_name(vg, snapshot.store))?;
        Some(Self::DiskOf(disk.domain.clone()))
    }
}

/// Checks that no snapshot with an [`Obstacle`] keeps the inactive volume `lv` down.
///
/// # Errors
/// One does. The message says why, and what a person can do.
pub fn check_obstacles(opened: &Opened, lv: &Lv) -> Result<()> {
    let vg = opened.vg();
    let origin = origin_of(&vg, lv);
    let missing = missing_snapshots(opened, &vg, origin);
    if missing.is_empty() || missing.iter().any(|snapshot| snapshot.store.id == lv.id) {
        return Ok(());
    }
    let disks = enrolled::disks(&vg)?;
    for snapshot in missing {
        let Some(obstacle) = Obstacle::of(&vg, snapshot, &disks) else { continue };
        let name = full_name(&vg, lv);
        let origin = full_name(&vg, origin);
        let store = full_name(&vg, snapshot.store);
        // xen-keeper reports only the first line.
        return Err(Stop::activation_refused(match obstacle {
            Obstacle::Merge => format!(
                "{name}: {origin} may be half merged, and the rest is in the snapshot {store} on a \
                 missing disk. Bring that disk back. If it is gone for good: vg-tool lvremove {store}, and then restore a \
                 backup or check the file system."
            ),
            Obstacle::DiskOf(domain) => format!(
                "{name}: a write to {origin} would destroy the snapshot {store}, which is a disk of \
                 the domain {domain} and lies on a missing disk. Bring that disk back. Or, if nothing writes to {origin}: \
                 vg-tool lvchange -p r {origin}. Or give the snapshot up: vg-tool lvremove {store}"
            ),
        }));
    }
    Ok(())
}

fn origin_of<'a>(vg: &'a Vg, lv: &'a Lv) -> &'a Lv {
    vg.snapshot(lv).map_or(lv, |snapshot| snapshot.origin)
}

/// The valid snapshots that `origin` cannot start without, and whose disks are missing. A local group has none.
fn missing_snapshots<'a>(opened: &Opened, vg: &'a Vg, origin: &'a Lv) -> Vec<Snapshot<'a>> {
    if !vg.is_clustered() || opened.group().missing().is_empty() {
        return Vec::new();
    }
    let mut snapshots = vg.snapshots_of(origin);
    snapshots.retain(|snapshot| {
        let is_needed = snapshot.is_merging || (origin.is_writeable() && is_lasting(snapshot.store));
        is_needed && !is_in_reach(opened, snapshot.store)
    });
    snapshots
}

/// Gives up the snapshots that keep the volumes `names` from being activated. Returns the group, locked as before.
///
/// # Errors
/// The group cannot be locked again, or the cluster has no majority.
pub fn give_up_missing(session: &Session, mut opened: Opened, names: &[String]) -> Result<Opened> {
    if blocking_snapshots(session, &mut opened, names)?.is_empty() {
        return Ok(opened);
    }
    let group = opened.vg().name.clone();
    drop(opened);
    // If this fails, the activation refuses these origins, and the other volumes are still activated.
    invalidate(session, &group, |opened| blocking_snapshots(session, opened, names));
    Opened::lock_and_read(session, &group, Purpose::Activate)
}

/// The ids of the missing snapshots that must be invalidated, and may be, so that the volumes `names` can start.
fn blocking_snapshots(session: &Session, opened: &mut Opened, names: &[String]) -> Result<Vec<Id>> {
    let vg = opened.vg();
    let mut stores = Vec::new();
    if session.is_test {
        return Ok(stores);
    }
    for lv in names.iter().filter_map(|name| vg.lv(name)) {
        // A snapshot starts together with its origin, and so with all other snapshots of that.
        let origin = origin_of(&vg, lv);
        let lost = missing_snapshots(opened, &vg, origin);
        if lost.is_empty() || (lv.id != origin.id && !is_in_reach(opened, lv)) {
            continue;
        }
        let disks = enrolled::disks(&vg)?;
        let are_dispensable = lost.iter().all(|snapshot| Obstacle::of(&vg, *snapshot, &disks).is_none());
        if are_dispensable && can_start(session, opened, origin)? {
            stores.extend(lost.iter().map(|snapshot| snapshot.store.id));
        }
    }
    Ok(stores)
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
    let has_data = |leg: &Parts<'_>| leg.copy.is_in_sync() || (accepts_stale && leg.copy.has_had_all());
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
    let origins = volumes.iter().map(|lv| origin_of(&vg, lv));
    for Snapshot { store, is_merging, .. } in origins.flat_map(|origin| vg.snapshots_of(origin)) {
        if is_merging || stores.contains(&store.id) || !is_lasting(store) {
            continue;
        }
        let header_will_be_marked = deactivates && is_in_reach(opened, store);
        if header_will_be_marked {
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

/// Whether the snapshot is meant to outlast a deactivation of its origin, unlike a transient one.
fn is_lasting(store: &Lv) -> bool {
    store.tags.iter().all(|tag| tag != TRANSIENT)
}

fn is_in_reach(opened: &Opened, lv: &Lv) -> bool {
    missing::check_volume(opened.group(), &opened.vg(), lv).is_ok()
}

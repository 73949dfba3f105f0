//! Prepares this host's devices for new metadata. Afterwards [`Opened::finish_devices`] makes them match whichever
//! metadata is on the disks, old or new. If the command is killed, the next command does that.

use lvm2_format::mirrored::Mirrored;
use lvm2_format::roles::{Role, Roles};
use lvm2_format::{Id, Lv, Vg};

use crate::args::stop::{Context, Result};
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::cluster::lock::still_locked;
use crate::devices::{await_gates, clear_on_disk};

/// The families that change and still exist in `new`. Each pair is a family's root volume in `old`, and in `new`.
fn changed_families<'a>(old: &'a Vg, new: &'a Vg) -> Vec<(&'a Lv, &'a Lv)> {
    let differs = |lv: &&Lv| {
        old.name != new.name
            || new.lvs.with_id(lv.id).is_none_or(|other| other.name != lv.name || other.segments != lv.segments)
    };
    let changed = old.lvs.iter().filter(differs).map(|lv| old.root(lv).id);
    let added = new.lvs.iter().filter(|lv| old.lvs.with_id(lv.id).is_none()).map(|lv| new.root(lv).id);
    let mut roots: Vec<Id> = changed.chain(added).collect();
    roots.sort_unstable();
    roots.dedup();
    roots.iter().filter_map(|id| Some((old.lvs.with_id(*id)?, new.lvs.with_id(*id)?))).collect()
}

/// Checks that the devices can follow `new`, before anything is changed.
///
/// # Errors
/// The requests of a family that would change wait for a disk.
pub fn check_no_queued_requests(session: &Session, old: &Vg, new: &Vg) -> Result<()> {
    let Some(mapper) = session.mapper() else { return Ok(()) };
    if !old.is_clustered() {
        return Ok(());
    }
    for (root, _) in changed_families(old, new) {
        await_gates(mapper, old, root).at(format_args!("Cannot change {}/{}", old.name, root.name))?;
    }
    Ok(())
}

/// Suspends the mirrors that have fewer legs in `new`. A leg must get no request once it has left the cluster's record,
/// because vg-keeper would not notice its failure.
///
/// # Errors
/// A leg that is to stay has failed, or the kernel refuses.
pub fn hold_mirrors(session: &Session, opened: &mut Opened, new: &Vg) -> Result<()> {
    let old = opened.vg();
    let is_split_off = |image: &&Lv| new.lvs.with_id(image.id).is_some_and(|lv| new.whole(lv).is_none());
    for (lv, mirrored) in old.lvs.iter().filter_map(|lv| Some((lv, Mirrored::of(&old, lv)?))) {
        let (leaving, staying): (Vec<&Lv>, Vec<_>) = mirrored.legs.iter().map(|leg| leg.image).partition(is_split_off);
        if old.is_clustered() && !leaving.is_empty() && session.has_devices(&old, lv)? {
            opened.activation(session)?.hold_mirror(lv, &staying)?;
        }
    }
    Ok(())
}

/// Prepares every family that differs in `new`. Returns the names of the pools that get a new transaction.
///
/// # Errors
/// A device is in use, or the kernel refuses.
pub fn prepare(session: &Session, opened: &mut Opened, new: &Vg) -> Result<Vec<String>> {
    let old = opened.vg();
    let roles = Roles::of(new);
    for lv in new.lvs.iter().filter(|lv| old.lvs.with_id(lv.id).is_none()) {
        if matches!(roles.role(lv), Role::Snapshot | Role::PoolMeta | Role::RaidMeta | Role::MirrorLog) {
            // Check the lock before writing: without it, another host could have allocated these extents.
            still_locked(opened.cluster.as_ref(), &old.name)?;
            clear_on_disk(&opened.world, new, lv)?;
        }
    }
    let mut pools = Vec::new();
    for (root, next) in changed_families(&old, new) {
        let has_transaction = root.is_pool() && root.number("transaction_id") != next.number("transaction_id");
        if has_transaction {
            // The reload delivers the messages of the previous transaction, and shows that the pool works.
            opened.activation(session)?.reload(&old, root, true)?;
            pools.push(next.name.clone());
        }
        if !session.has_devices(&old, root)? {
            continue;
        }
        let mut activation = opened.activation(session)?;
        activation.begin(&old, root)?;
        let family = old.with_dependents(root);
        if family.iter().any(|lv| new.lvs.with_id(lv.id).is_some_and(|later| later.extents() < lv.extents())) {
            activation.reload(new, next, false)?;
        }
        let is_gone = |lv: &&Lv| new.lvs.with_id(lv.id).is_none() && lv.kind() != "snapshot";
        for lv in family.into_iter().filter(is_gone) {
            activation.detach(lv)?;
        }
    }
    Ok(pools)
}

/// Writes the metadata once more, without the messages that were delivered to the thin pools `pools`.
///
/// # Errors
/// The group cannot be written. The messages stay then, and are not delivered a second time.
pub fn forget_messages(session: &Session, opened: &mut Opened, pools: &[String]) -> Result<()> {
    if pools.is_empty() {
        return Ok(());
    }
    opened.read_again(session)?;
    let mut vg = pools.iter().try_fold(Vg::clone(&opened.vg()), |vg, pool| lvm2_edit::forget_messages(vg, pool))?;
    let written = opened.write(session, &mut vg)?;
    opened.replace(vg);
    written.record(&opened.vg())
}

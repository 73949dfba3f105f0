//! Deactivates volumes that are about to be removed.

use std::collections::{BTreeSet, HashSet};

use lvm2_edit::{Move, TRANSIENT};
use lvm2_format::roles::{Role, Roles};
use lvm2_format::{Lv, Vg};
use nines_sys::dm::Usage;

use crate::args::say::{ask, ask_within};
use crate::args::stop::{Context, Result, Stop};
use crate::changes::forecast;
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::changes::transaction::enrolled::{self, Harm, full_name};
use crate::devices::{is_merging, mappable, usage};
use crate::disks::missing;

/// Deactivates the volumes `names` and their dependents, all of which the command then removes from the group. Asks
/// before it deactivates a volume or includes a dependent, unless `--yes` or `--force` was given. Returns the visible
/// names of the volumes, dependents first.
///
/// # Errors
/// A volume cannot be removed. If its kind can never be removed, no volume was deactivated.
pub fn deactivate(session: &Session, opened: &mut Opened, names: &[String]) -> Result<Vec<String>> {
    let vg = opened.vg();
    let roles = Roles::of(&vg);
    let mut chosen: Vec<&Lv> = Vec::new();
    let names: HashSet<&String> = names.iter().collect();
    let places: BTreeSet<usize> = names.iter().filter_map(|name| vg.lvs.index_of(name)).collect();
    for lv in places.into_iter().map(|at| &vg.lvs[at]) {
        // A hidden volume is removed together with the volume that it belongs to.
        let owner = vg.whole(lv).or_else(|| vg.snapshot(lv).map(|snapshot| snapshot.origin));
        if !owner.is_some_and(|owner| names.contains(&owner.name)) {
            match origin_of_stalled_merge(session, opened, &vg, lv)? {
                Some(origin) => confirm_half_merged(session, &vg, origin)?,
                None => check_removable(session, &vg, lv)?,
            }
            chosen.push(lv);
        }
    }
    forecast::before_losing(session, &vg, chosen.iter().flat_map(|lv| vg.with_dependents(lv)));
    let mut removed = Vec::new();
    let mut seen = HashSet::new();
    for lv in chosen {
        let mut all = vg.with_dependents(lv);
        all.retain(|other| other.id == lv.id || roles.is_visible(other));
        let has_pool = || vg.lvs.iter().any(|pool| pool.is_pool() && !names.contains(&pool.name));
        let is_needed_spare = roles.role(lv) == Role::Spare && has_pool();
        confirm(session, &vg, lv, &all, is_needed_spare)?;
        if lv.tags.iter().all(|tag| tag != TRANSIENT) {
            opened.archive(session)?;
        }
        for other in all.iter().skip(1).chain([&lv]) {
            let is_new = seen.insert(other.id);
            if !is_new {
                continue;
            }
            // A snapshot's devices are removed when the metadata is written, or earlier together with its origin.
            if vg.snapshot(other).is_some() {
                opened.lock_alone(other)?;
            } else {
                opened.deactivate_for_good(session, other)?;
            }
            removed.push(other.name.clone());
        }
    }
    Ok(removed)
}

/// Checks that no volume in `all` (`lv` and its dependents) is in use, and asks the user for confirmation.
fn confirm(session: &Session, vg: &Vg, lv: &Lv, all: &[&Lv], is_needed_spare: bool) -> Result<()> {
    for other in all {
        if session.is_active(vg, other)?.is_some_and(|device| device.open_count > 0) {
            return Err(Stop::failed(format_args!("Logical volume {}/{} in use.", vg.name, other.name)));
        }
    }
    let name = format!("{}/{}", vg.name, lv.name);
    let active = if session.is_active(vg, lv)?.is_some() { "active " } else { "" };
    let question = match all.len() - 1 {
        0 if is_needed_spare => {
            "Removal of pool metadata spare logical volume disables automatic recovery attempts. Proceed?".to_owned()
        }
        0 if active.is_empty() => return Ok(()),
        0 => format!("Do you really want to remove active logical volume {name}?"),
        count if lv.is_pool() => format!("Removing pool {name} will remove {count} dependent volume(s). Proceed?"),
        count => format!("Do you really want to remove {active}origin logical volume {name} with {count} snapshot(s)?"),
    };
    if session.options.has("yes") || session.options.has("force") || ask(question) {
        return Ok(());
    }
    Err(Stop::failed(format_args!("Logical volume {name} not removed.")))
}

/// The inactive origin into which `lv` is being merged, if that cannot go on because the disk of `lv` is missing.
fn origin_of_stalled_merge<'a>(session: &Session, opened: &Opened, vg: &'a Vg, lv: &'a Lv) -> Result<Option<&'a Lv>> {
    let Some(snapshot) = vg.snapshot(lv).filter(|snapshot| snapshot.is_merging) else { return Ok(None) };
    if !vg.is_clustered() || missing::check_volume(opened.group(), vg, lv).is_ok() || session.has_devices(vg, lv)? {
        return Ok(None);
    }
    Ok(Some(snapshot.origin))
}

fn confirm_half_merged(session: &Session, vg: &Vg, origin: &Lv) -> Result<()> {
    let name = full_name(vg, origin);
    enrolled::confirm(session, vg, &[(name.clone(), Harm::HalfMerge)])?;
    session.say.warning(format_args!("{name} may keep a mixture of its own data and that of the merging snapshot."));
    let is_confirmed =
        session.options.has("yes") || session.options.has("force") || session.confirmed.borrow().contains(&name);
    if is_confirmed || ask_within("Is the snapshot's disk gone for good?", enrolled::ANSWER_TIMEOUT) {
        return Ok(());
    }
    Err(Stop::failed(format_args!("The merging snapshot of {name} is not removed.")))
}

/// Checks that a volume can be removed on its own. The error messages are LVM2's.
fn check_removable(session: &Session, vg: &Vg, lv: &Lv) -> Result<()> {
    let cannot = |what: &str, whose: &str| {
        Err(Stop::failed(format_args!("Can't remove {what}logical volume {}/{}{whose}.", vg.name, lv.name)))
    };
    match Roles::of(vg).role(lv) {
        _ if Move::of(vg, lv).is_some() => crate::changes::moving::check_none(vg),
        Role::RaidMeta => cannot("", " used as RAID device"),
        Role::Image if lv.name.contains("_rimage_") => cannot("", " used as RAID device"),
        Role::Image => cannot("", " used by a mirror"),
        Role::MirrorLog => cannot("", " used as mirror log"),
        Role::PoolData | Role::PoolMeta => cannot("", " used by a pool"),
        Role::Spare => Ok(()),
        // The merge may have copied a part of the snapshot into its origin already.
        Role::Merging if !may_remove_merging(session, vg, lv)? => cannot("merging snapshot ", ""),
        _ if lv.status.has("LOCKED") => cannot("locked ", ""),
        _ => mappable(vg, lv),
    }
}

/// Whether a merging snapshot may be removed: its merge has not started yet, or the snapshot is invalid.
fn may_remove_merging(session: &Session, vg: &Vg, store: &Lv) -> Result<bool> {
    let Some(mapper) = session.mapper() else { return Ok(false) };
    let Some(snapshot) = vg.snapshot(store) else { return Ok(false) };
    if is_merging(mapper, vg, snapshot.origin)? {
        return Ok(usage(mapper, vg, snapshot.origin).at(&store.name)? == Some(Usage::Invalid));
    }
    Ok(usage(mapper, vg, store).at(&store.name)?.is_some())
}

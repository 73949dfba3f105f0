//! Merges a snapshot into its origin. The metadata marks the snapshot, the kernel copies its chunks back, and then the
//! snapshot is removed. The origin has the new content from the beginning, and can be used meanwhile. A merge that was
//! interrupted goes on when the origin is activated.

use std::time::Duration;

use lvm2_edit::{Move, merge_snapshot, merge_thin, remove_volumes};
use lvm2_format::{Lv, Vg};
use nines_sys::dm::Usage;

use crate::args::progress::Progress;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::guest_md::Alone;
use crate::changes::in_use;
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::changes::transaction::enrolled::{self, Harm, full_name};
use crate::changes::transaction::{Change, change_group};
use crate::cluster::lock::resizing;
use crate::devices::{has_expired, is_merging, mappable, usage};

/// The poll interval for a merge. The kernel sends no event when a merge ends.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Begins or continues the merge of the snapshot `name`.
///
/// # Errors
/// The volume is not a snapshot that can be merged, or the merge has failed.
pub fn merge(session: &Session, group: &str, name: &str) -> Result<()> {
    let mapper = session.need_mapper()?;
    let (vg, store) = change_group(session, group, |opened| {
        let vg = opened.vg();
        let lv = lvm2_edit::find(&vg, name)?;
        mappable(&vg, lv)?;
        let origin = match vg.snapshot(lv) {
            Some(snapshot) => Some(snapshot.origin),
            // A thin snapshot names its origin in its own metadata.
            None => vg.named_by(lv, "origin"),
        };
        if let (Some(cluster), Some(origin)) = (&mut opened.cluster, origin) {
            cluster.check_unsaved(&vg, &[origin, lv])?;
        }
        let is_new = !vg.snapshot(lv).is_some_and(|snapshot| snapshot.is_merging);
        if is_new && let Some(origin) = origin {
            let harms = [(full_name(&vg, origin), Harm::Merge), (full_name(&vg, lv), Harm::Removal)];
            enrolled::confirm(session, &vg, &harms)?;
        }
        // If the origin is a half of a guest's mirror, the merge makes the other halves stale.
        let alone = match origin {
            Some(origin) if is_new => Alone::for_merge(opened, origin)?,
            _ => None,
        };
        let change = mark(session, opened, &vg, lv)?;
        if let Some(alone) = alone {
            alone.record(session, opened, &format!("{group}/{name} was merged into another copy"))?;
        }
        Ok((change, (vg.clone(), lv.clone())))
    })?;
    let Some(snapshot) = vg.snapshot(&store) else {
        session.say.result(format_args!(
            "Volume {group}/{name} replaced origin {group}/{}.",
            store.text("origin").unwrap_or_default()
        ));
        return Ok(());
    };
    let origin = format!("{group}/{}", snapshot.origin.name);
    if !is_merging(mapper, &vg, snapshot.origin)? {
        for (lv, what) in [(snapshot.origin, "origin"), (&store, "snapshot")] {
            if session.is_active(&vg, lv)?.is_some_and(|device| device.open_count > 0) {
                session.say.result(format_args!("Delaying merge since {what} is open."));
            }
        }
        session
            .say
            .result(format_args!("Merging of snapshot {group}/{name} will occur on next activation of {origin}."));
        return Ok(());
    }
    session.say.result(format_args!("Merging of volume {group}/{name} started."));
    if session.options.has("background") {
        return Ok(());
    }
    wait(session, &vg, snapshot.origin)?;
    change_group(session, group, |opened| {
        // vg-extender may have finished the merge already.
        let now = opened.vg();
        let Some(snapshot) = now.snapshot(&store) else { return Ok((Change::Nothing, ())) };
        if !matches!(usage(mapper, &now, snapshot.origin).at(&origin)?, Some(Usage::Snapshot { is_empty: true, .. })) {
            return Err(Stop::failed(format_args!(
                "{origin} was deactivated. The merge goes on at its next activation."
            )));
        }
        Ok((Change::Write(remove_volumes(Vg::clone(&now), std::slice::from_ref(&snapshot.store.name))?), ()))
    })?;
    session.say.result(format_args!("{origin}: Merged: 100.00%"));
    Ok(())
}

/// Checks that the snapshot `lv` can be merged, and returns the change of the metadata that starts the merge.
fn mark(session: &Session, opened: &mut Opened, vg: &Vg, lv: &Lv) -> Result<Change> {
    let Some(snapshot) = vg.snapshot(lv) else { return thin(session, opened, vg, lv) };
    resizing::check_free(&session.conf, vg, snapshot.origin)?;
    // Refuse during a pvmove of the origin: the merge would bypass the device at which pvmove counts writes.
    if !snapshot.is_merging && Move::all(vg).any(|going| going.volume.is_some_and(|it| it.id == snapshot.origin.id)) {
        crate::changes::moving::check_none(vg)?;
    }
    opened.lock_alone(lv)?;
    if snapshot.is_merging {
        // Try to start a delayed merge: the origin may have been closed since the merge was requested.
        opened.activation(session)?.refresh(vg.root(lv))?;
        return Ok(Change::Nothing);
    }
    let mapper = session.need_mapper()?;
    if usage(mapper, vg, lv).at(&lv.name)? == Some(Usage::Invalid) || has_expired(mapper, vg, snapshot).at(&lv.name)? {
        return Err(Stop::failed(format_args!("Unable to merge invalidated snapshot LV {}/{}.", vg.name, lv.name)));
    }
    Ok(Change::Write(merge_snapshot(vg.clone(), lv)?))
}

/// A thin snapshot is merged at once: the origin takes over its blocks.
fn thin(session: &Session, opened: &mut Opened, vg: &Vg, lv: &Lv) -> Result<Change> {
    let merged = merge_thin(vg.clone(), lv)?;
    let origin = vg.named_by(lv, "origin").unwrap_or(lv);
    in_use::check_no_gate(session, vg, origin)?;
    if session.is_active(vg, origin)?.is_some_and(|device| device.open_count > 0) {
        return Err(Stop::failed(format_args!("Logical volume {}/{} in use.", vg.name, origin.name))
            .then("Unmount it, or shut down its domain, before a thin snapshot is merged into it."));
    }
    // Deactivate both volumes: the pool deletes the origin's old thin device only if it is not active.
    let was_active = session.is_active(vg, origin)?.is_some();
    opened.deactivate_for_good(session, lv)?;
    opened.deactivate_for_good(session, origin)?;
    let active = if was_active { vec![origin.clone()] } else { Vec::new() };
    Ok(Change::Reactivate(merged, active))
}

/// Waits until the kernel has nothing left to merge into `origin`, or has stopped.
fn wait(session: &Session, vg: &Vg, origin: &Lv) -> Result<()> {
    let name = format!("{}/{}", vg.name, origin.name);
    let mut progress = None;
    loop {
        match usage(session.need_mapper()?, vg, origin).at(&name)? {
            Some(Usage::Snapshot { fill, is_empty: false }) => {
                let (first, progress) =
                    progress.get_or_insert_with(|| (fill.used, Progress::new(session.say, &name, fill.used * 512)));
                progress.show(first.saturating_sub(fill.used) * 512);
                std::thread::sleep(POLL_INTERVAL);
            }
            Some(Usage::Invalid) => {
                return Err(Stop::failed(format_args!("The snapshot is invalid, and was not merged into {name}."))
                    .then("Remove it with lvremove."));
            }
            Some(Usage::MergeFailed) => {
                return Err(Stop::failed(format_args!("The merge into {name} has failed. The kernel's log says why."))
                    .then("It goes on when the origin is deactivated and activated again."));
            }
            _ => return Ok(()),
        }
    }
}

//! The layers of an origin and its snapshots. They are active together, because every write to the origin must first
//! be copied to each snapshot.
//!
//! ```text
//! VG-origin   snapshot-origin ──> VG-origin-real   the origin's own table
//! VG-snap     snapshot ─────────> VG-origin-real, and VG-snap-cow with the snapshot's extents
//! ```

use std::io;

use lvm2_edit::{TRANSIENT, disks};
use lvm2_format::family::Snapshot;
use lvm2_format::{Lv, Vg};
use nines_sys::dm::{Target, Usage};
use replica::gate::BEHIND;

use super::settle::LayerData;
use super::stack::{Layer, Stack, Table};
use super::wipe::invalidate_on_disk;
use super::{Activation, Mapper, dm_uuid, working_uuid};
use crate::args::stop::{Context, Result};

/// The suffix of the device that maps an origin's own data.
pub const REAL: &str = "-real";
/// The suffix of the device that maps a snapshot's copy-on-write store.
pub const COW: &str = "-cow";

impl<'a> Stack<'a> {
    /// Adds the layers of a volume's snapshots, and returns the volume's own layer. `table` maps the volume's data.
    pub(super) fn with_snapshots(&mut self, lv: &'a Lv, table: Table) -> Result<Layer<'a>> {
        let vg = self.vg;
        let snapshots = vg.snapshots_of(lv);
        let is_mirrored = table == Table::Mirror;
        if snapshots.is_empty() && !(is_mirrored && vg.is_clustered()) {
            return Ok(self.own(lv, table));
        }
        // A mirror's legs must be writeable even in a read-only volume, because the kernel resyncs them.
        let real = Layer { read_only: is_mirrored.then_some(false), ..self.inner(lv, REAL, table) };
        let below = real.uuid.clone();
        // Only the snapshot that gets a new gate also gets gates in its lower layers. Other snapshots may become
        // invalid when their disks fail, so that the origin need not wait for them.
        let gated = self.new_gate.map(|gated| gated.id);
        let is_gated = |it: &Snapshot<'_>| gated == Some(it.store.id) || (it.is_merging && gated == Some(lv.id));
        self.push_below(real, snapshots.iter().any(is_gated))?;
        if snapshots.is_empty() {
            return Ok(self.own(lv, Table::line(vg.sectors(lv), "linear", format!("{below} 0"))));
        }
        let mut own = Table::line(vg.sectors(lv), "snapshot-origin", below.clone());
        for snapshot in snapshots {
            if has_expired(self.mapper, vg, snapshot).at(&lv.name)? {
                let table = Table::line(vg.sectors(snapshot.tie), "error", String::new());
                self.push_own(self.own(snapshot.store, table))?;
                continue;
            }
            let cow = Layer { read_only: Some(false), ..self.inner(snapshot.store, COW, Table::Extents) };
            if self.can_start_without(snapshot) && self.mapper.status(&cow.uuid).at(&cow.name)?.is_none() {
                continue;
            }
            let params = format!("{below} {} P {}", cow.uuid, snapshot.chunk);
            self.push_below(cow, is_gated(&snapshot))?;
            let table = if self.merges(snapshot)? {
                own = Table::line(vg.sectors(lv), "snapshot-merge", params);
                Table::line(vg.sectors(snapshot.tie), "error", String::new())
            } else {
                Table::line(vg.sectors(snapshot.tie), "snapshot", params)
            };
            let pauses = vec![dm_uuid(vg, lv), dm_uuid(vg, lv) + BEHIND];
            let layer = Layer { pauses, is_public: !snapshot.is_merging, ..self.own(snapshot.store, table) };
            self.push_own(layer)?;
        }
        Ok(self.own(lv, own))
    }

    /// Whether the snapshot's disk is missing, and its family can start without it. Nothing writes to a read-only origin, so
    /// the snapshot is still valid when its disk returns.
    fn can_start_without(&self, snapshot: Snapshot<'_>) -> bool {
        let is_missing = disks(self.vg, snapshot.store).iter().any(|pv| self.missing.contains(&self.vg.pvs[*pv].id));
        is_missing && self.vg.is_clustered() && !snapshot.origin.is_writeable() && !snapshot.is_merging
    }

    /// Whether the kernel is to merge the snapshot now. A merge changes the content of the origin at once, so it does
    /// not begin while the origin or the snapshot is in use.
    fn merges(&self, snapshot: Snapshot<'_>) -> Result<bool> {
        if !snapshot.is_merging {
            return Ok(false);
        }
        let mut is_open = false;
        for lv in [snapshot.origin, snapshot.store] {
            is_open |= self.mapper.status(&dm_uuid(self.vg, lv)).at(&lv.name)?.is_some_and(|info| info.open_count > 0);
        }
        Ok(!is_open || is_merging(self.mapper, self.vg, snapshot.origin)?)
    }
}

impl Activation<'_> {
    /// The present table of `layer`, if that maps the extents of an active snapshot whose disk is missing. It stays as it
    /// is, so that the origin can still get new tables: it may have to drop or to rebuild a leg on the same disk.
    pub(super) fn keep_store_on_missing_disk(&self, layer: &Layer<'_>) -> Result<Option<LayerData>> {
        let vg = &*self.group.vg;
        if layer.table != Table::Extents || vg.snapshot(layer.lv).is_none() || !self.is_missing(vg, layer.lv) {
            return Ok(None);
        }
        if self.mapper.status(&layer.uuid).at(&layer.name)?.is_none_or(|info| !info.live_table) {
            return Ok(None);
        }
        let trimmed = |target: Target| Target { params: target.params.trim_end().into(), ..target };
        let extents = self.mapper.table(&layer.uuid).at(&layer.name)?.into_iter().map(trimmed).collect();
        Ok(Some(LayerData { extents, disks: self.mapper.disks(&layer.uuid), read_only: false }))
    }

    /// Writes the invalid flag into the on-disk header of each invalid snapshot of `origin`. The kernel cannot do that
    /// while the disk has failed, and would treat the snapshot as valid at its next activation.
    pub(super) fn note_invalid(&self, origin: &Lv) {
        let vg = &*self.group.vg;
        for Snapshot { store, .. } in vg.snapshots_of(origin) {
            let usage =
                working_uuid(self.mapper, vg, store).ok().flatten().and_then(|it| self.mapper.usage(&it).ok()?);
            if usage != Some(Usage::Invalid) {
                continue;
            }
            if let Err(stop) = invalidate_on_disk(self.world, vg, store) {
                let name = format!("{}/{}", vg.name, store.name);
                let why = stop.message;
                crate::args::say::error(format_args!(
                    "WARNING: Remove the snapshot {name}. It is invalid, but cannot be marked so on its disk: {why}"
                ));
            }
        }
    }
}

/// Whether the snapshot is transient, and its origin was deactivated at some time after the snapshot was created.
///
/// # Errors
/// The kernel does not answer.
pub fn has_expired(mapper: &dyn Mapper, vg: &Vg, snapshot: Snapshot<'_>) -> io::Result<bool> {
    let Snapshot { store, origin, is_merging, .. } = snapshot;
    if is_merging
        || store.tags.iter().all(|tag| tag != TRANSIENT)
        || mapper.status(&(dm_uuid(vg, store) + COW))?.is_some()
    {
        return Ok(false);
    }
    // The snapshot has expired unless it is new. Only a new snapshot has no device while its origin has one.
    Ok(working_uuid(mapper, vg, origin)?.is_none() || working_uuid(mapper, vg, store)?.is_some())
}

/// Whether the kernel has begun to merge a snapshot into the volume.
///
/// # Errors
/// The kernel does not answer.
pub fn is_merging(mapper: &dyn Mapper, vg: &Vg, origin: &Lv) -> Result<bool> {
    let Some(uuid) = working_uuid(mapper, vg, origin).at(&origin.name)? else { return Ok(false) };
    Ok(mapper.table(&uuid).at(&origin.name)?.iter().any(|target| target.kind == "snapshot-merge"))
}

//! Creates, merges and invalidates copy-on-write snapshots. Such a snapshot saves each chunk of its origin before the
//! chunk changes. LVM2 describes it with two volumes: the "store", which has the snapshot's name and the saved chunks,
//! and a hidden volume, here called the "tie", which links the store to the origin.

use lvm2_format::family::full_store;
use lvm2_format::vg::LV_STATUS;
use lvm2_format::{Id, Lv, Vg};

use crate::keys::{self, find, find_mut, number, text};
use crate::policy::Alloc;
use crate::refusal::Refusal;
use crate::space::Run;
use crate::volume::{NewVolume, create_volume};

/// A snapshot with this tag is valid only as long as its origin stays active. So the origin can be activated without
/// the snapshot's disk, and no record of that activation is needed.
pub const TRANSIENT: &str = "vg-tool.transient";
/// A snapshot with this tag has missed writes to its origin. It has the tag [`TRANSIENT`] too, which does the work.
pub const INVALID: &str = "vg-tool.invalid";

/// Marks the snapshots with these ids as invalid for good.
#[must_use]
pub fn invalidate_snapshots(mut vg: Vg, stores: &[Id]) -> Vg {
    for store in vg.lvs.iter_mut().filter(|lv| stores.contains(&lv.id)) {
        store.tags.retain(|tag| tag != TRANSIENT && tag != INVALID);
        store.tags.extend([INVALID, TRANSIENT].map(str::to_owned));
    }
    vg
}

/// The size in extents of a snapshot store that can hold its whole origin. See [`full_store`].
#[must_use]
pub fn longest_store(vg: &Vg, sectors: u64, chunk: u64) -> u64 {
    full_store(sectors, chunk).div_ceil(vg.extent_size)
}

/// Creates a snapshot of `origin`. `new` is the copy-on-write store, and `tie` the id of the hidden volume that links
/// it to the origin. The store goes onto the origin's disks if they have room, so that it needs no other host.
///
/// # Errors
/// The origin cannot have a snapshot, or the store cannot be created.
pub fn create_snapshot(
    vg: Vg,
    origin: &str,
    new: NewVolume,
    chunk: u64,
    tie: Id,
    within: &[Run],
) -> Result<Vg, Refusal> {
    let source = find(&vg, origin)?;
    let refuse = |what| Err(Refusal::NoSnapshotOf(what));
    if vg.snapshot(source).is_some() {
        return refuse("snapshots");
    }
    if source.is_pool() {
        return refuse("thin pools");
    }
    if !source.is_visible() {
        return refuse("hidden volumes");
    }
    if vg.snapshots_of(source).iter().any(|other| other.is_merging) {
        return refuse("an origin that has a merging snapshot");
    }
    // The store needs at least three chunks: a header, an index and one chunk of data.
    if new.extents.saturating_mul(vg.extent_size) < chunk.saturating_mul(3) {
        return Err(Refusal::unfit(&vg, &new.name, "would be smaller than three of its chunks"));
    }
    let areas: Vec<_> = source.segments.iter().flat_map(|segment| segment.areas()).collect();
    let mut within = within.to_vec();
    within.sort_by_key(|run| areas.iter().all(|area| area.on != vg.pvs[run.pv].key));

    let name = (0u32..).map(|number| format!("snapshot{number}")).find(|name| vg.lv(name).is_none());
    let keys = vec![number("chunk_size", chunk), text("origin", origin), text("cow_store", &new.name)];
    let segment = keys::segment("snapshot", source.extents(), keys)?;
    let tie = NewVolume { id: tie, alloc: Alloc::default(), ..new.part(name.unwrap_or_default()) };
    let tie = tie.into_lv(vec![segment]);
    let store = new.name.clone();
    let mut vg = create_volume(vg, new, &within)?;
    find_mut(&mut vg, &store)?.status.set(LV_STATUS, "VISIBLE", false);
    vg.lvs.push(tie);
    Ok(vg)
}

/// Marks a snapshot as one that is to be merged into its origin.
///
/// # Errors
/// The volume is not a snapshot, or its origin is read-only or has another snapshot that is to be merged.
pub fn merge_snapshot(mut vg: Vg, store: &Lv) -> Result<Vg, Refusal> {
    let snapshot = vg.snapshot(store).ok_or_else(|| Refusal::unfit(&vg, &store.name, "is not a snapshot"))?;
    let origin = snapshot.origin;
    if vg.snapshots_of(origin).iter().any(|other| other.is_merging) {
        return Err(Refusal::unfit(&vg, &origin.name, "has a merging snapshot already"));
    }
    if !origin.is_writeable() {
        return Err(Refusal::unfit(&vg, &origin.name, "is read-only, so nothing can be merged into it"));
    }
    let tie = snapshot.tie.name.clone();
    let tie = find_mut(&mut vg, &tie)?;
    tie.status.set(LV_STATUS, "VISIBLE", false);
    keys::replace(tie, "cow_store", &text("merging_store", &store.name));
    Ok(vg)
}

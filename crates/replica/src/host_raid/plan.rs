//! Plans the next table of a `raid1` volume, so that the kernel resyncs every region that differs, and in the right
//! direction. This module does no I/O.
//!
//! dm-raid does not do that by itself: its superblock never records a crash of the host, so it starts without a resync
//! and forgets the bitmap's regions. So the plan makes one leg the source. All other legs are recorded as stale, and
//! marked as failed in the source's superblock. The kernel then treats them as returning legs: it reads nothing from
//! them until it has resynced the bitmap's regions.
//!
//! The kernel reads only the source's bitmap, which lacks the writes that another leg has answered and then lost with its
//! disk's cache. That leg's own bitmap has them: md writes a bit before its data, and flushes the disk before it clears
//! the bit there (Linux, `drivers/md/md.c`, `md_super_write`). So the bitmaps are merged before each resync.

use nines_proto::records::copies::State;
use nines_proto::records::mirrors::{Leg, Mirror};

use md_format::Meta;

/// The state of the volume before a table is loaded: the input of [`plan`].
#[derive(Debug)]
pub struct Found<'a> {
    /// The legs that can be used, as [`Mirror::with_only`] has accepted them.
    pub legs: &'a [usize],
    /// The metadata of each leg, by its index. If [`needs_metas`] is true, all of `legs` must have been read.
    pub metas: &'a [Option<Meta>],
    /// The volume is already active on this host: it has a table with legs, and is suspended.
    pub is_running: bool,
    /// The size of the volume in sectors.
    pub sectors: u64,
    /// Seconds since 1970.
    pub now: u64,
}

/// The steps to load a new table. The caller carries them out in the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The legs that each get the bits of all their bitmaps. The stale ones need them too, because the former table
    /// writes the source's bitmap once more when it ends.
    pub merged: Vec<usize>,
    /// The record to store while the table is being loaded. Linux 6.1 zeroes the bitmap when it drops a table that has
    /// never run, so this record demands a full resync of every stale leg.
    pub loading: Mirror,
    /// The index of the source leg, and the metadata to write to it.
    pub source: Option<(usize, Meta)>,
    /// The indexes of the legs that go into the table.
    pub legs: Vec<usize>,
    /// The legs of the table that get a full resync.
    pub rebuilt: Vec<usize>,
    /// The kernel makes the volume larger with this table.
    pub grows: bool,
    /// The record to store once the table is active.
    pub running: Mirror,
}

impl Plan {
    /// A table with these legs as they are.
    #[must_use]
    pub fn plain(running: Mirror, legs: Vec<usize>) -> Self {
        Self {
            merged: Vec::new(),
            loading: running.clone(),
            source: None,
            legs,
            rebuilt: Vec::new(),
            grows: false,
            running,
        }
    }
}

/// Whether the metadata of the `usable` legs must be read before [`plan`] is called.
#[must_use]
pub fn needs_metas(mirror: &Mirror, usable: &[bool], is_running: bool) -> bool {
    !is_running || (0..usable.len()).any(|index| usable[index] && mirror.is_old(index))
}

/// Plans the next table of a `raid1` volume.
#[must_use]
pub fn plan(mirror: &Mirror, found: &Found<'_>) -> Plan {
    let Found { legs, metas, .. } = found;
    let (old, trusted): (Vec<usize>, Vec<usize>) = legs.iter().partition(|index| mirror.is_old(**index));
    // The kernel may have dropped a leg just before a crash, when there was no time to record that.
    let is_missed = |index| trusted.iter().any(|other| metas[*other].is_some_and(|meta| meta.misses(index)));
    let rank = |index: &usize| metas[*index].map(|meta| (!meta.is_resyncing, !is_missed(*index), meta.events));
    // Of equally good legs, the first one becomes the source.
    let best = trusted.iter().copied().rev().max_by_key(rank);
    let source = best.and_then(|index| metas[index].map(|meta| (index, meta)));

    let mut running = mirror.clone();
    for index in old {
        let leg = &mut running.legs[index];
        leg.rebuild |= needs_rebuild(metas[index], source.map(|(_, meta)| meta));
        leg.rebuild |= leg.copy.lost_cache && (leg.split || metas[index].is_some_and(|meta| meta.is_resyncing));
    }

    // The kernel does not let a volume grow with a table that also rebuilds a leg, so that leg waits for the next
    // table. A volume that was never active has no recorded size, and the kernel needs all legs to start it.
    let has_size = source.map_or(metas.iter().all(Option::is_none), |(_, meta)| meta.sectors == found.sectors);
    let grows = source.is_some_and(|(_, meta)| meta.sectors < found.sectors);
    // A leg that was being resynced may be the source only if the record lists a leg as in sync.
    let source = source.filter(|(_, meta)| !found.is_running && (mirror.has_current() || !meta.is_resyncing));
    let source = match source {
        Some(source) => resync_from_source(&mut running, source, &trusted, found),
        None => None,
    };

    let rebuilds = |index: &usize| running.is_old(*index) && running.legs[*index].rebuild;
    let legs: Vec<_> = legs.iter().copied().filter(|index| has_size || !rebuilds(index)).collect();
    let rebuilt: Vec<_> = legs.iter().copied().filter(rebuilds).collect();
    let is_by_bitmap = rebuilt.is_empty() && legs.iter().any(|index| running.is_old(*index));
    let merged = if is_by_bitmap { legs.clone() } else { Vec::new() };
    let loading = without_bitmap(&running);
    // The kernel also zeroes the bitmap, before reading it, when a table rebuilds a leg.
    let running = if rebuilt.is_empty() { running } else { loading.clone() };
    let rebuilt = legs.iter().copied().filter(|index| !rebuilt.is_empty() && running.is_old(*index)).collect();
    Plan { merged, loading, source, legs, rebuilt, grows, running }
}

/// Plans a table that goes on with the resync of the former one. The caller knows that the former table had all legs, was
/// stopped in order, and that nothing has used the volume since. `None`: the superblocks do not agree with that.
#[must_use]
pub fn resume(mirror: &Mirror, found: &Found<'_>) -> Option<Plan> {
    let metas = found.metas.iter().copied().collect::<Option<Vec<_>>>()?;
    let fits = |(index, meta): (usize, &Meta)| {
        meta.events == metas[0].events
            && meta.sectors == found.sectors
            && meta.is_resyncing == mirror.is_old(index)
            && mirror.legs[index].copy.state != State::Replaced
    };
    let agree = found.legs.len() == metas.len() && mirror.has_current() && metas.iter().enumerate().all(fits);
    agree.then(|| Plan::plain(without_bitmap(mirror), found.legs.to_vec()))
}

/// Marks the `trusted` legs that differ from the source as stale. If any leg is stale, returns the source and the
/// metadata that makes the kernel resync the stale legs from it. `lead` is the source's present metadata.
fn resync_from_source(
    mirror: &mut Mirror,
    (source, lead): (usize, Meta),
    trusted: &[usize],
    found: &Found<'_>,
) -> Option<(usize, Meta)> {
    let why = format!("it needs a resync from {}", mirror.legs[source].copy.volume);
    let is_dirty = |index: usize| lead.is_dirty || found.metas[index].is_some_and(|meta| meta.is_dirty);
    let has_writes = |index: usize| lead.has_writes || found.metas[index].is_some_and(|meta| meta.has_writes);
    let is_unbounded = unbounded(mirror, source, |index| has_writes(index) && !lead.misses(index));
    for (leg, is_unbounded) in mirror.legs.iter_mut().zip(&is_unbounded) {
        leg.rebuild |= is_unbounded;
    }

    for index in trusted.iter().copied() {
        let fits = |meta: Meta| !meta.is_resyncing && !meta.misses(source) && meta.has_geometry_of(&lead);
        let is_apart = is_unbounded[index] || !found.metas[index].is_some_and(fits);
        let is_equal = !is_apart && !is_dirty(index) && !lead.misses(index);
        let leg = &mut mirror.legs[index];
        leg.rebuild |= is_apart;
        leg.mark(index == source || is_equal, found.now, &why);
    }

    let failed = (0..mirror.legs.len()).filter(|index| mirror.is_old(*index)).map(Meta::bit).sum();
    let events = found.metas.iter().flatten().map(|meta| meta.events).max()?.saturating_add(1);
    (failed != 0).then_some((source, Meta { events, failed, is_resyncing: false, events_cleared: 0, ..lead }))
}

/// For each leg, whether it may differ from the source where no bitmap says so: one of the two is split over disks, and
/// may have lost its cache. `has_crashed`: the last table had this leg, and did not end in order.
fn unbounded(mirror: &Mirror, source: usize, has_crashed: impl Fn(usize) -> bool) -> Vec<bool> {
    // A stored leg in sync with `lost_cache` has `rebuild` too, and a record may have kept only that.
    let has_lost = |leg: &Leg, index| leg.split && (leg.copy.lost_cache || leg.rebuild || has_crashed(index));
    let legs = mirror.legs.iter().enumerate();
    legs.map(|(index, leg)| has_lost(leg, index) || has_lost(&mirror.legs[source], index)).collect()
}

/// Returns the record for a lost bitmap: every stale leg needs a full resync.
fn without_bitmap(mirror: &Mirror) -> Mirror {
    let mut next = mirror.clone();
    for (index, leg) in next.legs.iter_mut().enumerate() {
        leg.rebuild |= mirror.is_old(index);
    }
    next
}

/// Whether the stale leg `old` needs a full resync, because its bitmap and that of `source` may not cover all differences.
fn needs_rebuild(old: Option<Meta>, source: Option<Meta>) -> bool {
    match (old, source) {
        // The volume has never been active.
        (None, None) => false,
        (Some(old), Some(source)) if !old.has_geometry_of(&source) => true,
        // The kernel writes no superblock when it starts degraded. So equal superblocks do not prove equal data.
        (Some(old), Some(source)) => old.failed != 0 || old.events >= source.events || source.failed == 0,
        _ => true,
    }
}

#[cfg(test)]
mod tests;

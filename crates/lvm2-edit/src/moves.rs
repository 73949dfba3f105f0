//! Moves a volume's extents to other disks. A hidden linear volume, the reserve, holds the destination extents, and its
//! tag names the source. So a move survives the crash of any program or host, and LVM2 can still read the group.

use std::ops::Range;

use lvm2_format::{Id, Lv, Segment, Vg};

use crate::keys::{create_hidden, find, find_mut};
use crate::mirror::{Places, disks, one_disk};
use crate::policy::{Alloc, Policy};
use crate::refusal::Refusal;
use crate::space::{Run, free, linear, run_of, total};
use crate::volume::NewVolume;

/// The prefix of a reserve's tag. `ID.START-END` follows: the id of the moving volume, and its extents that move.
const TAG: &str = "vg-tool.move.";

/// A move that has not ended.
#[derive(Debug, Clone)]
pub struct Move<'a> {
    /// The hidden volume that holds the destination extents which have no data yet.
    pub reserve: &'a Lv,
    /// The moving volume. `None`: it was removed or has shrunk, or the move was aborted. Then only the reserve remains.
    pub volume: Option<&'a Lv>,
    /// The extents of the volume that have not moved yet.
    pub left: Range<u32>,
    /// The number of extents in the whole move.
    pub total: u32,
}

impl<'a> Move<'a> {
    /// Reads the move from its reserve. `None`: the volume is not the reserve of a move.
    #[must_use]
    pub fn of(vg: &'a Vg, reserve: &'a Lv) -> Option<Self> {
        let tag = reserve.tags.iter().find_map(|tag| tag.strip_prefix(TAG))?;
        if reserve.is_visible() {
            return None;
        }
        Some(Self::in_progress(vg, reserve, tag).unwrap_or(Self { reserve, volume: None, left: 0..0, total: 0 }))
    }

    /// `tag` is the reserve's tag without its prefix. `None`: the move cannot go on.
    fn in_progress(vg: &'a Vg, reserve: &'a Lv, tag: &str) -> Option<Self> {
        let (id, range) = tag.split_once('.')?;
        let (start, end) = range.split_once('-')?;
        let start: u32 = start.parse().ok()?;
        let end: u32 = end.parse().ok()?;
        let next = end.checked_sub(u32::try_from(reserve.extents()).ok()?)?;
        let volume =
            vg.lvs.iter().find(|lv| lv.id.compact() == id && lv.id != reserve.id && lv.extents() >= u64::from(end))?;
        if next < start || runs(vg, volume).is_none() || runs(vg, reserve).is_none() {
            return None;
        }
        Some(Self { reserve, volume: Some(volume), left: next..end, total: end - start })
    }

    pub fn all(vg: &'a Vg) -> impl Iterator<Item = Self> {
        vg.lvs.iter().filter_map(|lv| Self::of(vg, lv))
    }

    /// Returns the source runs and the destination runs of the next `count` extents.
    #[must_use]
    pub fn next(&self, vg: &Vg, count: u32) -> [Vec<Run>; 2] {
        let runs_from = |lv: Option<&Lv>, start: u32| {
            let all = lv.and_then(|lv| runs(vg, lv)).unwrap_or_default();
            slice(&all, start..start + count)
        };
        let source = runs_from(self.volume, self.left.start);
        let destination = runs_from(Some(self.reserve), 0);
        [source, destination]
    }
}

/// The extents of a volume, in their order. `None`: it is not linear.
fn runs(vg: &Vg, lv: &Lv) -> Option<Vec<Run>> {
    lv.segments.iter().map(|segment| run_of(vg, segment)).collect()
}

/// Returns the physical runs of the logical extents `range`, for a volume that consists of `runs`.
fn slice(runs: &[Run], range: Range<u32>) -> Vec<Run> {
    let mut at = 0;
    let mut parts = Vec::new();
    for run in runs {
        let start = range.start.max(at) - at;
        let end = range.end.saturating_sub(at).min(run.count);
        if start < end {
            parts.push(Run { pv: run.pv, start: run.start + start, count: end - start });
        }
        at += run.count;
    }
    parts
}

/// The fewest segments that map these runs.
fn segments(vg: &Vg, runs: &[Run]) -> Vec<Segment> {
    let mut at = 0;
    let mut segments = Vec::new();
    for joined in runs.chunk_by(|a, b| a.pv == b.pv && a.end() == b.start) {
        let count = joined.iter().map(|run| run.count).sum();
        segments.push(linear(vg, joined[0], at, count));
        at += count;
    }
    segments
}

/// The ranges of a volume's extents that lie in `within`.
#[must_use]
pub fn extents_on(vg: &Vg, lv: &Lv, within: &[Run]) -> Vec<Range<u32>> {
    let mut found = Vec::new();
    for segment in &lv.segments {
        for area in segment.areas() {
            let Some(pv) = vg.pvs.iter().position(|pv| pv.key == area.on) else { continue };
            let own = Run { pv, start: area.extent, count: segment.area_length() };
            let in_volume = |extent: u32| segment.start + (extent.clamp(own.start, own.end()) - own.start);
            found.extend(
                within.iter().filter(|run| run.overlaps(&own)).map(|run| in_volume(run.start)..in_volume(run.end())),
            );
        }
    }
    found.sort_by_key(|range| range.start);
    found.chunk_by(|a, b| a.end == b.start).map(|joined| joined[0].start..joined[joined.len() - 1].end).collect()
}

/// Volumes that move to one host: a plain volume, or both parts of a leg.
#[derive(Debug, Clone, Copy)]
pub struct Leaving<'a> {
    pub volumes: &'a [&'a Lv],
    /// The source extents, which the volumes leave.
    pub from: &'a [Run],
    /// The volumes that hold other copies of the same data.
    pub copies: &'a [&'a Lv],
}

/// Reserves the destination extents for a move. Unless the policy is `anywhere`, the data does not move to a disk or a
/// new host that has another copy. The host with the rest of the volume is preferred, then the host with most free
/// space. The reserves take their creation time, creation host and policy from `new`.
///
/// # Errors
/// A volume is not linear or is already being moved, or no host has enough free space.
pub fn begin_move(
    mut vg: Vg,
    leaving: Leaving<'_>,
    places: Places<'_>,
    new: &NewVolume,
    mut ids: impl Iterator<Item = Id>,
) -> Result<Vg, Refusal> {
    let mut wanted = Vec::new();
    for lv in leaving.volumes {
        if runs(&vg, lv).is_none() || lv.status.has("LOCKED") {
            return Err(Refusal::unfit(&vg, &lv.name, "is not linear, so vg-tool does not move it"));
        }
        if Move::all(&vg).any(|pvmove| pvmove.volume.is_some_and(|volume| volume.id == lv.id)) {
            return Err(Refusal::unfit(
                &vg,
                &lv.name,
                "is being moved already. Wait with pvmove, or use pvmove --abort",
            ));
        }
        wanted.extend(extents_on(&vg, lv, leaving.from).into_iter().map(|range| (*lv, range)));
    }
    let Some((last, _)) = wanted.last() else { return Ok(vg) };
    let alloc = Alloc { policy: Some(new.alloc.policy_for(&vg, Some(last))), ..new.alloc.clone() };
    let needed = wanted.iter().map(|(_, range)| u64::from(range.end - range.start)).sum();
    let within = destination(&vg, leaving, places, alloc.policy == Some(Policy::Anywhere), needed)
        .ok_or_else(|| Refusal::NoRoomForMove { lv: last.name.clone(), needed })?;
    for (lv, range) in wanted {
        let name =
            (0u32..).map(|number| format!("pvmove{number}")).find(|name| vg.lv(name).is_none()).unwrap_or_default();
        let id = ids.next().ok_or_else(|| Refusal::unfit(&vg, &lv.name, "has too many segments"))?;
        let tag = format!("{TAG}{}.{}-{}", lv.id.compact(), range.start, range.end);
        let extents = range.end - range.start;
        let reserve =
            NewVolume { id, extents: extents.into(), tags: vec![tag], alloc: alloc.clone(), ..new.part(name) };
        vg = create_hidden(vg, reserve, &within)?;
    }
    Ok(vg)
}

/// The extents of the best host that has room for `needed` extents.
fn destination(vg: &Vg, leaving: Leaving<'_>, places: Places<'_>, is_anywhere: bool, needed: u64) -> Option<Vec<Run>> {
    let is_source = |pv: usize| leaving.from.iter().any(|run| run.pv == pv);
    let is_copy = |lv: &Lv| leaving.copies.iter().any(|copy| copy.id == lv.id);
    let reserves = Move::all(vg).filter(|pvmove| pvmove.volume.is_some_and(is_copy)).map(|pvmove| pvmove.reserve);
    let taken: Vec<_> = leaving.copies.iter().copied().chain(reserves).flat_map(|lv| disks(vg, lv)).collect();
    let own: Vec<_> = leaving.volumes.iter().flat_map(|lv| disks(vg, lv)).collect();
    let shares_host = |pv: usize, others: &[usize]| others.iter().any(|other| places.hosts[*other] == places.hosts[pv]);
    let is_apart =
        |pv: usize| !is_source(pv) && !taken.contains(&pv) && (!shares_host(pv, &taken) || shares_host(pv, &own));
    let within: Vec<_> = places.within.iter().filter(|run| is_anywhere || is_apart(run.pv)).copied().collect();
    let staying: Vec<_> = own.iter().copied().filter(|pv| !is_source(*pv)).collect();
    let hosts = Places { within: &within, ..places }.apart(1).into_iter().map(|runs| (total(&free(vg, &runs)), runs));
    let rank =
        |(room, runs): &(u64, Vec<Run>)| (shares_host(runs[0].pv, &staying), !shares_host(runs[0].pv, &taken), *room);
    let Some((_, runs)) = hosts.rev().filter(|(room, _)| *room >= needed).max_by_key(rank) else {
        let fits_on_several_hosts = is_anywhere && total(&free(vg, &within)) >= needed;
        return fits_on_several_hosts.then_some(within);
    };
    let beside: Vec<_> = runs.iter().filter(|run| staying.contains(&run.pv)).copied().collect();
    Some(one_disk(vg, &beside, needed).or_else(|| one_disk(vg, &runs, needed)).unwrap_or(runs))
}

/// Switches the volume to the first `count` extents of the reserve. The caller must have copied the data there. The old
/// extents become free. The reserve is removed when nothing is left to move.
///
/// # Errors
/// The group has no such reserve.
pub fn advance_move(old: &Vg, reserve: &str, count: u32) -> Result<Vg, Refusal> {
    let pvmove =
        Move::of(old, find(old, reserve)?).ok_or_else(|| Refusal::unfit(old, reserve, "is not a volume of pvmove"))?;
    let mut vg = old.clone();
    let Range { start, end } = pvmove.left;
    let count = count.min(end - start);
    let reserved = runs(old, pvmove.reserve).unwrap_or_default();
    if let Some(volume) = pvmove.volume
        && let Some(own) = runs(old, volume)
    {
        let new = [slice(&own, 0..start), slice(&reserved, 0..count), slice(&own, start + count..u32::MAX)];
        find_mut(&mut vg, &volume.name)?.segments = segments(old, &new.concat());
    }
    find_mut(&mut vg, reserve)?.segments = segments(old, &slice(&reserved, count..u32::MAX));
    if start + count >= end {
        vg.lvs.retain(|lv| lv.name != reserve);
    }
    Ok(vg)
}

/// Aborts a move. The destination extents stay reserved, because a program may still be writing to them.
///
/// # Errors
/// The group has no such reserve.
pub fn call_off_move(mut vg: Vg, reserve: &str) -> Result<Vg, Refusal> {
    find_mut(&mut vg, reserve)?.tags = vec![format!("{TAG}off")];
    Ok(vg)
}

#[cfg(test)]
mod tests;

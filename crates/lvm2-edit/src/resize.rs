//! Making volumes longer and shorter. The extents that a volume keeps stay where they are.

use lvm2_format::{Lv, Vg};

use crate::keys::{find, find_mut};
use crate::policy::Alloc;
use crate::refusal::Refusal;
use crate::shape::Shape;
use crate::snapshot::longest_store;
use crate::space::{Run, free, last_run, linear, total};
use crate::thin::{LONGEST_METADATA, spare};

/// Gives the volume `name` the length `extents`. It grows onto free extents in `within`, in this order: those right
/// after its end, others on the same physical volume, the rest. Its allocation policy may forbid the later choices.
///
/// # Errors
/// The group has no such volume, its kind does not allow the change, `extents` is 0, or too few extents are free.
pub fn resize_volume(mut vg: Vg, name: &str, extents: u64, within: &[Run], alloc: &Alloc) -> Result<Vg, Refusal> {
    let lv = find(&vg, name)?;
    check_kind(&vg, lv, extents)?;
    let pool = if lv.is_pool() { Some(lv) } else { vg.whole(lv).filter(|whole| whole.is_pool()) };
    // A pool or a thin volume has no extents of its own, only a length.
    let top = match pool {
        Some(pool) if pool.text("metadata") == Some(name) => {
            return resize_metadata(vg, name, extents, within, alloc);
        }
        Some(pool) => {
            let data = pool.text("pool").unwrap_or_default().to_owned();
            let pool = pool.name.clone();
            vg = resize_linear(vg, &data, extents, within, alloc)?;
            pool
        }
        None if lv.kind() == "thin" && extents > 0 => name.to_owned(),
        None => return resize_linear(vg, name, extents, within, alloc),
    };
    let count = u32::try_from(extents).map_err(|_| Refusal::TooLong(extents))?;
    find_mut(&mut vg, &top)?.segments[0].count = count;
    Ok(vg)
}

/// The largest useful length, in extents, of a snapshot or of a pool's metadata. `None` for any other volume.
#[must_use]
pub fn longest_useful(vg: &Vg, lv: &Lv) -> Option<u64> {
    if let Some(snapshot) = vg.snapshot(lv) {
        return Some(longest_store(vg, vg.sectors(snapshot.tie), snapshot.chunk));
    }
    let is_metadata = vg.whole(lv).is_some_and(|pool| pool.text("metadata") == Some(&lv.name));
    if is_metadata { Some(LONGEST_METADATA.div_ceil(vg.extent_size)) } else { None }
}

/// Checks that the volume's kind, and its snapshots, allow the new length `extents`.
pub(crate) fn check_kind(vg: &Vg, lv: &Lv, extents: u64) -> Result<(), Refusal> {
    let shrinks = extents < lv.extents();
    let snapshots = vg.snapshots_of(lv);
    let why = if snapshots.iter().any(|snapshot| snapshot.is_merging) {
        "cannot be resized until its snapshot is merged"
    } else if shrinks && !snapshots.is_empty() {
        "has snapshots, and cannot be reduced"
    } else if shrinks && vg.snapshot(lv).is_some() {
        "is a snapshot, and cannot be reduced"
    } else if shrinks && vg.whole(lv).unwrap_or(lv).is_pool() {
        "belongs to a thin pool, which cannot be reduced"
    } else {
        return Ok(());
    };
    Err(Refusal::unfit(vg, &lv.name, why))
}

/// Resizes a pool's metadata. The spare metadata volume, which LVM2 needs for repairs, grows too if there is room.
fn resize_metadata(vg: Vg, name: &str, extents: u64, within: &[Run], alloc: &Alloc) -> Result<Vg, Refusal> {
    let vg = resize_linear(vg, name, extents, within, alloc)?;
    let Some(spare) = spare(&vg).filter(|spare| spare.extents() < extents) else { return Ok(vg) };
    Ok(resize_linear(vg.clone(), &spare.name, extents, within, alloc).unwrap_or(vg))
}

/// Resizes a volume that has its own segments, and is not built on other volumes.
pub(crate) fn resize_linear(
    mut vg: Vg,
    name: &str,
    extents: u64,
    within: &[Run],
    alloc: &Alloc,
) -> Result<Vg, Refusal> {
    let mut lv = find(&vg, name)?.clone();
    if !lv.segments.iter().all(|segment| Shape::of(&vg, segment).is_some()) {
        return Err(Refusal::NotLinear { vg: vg.name, lv: lv.name });
    }
    if extents == 0 {
        return Err(Refusal::NothingLeft { vg: vg.name, lv: lv.name });
    }
    let shape = alloc.shape.unwrap_or_else(|| Shape::at_end(&vg, &lv));
    let extents = shape.round(&vg, &lv, extents);
    let runs = free(&vg, within);
    let needed = extents.saturating_sub(lv.extents());
    if needed > total(&runs) && !matches!(shape, Shape::Virtual(_)) {
        return Err(Refusal::TooFewFree { needed, free: total(&runs) });
    }
    let length = u32::try_from(extents).map_err(|_| Refusal::TooLong(extents))?;
    if lv.segments.is_empty() {
        lv.segments = alloc.place(&vg, name, length, within)?;
    } else if needed > 0 && shape != Shape::Linear {
        alloc.append(&vg, &mut lv, shape, u32::try_from(needed).unwrap_or(length), within)?;
    } else if needed > 0 {
        let room = alloc.room(&vg, &lv, within);
        if needed > total(&room) {
            return Err(alloc.policy_for(&vg, Some(&lv)).too_few(name, needed - total(&room)));
        }
        grow(&vg, &mut lv, length, room);
    } else {
        lv.segments.retain(|segment| segment.start < length);
        if let Some(last) = lv.segments.last_mut() {
            last.count = length - last.start;
        }
    }
    *find_mut(&mut vg, name)? = lv;
    Ok(vg)
}

/// Adds extents of `runs` to a volume until it has `length`, or `runs` has no more.
fn grow(vg: &Vg, lv: &mut Lv, length: u32, mut runs: Vec<Run>) {
    loop {
        let end = lv.segments.last().map_or(0, |last| last.start + last.count);
        let missing = length - end;
        if missing == 0 {
            return;
        }
        let last = last_run(vg, lv);
        let is_same_pv = |run: &Run| last.is_some_and(|last| last.pv == run.pv);
        let follows = |run: &Run| is_same_pv(run) && last.is_some_and(|last| last.end() == run.start);
        // To keep segments few, a tie goes to the first run that is long enough, or else to the longest run.
        let best = (0..runs.len())
            .min_by_key(|at| (!follows(&runs[*at]), !is_same_pv(&runs[*at]), missing.saturating_sub(runs[*at].count)));
        let Some(best) = best else { return };
        let run = runs.remove(best);
        let count = run.count.min(missing);
        match lv.segments.last_mut() {
            Some(last) if follows(&run) => last.count += count,
            _ => lv.segments.push(linear(vg, run, end, count)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resizes the volume `a`, which has the extents 0, 1 and 3 of 15. Returns the start and length of each segment.
    fn resized(extents: u64, within: &[(u32, u32)], contiguous: bool) -> Result<Vec<(u32, u32)>, String> {
        let mut vg = crate::samples::group();
        vg.lvs.retain(|lv| lv.name == "a");
        let within: Vec<Run> = within.iter().map(|&(start, count)| Run { pv: 0, start, count }).collect();
        let alloc = Alloc { policy: contiguous.then_some(crate::Policy::Contiguous), ..Alloc::default() };
        let vg = resize_volume(vg, "a", extents, &within, &alloc).map_err(|refusal| refusal.to_string())?;
        vg.check().unwrap();
        Ok(vg.lvs[0].segments.iter().map(|segment| (segment.areas()[0].extent, segment.count)).collect())
    }

    #[test]
    fn a_volume_grows_at_its_end_before_it_gets_another_segment() {
        assert_eq!(resized(5, &[(0, 15)], true), Ok(vec![(0, 2), (3, 3)]));
        assert_eq!(resized(15, &[(0, 15)], false), Ok(vec![(0, 2), (3, 12), (2, 1)]));
        assert_eq!(resized(6, &[(2, 1), (8, 4)], false), Ok(vec![(0, 2), (3, 1), (8, 3)]));
        assert!(resized(15, &[(0, 15)], true).unwrap_err().ends_with("logical volume a: 1 more required"));
        assert!(resized(16, &[(0, 15)], false).unwrap_err().ends_with("13 extents needed, but only 12 available"));
    }

    #[test]
    fn a_volume_shrinks_at_its_end() {
        assert_eq!(resized(2, &[], false), Ok(vec![(0, 2)]));
        assert_eq!(resized(1, &[], false), Ok(vec![(0, 1)]));
        assert!(resized(0, &[], false).is_err());
    }
}

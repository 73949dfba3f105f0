//! Keeps new extents away from a volume until they are erased, so that it never sees another volume's old data.
//!
//! Such a change takes two steps. First [`reserve`] gives the extents to a temporary plain volume, called the reserve,
//! which the caller erases. Then [`hand_out`] removes the reserve and makes the planned change.

use lvm2_format::{Id, Lv, Vg};

use crate::space::{Run, free, linear};
use crate::{NewVolume, Refusal};

/// Each reserve has this tag.
const ERASING: &str = "fivenines.erasing";
/// See [`is_unerased`].
const UNERASED: &str = "vg-tool.unerased";

#[must_use]
pub fn is_reserve(lv: &&Lv) -> bool {
    lv.tags.iter().any(|tag| tag == ERASING)
}

/// Whether this half of a guest's mirror has got extents that may still have another volume's data.
#[must_use]
pub fn is_unerased(lv: &Lv) -> bool {
    lv.tags.iter().any(|tag| tag == UNERASED)
}

/// Sets or clears what [`is_unerased`] reads, for the volume with this id.
pub fn set_unerased(vg: &mut Vg, id: Id, is_set: bool) {
    for lv in vg.lvs.iter_mut().filter(|lv| lv.id == id) {
        lv.tags.retain(|tag| tag != UNERASED);
        if is_set {
            lv.tags.push(UNERASED.into());
        }
    }
}

/// Builds the reserve for a change of the group from `old` to `planned`. It gets all extents that only `planned` uses,
/// which may be none.
///
/// # Errors
/// There are too many extents for one volume.
pub fn reserve(old: &Vg, planned: &Vg, mut new: NewVolume) -> Result<Lv, Refusal> {
    let used: Vec<_> = planned.used().into_iter().map(|(pv, start, count)| Run { pv, start, count }).collect();
    let mut segments = Vec::new();
    let mut length = 0u32;
    for run in free(old, &used) {
        segments.push(linear(old, run, length, run.count));
        length = length.checked_add(run.count).ok_or(Refusal::TooLong(u64::from(length) + u64::from(run.count)))?;
    }
    new.tags.push(ERASING.into());
    Ok(new.into_lv(segments))
}

/// Removes the reserve from `now`, and makes the change from `old` to `planned` there. `None`: another change is in the way.
#[must_use]
pub fn hand_out(now: &Vg, reserve: &Lv, old: &Vg, planned: &Vg) -> Option<Vg> {
    let has_disks = old.pvs.iter().all(|pv| now.pvs.iter().any(|it| it.key == pv.key && it.id == pv.id));
    let has_reserve = now.lvs.with_id(reserve.id).is_some_and(|lv| lv.segments == reserve.segments);
    if !has_disks || !has_reserve {
        return None;
    }
    let mut vg = now.clone();
    vg.lvs.retain(|lv| lv.id != reserve.id);
    for lv in planned.lvs.iter().filter(|lv| old.lvs.with_id(lv.id) != Some(lv)) {
        match (old.lvs.with_id(lv.id), vg.lvs.index_of(&lv.name)) {
            (Some(former), Some(at)) if former.id == vg.lvs[at].id && former.segments == vg.lvs[at].segments => {
                vg.lvs[at].segments.clone_from(&lv.segments);
            }
            (None, None) if lv.is_visible() => vg.insert_lv(lv.clone()),
            (None, None) => vg.lvs.push(lv.clone()),
            _ => return None,
        }
    }
    Some(vg)
}

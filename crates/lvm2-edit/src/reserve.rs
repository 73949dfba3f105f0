//! A change whose new extents must be erased first takes two steps. Meanwhile a plain volume, the reserve, has them.

use lvm2_format::{Id, Lv, Vg};

use crate::space::{Run, free, linear};
use crate::{NewVolume, Refusal};

/// Each reserve has this tag.
const ERASING: &str = "fivenines.erasing";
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

/// The reserve for `old`, with all extents that only `planned` uses. It has no extents if there are none.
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
    let has_disks = old.pvs.iter().all(|pv| now.pvs.iter().any(|it| (&it.key, it.id) == (&pv.key, pv.id)));
    if !has_disks || now.lvs.with_id(reserve.id)?.segments != reserve.segments {
        return None;
    }
    let mut vg = now.clone();
    vg.lvs.retain(|lv| lv.id != reserve.id);
    for lv in planned.lvs.iter().filter(|lv| old.lvs.with_id(lv.id) != Some(lv)) {
        match (old.lvs.with_id(lv.id), vg.lvs.index_of(&lv.name)) {
            (Some(former), Some(at)) if (former.id, &former.segments) == (vg.lvs[at].id, &vg.lvs[at].segments) => {
                vg.lvs[at].segments.clone_from(&lv.segments);
            }
            (None, None) if lv.is_visible() => vg.insert_lv(lv.clone()),
            (None, None) => vg.lvs.push(lv.clone()),
            _ => return None,
        }
    }
    Some(vg)
}

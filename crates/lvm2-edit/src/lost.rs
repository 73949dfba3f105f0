//! Keeps the extents of a copy whose disk is lost, while that copy is rebuilt on another disk.
//!
//! If the source of the rebuild dies and the lost disk returns, those extents have the only complete copy of the data.
//! So they stay allocated until the rebuild has ended. They belong to a hidden linear volume, called the holder, whose
//! tag names the volume that they came from.

use lvm2_format::vg::LV_STATUS;
use lvm2_format::{Id, Lv, Vg};

use crate::keys::{find, find_mut};
use crate::refusal::Refusal;
use crate::volume::NewVolume;

/// The prefixes of a holder's tag. The id of the volume follows. For the second one, see [`Lost::has_returned`].
const LOST: &str = "vg-tool.lost.";
const RETURNED: &str = "vg-tool.returned.";

/// The former extents of a half, or of one part of a leg.
#[derive(Debug, Clone, Copy)]
pub struct Lost<'a> {
    /// The hidden volume. Its time of creation is when the copy became stale.
    pub holder: &'a Lv,
    /// The volume that has got other extents. `None`: it was removed or has another size, or the data is gone.
    pub successor: Option<&'a Lv>,
    /// The volume has its former extents back, and the holder has those of the unfinished rebuild.
    pub has_returned: bool,
}

impl<'a> Lost<'a> {
    /// All holders in the group.
    pub fn all(vg: &'a Vg) -> impl Iterator<Item = Self> {
        vg.lvs.iter().filter(|lv| !lv.is_visible()).filter_map(|holder| {
            let tag = holder.tags.iter().find(|tag| tag.starts_with(LOST) || tag.starts_with(RETURNED))?;
            let tagged_id = tag.rsplit('.').next();
            let fits = |lv: &&Lv| tagged_id == Some(lv.id.compact()) && lv.extents() == holder.extents();
            Some(Self { holder, successor: vg.lvs.iter().find(fits), has_returned: tag.starts_with(RETURNED) })
        })
    }

    /// The former extents of `lv`, if they are kept.
    #[must_use]
    pub fn of(vg: &'a Vg, lv: &Lv) -> Option<Self> {
        Self::all(vg).find(|lost| lost.successor.is_some_and(|successor| successor.id == lv.id))
    }
}

/// Gives the present extents of these volumes to holders, which take their creation from `new`. The caller must then give
/// the volumes other extents.
///
/// # Errors
/// `ids` has too few.
pub fn keep_lost(old: &Vg, volumes: &[&Lv], new: &NewVolume, mut ids: impl Iterator<Item = Id>) -> Result<Vg, Refusal> {
    let mut vg = old.clone();
    for lv in volumes {
        let name =
            (0u32..).map(|number| format!("lost{number}")).find(|name| vg.lv(name).is_none()).unwrap_or_default();
        let id = ids.next().ok_or_else(|| Refusal::unfit(old, &lv.name, "has too many parts"))?;
        let tags = vec![format!("{LOST}{}", lv.id.compact())];
        let mut holder = NewVolume { id, tags, ..new.part(name) }.into_lv(lv.segments.clone());
        holder.status.set(LV_STATUS, "VISIBLE", false);
        holder.allocation_policy = None;
        vg.lvs.push(holder);
    }
    Ok(vg)
}

/// Gives the volume `name` its former extents back. The holder gets the others, and a tag that says so.
///
/// # Errors
/// The volume's former extents are not kept.
pub fn take_back(old: &Vg, name: &str) -> Result<Vg, Refusal> {
    let mut vg = old.clone();
    let lv = find(old, name)?;
    let lost = Lost::of(old, lv).ok_or_else(|| {
        Refusal::unfit(
            old,
            name,
            "cannot go back to its former disk: the extents that it had before the rebuild are not recorded",
        )
    })?;
    if !lost.has_returned {
        find_mut(&mut vg, name)?.segments.clone_from(&lost.holder.segments);
        let holder = find_mut(&mut vg, &lost.holder.name)?;
        holder.segments.clone_from(&lv.segments);
        holder.tags = vec![format!("{RETURNED}{}", lv.id.compact())];
    }
    Ok(vg)
}

/// Notes that the former extents which `is_blank` selects have lost their data. Their holders stay reserved until they are removed.
pub fn forget_lost(vg: &mut Vg, is_blank: impl Fn(&Vg, &Lv) -> bool) {
    let has_lost_its_data = |lost: &Lost<'_>| {
        let with_former_extents = if lost.has_returned { lost.successor } else { Some(lost.holder) };
        with_former_extents.is_some_and(|lv| is_blank(vg, lv))
    };
    let blank: Vec<_> = Lost::all(vg).filter(has_lost_its_data).map(|lost| lost.holder.id).collect();
    vg.lvs.iter_mut().filter(|lv| blank.contains(&lv.id)).for_each(disown);
}

/// Changes a holder's tag so that it names no volume any more.
pub(crate) fn disown(holder: &mut Lv) {
    holder.tags = vec![format!("{LOST}off")];
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{group, new_volume};
    use crate::space::allocatable;
    use crate::{Alloc, Places, create_volume, repair_copy};

    #[test]
    fn a_rebuilt_copy_gets_other_extents_and_can_get_its_former_ones_back() {
        let old = create_volume(group(), new_volume("half", 7, 2), &allocatable(&group())).unwrap();
        let half = old.lv("half").unwrap();
        let new = new_volume("", 8, 0);
        let within = allocatable(&old);
        let hosts = vec![String::new(); old.pvs.len()];
        let kept = keep_lost(&old, &[half], &new, [new.id].into_iter()).unwrap();
        let mut vg =
            repair_copy(&kept, "half", &[], Places { within: &within, hosts: &hosts }, &Alloc::default()).unwrap();
        vg.check().unwrap();
        assert_eq!(Lost::of(&vg, half).unwrap().holder.segments, half.segments);

        let back = take_back(&vg, "half").unwrap();
        back.check().unwrap();
        assert_eq!((back.lv("half"), &take_back(&back, "half").unwrap()), (Some(half), &back));

        forget_lost(&mut vg, |_, _| true);
        assert!(take_back(&vg, "half").is_err() && Lost::all(&vg).count() == 1);
    }
}

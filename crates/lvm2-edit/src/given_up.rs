//! Keeps the data of a mirror leg whose writes an admin has given up.
//!
//! If the leg with the newest data is lost, an admin can make the volume go on from a stale leg. The writes that only
//! the lost leg has are then "given up". Should that leg return, a resync would overwrite them. So its extents become a
//! read-only volume of their own, from which the admin can still rescue data.

use lvm2_format::vg::LV_STATUS;
use lvm2_format::{Id, Lv, Vg};

use crate::keys::{find, find_mut};
use crate::lost::{Lost, disown};
use crate::mirror::{Places, mirrored};
use crate::policy::Alloc;
use crate::refusal::Refusal;
use crate::resize::resize_linear;
use crate::volume::{NewVolume, check_room};

/// A volume with given-up writes has this tag, until an administrator deletes it.
const GIVEN_UP: &str = "vg-tool.given-up";

/// A mirrored volume has this tag once such writes could not be kept, until an administrator deletes it.
const OVERWRITTEN: &str = "vg-tool.overwritten";

/// Whether newer writes that this mirrored volume gave up were lost for good, although their disk may have returned.
#[must_use]
pub fn has_overwritten(lv: &Lv) -> bool {
    lv.tags.iter().any(|tag| tag == OVERWRITTEN)
}

/// Sets what [`has_overwritten`] reads, for the volume `name`.
///
/// # Errors
/// The group has no such volume.
pub fn note_overwritten(mut vg: Vg, name: &str) -> Result<Vg, Refusal> {
    let lv = find_mut(&mut vg, name)?;
    if !has_overwritten(lv) {
        lv.tags.push(OVERWRITTEN.into());
    }
    Ok(vg)
}

/// Whether this volume keeps the writes that a mirrored volume has given up.
#[must_use]
pub fn is_given_up(lv: &Lv) -> bool {
    lv.tags.iter().any(|tag| tag == GIVEN_UP)
}

/// An unused name for what `volume` has given up.
#[must_use]
pub fn given_up_name(vg: &Vg, volume: &str) -> String {
    let numbers = std::iter::once(String::new()).chain((2u32..).map(|number| number.to_string()));
    numbers.map(|number| format!("{volume}_given_up{number}")).find(|name| vg.lv(name).is_none()).unwrap_or_default()
}

/// Gives the data of the leg `image` to the read-only volume `new`. The leg gets new, empty extents.
///
/// # Errors
/// The volume `name` has no such leg, or there is no room away from its other legs.
pub fn keep_leg(old: &Vg, name: &str, image: Id, new: NewVolume, places: Places<'_>) -> Result<Vg, Refusal> {
    let legs = mirrored(old, name)?.legs;
    let leg = legs.iter().find(|leg| leg.image.id == image);
    let leg = leg.ok_or_else(|| Refusal::unfit(old, name, "has no such leg"))?;
    check_room(old, &new.name)?;
    let mut kept = NewVolume { tags: vec![GIVEN_UP.into()], ..new }.into_lv(leg.image.segments.clone());
    kept.status.set(LV_STATUS, "WRITE", false);
    let mut vg = old.clone();
    for part in leg.parts() {
        find_mut(&mut vg, &part.name)?.segments.clear();
    }
    vg.insert_lv(kept);
    let others: Vec<_> = legs.iter().map(|leg| leg.image).filter(|other| other.id != image).collect();
    let needed = leg.parts().map(Lv::extents).sum();
    let runs = places.for_copy(&vg, &others, needed);
    let runs = runs.ok_or_else(|| Refusal::NoRoomForLeg { lv: name.to_owned(), legs: legs.len(), needed })?;
    for part in leg.parts() {
        vg = resize_linear(vg, &part.name, part.extents(), &runs, &Alloc::default())?;
    }
    Ok(vg)
}

/// The leg `image` has just been rebuilt elsewhere, while its disk is away. Keeps its former extents beyond the end of
/// that rebuild, as `name`. They stay hidden until [`reveal_given_up`], so that the disk can still leave the group.
/// If the rebuild has needed those extents, notes the loss instead.
///
/// # Errors
/// The group has no such leg.
pub fn keep_former_leg(mut vg: Vg, image: &str, name: String) -> Result<Vg, Refusal> {
    let leg = find(&vg, image)?;
    let Some(holder) = Lost::of(&vg, leg).map(|lost| lost.holder.name.clone()) else {
        let volume = vg.root(leg).name.clone();
        return note_overwritten(vg, &volume);
    };
    let holder = find_mut(&mut vg, &holder)?;
    disown(holder);
    holder.tags.push(GIVEN_UP.into());
    holder.name = name;
    Ok(vg)
}

/// Makes read-only volumes of what [`keep_former_leg`] has kept, where `is_back` says that the disks have returned.
#[must_use]
pub fn reveal_given_up(mut vg: Vg, is_back: impl Fn(&Lv) -> bool) -> Vg {
    for lv in vg.lvs.iter_mut().filter(|lv| is_given_up(lv) && !lv.is_visible() && is_back(lv)) {
        lv.tags = vec![GIVEN_UP.into()];
        lv.status.set(LV_STATUS, "VISIBLE", true);
        lv.status.set(LV_STATUS, "WRITE", false);
    }
    vg
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirror::tests::{RAID1, create, group, layout};
    use crate::samples::new_volume;
    use crate::{allocatable, keep_lost, repair_mirror};

    fn kept(extents: u64) -> (Lv, Result<Vg, Refusal>) {
        let (vg, hosts) = group("ab");
        let old = create(&vg, &hosts, RAID1, extents).unwrap();
        let leg = old.lv("m_rimage_1").unwrap().clone();
        let new = new_volume(&given_up_name(&old, "m"), 9, 0);
        let vg = keep_leg(&old, "m", leg.id, new, Places { within: &allocatable(&old), hosts: &hosts });
        (leg, vg)
    }

    #[test]
    fn a_leg_becomes_a_volume_if_its_host_has_room_for_both() {
        let (leg, vg) = kept(7);
        let vg = vg.unwrap();
        assert_eq!(layout(&vg), "0 0 1 1");
        let volume = vg.lv("m_given_up").unwrap();
        assert!(volume.segments == leg.segments && volume.is_visible() && !volume.is_writeable());
        assert_eq!(given_up_name(&vg, "m"), "m_given_up2");
        assert!(matches!(kept(8).1, Err(Refusal::NoRoomForLeg { .. })));
    }

    #[test]
    fn a_rebuild_that_cannot_keep_the_former_leg_leaves_a_sign() {
        let (vg, hosts) = group("abc");
        let old = create(&vg, &hosts, RAID1, 4).unwrap();
        let places = Places { within: &allocatable(&old), hosts: &hosts };
        let (rebuilt, _) = repair_mirror(&old, "m", &[1], places, &Alloc::default()).unwrap();
        assert!(!has_overwritten(rebuilt.lv("m").unwrap()));
        let noted = keep_former_leg(rebuilt, "m_rimage_1", "m_given_up".into()).unwrap();
        assert!(has_overwritten(noted.lv("m").unwrap()));
    }

    #[test]
    fn a_leg_that_was_rebuilt_elsewhere_becomes_a_volume_when_its_disk_returns() {
        let (vg, hosts) = group("abc");
        let old = create(&vg, &hosts, RAID1, 4).unwrap();
        let leg = old.lv("m_rimage_1").unwrap();
        let new = new_volume("", 9, 0);
        let held = keep_lost(&old, &[leg], &new, [new.id].into_iter()).unwrap();
        let places = Places { within: &allocatable(&old), hosts: &hosts };
        let (rebuilt, _) = repair_mirror(&held, "m", &[1], places, &Alloc::default()).unwrap();
        let hidden = keep_former_leg(rebuilt, &leg.name, "m_given_up".into()).unwrap();
        assert_eq!(reveal_given_up(hidden.clone(), |_| false), hidden);
        assert_eq!(Lost::all(&hidden).count(), 1, "vgreduce --removemissing frees it");

        let back = reveal_given_up(hidden, |_| true);
        back.check().unwrap();
        assert_eq!((&back.lv("m_given_up").unwrap().segments, Lost::all(&back).count()), (&leg.segments, 0));
    }
}

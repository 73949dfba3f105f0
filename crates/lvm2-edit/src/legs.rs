//! Adds and removes the legs of linear and `raid1` volumes. The volume keeps its name and its id.

use lvm2_format::mirrored::{Kind, Leg, Mirrored};
use lvm2_format::vg::LV_STATUS;
use lvm2_format::{Id, Lv, Vg};

use crate::keys::{create_hidden, find, find_mut};
use crate::mirror::{Places, bitmap_extents, disks, mirrored, region_size};
use crate::moves::Move;
use crate::refusal::Refusal;
use crate::rename::rename_volume;
use crate::space::{Run, allocatable, free, run_of, total};
use crate::volume::NewVolume;

/// Checks that the volume is linear or `raid1`, that no other volume depends on it, and that it is not being moved.
pub(crate) fn check_plain(vg: &Vg, lv: &Lv) -> Result<(), Refusal> {
    let is_linear = lv.segments.iter().all(|segment| run_of(vg, segment).is_some());
    let is_raid = Mirrored::of(vg, lv).is_some_and(|mirrored| mirrored.kind == Kind::Raid1);
    let is_moving = || Move::all(vg).any(|pvmove| pvmove.volume.is_some_and(|part| vg.root(part).id == lv.id));
    let is_standalone = vg.root(lv).id == lv.id && lv.is_visible();
    let why = if !(is_linear || is_raid) || !is_standalone {
        "is neither linear nor raid1"
    } else if !vg.snapshots_of(lv).is_empty() {
        "has snapshots. Remove them first"
    } else if is_moving() {
        "is being moved. Wait with pvmove, or use pvmove --abort"
    } else {
        return Ok(());
    };
    Err(Refusal::unfit(vg, &lv.name, why))
}

/// For each leg, the names of its metadata volume and its data volume.
type Names = Vec<[String; 2]>;

fn names(mirrored: &Mirrored<'_>) -> Names {
    mirrored.legs.iter().filter_map(|leg| Some([leg.meta?.name.clone(), leg.image.name.clone()])).collect()
}

fn names_of_leg(volume: &str, number: usize) -> [String; 2] {
    ["rmeta", "rimage"].map(|part| format!("{volume}_{part}_{number}"))
}

/// Makes the volume a `raid1` with these legs, and with the other settings of `template`.
fn with_legs(mut vg: Vg, name: &str, template: &Mirrored<'_>, names: &Names) -> Result<Vg, Refusal> {
    let leg = |[meta, image]: &[String; 2]| Ok(Leg { meta: Some(find(&vg, meta)?), image: find(&vg, image)? });
    let legs = names.iter().map(leg).collect::<Result<Vec<_>, Refusal>>()?;
    let extents = legs[0].image.extents();
    let count = u32::try_from(extents).map_err(|_| Refusal::TooLong(extents))?;
    let segment = Mirrored { legs, log: None, ..template.clone() }.segment(count);
    find_mut(&mut vg, name)?.segments = vec![segment];
    Ok(vg)
}

/// Adds `count` empty legs to the volume `new.name`. A linear volume's extents become its first leg. The new hidden
/// volumes take their creation time, creation host and allocation policy from `new`.
///
/// # Errors
/// The volume is of another kind, or too few hosts have room for a leg.
pub fn add_legs(
    old: &Vg,
    new: &NewVolume,
    count: usize,
    places: Places<'_>,
    mut ids: impl Iterator<Item = Id>,
) -> Result<Vg, Refusal> {
    let mut vg = old.clone();
    let lv = find(old, &new.name)?;
    check_plain(old, lv)?;
    let extents = lv.extents();
    let bitmap = bitmap_extents(old);
    let mut part = |name: &String, extents| {
        let id = ids.next().ok_or_else(|| Refusal::unfit(old, &lv.name, "has too many legs"))?;
        Ok::<_, Refusal>(NewVolume { id, extents, ..new.part(name.clone()) })
    };
    let unused = |vg: &Vg| {
        let mut all = (0..).map(|number| names_of_leg(&lv.name, number));
        all.find(|names| names.iter().all(|name| vg.lv(name).is_none())).unwrap_or_default()
    };
    let template = Mirrored::of(old, lv).unwrap_or_else(|| Mirrored {
        kind: Kind::Raid1,
        region_size: region_size(old, Kind::Raid1, extents),
        max_rate: 0,
        legs: Vec::new(),
        log: None,
    });

    let mut legs = names(&template);
    if legs.is_empty() {
        let [meta, image] = unused(&vg);
        let within = space_near(old, lv, places, bitmap)
            .ok_or_else(|| Refusal::unfit(old, &lv.name, "needs a free extent on its host, for the bitmap"))?;
        let mut first = part(&image, extents)?.into_lv(lv.segments.clone());
        first.status.set(LV_STATUS, "VISIBLE", false);
        first.allocation_policy = None;
        vg = create_hidden(vg, part(&meta, bitmap)?, &within)?;
        vg.lvs.push(first);
        legs.push([meta, image]);
        vg = with_legs(vg, &lv.name, &template, &legs)?;
    }

    let wanted = legs.len() + count;
    while legs.len() < wanted {
        let needed = extents + bitmap;
        let [meta, image] = unused(&vg);
        let others: Vec<_> = legs.iter().filter_map(|[_, image]| vg.lv(image)).collect();
        let within = places.for_copy(&vg, &others, needed);
        let within = within.ok_or_else(|| Refusal::NoRoomForLeg { lv: lv.name.clone(), legs: wanted, needed })?;
        vg = create_hidden(vg, part(&meta, bitmap)?, &within)?;
        vg = create_hidden(vg, part(&image, extents)?, &within)?;
        legs.push([meta, image]);
    }
    with_legs(vg, &lv.name, &template, &legs)
}

/// Finds space for `needed` extents: on the volume's own disks if possible, otherwise on the hosts of these disks.
fn space_near(vg: &Vg, lv: &Lv, places: Places<'_>, needed: u64) -> Option<Vec<Run>> {
    let own = disks(vg, lv);
    let on_disks = allocatable(vg).into_iter().filter(|run| own.contains(&run.pv)).collect();
    let is_near = |run: &&Run| own.iter().any(|pv| places.hosts[*pv] == places.hosts[run.pv]);
    let on_hosts = places.within.iter().filter(is_near).copied().collect();
    [on_disks, on_hosts].into_iter().find(|runs: &Vec<Run>| total(&free(vg, runs)) >= needed)
}

/// Removes the legs with these `images` from a `raid1` volume. With one leg left, the volume becomes linear. The
/// removed parts become plain volumes, because the kernel writes to them until it has a new table. Also returns their
/// names, each leg's data before its metadata. As with LVM2, the names end with `_extracted`.
///
/// # Errors
/// The volume is of another kind, or no leg would be left.
pub fn take_legs(old: &Vg, name: &str, images: &[Id]) -> Result<(Vg, Vec<String>), Refusal> {
    let lv = find(old, name)?;
    check_plain(old, lv)?;
    let mut vg = old.clone();
    let template = mirrored(old, name)?;
    let leaves = |[_, image]: &[String; 2]| old.lv(image).is_some_and(|image| images.contains(&image.id));
    let (leaving, staying): (Names, Names) = names(&template).into_iter().partition(leaves);
    let mut parts: Vec<_> = leaving.into_iter().flat_map(|[meta, image]| [image, meta]).collect();
    match &staying[..] {
        [] => return Err(Refusal::unfit(old, name, "would have no leg left")),
        [[meta, image]] => {
            find_mut(&mut vg, name)?.segments.clone_from(&find(old, image)?.segments);
            vg.lvs.retain(|lv| lv.name != *image);
            parts.push(meta.clone());
        }
        _ => vg = with_legs(vg, name, &template, &staying)?,
    }
    for part in &mut parts {
        find_mut(&mut vg, part)?.status.set(LV_STATUS, "VISIBLE", true);
        vg = rename_volume(vg, part, &format!("{part}_extracted"))?;
        *part += "_extracted";
    }
    // LVM2 lists hidden volumes last.
    vg.lvs.sort_by_key(|lv| !lv.status.has("VISIBLE"));
    Ok((vg, parts))
}

/// Renames the legs of a volume to match their positions, as LVM2 expects. Does nothing to a linear volume.
///
/// # Errors
/// Another volume has one of the names.
pub fn renumber_legs(mut vg: Vg, name: &str) -> Result<Vg, Refusal> {
    let legs = Mirrored::of(&vg, find(&vg, name)?).as_ref().map(names).unwrap_or_default();
    for (number, parts) in legs.iter().enumerate() {
        for (old, new) in parts.iter().zip(names_of_leg(name, number)).filter(|(old, new)| *old != new) {
            vg = rename_volume(vg, old, &new)?;
        }
    }
    Ok(vg)
}

/// Limits the resyncs of a `raid1` volume to `rate` KiB a second. 0 is md's default.
///
/// # Errors
/// The volume is of another kind.
pub fn set_max_rate(old: &Vg, name: &str, rate: u64) -> Result<Vg, Refusal> {
    let template = Mirrored::of(old, find(old, name)?).filter(|mirrored| mirrored.kind == Kind::Raid1);
    let template = template.ok_or_else(|| Refusal::unfit(old, name, "is not of type raid1"))?;
    with_legs(old.clone(), name, &Mirrored { max_rate: rate, ..template.clone() }, &names(&template))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirror::tests::{RAID1, create, group, layout};
    use crate::{create_volume, remove_volumes};

    fn ids(first: u8) -> impl Iterator<Item = Id> {
        (first..).map(|number| Id::from_random([number; 32]))
    }

    fn new(extents: u64) -> NewVolume {
        crate::samples::new_volume("m", 19, extents)
    }

    fn add(vg: &Vg, hosts: &[String], count: usize, first_id: u8) -> Result<Vg, Refusal> {
        add_legs(vg, &new(0), count, Places { within: &allocatable(vg), hosts }, ids(first_id))
    }

    fn take(vg: &Vg, image: &str) -> Vg {
        let (taken, parts) = take_legs(vg, "m", &[vg.lv(image).unwrap().id]).unwrap();
        taken.check().unwrap();
        assert_eq!(taken.used().len(), vg.used().len(), "no extent is free yet");
        renumber_legs(remove_volumes(taken, &parts).unwrap(), "m").unwrap()
    }

    #[test]
    fn a_linear_volume_becomes_a_mirror_in_its_place_and_linear_again() {
        let (vg, hosts) = group("aabc");
        let linear = create_volume(vg.clone(), new(4), &allocatable(&vg)).unwrap();
        let two = add(&linear, &hosts, 1, 30).unwrap();
        assert_eq!(layout(&two), "0 0 2 2");
        assert_eq!(two.lv("m_rimage_0").unwrap().segments, linear.lv("m").unwrap().segments);
        assert_eq!(take(&two, "m_rimage_1"), linear);
        assert_eq!(layout(&add(&two, &hosts, 1, 40).unwrap()), "0 0 2 2 3 3");
    }

    #[test]
    fn the_legs_that_stay_keep_their_extents_and_get_the_first_numbers() {
        let (vg, hosts) = group("abc");
        let three = add(&create(&vg, &hosts, RAID1, 4).unwrap(), &hosts, 1, 40).unwrap();
        let two = take(&three, "m_rimage_0");
        assert_eq!(layout(&two), "1 1 2 2");
        assert_eq!(two.lv("m_rimage_0").unwrap().id, three.lv("m_rimage_1").unwrap().id);
        assert!(add(&three, &hosts, 1, 50).is_err(), "each disk has a leg");
    }

    #[test]
    fn a_new_leg_goes_to_the_host_with_most_room() {
        let (vg, hosts) = group("abcc");
        let linear = create_volume(vg.clone(), new(4), &allocatable(&vg)).unwrap();
        assert_eq!(layout(&add(&linear, &hosts, 1, 30).unwrap()), "0 0 2 2");
    }

    #[test]
    fn a_limit_of_the_resync_is_set_and_taken_back() {
        let (vg, hosts) = group("abc");
        let vg = create(&vg, &hosts, RAID1, 4).unwrap();
        let limited = add(&set_max_rate(&vg, "m", 1024).unwrap(), &hosts, 1, 40).unwrap();
        assert_eq!(mirrored(&limited, "m").unwrap().max_rate, 1024);
        assert_eq!(set_max_rate(&take(&limited, "m_rimage_2"), "m", 0).unwrap(), vg);
    }
}

//! Creates, resizes and repairs mirrored volumes, and chooses the disks for their legs. Each leg lies on the disks of
//! one host, and different legs on different hosts if possible, so that a volume survives the loss of a host.

use std::cmp::Reverse;

use lvm2_format::mirrored::{Kind, Leg, Mirrored};
use lvm2_format::{Id, Lv, Segment, Vg};

use crate::keys::{create_hidden, find, find_mut};
use crate::moves::Move;
use crate::policy::{Alloc, Policy};
use crate::refusal::Refusal;
use crate::resize::{check_kind, resize_linear};
use crate::space::{Run, free, total};
use crate::volume::{NewVolume, check_room};

/// LVM2's default size of a mirror region, in sectors.
const DEFAULT_REGION: u64 = 4096;
/// A clustered `raid1` volume gets about this many regions, of at most mdadm's 64 MiB. A write to a clean region first
/// waits for a durable write to each leg's bitmap, over the network. Fewer regions stay dirty, but take longer to resync.
const FEW_REGIONS: u64 = 1024;
const LARGE_REGION: u64 = 131_072;
/// The bitmap of `raid1` has at most this many regions (Linux, `drivers/md/dm-raid.c`, `validate_region_size`).
const MOST_REGIONS: u64 = 1 << 21;
/// The size in sectors of the largest `raid1` bitmap with the superblocks before it. A `mirror` log gets the same size.
const BITMAP_SECTORS: u64 = MOST_REGIONS / 8 / 512 + 16;

/// How a new volume is mirrored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mirroring {
    pub kind: Kind,
    pub legs: usize,
    /// Whether type `mirror` gets a log on disk.
    pub has_log: bool,
}

/// The extents that a change may use, and the host of each physical volume of the group.
#[derive(Debug, Clone, Copy)]
pub struct Places<'a> {
    /// The runs of extents that may be used, if they are free.
    pub within: &'a [Run],
    /// The host of each physical volume, by its index in the group.
    pub hosts: &'a [String],
}

impl Places<'_> {
    /// Groups the runs of extents by host. If there are fewer than `wanted` hosts, groups them by disk.
    pub(crate) fn apart(self, wanted: usize) -> Vec<Vec<Run>> {
        let split = |is_same: &dyn Fn(usize, usize) -> bool| {
            let mut sets: Vec<Vec<Run>> = Vec::new();
            for run in self.within {
                match sets.iter_mut().find(|set| is_same(set[0].pv, run.pv)) {
                    Some(set) => set.push(*run),
                    None => sets.push(vec![*run]),
                }
            }
            sets
        };
        let hosts = split(&|a, b| self.hosts[a] == self.hosts[b]);
        if hosts.len() >= wanted { hosts } else { split(&|a, b| a == b) }
    }

    /// The extent runs on hosts that store none of the volumes `others`. If there are none, the runs on other disks.
    fn away_from<'a>(self, vg: &Vg, others: impl Iterator<Item = &'a Lv>) -> Vec<Run> {
        let taken: Vec<_> = others.flat_map(|lv| disks(vg, lv)).collect();
        let without = |is_same: &dyn Fn(usize, usize) -> bool| -> Vec<Run> {
            self.within.iter().filter(|run| !taken.iter().any(|pv| is_same(*pv, run.pv))).copied().collect()
        };
        let elsewhere = without(&|a, b| self.hosts[a] == self.hosts[b]);
        if elsewhere.is_empty() { without(&|a, b| a == b) } else { elsewhere }
    }

    /// Chooses the host for another copy of the volumes `others`: the one with most free extents, if it has `needed`.
    /// Returns the runs to use there. A copy that is being moved counts as being on its destination too.
    pub(crate) fn for_copy(self, vg: &Vg, others: &[&Lv], needed: u64) -> Option<Vec<Run>> {
        let is_other = |lv: &Lv| others.iter().any(|other| other.id == lv.id);
        let reserves = Move::all(vg).filter(|pvmove| pvmove.volume.is_some_and(is_other)).map(|pvmove| pvmove.reserve);
        let away = self.away_from(vg, others.iter().copied().chain(reserves));
        let runs_by_host = Places { within: &away, ..self }.apart(1);
        let hosts = runs_by_host.into_iter().map(|runs| (total(&free(vg, &runs)), runs));
        // Of hosts with equally much room, the first one wins.
        let (_, runs) = hosts.rev().filter(|(room, _)| *room >= needed).max_by_key(|(room, _)| *room)?;
        Some(one_disk(vg, &runs, needed).unwrap_or(runs))
    }
}

/// In a clustered group, the runs of the emptiest disk that has `needed` free extents. A copy on two disks fails with
/// either. A disk that has them in one piece comes first, because the policy `contiguous` needs that.
pub(crate) fn one_disk(vg: &Vg, runs: &[Run], needed: u64) -> Option<Vec<Run>> {
    if !vg.is_clustered() {
        return None;
    }
    let unused = free(vg, runs);
    let lengths = |pv: usize| unused.iter().filter(move |run| run.pv == pv).map(|run| u64::from(run.count));
    let room = |pv: usize| lengths(pv).sum::<u64>();
    let has_one_piece = |pv: usize| lengths(pv).any(|count| count >= needed);
    let disks = unused.chunk_by(|a, b| a.pv == b.pv).map(|runs| runs[0].pv);
    let best = disks.filter(|pv| room(*pv) >= needed).min_by_key(|pv| Reverse((has_one_piece(*pv), room(*pv))))?;
    Some(runs.iter().filter(|run| run.pv == best).copied().collect())
}

/// Keeps the `legs` best of the hosts or disks in `sets`, in their order, each narrowed to one disk if that has room.
/// No host gets a second set while another has none.
fn emptiest(vg: &Vg, sets: &[Vec<Run>], hosts: &[String], legs: usize, needed: u64) -> Vec<Vec<Run>> {
    let room = |at: usize| total(&free(vg, &sets[at]));
    let mut chosen: Vec<usize> = Vec::new();
    for _ in 0..legs {
        let rank = |at: &usize| {
            let legs_on_same_host =
                chosen.iter().filter(|other| hosts[sets[**other][0].pv] == hosts[sets[*at][0].pv]).count();
            (legs_on_same_host, one_disk(vg, &sets[*at], needed).is_none(), Reverse(room(*at)))
        };
        let best = (0..sets.len()).filter(|at| !chosen.contains(at) && room(*at) >= needed).min_by_key(rank);
        chosen.extend(best);
    }
    chosen.sort_unstable();
    chosen.into_iter().map(|at| one_disk(vg, &sets[at], needed).unwrap_or_else(|| sets[at].clone())).collect()
}

/// The indexes of the physical volumes that a linear volume lies on.
#[must_use]
pub fn disks(vg: &Vg, lv: &Lv) -> Vec<usize> {
    let areas = lv.segments.iter().flat_map(Segment::areas);
    areas.filter_map(|area| vg.pvs.iter().position(|pv| pv.key == area.on)).collect()
}

pub(crate) fn bitmap_extents(vg: &Vg) -> u64 {
    BITMAP_SECTORS.div_ceil(vg.extent_size)
}

/// The extents that one leg needs, with its bitmap, if the volume is `extents` long.
fn leg_extents(vg: &Vg, kind: Kind, extents: u64) -> u64 {
    extents.saturating_add(if kind == Kind::Raid1 { bitmap_extents(vg) } else { 0 })
}

/// The length in extents of the longest mirrored volume that fits into `places`.
#[must_use]
pub fn longest_mirror(vg: &Vg, how: Mirroring, places: Places<'_>) -> u64 {
    let mut room: Vec<_> = places.apart(how.legs).iter().map(|runs| total(&free(vg, runs))).collect();
    room.sort_unstable_by(|a, b| b.cmp(a));
    // A leg shares its host with its bitmap, or with the log if no further host is there.
    let shares = how.kind == Kind::Raid1 || (how.has_log && room.len() == how.legs);
    let overhead = if shares { bitmap_extents(vg) } else { 0 };
    room.get(how.legs - 1).map_or(0, |room| room.saturating_sub(overhead))
}

/// Creates a mirrored volume. `ids` gives the ids of its parts.
///
/// # Errors
/// The name is taken, the group has its maximum of volumes, or too few hosts or disks have room for a leg.
pub fn create_mirror(
    mut vg: Vg,
    new: NewVolume,
    how: Mirroring,
    places: Places<'_>,
    mut ids: impl Iterator<Item = Id>,
) -> Result<Vg, Refusal> {
    check_room(&vg, &new.name)?;
    let count = u32::try_from(new.extents).map_err(|_| Refusal::TooLong(new.extents))?;
    let bitmap = bitmap_extents(&vg);
    let needed = leg_extents(&vg, how.kind, new.extents);
    let mut add = |vg: Vg, name: &str, extents, within: &[Run]| {
        let id = ids.next().ok_or_else(|| Refusal::unfit(&vg, &new.name, "has too many legs"))?;
        create_hidden(vg, NewVolume { id, extents, ..new.part(name.to_owned()) }, within)
    };
    let mut sets = places.apart(how.legs);
    let anywhere = new.alloc.policy_for(&vg, None) == Policy::Anywhere;
    let may_share_disks = anywhere && sets.len() < how.legs;
    // A local group is filled from its first disk, as by LVM2. So is one whose disks are ordered by their tags.
    if vg.is_clustered() && new.alloc.tags.is_empty() {
        sets = emptiest(&vg, &sets, places.hosts, how.legs, needed);
    }

    let mut names = Vec::new();
    let mut used = Vec::new();
    let host = |runs: &[Run]| &places.hosts[runs[0].pv];
    for index in 0..how.legs {
        let with_room = (0..sets.len()).filter(|at| total(&free(&vg, &sets[*at])) >= needed);
        let within = match with_room.min_by_key(|at| used.iter().filter(|used| **used == host(&sets[*at])).count()) {
            Some(at) => {
                used.push(host(&sets[at]));
                sets.remove(at)
            }
            None if may_share_disks => places.within.to_vec(),
            None => return Err(Refusal::NoRoomForLeg { lv: new.name.clone(), legs: how.legs, needed }),
        };
        let name = |part| format!("{}_{part}_{index}", new.name);
        let (image, meta) =
            if how.kind == Kind::Raid1 { (name("rimage"), Some(name("rmeta"))) } else { (name("mimage"), None) };
        if let Some(meta) = &meta {
            vg = add(vg, meta, bitmap, &within)?;
        }
        vg = add(vg, &image, new.extents, &within)?;
        names.push((image, meta));
    }

    let log = format!("{}_mlog", new.name);
    if how.has_log {
        let own = places.away_from(&vg, names.iter().filter_map(|(image, _)| vg.lv(image)));
        let within = if total(&free(&vg, &own)) >= bitmap {
            own
        } else if anywhere {
            places.within.to_vec()
        } else {
            return Err(Refusal::NoRoomForLog(new.name));
        };
        vg = add(vg, &log, bitmap, &within)?;
    }

    let leg = |(image, meta): &(String, Option<String>)| {
        Ok(Leg { image: find(&vg, image)?, meta: meta.as_ref().and_then(|meta| vg.lv(meta)) })
    };
    let legs = names.iter().map(leg).collect::<Result<_, Refusal>>()?;
    let region_size = region_size(&vg, how.kind, new.extents);
    let log = if how.has_log { vg.lv(&log) } else { None };
    let segment = Mirrored { kind: how.kind, region_size, max_rate: 0, legs, log }.segment(count);
    vg.insert_lv(new.into_lv(vec![segment]));
    Ok(vg)
}

/// Chooses a region size in sectors. It suits the extent size, and lets a volume of `extents` grow to twice its size.
pub(crate) fn region_size(vg: &Vg, kind: Kind, extents: u64) -> u64 {
    let one_of = |regions: u64| (extents.saturating_mul(vg.extent_size) / regions).next_power_of_two();
    let usual = DEFAULT_REGION.min(1 << vg.extent_size.trailing_zeros()).max(one_of(MOST_REGIONS / 2));
    if vg.is_clustered() && kind == Kind::Raid1 { usual.max(one_of(FEW_REGIONS).min(LARGE_REGION)) } else { usual }
}

pub(crate) fn mirrored<'a>(vg: &'a Vg, name: &str) -> Result<Mirrored<'a>, Refusal> {
    Mirrored::of(vg, find(vg, name)?).ok_or_else(|| Refusal::unfit(vg, name, "is not mirrored"))
}

/// Resizes each leg to `extents`. A leg grows only on the hosts that it already uses, and never on another leg's disk.
///
/// # Errors
/// The volume is not mirrored, its bitmap is too small, or a host has too few free extents.
pub fn resize_mirror(old: &Vg, name: &str, extents: u64, places: Places<'_>, alloc: &Alloc) -> Result<Vg, Refusal> {
    let mut vg = old.clone();
    let mirrored = mirrored(old, name)?;
    check_kind(old, find(old, name)?, extents)?;
    let room = |part: &Lv| old.sectors(part).saturating_sub(16).saturating_mul(512 * 8);
    let bitmaps = mirrored.legs.iter().filter_map(|leg| leg.meta).chain(mirrored.log);
    let regions = extents.saturating_mul(old.extent_size) / mirrored.region_size.max(1);
    if regions > bitmaps.map(room).fold(MOST_REGIONS, u64::min) {
        return Err(Refusal::unfit(old, name, "has a bitmap that is too small for this size"));
    }
    if regions == 0 && mirrored.kind == Kind::Raid1 {
        return Err(Refusal::unfit(old, name, "cannot be smaller than its region size"));
    }
    for leg in &mirrored.legs {
        let own = disks(old, leg.image);
        let grown = mirrored.legs.iter().filter_map(|other| vg.lv(&other.image.name));
        let taken: Vec<_> = grown.flat_map(|other| disks(&vg, other)).collect();
        let fits = |run: &&Run| {
            let is_on_own_host = own.iter().any(|pv| places.hosts[*pv] == places.hosts[run.pv]);
            own.contains(&run.pv) || (is_on_own_host && !taken.contains(&run.pv))
        };
        let within: Vec<_> = places.within.iter().filter(fits).copied().collect();
        vg = resize_linear(vg, &leg.image.name, extents, &within, alloc)?;
    }
    find_mut(&mut vg, name)?.segments[0].count = u32::try_from(extents).map_err(|_| Refusal::TooLong(extents))?;
    Ok(vg)
}

/// Gives new extents to each leg and log that has a part on one of the physical volumes `lost`. Also returns the names
/// of the moved parts, which have no data yet.
///
/// # Errors
/// The volume is not mirrored, all its legs are lost, or there is no room away from the other legs.
pub fn repair_mirror(
    old: &Vg,
    name: &str,
    lost: &[usize],
    places: Places<'_>,
    alloc: &Alloc,
) -> Result<(Vg, Vec<String>), Refusal> {
    let mut vg = old.clone();
    let mirrored = mirrored(old, name)?;
    let is_lost = |part: &Lv| disks(old, part).iter().any(|pv| lost.contains(pv));
    let (gone, whole): (Vec<Leg<'_>>, Vec<_>) = mirrored.legs.iter().partition(|leg| leg.parts().any(is_lost));
    if whole.is_empty() {
        return Err(Refusal::unfit(old, name, "has no leg left"));
    }
    let within: Vec<_> = places.within.iter().filter(|run| !lost.contains(&run.pv)).copied().collect();
    let places = Places { within: &within, ..places };
    let mut images: Vec<_> = whole.iter().map(|leg| leg.image.clone()).collect();
    let mut moved = Vec::new();
    let mut relocate = |mut vg: Vg, part: &Lv, within: &[Run]| {
        find_mut(&mut vg, &part.name)?.segments.clear();
        moved.push(part.name.clone());
        resize_linear(vg, &part.name, part.extents(), within, alloc)
    };
    for leg in gone {
        let needed = leg.parts().map(Lv::extents).sum();
        let Some(runs) = places.for_copy(&vg, &images.iter().collect::<Vec<_>>(), needed) else {
            return Err(Refusal::NoRoomForLeg { lv: name.to_owned(), legs: mirrored.legs.len(), needed });
        };
        for part in leg.parts() {
            vg = relocate(vg, part, &runs)?;
        }
        images.push(find(&vg, &leg.image.name)?.clone());
    }
    if let Some(log) = mirrored.log.filter(|log| is_lost(log)) {
        let own = places.away_from(&vg, images.iter());
        let runs = if total(&free(&vg, &own)) >= log.extents() { own } else { within.clone() };
        vg = relocate(vg, log, &runs)?;
    }
    Ok((vg, moved))
}

/// Gives a linear volume new, empty extents. The volumes `others` are the other copies of its data.
///
/// # Errors
/// The volume is not linear, or all hosts with enough free space already store one of the other copies.
pub fn repair_copy(old: &Vg, name: &str, others: &[&Lv], places: Places<'_>, alloc: &Alloc) -> Result<Vg, Refusal> {
    let mut vg = old.clone();
    let lv = find(old, name)?;
    crate::legs::check_plain(old, lv)?;
    let needed = lv.extents();
    let runs = places.for_copy(old, others, needed);
    let runs = runs.ok_or_else(|| Refusal::NoRoomForLeg { lv: name.to_owned(), legs: others.len() + 1, needed })?;
    find_mut(&mut vg, name)?.segments.clear();
    resize_linear(vg, name, needed, &runs, alloc)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::allocatable;
    use crate::samples::{empty_group, new_volume};

    const TWO: Mirroring = Mirroring { kind: Kind::Raid1, legs: 2, has_log: false };
    pub const RAID1: (Mirroring, Policy) = (TWO, Policy::Normal);
    const MIRROR: (Mirroring, Policy) = (Mirroring { kind: Kind::Mirror, has_log: true, ..TWO }, Policy::Normal);

    /// A group with an empty disk of 15 extents on each of these hosts.
    pub fn group(hosts: &str) -> (Vg, Vec<String>) {
        (empty_group(hosts.len()), hosts.chars().map(String::from).collect())
    }

    pub fn create(vg: &Vg, hosts: &[String], (how, policy): (Mirroring, Policy), extents: u64) -> Result<Vg, Refusal> {
        let ids = (21..).map(|number| Id::from_random([number; 32]));
        let alloc = Alloc { policy: Some(policy), ..Alloc::default() };
        let new = NewVolume { alloc, ..new_volume("m", 20, extents) };
        create_mirror(vg.clone(), new, how, Places { within: &allocatable(vg), hosts }, ids)
    }

    /// The disks of each part.
    pub fn layout(vg: &Vg) -> String {
        vg.check().unwrap();
        let of = |part| disks(vg, part).iter().map(usize::to_string).collect::<String>();
        mirrored(vg, "m").unwrap().parts().map(of).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn no_two_legs_are_on_one_host_if_there_is_another() {
        let anywhere = (MIRROR.0, Policy::Anywhere);
        for (hosts, how, extents, wanted) in [
            ("aab", RAID1, 4, Ok("0 0 2 2")),
            ("aa", RAID1, 4, Ok("0 0 1 1")),
            ("aaab", (Mirroring { legs: 3, ..TWO }, Policy::Normal), 4, Ok("0 0 3 3 1 1")),
            ("aaabb", (Mirroring { legs: 4, ..TWO }, Policy::Normal), 4, Ok("0 0 3 3 1 1 4 4")),
            ("aab", RAID1, 15, Err("needs 2 hosts")),
            ("aab", anywhere, 16, Err("needs 2 hosts")),
            ("aabc", MIRROR, 4, Ok("0 2 3")),
            ("aab", MIRROR, 4, Ok("0 2 1")),
            ("ab", MIRROR, 4, Err("--alloc anywhere")),
            ("ab", anywhere, 4, Ok("0 1 0")),
            ("a", anywhere, 4, Ok("0 0 0")),
            ("a", RAID1, 4, Err("needs 2 hosts")),
        ] {
            let (vg, names) = group(hosts);
            match (create(&vg, &names, how, extents), wanted) {
                (Ok(vg), Ok(wanted)) => assert_eq!(layout(&vg), wanted, "{hosts}"),
                (Err(why), Err(wanted)) => assert!(why.to_string().contains(wanted), "{why}"),
                (made, _) => panic!("{hosts}: {:?}", made.map(|vg| layout(&vg))),
            }
        }
    }

    fn clustered(hosts: &str) -> (Vg, Vec<String>) {
        let (mut vg, hosts) = group(hosts);
        vg.status.set(lvm2_format::vg::VG_STATUS, "CLUSTERED", true);
        (vg, hosts)
    }

    #[test]
    fn clustered_volumes_spread_over_hosts_and_disks() {
        for ((mut vg, hosts), wanted) in
            [(clustered("aabbcc"), ["0 0 2 2", "1 1 4 4", "3 3 5 5"]), (group("aabbcc"), ["0 0 2 2"; 3])]
        {
            for (number, wanted) in (1..).zip(wanted) {
                let new = new_volume("m", 10 * number, 3);
                let within = allocatable(&vg);
                let ids = (10 * number + 1..).map(|number| Id::from_random([number; 32]));
                vg = create_mirror(vg, new, TWO, Places { within: &within, hosts: &hosts }, ids).unwrap();
                assert_eq!(layout(&vg), wanted);
                vg = crate::rename_volume(vg, "m", &format!("v{number}")).unwrap();
            }
        }
    }

    #[test]
    fn a_clustered_leg_lies_on_one_disk_if_one_has_room() {
        let (mut vg, hosts) = clustered("aabcc");
        vg.pvs[0].pe_count = 4;
        vg.pvs[3].pe_count = 4;
        let within = allocatable(&vg);
        let places = Places { within: &within, hosts: &hosts };
        let made = create(&vg, &hosts, RAID1, 10).unwrap();
        assert_eq!(layout(&made), "1 1 4 4");
        assert_eq!(layout(&create(&vg, &hosts, RAID1, 16).unwrap()), "0 01 3 34", "no disk has room");
        let named = Places { within: &within[..3], ..places };
        let ids = (21..).map(|number| Id::from_random([number; 32]));
        let made = create_mirror(vg, new_volume("m", 20, 10), TWO, named, ids).unwrap();
        assert_eq!(layout(&repair_mirror(&made, "m", &[2], places, &Alloc::default()).unwrap().0), "1 1 4 4");
    }

    #[test]
    fn only_a_large_clustered_raid1_has_large_regions() {
        let (mut vg, hosts) = group("ab");
        vg.extent_size = 8192;
        let mib = |vg: &Vg, kind| [1, 10, 64, 4096].map(|gib| region_size(vg, kind, gib * 256) / 2048);
        assert_eq!(mib(&vg, Kind::Raid1), [2, 2, 2, 4]);
        vg.status.set(lvm2_format::vg::VG_STATUS, "CLUSTERED", true);
        assert_eq!((mib(&vg, Kind::Raid1), mib(&vg, Kind::Mirror)), ([2, 16, 64, 64], [2, 2, 2, 4]));

        vg.pvs.iter_mut().for_each(|pv| pv.pe_count = 20_000);
        let vg = create(&vg, &hosts, RAID1, 16384).unwrap();
        let places = Places { within: &allocatable(&vg), hosts: &hosts };
        let reduce = |extents| resize_mirror(&vg, "m", extents, places, &Alloc::default());
        assert!(reduce(16).is_ok());
        assert!(reduce(15).unwrap_err().to_string().contains("region size"), "the kernel would refuse its table");
    }

    #[test]
    fn the_longest_volume_fits() {
        for (hosts, how) in [("aab", RAID1), ("abc", MIRROR), ("ab", (MIRROR.0, Policy::Anywhere))] {
            let (vg, hosts) = group(hosts);
            let longest = longest_mirror(&vg, how.0, Places { within: &allocatable(&vg), hosts: &hosts });
            assert!(create(&vg, &hosts, how, longest).is_ok() && create(&vg, &hosts, how, longest + 1).is_err());
        }
    }

    #[test]
    fn a_leg_grows_on_its_own_host_and_is_replaced_on_a_third() {
        let (vg, hosts) = group("ababc");
        let places = Places { within: &allocatable(&vg), hosts: &hosts };
        let vg = create(&vg, &hosts, RAID1, 4).unwrap();
        assert_eq!(layout(&resize_mirror(&vg, "m", 20, places, &Alloc::default()).unwrap()), "0 02 1 13");
        assert!(resize_mirror(&vg, "m", 30, places, &Alloc::default()).is_err(), "the third host has room, but no leg");
        let (repaired, moved) = repair_mirror(&vg, "m", &[1, 3], places, &Alloc::default()).unwrap();
        assert_eq!((layout(&repaired), moved), ("0 0 4 4".into(), vec!["m_rmeta_1".into(), "m_rimage_1".into()]));
        assert!(repair_mirror(&vg, "m", &[0, 1], places, &Alloc::default()).is_err());
    }

    #[test]
    fn a_leg_keeps_to_one_disk_if_its_volume_says_so() {
        let (vg, hosts) = group("ababcc");
        let all = allocatable(&vg);
        let inherit = Alloc::default();
        let places = Places { within: &all, hosts: &hosts };
        for policy in [Policy::Cling, Policy::Contiguous] {
            assert!(create(&vg, &hosts, (TWO, policy), 16).is_err());
            let vg = create(&vg, &hosts, (TWO, policy), 10).unwrap();
            assert_eq!(layout(&resize_mirror(&vg, "m", 14, places, &inherit).unwrap()), "0 0 1 1");
            assert!(resize_mirror(&vg, "m", 15, places, &inherit).is_err());
            let halves = [4, 5].map(|pv| Run { pv, start: 0, count: 8 });
            let places = Places { within: &halves, hosts: &hosts };
            assert!(repair_mirror(&vg, "m", &[1], places, &inherit).is_err());
            let normal = Alloc { policy: Some(Policy::Normal), ..Alloc::default() };
            assert_eq!(layout(&repair_mirror(&vg, "m", &[1], places, &normal).unwrap().0), "0 0 4 45");
        }
    }
}

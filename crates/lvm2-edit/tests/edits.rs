//! After any series of changes the group can still be read, and a change that is undone leaves the group as it was.

use lvm2_edit::{
    Alloc, Disk, NewVolume, Policy, Run, Shape, VolumeProperty, add_pv, allocatable, changed_volumes, create_volume,
    free, move_disks, remove_pv, remove_volumes, resize_volume, set_volume,
};
use lvm2_format::{Id, Label, Region, Vg};
use proptest::prelude::*;
use proptest::sample::Index;

const EXTENT: u64 = 4 << 20;

#[derive(Debug, Clone, Copy)]
enum Step {
    Create { extents: u64, contiguous: bool, part: Option<(Index, u32, u32)> },
    Stripe { count: u32, rows: u64 },
    SplitAndMerge(Index),
    Remove(Index),
    Resize(Index, u64),
    AddPv { extents: u64 },
    RemovePv(Index),
    ReadOnly(Index),
}

fn step() -> impl Strategy<Value = Step> {
    let part = prop::option::of((any::<Index>(), 0u32..20, 0u32..20));
    prop_oneof![
        4 => (1u64..12, any::<bool>(), part)
            .prop_map(|(extents, contiguous, part)| Step::Create { extents, contiguous, part }),
        2 => (2u32..4, 1u64..6).prop_map(|(count, rows)| Step::Stripe { count, rows }),
        1 => any::<Index>().prop_map(Step::SplitAndMerge),
        2 => any::<Index>().prop_map(Step::Remove),
        3 => (any::<Index>(), 1u64..20).prop_map(|(lv, extents)| Step::Resize(lv, extents)),
        1 => (1u64..20).prop_map(|extents| Step::AddPv { extents }),
        1 => any::<Index>().prop_map(Step::RemovePv),
        1 => any::<Index>().prop_map(Step::ReadOnly),
    ]
}

/// A different id for each number below 62.
fn id(number: u8) -> Id {
    Id::from_random([number; 32])
}

fn with_disk(vg: Vg, extents: u64, id: Id) -> Vg {
    let data = vec![Region { offset: 1 << 20, size: 0 }];
    let label = Label { sector: 1, id, device_size: 0, data, metadata: Vec::new(), extension: None };
    add_pv(vg, Disk { device: "/dev/x", size: (1 << 20) + extents * EXTENT, label: &label }).unwrap()
}

fn new_volume(number: u8, extents: u64, contiguous: bool) -> NewVolume {
    let name = format!("volume{number}");
    let alloc = Alloc { policy: contiguous.then_some(Policy::Contiguous), ..Alloc::default() };
    NewVolume { name, id: id(number), creation: (1, "host".into()), extents, alloc, tags: Vec::new() }
}

fn total(runs: &[Run]) -> u64 {
    runs.iter().map(|run| u64::from(run.count)).sum()
}

/// The group after a step. A refused step changes nothing.
fn apply(vg: &Vg, number: u8, step: Step) -> Vg {
    let any_lv = |index: Index| vg.lvs.get(index.index(vg.lvs.len().max(1))).map(|lv| lv.name.clone());
    let changed = match step {
        Step::Create { extents, contiguous, part } => {
            let part = part.map(|(pv, start, count)| vec![Run { pv: pv.index(vg.pvs.len()), start, count }]);
            // Extents that the physical volume does not have are not free.
            let part = part.filter(|part| part[0].end() <= vg.pvs[part[0].pv].pe_count);
            let within = part.unwrap_or_else(|| allocatable(vg));
            let created = create_volume(vg.clone(), new_volume(number, extents, contiguous), &within);
            if let Ok(with) = &created {
                let volume = with.lv(&format!("volume{number}")).unwrap();
                assert_eq!(volume.extents(), extents);
                assert!(!contiguous || volume.segments.len() == 1);
                assert_eq!(remove_volumes(with.clone(), std::slice::from_ref(&volume.name)).as_ref(), Ok(vg));
            }
            created.ok()
        }
        Step::Stripe { count, rows } => {
            let shape = Shape::Striped { count, size: 128 };
            let mut new = new_volume(number, rows * u64::from(count), false);
            new.alloc.shape = Some(shape);
            let fits = new.extents <= new.alloc.striped_room(vg, None, shape, &allocatable(vg));
            let created = create_volume(vg.clone(), new, &allocatable(vg)).ok();
            assert_eq!(created.is_some(), fits);
            created
        }
        Step::SplitAndMerge(pv) => {
            let empty = Vg { pvs: Vec::new(), lvs: Default::default(), ..vg.clone() };
            let ids = [pv.get(&vg.pvs).id];
            move_disks(vg.clone(), empty, &ids).ok().map(|(rest, part)| {
                rest.check().and(part.check()).unwrap();
                let (_, merged) = move_disks(part, rest, &ids).unwrap();
                assert!(changed_volumes(vg, &merged).is_empty());
                merged
            })
        }
        Step::Remove(lv) => any_lv(lv).map(|name| remove_volumes(vg.clone(), &[name]).unwrap()),
        Step::Resize(lv, extents) => any_lv(lv).and_then(|name| {
            let resize =
                |vg: &Vg, extents| resize_volume(vg.clone(), &name, extents, &allocatable(vg), &Alloc::default());
            let lv = vg.lv(&name).unwrap();
            let extents = Shape::at_end(vg, lv).round(vg, lv, extents);
            let resized = resize(vg, extents).ok()?;
            assert_eq!(resized.lv(&name).unwrap().extents(), extents);
            // The extents that the volume has both before and after the resize are in the same places.
            let common = extents.min(vg.lv(&name).unwrap().extents());
            assert_eq!(resize(&resized, common), resize(vg, common));
            Some(resized)
        }),
        Step::AddPv { extents } => {
            let with = with_disk(vg.clone(), extents, id(number));
            assert_eq!(remove_pv(with.clone(), id(number)).as_ref(), Ok(vg));
            Some(with)
        }
        Step::RemovePv(pv) => remove_pv(vg.clone(), vg.pvs[pv.index(vg.pvs.len())].id).ok(),
        Step::ReadOnly(lv) => {
            any_lv(lv).map(|name| set_volume(vg.clone(), &name, VolumeProperty::Writeable, false).unwrap())
        }
    };
    changed.unwrap_or_else(|| vg.clone())
}

proptest! {
    #[test]
    fn every_changed_group_is_valid_and_no_extent_is_used_twice_or_lost(steps in prop::collection::vec(step(), 1..50)) {
        let text = include_bytes!("../../../tests/golden/lvm/01-single.vgcfgbackup");
        let empty = Vg { pvs: Vec::new(), lvs: Default::default(), ..Vg::parse(text).unwrap() };
        let mut vg = with_disk(empty, 15, id(0));
        for (number, step) in (1..).zip(steps) {
            vg = apply(&vg, number, step);
            vg.check().unwrap();
            let mut used = vg.used();
            used.extend(free(&vg, &allocatable(&vg)).iter().map(|run| (run.pv, run.start, run.count)));
            used.sort_unstable();
            for pair in used.windows(2) {
                prop_assert!(pair[0].0 < pair[1].0 || pair[0].1 + pair[0].2 <= pair[1].1, "{pair:?}");
            }
            let in_volumes: u64 = vg.lvs.iter().map(|lv| lv.extents()).sum();
            prop_assert_eq!(in_volumes + total(&free(&vg, &allocatable(&vg))), vg.extent_count());
        }
    }
}

use super::*;
use crate::samples::{empty_group, new_volume};
use crate::{allocatable, create_volume, resize_volume};

fn new(name: &str, number: u8, extents: u64, policy: Option<Policy>) -> NewVolume {
    NewVolume { alloc: Alloc { policy, ..Alloc::default() }, ..new_volume(name, number, extents) }
}

fn whole(pv: usize) -> [Run; 1] {
    [Run { pv, start: 0, count: 15 }]
}

/// `count` disks of 15 extents. The volume `a` has 6 extents on the first, and its copy `b` has 6 on the second.
fn group(count: usize) -> Vg {
    let vg = create_volume(empty_group(count), new("a", 10, 6, None), &whole(0)).unwrap();
    create_volume(vg, new("b", 11, 6, None), &whole(1)).unwrap()
}

/// Begins a move of `a` or `b`. `hosts` has a letter for each disk.
fn begin(vg: &Vg, name: &str, from: &[Run], hosts: &str, policy: Option<Policy>) -> Result<Vg, Refusal> {
    let hosts: Vec<_> = hosts.chars().map(String::from).collect();
    let own = vg.lv(name).unwrap();
    let other = vg.lv(if name == "a" { "b" } else { "a" }).unwrap();
    let ids = (20..).skip(vg.lvs.len()).map(|number| Id::from_random([number; 32]));
    let leaving = Leaving { volumes: &[own], from, copies: &[other] };
    begin_move(vg.clone(), leaving, Places { within: &allocatable(vg), hosts: &hosts }, &new("", 0, 0, policy), ids)
}

fn layout(vg: &Vg, name: &str) -> Vec<(usize, u32, u32)> {
    vg.check().unwrap();
    runs(vg, vg.lv(name).unwrap()).unwrap().iter().map(|run| (run.pv, run.start, run.count)).collect()
}

#[test]
fn a_copy_gets_no_closer_to_the_other_one() {
    for (hosts, policy, wanted) in [
        ("xyyz", None, Some(3)),
        ("xyyx", None, Some(3)),
        ("xyyy", None, None),
        ("xyyy", Some(Policy::Anywhere), Some(0)),
        ("xxxx", None, Some(2)),
        ("xxxz", None, Some(3)),
    ] {
        let begun = begin(&group(4), "a", &whole(0), hosts, policy);
        assert_eq!(begun.ok().map(|vg| layout(&vg, "pvmove0")[0].0), wanted, "{hosts}");
    }
    let vg = begin(&group(3), "a", &whole(0), "xyz", None).unwrap();
    assert!(begin(&vg, "b", &whole(1), "xyz", None).is_err(), "both copies would end on the third host");
    assert!(begin(&vg, "a", &whole(0), "xyz", None).unwrap_err().to_string().contains("already"));
}

#[test]
fn a_volume_goes_to_the_rest_of_its_data_or_to_the_most_room() {
    let vg = create_volume(group(4), new("c", 12, 1, None), &whole(2)).unwrap();
    assert_eq!(layout(&begin(&vg, "a", &whole(0), "wxyz", None).unwrap(), "pvmove0"), [(3, 0, 6)]);
    let vg = resize_volume(vg, "a", 8, &whole(2), &Alloc::default()).unwrap();
    assert_eq!(layout(&begin(&vg, "a", &whole(0), "wxyz", None).unwrap(), "pvmove0"), [(2, 3, 6)]);
}

#[test]
fn each_step_changes_only_the_extents_that_were_copied() {
    let vg = begin(&group(3), "a", &[Run { pv: 0, start: 1, count: 4 }], "xyz", None).unwrap();
    let vg = advance_move(&vg, "pvmove0", 1).unwrap();
    assert_eq!(layout(&vg, "a"), [(0, 0, 1), (2, 0, 1), (0, 2, 4)]);
    let going = Move::all(&vg).next().unwrap();
    assert_eq!((going.left.clone(), going.total), (2..5, 4));
    assert_eq!(going.next(&vg, 2), [[Run { pv: 0, start: 2, count: 2 }], [Run { pv: 2, start: 1, count: 2 }]]);
    let done = advance_move(&vg, "pvmove0", 9).unwrap();
    assert_eq!((layout(&done, "a"), done.lvs.len()), (vec![(0, 0, 1), (2, 0, 4), (0, 5, 1)], 2));

    let shrunk = resize_volume(vg.clone(), "a", 4, &[], &Alloc::default()).unwrap();
    for void in [call_off_move(vg, "pvmove0").unwrap(), shrunk] {
        let after = advance_move(&void, "pvmove0", 3).unwrap();
        assert_eq!((layout(&after, "a"), after.lvs.len()), (layout(&void, "a"), 2));
    }
}

#[test]
fn a_tag_that_is_cut_or_wrong_moves_nothing() {
    let vg = begin(&group(3), "a", &whole(0), "xyz", None).unwrap();
    let tag = &vg.lv("pvmove0").unwrap().tags[0];
    let id = vg.lv("a").unwrap().id.compact();
    assert_eq!(*tag, format!("vg-tool.move.{id}.0-6"));
    let wrong = ["1-6", "0-7", "6-0", "0-4294967296"].map(|range| format!("{TAG}{id}.{range}"));
    for tag in (0..tag.len()).map(|end| tag[..end].to_owned()).chain(wrong) {
        let mut vg = vg.clone();
        find_mut(&mut vg, "pvmove0").unwrap().tags = vec![tag.clone()];
        assert!(Move::all(&vg).all(|going| going.volume.is_none()), "{tag}");
    }
}

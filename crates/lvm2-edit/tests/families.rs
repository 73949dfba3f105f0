//! Edits of snapshots and thin volumes, on a group that LVM2 has written.

use lvm2_edit::{
    Alloc, NewVolume, allocatable, create_snapshot, create_thin, longest_store, merge_thin, remove_volumes,
    rename_volume, resize_volume,
};
use lvm2_format::family::Message;
use lvm2_format::{Id, Vg};

fn group() -> Vg {
    Vg::parse(include_bytes!("../../../tests/golden/lvm/15-two-pv-all.text")).unwrap()
}

fn new(name: &str) -> NewVolume {
    let id = Id::from_random([7; 32]);
    let creation = (1, "h".into());
    NewVolume { name: name.into(), id, creation, extents: 1, alloc: Alloc::default(), tags: Vec::new() }
}

fn removed_with(name: &str) -> String {
    let old = group();
    let new = remove_volumes(group(), &[name.into()]).unwrap();
    old.lvs.iter().map(|lv| lv.name.as_str()).filter(|name| new.lv(name).is_none()).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_volume_is_removed_with_all_that_needs_it() {
    assert_eq!(removed_with("snap"), "snap snapshot0");
    assert_eq!(removed_with("org"), "org snap sna-p2 snapshot0 snapshot1");
    assert_eq!(removed_with("thin1"), "thin1");
    assert_eq!(removed_with("pool"), "pool thin1 thinsnap lvol0_pmspare pool_tmeta pool_tdata");
}

#[test]
fn each_change_of_a_pool_is_one_transaction_with_its_own_messages() {
    let vg = create_thin(group(), new("n"), "pool", Some("thin1")).unwrap();
    let vg = rename_volume(vg, "n", "m").unwrap();
    let pool = vg.lv("pool").unwrap();
    assert_eq!((pool.number("transaction_id"), pool.messages()), (Some(3), vec![Message::Create("m")]));
    let vg = remove_volumes(vg, &["thin1".into(), "m".into()]).unwrap();
    let pool = vg.lv("pool").unwrap();
    assert_eq!(
        (pool.number("transaction_id"), pool.messages()),
        (Some(4), vec![Message::Delete(1), Message::Delete(3)])
    );
    assert_eq!(vg.lv("thinsnap").unwrap().text("origin"), None);
}

#[test]
fn a_merged_thin_snapshot_leaves_its_blocks_to_the_origin() {
    let vg = merge_thin(group(), group().lv("thinsnap").unwrap()).unwrap();
    assert_eq!(vg.lv("thin1").unwrap().number("device_id"), Some(2));
    assert_eq!(vg.lv("pool").unwrap().messages(), [Message::Delete(1)]);
}

#[test]
fn a_new_name_reaches_the_parts_and_those_who_refer_to_them() {
    for name in ["org", "snap", "pool", "thin1", "mir", "r1"] {
        let old = group();
        let vg = rename_volume(group(), name, "other").unwrap();
        vg.check().unwrap();
        let size = |vg: &Vg, name| vg.with_dependents(vg.root(vg.lv(name).unwrap())).len();
        assert_eq!(size(&vg, "other"), size(&old, name), "{name}");
        assert_eq!(rename_volume(vg, "other", name), Ok(old));
    }
}

#[test]
fn a_snapshot_stays_on_the_disk_of_its_origin() {
    let mut within = allocatable(&group());
    within.reverse();
    let vg = create_snapshot(group(), "lin2", new("s"), 8, Id::from_random([8; 32]), &within).unwrap();
    assert_eq!(vg.lv("s").unwrap().segments[0].areas()[0].on, "pv0");
    // 8 MiB in chunks of 4 KiB need a little more than two extents.
    assert_eq!(longest_store(&vg, 16384, 8), 3);
}

#[test]
fn what_would_lose_data_inside_the_kernel_is_not_reduced() {
    for name in ["org", "pool", "pool_tdata"] {
        assert!(
            resize_volume(group(), name, 1, &[], &Alloc::default())
                .unwrap_err()
                .to_string()
                .ends_with("cannot be reduced.")
        );
    }
}

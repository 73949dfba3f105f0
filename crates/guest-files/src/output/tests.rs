use std::collections::HashSet;
use std::fmt::Debug;

use super::partx::Partition;
use super::xfs::{Extent, Geometry};
use super::*;

const GEOMETRY: Geometry = Geometry { block_size: 4096, blocks_per_group: 4096 };
const MODIFIED: &str = "Sat Jan  9 22:40:18 2027";

fn golden(name: &str) -> String {
    std::fs::read_to_string(format!("{}/../../tests/golden/guest-files/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn entries(list: &[(&str, u64)]) -> Vec<Entry> {
    list.iter().map(|(name, inode)| Entry { name: name.as_bytes().to_vec(), inode: *inode }).collect()
}

/// The whole file gives `expected`. Cut at any length, it gives the same or nothing.
fn assert_right_or_refused<T: PartialEq + Debug>(name: &str, expected: &T, parse: impl Fn(&str) -> Option<T>) {
    let text = golden(name);
    assert_eq!(parse(&text).as_ref(), Some(expected));
    for length in 0..text.len() {
        let parsed = parse(&text[..length]);
        assert!(parsed.as_ref().is_none_or(|parsed| parsed == expected), "{name} cut at {length}: {parsed:?}");
    }
}

/// For lists without an end mark: a cut loses items, but changes none.
fn assert_no_item_changes<T: PartialEq + Debug>(name: &str, expected: &[T], parse: impl Fn(&str) -> Vec<T>) {
    let text = golden(name);
    assert_eq!(parse(&text), expected);
    for length in 0..text.len() {
        let parsed = parse(&text[..length]);
        assert!(expected.starts_with(&parsed), "{name} cut at {length}: {parsed:?}");
    }
}

#[test]
fn an_inode_of_ext4_is_right_or_refused() {
    let file = Inode { number: 13, kind: InodeKind::Plain(Kind::File), size: 13893, modified: MODIFIED.into() };
    assert_right_or_refused("debugfs-stat", &file, debugfs::inode);
    assert_right_or_refused("debugfs-stat", &0x80000, debugfs::flags);

    let link = Inode { number: 14, kind: InodeKind::Link, size: 4, modified: MODIFIED.into() };
    assert_right_or_refused("debugfs-stat-link", &link, debugfs::inode);
    let target = |text: &str| debugfs::short_link_target(text.as_bytes(), 4).map(<[u8]>::to_vec);
    assert_right_or_refused("debugfs-stat-link", &b"file".to_vec(), target);
}

#[test]
fn a_directory_of_ext4_is_right_or_refused() {
    let expected = entries(&[(".", 12), ("..", 2), ("file", 13), ("link", 14), ("two\nlines", 15)]);
    assert_right_or_refused("debugfs-ls", &expected, |text| debugfs::entries(text.as_bytes()));
}

#[test]
fn a_file_of_xfs_is_right_or_refused() {
    let file = Inode { number: 132, kind: InodeKind::Plain(Kind::File), size: 73728, modified: MODIFIED.into() };
    assert_right_or_refused("xfs_db-inode", &file, |text| xfs::inode(132, text).ok());

    let extents = vec![
        Extent { offset: 0, length: 16384, on_device: 49152, is_unwritten: false },
        Extent { offset: 65536, length: 8192, on_device: 40960, is_unwritten: true },
    ];
    assert_right_or_refused("xfs_db-bmap", &extents, |text| xfs::extents(text, GEOMETRY).ok());
}

#[test]
fn a_cut_changes_no_name_in_a_directory_of_xfs() {
    let expected = entries(&[(".", 131), ("..", 128), ("file", 132), ("two\nlines", 133), ("link", 134)]);
    assert_no_item_changes("xfs_db-ls", &expected, |text| xfs::entries(text.as_bytes()).unwrap_or_default());
}

#[test]
fn the_log_of_xfs_names_the_new_file_and_its_directory() {
    let text = golden("xfs_logprint");
    let expected = HashSet::from([128, 135]);
    assert_eq!(xfs::logged_inodes(text.as_bytes()).unwrap(), expected);
    for length in 0..text.len() {
        let inodes = xfs::logged_inodes(&text.as_bytes()[..length]).unwrap_or_default();
        assert!(inodes.is_subset(&expected), "cut at {length}: {inodes:?}");
    }
}

#[test]
fn an_extended_partition_is_left_out() {
    let expected = [
        Partition { name: "msdos1".into(), start: 1 << 20, length: 1 << 20 },
        Partition { name: "msdos5".into(), start: 3 << 20, length: 2 << 20 },
    ];
    assert_no_item_changes("partx", &expected, partx::partitions);
}

#[test]
fn a_time_is_printed_as_grub_prints_it() {
    assert_eq!(compact_time(MODIFIED).unwrap(), "20270109224018");
}

use nines_sys::blk::Disk;

use super::*;
use nines_testkit::md_disk;

impl Superblock {
    /// Reads the superblocks of a disk image in `tests/golden/md`.
    pub(crate) fn golden(name: &str) -> Self {
        Self::of(&&md_disk(name)[..]).unwrap().unwrap()
    }
}

#[test]
fn a_member_is_lost_as_soon_as_another_one_says_so() {
    let first = Superblock::sample(0, 7);
    let second = Superblock::sample(1, 8);
    assert!(first.equals(&second) && second.equals(&first));
    let alone = first.clone().without(1);
    assert!(!alone.counts(&second) && second.counts(&alone) && !alone.equals(&second));
    for spoil in [
        (|member| member.is_resyncing = true) as fn(&mut Superblock),
        |member| member.has_bad_blocks = true,
        |member| member.events += 5,
    ] {
        let mut other = second.clone();
        spoil(&mut other);
        assert!(!first.equals(&other) && !other.equals(&first));
    }
}

#[test]
fn both_versions_tell_the_same_of_a_member_that_fails_and_is_resynced_again() {
    // For 1.2, mdadm --examine shows a recovery offset of 16256 of 30720 sectors.
    for (version, has_bitmap, percent) in [("0.90", true, None), ("1.2", false, Some(52))] {
        let read = |name: &str| Superblock::golden(&format!("{version}-{name}"));
        let [first, second, alone, source, resyncing] = ["0", "1", "0-alone", "0-filling", "1-filling"].map(read);
        assert_eq!((first.role(), second.role(), first.has_bitmap), (Some(0), Some(1), has_bitmap));
        assert!(first.equals(&second) && first.is_clean, "{version}");
        assert!(alone.has_dropped(&second) && second.counts(&alone) && alone.active() == 1, "{version}");
        assert!(source.counts(&resyncing) && resyncing.is_unfinished() && !source.equals(&resyncing), "{version}");
        assert_eq!(resyncing.percent_of(&source), percent);
    }
}

#[test]
fn a_member_that_has_missed_the_event_of_a_cleared_bit_predates_the_bitmap() {
    let mut source = md_disk("0.90-0-alone");
    let stale = Superblock::golden("0.90-1");
    let cleared = usize::try_from(members(&&source[..]).unwrap()[0].bitmap.unwrap()).unwrap() + 32;
    assert!(!stale.predates_bitmap(&&source[..]).unwrap());
    for missed in [0, 1] {
        source[cleared..][..8].copy_from_slice(&(stale.events + missed).to_le_bytes());
        assert_eq!(stale.predates_bitmap(&&source[..]).unwrap(), missed == 1);
    }
}

#[test]
fn members_in_partitions_are_found() {
    // In mbr-0, the last partition's superblock lies where a superblock of the whole disk would be.
    for table in ["mbr", "gpt"] {
        let [first, second] = [0, 1].map(|number| Superblock::golden(&format!("{table}-{number}")));
        assert_eq!((first.parts().count(), first.unmirrored), (2, 1), "{table}");
        assert!(first.equals(&second), "{table}");
    }
    assert!(!Superblock::golden("mbr-0").counts(&Superblock::golden("gpt-1")), "these are other arrays");
}

#[test]
fn a_volume_is_old_if_one_of_its_arrays_has_dropped_it() {
    let [alone, second] = ["gpt-0-alone", "gpt-1"].map(Superblock::golden);
    assert!(!alone.counts(&second) && second.counts(&alone) && !alone.equals(&second));
    assert!(!alone.has_dropped(&second), "the first array still uses it");
    assert_eq!(alone.active(), 1);
}

#[test]
fn the_superblocks_in_all_partitions_are_marked_and_erased() {
    for (table, is_marked) in [("gpt", true), ("mbr", false)] {
        let file = tempfile::NamedTempFile::new_in(".").unwrap();
        std::fs::write(file.path(), md_disk(&format!("{table}-0"))).unwrap();
        let disk = Disk::open_to_write(file.path()).unwrap();
        let [own, other] = [0, 1].map(|number| Superblock::golden(&format!("{table}-{number}")));
        Superblock::expect_only(&disk, &[&own]).unwrap();
        let marked = Superblock::of(&disk).unwrap().unwrap();
        assert!(marked.counts(&own) && !marked.counts(&other));
        assert_eq!(marked.has_dropped(&other), is_marked, "version 0.90 stays as it is");
        Superblock::erase(&disk).unwrap();
        assert_eq!((Superblock::of(&disk).unwrap(), crate::partitions::of(&disk).unwrap().len()), (None, 3));
    }
}

#[test]
fn write_behind_counts_only_for_a_write_mostly_member() {
    let lags = |is_write_mostly: bool, writes: u8| {
        let mut disk = md_disk("gpt-0");
        let member = members(&&disk[..]).unwrap().remove(1);
        let [place, bitmap] = [member.place, member.bitmap.unwrap()].map(|at| usize::try_from(at).unwrap());
        disk[place + 184] = is_write_mostly.into();
        disk[bitmap + 60] = writes;
        let sum = v1::checksum(&disk[place..place + 256 + 2 * member.superblock.roles.len()]);
        disk[place + 216..place + 220].copy_from_slice(&sum.to_le_bytes());
        Superblock::of(&&disk[..]).unwrap().unwrap().lags()
    };
    assert_eq!([lags(true, 1), lags(true, 0), lags(false, 1)], [true, false, false]);
}

#[test]
fn md_writes_the_same_time_to_all_members() {
    for kind in ["0.90", "1.2", "mbr", "gpt"] {
        let [first, second] = [0, 1].map(|number| Superblock::golden(&format!("{kind}-{number}")));
        assert!(first.updated > 1_700_000_000 && first.was_written_with(&second), "{kind}");
    }
}

//! For a restore: turns equal copies of one half of a guest's mirror into a whole mirror.
//!
//! md could do that, but then this host's kernel would parse superblocks that a guest has written. The copies have
//! equal data already. So each one only needs its own number, and a table that lists all of them as in sync.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use md_format::superblock::{Patch, v0, v1};
use md_format::{Medium, Superblock};
use nines_sys::blk::Disk;

/// The bytes of a superblock, with its table.
const LENGTH: usize = 4096;

/// Rewrites the md superblocks of the devices `copies`, so that they are the members of one mirror. All of them must
/// have the same bytes before.
pub fn number(copies: &[PathBuf]) -> anyhow::Result<()> {
    let count = u8::try_from(copies.len()).context("too many copies for an md mirror")?;
    for (own, path) in (0..count).zip(copies) {
        let write = || {
            let disk = Disk::open_to_write(path)?;
            for patch in patches(&disk, own, count)? {
                disk.write(patch.place, &patch.bytes)?;
            }
            anyhow::Ok(disk.sync()?)
        };
        write().with_context(|| path.display().to_string())?;
    }
    Ok(())
}

/// The superblocks that make `copy` the member number `own` of `count`, in each of its mirrors.
fn patches(copy: &impl Medium, own: u8, count: u8) -> anyhow::Result<Vec<Patch>> {
    let found = Superblock::of(copy)?.context("has no superblock of an md mirror")?;
    ensure!(found.counts(&found) && !found.is_unfinished(), "its md superblock says that it is not in sync");
    let patch = |place| {
        let bytes = copy.read(place, LENGTH as u64)?;
        let bytes: Box<[u8; LENGTH]> = bytes.try_into().ok().context("its md superblock is cut off")?;
        let bytes = match v0::parse(&bytes[..]) {
            Some(superblock) => version_0(bytes, &superblock, own, count),
            None => version_1(bytes, own, count),
        };
        Ok(Patch { place, bytes: bytes.with_context(|| format!("its md superblock has no room for {count} members"))? })
    };
    places(copy)?.into_iter().map(patch).collect()
}

/// Where the superblocks are: those are the places that an erasure would overwrite.
fn places(copy: &impl Medium) -> io::Result<BTreeSet<u64>> {
    let places = RefCell::new(BTreeSet::new());
    Superblock::erase_with(copy, |patch| {
        places.borrow_mut().insert(patch.place);
        Ok(())
    })?;
    Ok(places.into_inner())
}

/// Edits a superblock of version 1.x for the member number `own` of `count`. [`v1`] explains the offsets. Copies beyond
/// the array's number of members become spares. `None`: the superblock is invalid, or its table is too short.
fn version_1(mut bytes: Box<[u8; LENGTH]>, own: u8, count: u8) -> Option<Vec<u8>> {
    let old = v1::parse(&bytes[..], u64::from_le_bytes(*bytes[144..].first_chunk()?))?;
    if old.roles.len() < count.into() {
        return None;
    }
    let end = 256 + 2 * old.roles.len();
    for (number, role) in (0..).zip(bytes[256..end].chunks_exact_mut(2)) {
        let is_active = number < u16::from(count) && u32::from(number) < old.members;
        let value = if is_active { number } else { u16::MAX };
        role.copy_from_slice(&value.to_le_bytes());
    }
    bytes[160..164].copy_from_slice(&u32::from(own).to_le_bytes());
    // Each member has a UUID of its own, and only the first one stays write-mostly.
    bytes[168] ^= own;
    bytes[184] &= !u8::from(own > 0);
    // The backup of a running guest asks for a resync, which equal copies do not need.
    bytes[208..216].fill(0xff);
    let sum = v1::checksum(&bytes[..end]);
    bytes[216..220].copy_from_slice(&sum.to_le_bytes());
    Some(bytes.to_vec())
}

/// As [`version_1`], with the offsets of [`v0`].
fn version_0(mut bytes: Box<[u8; LENGTH]>, old: &Superblock, own: u8, count: u8) -> Option<Vec<u8>> {
    const IN_SYNC: u32 = 2 | 4;
    const REMOVED: u32 = 1 | 8;
    let count = u32::from(count);
    let active = old.members.min(count);
    if old.roles.len() < count.max(old.members) as usize {
        return None;
    }
    let entry = |number: u32| 512 + 128 * number as usize;
    // The flag `clean`.
    bytes[132] |= 1;
    let mut put = |at: usize, word: u32| bytes[at..at + 4].copy_from_slice(&word.to_le_bytes());
    // The numbers of all disks, and of the active, working, failed and spare ones.
    for (at, word) in [(36, count), (136, active), (140, count), (144, old.members - active), (148, count - active)] {
        put(at, word);
    }
    for (number, _) in (0..).zip(&old.roles) {
        let (listed, state) = match (number < count, number < old.members) {
            (true, true) => (number, IN_SYNC),
            (true, false) => (number, 0),
            (false, true) => (number, REMOVED),
            (false, false) => (0, 0),
        };
        // The member's number, its role and its state.
        put(entry(number), listed);
        put(entry(number) + 12, listed);
        put(entry(number) + 16, state);
    }
    // The superblock ends with a copy of its own entry.
    bytes.copy_within(entry(own.into())..entry(u32::from(own) + 1), 3968);
    let sum = v0::checksum(&bytes[..]);
    bytes[152..156].copy_from_slice(&sum.to_le_bytes());
    Some(bytes.to_vec())
}

#[cfg(test)]
mod tests {
    use nines_testkit::md_disk;
    use proptest::prelude::*;

    use super::*;

    fn member(mut disk: Vec<u8>, own: u8, count: u8) -> anyhow::Result<Superblock> {
        for Patch { place, bytes } in patches(&&disk[..], own, count)? {
            disk[usize::try_from(place)?..][..LENGTH].copy_from_slice(&bytes);
        }
        Superblock::of(&&disk[..])?.context("no superblock is left")
    }

    #[test]
    fn the_copies_of_either_half_are_the_two_halves_that_mdadm_has_made() {
        for kind in ["0.90", "1.2", "mbr", "gpt"] {
            let half = |number| md_disk(&format!("{kind}-{number}"));
            for (from, own) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
                let wanted = Superblock::of(&&half(own)[..]).unwrap().unwrap();
                assert_eq!(member(half(from), own, 2).unwrap(), wanted, "{kind}: {own} from {from}");
            }
        }
    }

    #[test]
    fn a_half_that_ran_alone_becomes_a_whole_mirror_and_a_third_copy_is_a_spare() {
        for name in ["0.90-0-alone", "0.90-0-filling", "1.2-0-alone", "1.2-0-filling", "gpt-0-alone"] {
            let [first, second, third] = [0, 1, 2].map(|own| member(md_disk(name), own, 3).unwrap());
            assert!(first.equals(&second) && first.was_written_with(&second) && second.is_all_clean(), "{name}");
            assert!(first.active() == 2 && first.has_dropped(&third) && third.counts(&first), "{name}");
        }
    }

    #[test]
    fn a_copy_that_is_no_member_in_sync_is_refused() {
        for disk in [md_disk("0.90-1-filling"), md_disk("1.2-1-filling"), vec![0; 1 << 20]] {
            assert!(member(disk, 0, 2).is_err());
        }
        assert!(member(md_disk("0.90-0"), 0, 28).is_err() && member(md_disk("1.2-0"), 0, 129).is_err());
    }

    proptest! {
        #[test]
        fn no_number_in_a_superblock_causes_a_panic(word in 2..70usize, value in prop_oneof![0..2000u32, any::<u32>()]) {
            let mut bytes = include_bytes!("../../../../tests/golden/md/raid1-1.0").to_vec();
            bytes.resize(LENGTH, 0);
            bytes[4 * word..][..4].copy_from_slice(&value.to_le_bytes());
            let length = 256 + 2 * u32::from_le_bytes(*bytes[220..].first_chunk().unwrap()) as usize;
            let sum = v1::checksum(&bytes[..length.min(LENGTH)]);
            bytes[216..220].copy_from_slice(&sum.to_le_bytes());
            let bytes: Box<[u8; LENGTH]> = bytes.try_into().unwrap();
            version_0(bytes.clone(), &Superblock { members: value, roles: vec![0; 27], ..Superblock::default() }, 1, 2);
            version_1(bytes, 1, 2);
        }
    }
}

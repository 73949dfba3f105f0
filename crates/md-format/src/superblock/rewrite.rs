//! Builds superblocks that the host writes for a guest's md: for a new spare, and for a volume that grows.

use std::io;

use super::{LENGTH, Superblock, members, v0, v1};
use crate::medium::{Medium, SECTOR};

/// The most bytes that are moved with a superblock. mdadm reserves 140 KiB at most, but a guest may write anything.
const MAX_MOVED: u64 = 16 << 20;

/// Bytes that are to be written to a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Patch {
    /// Where to write, in bytes from the start of the volume.
    pub place: u64,
    pub bytes: Vec<u8>,
}

impl Superblock {
    /// Builds the superblock that makes a volume of `size` bytes a spare of the mirror on `source`. A guest adds a
    /// spare to its array whatever its mdadm policy is, resyncs all of it, and never boots from it. `None`: the mirror
    /// has version 0.90, or is in partitions.
    ///
    /// # Errors
    /// The volume is too small, or `source` cannot be read.
    pub fn spare(source: &impl Medium, size: u64) -> io::Result<Option<Patch>> {
        let member =
            members(source)?.into_iter().next().ok_or_else(|| invalid("the copy in sync has no md superblock"))?;
        let superblock = source.read(member.place, LENGTH as u64)?;
        if !is_v1(&superblock, member.place) {
            return Ok(None);
        }

        let mut uuid = [0; 16];
        getrandom::fill(&mut uuid).map_err(|error| io::Error::other(error.to_string()))?;
        let place = if v1::is_at_end(&superblock) { v1::at_end(size).unwrap_or_default() } else { member.place };
        let placed =
            v1::placed(superblock, size).ok_or_else(|| invalid("the volume is smaller than the guest's mirror"))?;
        Ok(v1::as_spare(placed, uuid).map(|bytes| Patch { place, bytes }))
    }

    /// The md metadata for the new end of a volume that grows to `size` bytes: superblock, bitmap and list of bad
    /// blocks. It lies beyond the present end, so it can be written before the volume grows. `None`: the volume as a
    /// whole has no superblock at its end.
    ///
    /// # Errors
    /// The volume cannot be read, or grows by too little.
    pub fn for_new_end(volume: &impl Medium, size: u64) -> io::Result<Option<Patch>> {
        let Some(member) = members(volume)?.into_iter().next() else { return Ok(None) };
        let superblock = volume.read(member.place, LENGTH as u64)?;
        let patch = if is_v1(&superblock, member.place) {
            if !v1::is_at_end(&superblock) {
                return Ok(None);
            }
            let Some(place) = v1::at_end(size) else { return Ok(None) };
            // The bytes of the bitmap and of the list of bad blocks, which lie in front of the superblock.
            let before = v1::reserved(&superblock).filter(|before| *before <= member.place.min(MAX_MOVED));
            let before = before.ok_or_else(|| invalid("its md superblock has a bitmap outside of the volume"))?;
            let mut bytes = volume.read(member.place - before, before)?;
            bytes.extend(v1::placed(superblock, size).ok_or_else(|| invalid("its md superblock is invalid"))?);
            Patch { place: place.saturating_sub(before), bytes }
        } else {
            let is_whole = member.data == 0 && Some(member.place) == v0::place(volume.size());
            if !is_whole {
                return Ok(None);
            }
            let Some(place) = v0::place(size) else { return Ok(None) };
            Patch { place, bytes: volume.read(member.place, v0::RESERVED)? }
        };
        if patch.place < volume.size() {
            return Err(invalid("the volume must grow by at least the size of md's metadata at its end"));
        }
        Ok(Some(patch))
    }
}

/// Whether this is a version 1 superblock of the whole volume. A partition's superblock records a different offset.
fn is_v1(superblock: &[u8], place: u64) -> bool {
    v1::parse(superblock, place / SECTOR).is_some()
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use nines_testkit::md_disk;

    const MIB: usize = 1 << 20;
    /// Where mdadm has put the superblock of version 1.0, on a disk of 64 MiB.
    const END: usize = 64 * MIB - 8192;

    fn with_version_1_0() -> Vec<u8> {
        let mut disk = vec![0; 64 * MIB];
        let superblock = include_bytes!("../../../../tests/golden/md/raid1-1.0");
        disk[END..END + superblock.len()].copy_from_slice(superblock);
        disk
    }

    fn patched(mut disk: Vec<u8>, size: usize, patch: &Patch) -> Vec<u8> {
        disk.resize(size, 0);
        disk[usize::try_from(patch.place).unwrap()..][..patch.bytes.len()].copy_from_slice(&patch.bytes);
        disk
    }

    #[test]
    fn the_superblock_and_the_bitmap_move_to_the_new_end() {
        for mut disk in [with_version_1_0(), md_disk("0.90-0")] {
            let before = members(&&disk[..]).unwrap().remove(0);
            let size = disk.len() + 4 * MIB;
            let bit = |place: Option<u64>| usize::try_from(place.unwrap()).unwrap() + 256;
            disk[bit(before.bitmap)] = 0x5a;
            assert!(Superblock::for_new_end(&&disk[..], disk.len() as u64 + 4096).is_err(), "the two would overlap");
            let patch = Superblock::for_new_end(&&disk[..], size as u64).unwrap().unwrap();
            let grown = patched(disk.clone(), size, &patch);
            let after = members(&&grown[..]).unwrap().remove(0);
            assert_eq!((&after.superblock, grown[bit(after.bitmap)]), (&before.superblock, 0x5a));
            assert!(grown.starts_with(&disk));
        }
        for name in ["1.2-0", "gpt-0", "mbr-0"] {
            assert_eq!(Superblock::for_new_end(&&md_disk(name)[..], 1 << 30).unwrap(), None, "{name}");
        }
    }

    #[test]
    fn a_spare_has_a_number_of_its_own_and_no_role() {
        for source in [with_version_1_0(), md_disk("1.2-0-alone")] {
            let size = source.len() + MIB;
            let from = Superblock::of(&&source[..]).unwrap().unwrap();
            let patch = Superblock::spare(&&source[..], size as u64).unwrap().unwrap();
            let own = Superblock::of(&&patched(Vec::new(), size, &patch)[..]).unwrap().unwrap();
            assert_eq!((own.array, own.number, own.events, own.size), (from.array, 2, 0, from.size));
            assert!(from.has_dropped(&own) && !own.counts(&own) && own.counts(&from));
            assert!(Superblock::spare(&&source[..], (source.len() - MIB) as u64).is_err(), "too small");
        }
        for name in ["0.90-0", "gpt-0"] {
            assert_eq!(Superblock::spare(&&md_disk(name)[..], 1 << 30).unwrap(), None, "{name}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(100))]
        #[test]
        fn no_number_in_a_superblock_sends_a_patch_outside_of_the_volume(word in 2..56usize, value: u32, more in 0..1u64 << 24) {
            let mut disk = with_version_1_0();
            disk[END + 4 * word..][..4].copy_from_slice(&value.to_le_bytes());
            let sum = v1::checksum(&disk[END..END + 512]);
            disk[END + 216..][..4].copy_from_slice(&sum.to_le_bytes());
            let size = disk.len() as u64 + more;
            let patches = [Superblock::for_new_end(&&disk[..], size), Superblock::spare(&&disk[..], size)];
            for patch in patches.into_iter().flatten().flatten() {
                prop_assert!(patch.place + patch.bytes.len() as u64 <= size);
            }
        }
    }
}

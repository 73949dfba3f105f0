//! The superblocks that md writes on the members of an array (Linux, `drivers/md/md.c`: `super_90_load`,
//! `super_1_load`).
//!
//! ```text
//! 0.90   at the start of the last complete 64 KiB block, in the byte order of the host
//! 1.0    8 to 12 KiB before the end
//! 1.1    at the start
//! 1.2    4 KiB after the start
//! ```
//! With 0.90 and 1.0, a member begins with the array's data. So it shows the label of a physical volume on the array.

use std::io;

use super::Disk;

const MAGIC: &[u8] = b"\xfc\x4e\x2b\xa9";
const MAGIC_BIG_ENDIAN: &[u8] = b"\xa9\x2b\x4e\xfc";
/// The superblocks of versions 1.1 and 1.2 are in this many bytes at the start.
const START: u64 = 8192;

/// Where the superblocks of versions 0.90 and 1.0 are on a disk of `size` bytes, and the bytes that they begin with.
pub fn places_at_end(size: u64) -> impl Iterator<Item = (u64, &'static [u8])> {
    let old = (size / 0x1_0000).checked_sub(1).map(|block| block * 0x1_0000);
    let old = old.into_iter().flat_map(|place| [(place, MAGIC), (place, MAGIC_BIG_ENDIAN)]);
    old.chain(md_format::superblock::at_end(size).map(|place| (place, MAGIC)))
}

/// Whether a disk that begins with `start` is a member of an array, version 1.1 or 1.2.
#[must_use]
pub fn is_at_start(start: &[u8]) -> bool {
    [0, 4096].iter().any(|at| start.get(*at..).is_some_and(|rest| rest.starts_with(MAGIC)))
}

/// Whether a disk is a member of an array, version 0.90 or 1.0.
///
/// `pv` is the size in bytes of the physical volume whose label is on the disk. If that physical volume fits on the
/// disk, a superblock inside its range is a leftover, and is not even read.
///
/// # Errors
/// The disk cannot be read.
pub fn is_at_end(disk: &Disk, pv: Option<u64>) -> io::Result<bool> {
    let size = disk.size();
    let is_leftover = |place: u64| pv.is_some_and(|pv| place < pv && pv <= size);
    let places: Vec<_> = places_at_end(size).filter(|(place, _)| !is_leftover(*place)).collect();
    let Some((first, _)) = places.first() else { return Ok(false) };
    let Some((last, _)) = places.last() else { return Ok(false) };
    let tail = disk.read(*first, last - first + MAGIC.len() as u64)?;
    Ok(places.iter().any(|(place, magic)| {
        let at = usize::try_from(place - first).unwrap_or(usize::MAX);
        tail.get(at..).is_some_and(|rest| rest.starts_with(magic))
    }))
}

/// Whether a partitioned disk as a whole is a member of an array. Its last partition ends at the byte `behind`. A
/// superblock before that is a part of the partition, and may have been written by a guest.
///
/// # Errors
/// The disk cannot be read.
pub fn has_whole(disk: &Disk, behind: u64) -> io::Result<bool> {
    // A superblock of version 1.x records its own sector number. Check that number as well as the magic.
    let is_version_1_at = |superblock: &[u8], place: u64| {
        superblock.starts_with(MAGIC) && superblock.get(144..152) == Some((place / 512).to_le_bytes().as_slice())
    };
    let start = disk.read(0, START)?;
    if is_version_1_at(&start, 0) || start.get(4096..).is_some_and(|rest| is_version_1_at(rest, 4096)) {
        return Ok(true);
    }
    for (place, magic) in places_at_end(disk.size()).filter(|(place, _)| *place >= behind) {
        let superblock = disk.read(place, 512)?;
        let is_version_0_90 =
            place % 0x1_0000 == 0 && superblock.get(4..8) == Some(&[0; 4]) && superblock.starts_with(magic);
        if is_version_1_at(&superblock, place) || is_version_0_90 {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::os::unix::fs::FileExt;

    const SIZE: u64 = 1 << 20;

    /// A disk of 1 MiB with `bytes` at `place`. Does nothing if the file system has no O_DIRECT.
    fn with_disk(place: u64, bytes: &[u8], check: impl FnOnce(&Disk)) {
        let Ok(mut file) = tempfile::NamedTempFile::new_in(".") else { return };
        file.write_all(&vec![0; usize::try_from(SIZE).unwrap()]).unwrap();
        file.as_file().write_all_at(bytes, place).unwrap();
        if let Ok(disk) = Disk::open_to_read(file.path()) {
            check(&disk);
        }
    }

    #[test]
    fn a_superblock_behind_or_below_the_physical_volume_makes_a_member_and_one_inside_is_a_leftover() {
        with_disk(SIZE - 8192, MAGIC, |disk| {
            let is_member = |pv| is_at_end(disk, pv).unwrap();
            assert!(is_member(None) && is_member(Some(SIZE - 8192)), "a mirror");
            assert!(is_member(Some(2 * SIZE)), "the first disk of a striped array");
            assert!(!is_member(Some(SIZE)));
        });
        with_disk(SIZE - 4096, MAGIC, |disk| assert!(!is_at_end(disk, None).unwrap(), "not its place"));
    }

    #[test]
    fn a_superblock_of_the_last_partition_is_not_that_of_the_whole_disk() {
        let mut new = vec![0; 512];
        new[..4].copy_from_slice(MAGIC);
        for (sector, whole) in [((SIZE - 8192) / 512, true), ((SIZE - 8192) / 512 - 64, false)] {
            new[144..152].copy_from_slice(&sector.to_le_bytes());
            with_disk(SIZE - 8192, &new, |disk| assert_eq!(has_whole(disk, 65_536).unwrap(), whole));
        }
        let mut old = vec![0; 512];
        old[..4].copy_from_slice(MAGIC_BIG_ENDIAN);
        for (behind, whole) in [(SIZE - 0x1_0000, true), (SIZE, false)] {
            with_disk(SIZE - 0x1_0000, &old, |disk| assert_eq!(has_whole(disk, behind).unwrap(), whole));
        }
    }
}

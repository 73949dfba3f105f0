//! Reads the partition table that a guest has made on a volume, because the members of its md mirrors may lie in
//! partitions. It knows MBR with its logical partitions, and GPT (UEFI 2.10, sections 5.2 and 5.3). Sectors have 512
//! bytes, as on every AoE disk.

use std::io;
use std::ops::Range;

use crate::medium::{Medium, SECTOR, u32_at, u64_at};

/// The most partitions that Linux uses on one disk. The limit is needed because a guest could write an endless table.
const MAX_PARTITIONS: usize = 256;
/// Types of partitions that contain logical partitions.
const EXTENDED: [u8; 3] = [0x05, 0x0f, 0x85];
/// The MBR partition type which says that the real partition table is a GPT.
const PROTECTIVE: u8 = 0xee;
/// The length of an entry of a GPT. Linux accepts no other.
const GPT_ENTRY: usize = 128;

/// The partitions of a volume as ranges of bytes, sorted by their offsets. Empty: there is no valid table.
///
/// # Errors
/// The volume cannot be read.
pub fn of(volume: &impl Medium) -> io::Result<Vec<Range<u64>>> {
    let primary = boot_record(volume, 0)?;
    let mut sectors = Vec::new();
    if primary.iter().any(|(kind, _)| *kind == PROTECTIVE) {
        sectors = gpt(volume)?;
    } else {
        for (kind, range) in primary {
            if EXTENDED.contains(&kind) {
                sectors.extend(logical(volume, range.start)?);
            } else {
                sectors.push(range);
            }
        }
    }
    sectors.retain(|range| range.start > 0 && !range.is_empty() && range.end <= volume.size() / SECTOR);
    sectors.sort_by_key(|range| range.start);
    Ok(sectors.into_iter().take(MAX_PARTITIONS).map(|range| range.start * SECTOR..range.end * SECTOR).collect())
}

/// The type and the sectors of each used entry of the boot record in this sector.
fn boot_record(volume: &impl Medium, sector: u64) -> io::Result<Vec<(u8, Range<u64>)>> {
    let bytes = volume.read(sector * SECTOR, SECTOR)?;
    let Some([table @ .., 0x55, 0xaa]) = bytes.get(446..512) else { return Ok(Vec::new()) };
    let entry = |entry: &[u8]| {
        let start = u64::from(u32_at(entry, 8)?);
        let length = u64::from(u32_at(entry, 12)?);
        (length > 0).then_some((entry[4], start..start + length))
    };
    Ok(table.chunks_exact(16).filter_map(entry).collect())
}

/// Lists the logical partitions in the extended partition at sector `first`. In each boot record, the partition's start
/// is relative to that record, and the position of the next record is relative to `first`.
fn logical(volume: &impl Medium, first: u64) -> io::Result<Vec<Range<u64>>> {
    let mut found = Vec::new();
    let mut visited = Vec::new();
    let mut next = Some(first);
    while let Some(sector) = next.take() {
        if visited.contains(&sector) || visited.len() >= MAX_PARTITIONS {
            break;
        }
        visited.push(sector);
        for (kind, range) in boot_record(volume, sector)? {
            if EXTENDED.contains(&kind) {
                next.get_or_insert(first + range.start);
            } else {
                found.push(sector + range.start..sector + range.end);
            }
        }
    }
    Ok(found)
}

/// The sectors of each partition in the GPT. Empty: its header or table is invalid.
fn gpt(volume: &impl Medium) -> io::Result<Vec<Range<u64>>> {
    let header = volume.read(SECTOR, SECTOR)?;
    let Some(GptTable { place, length, checksum }) = gpt_header(header) else {
        return Ok(Vec::new());
    };
    let table = volume.read(place, length)?;
    if crc32fast::hash(&table) != checksum {
        return Ok(Vec::new());
    }
    let used = table.chunks_exact(GPT_ENTRY).filter(|entry| entry[..16] != [0; 16]);
    let sectors = |entry: &[u8]| {
        let first = u64_at(entry, 32)?;
        let last = u64_at(entry, 40)?;
        let end = last.checked_add(1)?;
        Some(first..end)
    };
    Ok(used.filter_map(sectors).collect())
}

/// What a GPT's header says of its table of entries. The numbers are bytes.
struct GptTable {
    place: u64,
    length: u64,
    checksum: u32,
}

/// Parses the sector with a GPT's header. `None`: it is invalid.
fn gpt_header(mut header: Vec<u8>) -> Option<GptTable> {
    let length = u32_at(&header, 12)?;
    let sum = u32_at(&header, 16)?;
    let count = u32_at(&header, 80)? as usize;
    header[16..20].fill(0);
    let header = header.get(..length as usize)?;
    let is_valid = header.starts_with(b"EFI PART") && crc32fast::hash(header) == sum;
    if !is_valid || u32_at(header, 84)? as usize != GPT_ENTRY || count > MAX_PARTITIONS {
        return None;
    }
    let place = u64_at(header, 72)?.checked_mul(SECTOR)?;
    Some(GptTable { place, length: (count * GPT_ENTRY) as u64, checksum: u32_at(header, 88)? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_testkit::md_disk;
    use proptest::prelude::*;

    /// The start and the length of each partition, in sectors.
    fn read(disk: &[u8]) -> Vec<(u64, u64)> {
        of(&disk).unwrap().iter().map(|range| (range.start / SECTOR, (range.end - range.start) / SECTOR)).collect()
    }

    fn put(disk: &mut [u8], at: u64, bytes: &[u8]) {
        disk[usize::try_from(at).unwrap()..][..bytes.len()].copy_from_slice(bytes);
    }

    fn put_entry(disk: &mut [u8], sector: u64, index: u64, kind: u8, (start, length): (u64, u64)) {
        put(disk, sector * SECTOR + 450 + 16 * index, &[kind]);
        put(disk, sector * SECTOR + 454 + 16 * index, &(start | length << 32).to_le_bytes());
        put(disk, sector * SECTOR + 510, &[0x55, 0xaa]);
    }

    /// A disk with these logical partitions. The last boot record points to the first one again.
    fn with_mbr(partitions: &[(u64, u64)]) -> Vec<u8> {
        let mut disk = vec![0; 64 * 512];
        put_entry(&mut disk, 0, 0, 0x05, (1, 63));
        for (sector, (start, length)) in (1..).zip(partitions) {
            put_entry(&mut disk, sector, 0, 0xfd, (start - sector, *length));
            put_entry(&mut disk, sector, 1, 0x05, (sector % partitions.len() as u64, 1));
        }
        disk
    }

    fn with_gpt(partitions: &[(u64, u64)]) -> Vec<u8> {
        let mut disk = vec![0; 64 * 512];
        put_entry(&mut disk, 0, 0, PROTECTIVE, (1, 63));
        for (at, (start, length)) in (1024..).step_by(GPT_ENTRY).zip(partitions) {
            put(&mut disk, at, &[1]);
            put(&mut disk, at + 32, &start.to_le_bytes());
            put(&mut disk, at + 40, &(start + length - 1).to_le_bytes());
        }
        put(&mut disk, 512, b"EFI PART");
        for (at, value) in [(12, 92), (72, 2), (80, 8), (84, 128), (88, crc32fast::hash(&disk[1024..2048]))] {
            put(&mut disk, 512 + at, &value.to_le_bytes());
        }
        let sum = crc32fast::hash(&disk[512..604]);
        put(&mut disk, 528, &sum.to_le_bytes());
        disk
    }

    #[test]
    fn what_sfdisk_writes_is_read() {
        assert_eq!(read(&md_disk("mbr-0")), [(2048, 8192), (12288, 4096), (18432, 30720)]);
        assert_eq!(read(&md_disk("gpt-0")), [(2048, 2048), (4096, 8192), (12288, 34816)]);
    }

    #[test]
    fn a_disk_cut_at_any_length_has_only_the_partitions_that_fit() {
        for disk in [with_mbr(&[(4, 1)]), with_gpt(&[(4, 1)])] {
            for length in 0..=2560 {
                assert_eq!(read(&disk[..length]).len(), length / 2560, "{length}");
            }
        }
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back_and_a_changed_gpt_is_noticed(
            partitions in proptest::collection::btree_map(10..40u64, 1..24u64, 0..8),
            at in prop_oneof![512..604usize, 1024..2048usize],
        ) {
            let partitions: Vec<_> = partitions.into_iter().collect();
            prop_assert_eq!(&read(&with_mbr(&partitions)), &partitions);
            let mut disk = with_gpt(&partitions);
            prop_assert_eq!(read(&disk), partitions);
            disk[at] ^= 1;
            prop_assert_eq!(read(&disk), []);
        }
    }
}

//! Parses and changes md's superblock of version 1. All numbers are little endian. The fields, by their byte offsets:
//!
//! ```text
//!   0  magic, version, features       136  room for data         188  the place of the list of bad blocks
//!  16  the array's UUID               144  own sector            192  time
//!  72  level                          152  recovered up to    200  events
//!  80  sectors of data                160  own number            208  resynced up to here
//!  92  members                        168  own UUID              216  checksum, length of the table
//!  96  the bitmap's place             184  own flags             256  table: the role of each member, 2 bytes each
//! 128  the data's place
//! ```

use std::io;
use std::ops::Range;

use super::{FAILED, MAGIC, Superblock, sum};
use crate::medium::{Medium, u32_at, u64_at};

const TABLE: usize = 256;
const CHECKSUM: usize = 216;
const SECTOR: usize = 512;
/// Feature flag: the member has a bitmap.
const BITMAP: u32 = 1;
/// Feature flag: the member is being resynced from the others.
const RECOVERY: u32 = 2;
/// Feature flag: the member has bad blocks, which are missing writes.
const BAD_BLOCKS: u32 = 8;
/// The write-mostly bit in the member's own flags (`devflags`).
const WRITE_MOSTLY: u8 = 1;
/// The role value of a spare, and of an unused entry in the role table.
const SPARE: u16 = 0xffff;

/// What a superblock says of its list of bad blocks.
struct BadBlockList {
    /// The byte at which the list begins.
    start: u64,
    /// The length of the list.
    sectors: u64,
    /// The sectors in a block.
    unit: u64,
    /// The sector at which the array's data begins.
    data: u64,
}

impl BadBlockList {
    /// `superblock` lies at the byte `place`.
    fn of(superblock: &[u8], place: u64) -> Option<Self> {
        let [_, shift, low, high] = u32_at(superblock, 184)?.to_le_bytes();
        let sectors_from_superblock = i64::from(u32_at(superblock, 188)?.cast_signed());
        let start = place.checked_add_signed(sectors_from_superblock * 512)?;
        let sectors = u64::from(u16::from_le_bytes([low, high]));
        if sectors > 8 {
            return None;
        }
        Some(Self { start, sectors, unit: 1u64.checked_shl(shift.into())?, data: u64_at(superblock, 128)? })
    }
}

/// Reads the list of bad blocks of the superblock at the byte `place`, as sectors of the array's data. `None`: md would
/// refuse the list (Linux, `drivers/md/md.c`, `super_1_load`).
///
/// # Errors
/// The volume cannot be read.
pub fn bad_blocks(volume: &impl Medium, place: u64) -> io::Result<Option<Vec<Range<u64>>>> {
    let bytes = volume.read(place, TABLE as u64)?;
    let Some(BadBlockList { start, sectors, unit, data }) = BadBlockList::of(&bytes, place) else { return Ok(None) };
    // An entry has the first block on the member, and 10 bits for the number of blocks. All bits set end the list.
    let range = |entry: u64| {
        let first = (entry >> 10).checked_mul(unit)?.checked_sub(data)?;
        Some(first..first.checked_add((entry & 0x3ff).checked_mul(unit)?)?)
    };
    let list = volume.read(start, sectors * SECTOR as u64)?;
    Ok(list.chunks(8).map_while(|entry| u64_at(entry, 0).filter(|entry| *entry != u64::MAX)).map(range).collect())
}

/// Parses a superblock that was found at `sector`. A superblock that records a different sector is ignored: it belongs
/// to a partition, or is left from an earlier use of the disk.
#[must_use]
pub fn parse(bytes: &[u8], sector: u64) -> Option<Superblock> {
    if u32_at(bytes, 0)? != MAGIC || u32_at(bytes, 4)? != 1 || u64_at(bytes, 144)? != sector {
        return None;
    }
    let length = usize::try_from(u32_at(bytes, 220)?).ok()?;
    let table = bytes.get(TABLE..)?.get(..length.checked_mul(2)?)?;
    if checksum(bytes.get(..TABLE + table.len())?) != u32_at(bytes, CHECKSUM)? {
        return None;
    }
    let features = u32_at(bytes, 8)?;
    Some(Superblock {
        array: u128::from_be_bytes(bytes.get(16..32)?.try_into().ok()?),
        level: u32_at(bytes, 72)?.cast_signed(),
        members: u32_at(bytes, 92)?,
        number: u32_at(bytes, 160)?,
        events: u64_at(bytes, 200)?,
        // The low 40 bits are seconds. The higher bits are microseconds, which md leaves at 0.
        updated: u64_at(bytes, 192)? & ((1 << 40) - 1),
        is_write_mostly: bytes.get(184)? & WRITE_MOSTLY != 0,
        is_resyncing: features & RECOVERY != 0,
        has_bad_blocks: features & BAD_BLOCKS != 0,
        is_clean: u64_at(bytes, 208)? == u64::MAX,
        roles: table.chunks_exact(2).map(|role| u16::from_le_bytes([role[0], role[1]])).collect(),
        size: u64_at(bytes, 80)?,
        recovered: if features & RECOVERY == 0 { None } else { u64_at(bytes, 152) },
        has_bitmap: features & BITMAP != 0,
        ..Superblock::default()
    })
}

/// Returns two byte offsets: of the data from the start of the member, and of the bitmap from the superblock.
pub(super) fn places(bytes: &[u8]) -> Option<(u64, i64)> {
    let data_sector = u64_at(bytes, 128)?;
    let bitmap_sector = i64::from(u32_at(bytes, 96)?.cast_signed());
    Some((data_sector.saturating_mul(512), bitmap_sector * 512))
}

/// Returns the `bytes` of a superblock in which all members except `present` are marked as failed. `None`: there is
/// nothing to mark, or the superblock has another version.
pub(super) fn without_others(mut bytes: Vec<u8>, present: &[u32]) -> Option<Vec<u8>> {
    let own = parse(&bytes, u64_at(&bytes, 144)?)?;
    let is_member = |role: u16| u32::from(role) < own.members;
    let others = (0u32..).zip(&own.roles).filter(|(number, role)| is_member(**role) && !present.contains(number));
    let others: Vec<_> = others.map(|(number, _)| TABLE + 2 * number as usize).collect();
    // All marks must be in the first sector: a power cut could leave only one of two sectors written. Numbers of
    // members are small, so the marks always fit in practice.
    if others.is_empty() || others.iter().any(|at| at + 2 > SECTOR) {
        return None;
    }
    for at in others {
        bytes[at..at + 2].copy_from_slice(&FAILED.to_le_bytes());
    }
    with_checksum(bytes)
}

/// Whether this superblock is of version 1.0, which comes after the data.
pub(super) fn is_at_end(bytes: &[u8]) -> bool {
    u64_at(bytes, 144) > u64_at(bytes, 128)
}

/// The bytes that the bitmap and the bad block list occupy in front of a superblock of version 1.0.
pub(super) fn reserved(bytes: &[u8]) -> Option<u64> {
    let bitmap = if u32_at(bytes, 8)? & BITMAP == 0 { 0 } else { u32_at(bytes, 96)?.cast_signed() };
    let bad_blocks = u32_at(bytes, 188)?.cast_signed();
    // Both are in sectors from the superblock, and so negative if they lie in front of it.
    let first = bitmap.min(bad_blocks).min(0);
    Some(u64::from(first.unsigned_abs()) * 512)
}

/// Adapts a superblock to a disk of `size` bytes. `None`: the array's data does not fit on that disk.
pub(super) fn placed(mut bytes: Vec<u8>, size: u64) -> Option<Vec<u8>> {
    let room = if is_at_end(&bytes) {
        let old = u64_at(&bytes, 144)?;
        let new = at_end(size)? / 512;
        bytes[144..152].copy_from_slice(&new.to_le_bytes());
        u64_at(&bytes, 136)?.checked_add(new)?.checked_sub(old)?
    } else {
        (size / 512).checked_sub(u64_at(&bytes, 128)?)?
    };
    if room < u64_at(&bytes, 80)? {
        return None;
    }
    bytes[136..144].copy_from_slice(&room.to_le_bytes());
    with_checksum(bytes)
}

/// Turns a member's superblock into that of a spare, as `mdadm --add` writes it. `None`: the role table is full.
pub(super) fn as_spare(mut bytes: Vec<u8>, uuid: [u8; 16]) -> Option<Vec<u8>> {
    let source = parse(&bytes, u64_at(&bytes, 144)?)?;
    // A failed member keeps its number until the guest removes it. Before Linux 4.15 unused numbers count as failed.
    let first = |wanted| (0..).zip(&source.roles).skip(source.members as usize).find(|(_, role)| **role == wanted);
    let (number, _): (u32, _) = first(SPARE).or_else(|| first(FAILED))?;
    let mut put = |at: usize, value: &[u8]| bytes[at..at + value.len()].copy_from_slice(value);
    put(8, &u32::from(source.has_bitmap).to_le_bytes());
    put(152, &[0; 33]);
    put(160, &number.to_le_bytes());
    put(168, &uuid);
    put(200, &[0; 8]);
    put(TABLE + 2 * number as usize, &SPARE.to_le_bytes());
    with_checksum(bytes)
}

/// Updates the checksum in the `bytes` of a superblock.
fn with_checksum(mut bytes: Vec<u8>) -> Option<Vec<u8>> {
    let sum = checksum(bytes.get(..TABLE + 2 * u32_at(&bytes, 220)? as usize)?);
    bytes[CHECKSUM..CHECKSUM + 4].copy_from_slice(&sum.to_le_bytes());
    Some(bytes)
}

/// Where a superblock of version 1.0 is on a disk of `size` bytes.
#[must_use]
pub fn at_end(size: u64) -> Option<u64> {
    (size / 512).checked_sub(16).map(|sector| sector / 8 * 4096)
}

/// The checksum of a superblock whose `bytes` end with its table.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    sum(bytes, CHECKSUM)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_sys::blk::Disk;
    use proptest::prelude::*;

    impl Superblock {
        fn encode(&self, sector: u64) -> Vec<u8> {
            let mut bytes = vec![0; TABLE + 2 * self.roles.len()];
            let mut put = |at: usize, value: &[u8]| bytes[at..at + value.len()].copy_from_slice(value);
            let features =
                if self.is_resyncing { RECOVERY } else { 0 } | if self.has_bad_blocks { BAD_BLOCKS } else { 0 };
            put(0, &MAGIC.to_le_bytes());
            put(4, &1u32.to_le_bytes());
            put(8, &(features | u32::from(self.has_bitmap)).to_le_bytes());
            put(16, &self.array.to_be_bytes());
            put(72, &self.level.to_le_bytes());
            put(80, &self.size.to_le_bytes());
            put(92, &self.members.to_le_bytes());
            put(144, &sector.to_le_bytes());
            put(152, &self.recovered.unwrap_or(0).to_le_bytes());
            put(160, &self.number.to_le_bytes());
            put(184, &[u8::from(self.is_write_mostly)]);
            put(192, &self.updated.to_le_bytes());
            put(200, &self.events.to_le_bytes());
            put(208, &if self.is_clean { u64::MAX } else { 0 }.to_le_bytes());
            put(220, &u32::try_from(self.roles.len()).unwrap().to_le_bytes());
            for (index, role) in self.roles.iter().enumerate() {
                put(TABLE + 2 * index, &role.to_le_bytes());
            }
            let sum = checksum(&bytes);
            bytes[CHECKSUM..CHECKSUM + 4].copy_from_slice(&sum.to_le_bytes());
            bytes
        }
    }

    #[test]
    fn what_mdadm_and_linux_6_1_write_is_read() {
        let golden = include_bytes!("../../../../tests/golden/md/raid1-1.0");
        let member = parse(golden, 131_056).unwrap();
        let mut roles = vec![0xffff; 128];
        roles[1] = 1;
        roles[0] = 0;
        let array = 0x5b5d_bc35_bae7_698f_3ec9_afc0_c628_5165;
        assert_eq!(
            member,
            Superblock {
                array,
                events: 4,
                updated: 1_797_777_423,
                is_clean: true,
                roles,
                size: 130_944,
                has_bitmap: true,
                ..Superblock::sample(1, 4)
            }
        );
    }

    #[test]
    fn a_member_that_is_alone_at_a_start_expects_no_others() {
        let golden = include_bytes!("../../../../tests/golden/md/raid1-1.0").to_vec();
        assert_eq!(without_others(golden.clone(), &[0, 1]), None, "both are there");
        let alone = without_others(golden.clone(), &[1]).unwrap();
        let noted = parse(&alone, 131_056).unwrap();
        assert_eq!((noted.active(), noted.roles[0], noted.role()), (1, FAILED, Some(1)));
        assert_eq!(without_others(alone, &[1]), None, "once is enough");
        // The omitted member still lists the present one as active. So it never ran alone, and can be resynced.
        let other = Superblock { array: noted.array, ..Superblock::sample(0, 4) };
        assert!(!noted.counts(&other) && other.counts(&noted));
    }

    #[test]
    fn each_version_has_its_place() {
        let size: u64 = 1 << 20;
        for place in [size - 8192, 0, 4096] {
            let Ok(file) = tempfile::NamedTempFile::new_in(".") else { return };
            let mut bytes = vec![0; usize::try_from(size).unwrap()];
            let from = usize::try_from(place).unwrap();
            let written = Superblock::sample(1, 3).encode(place / 512);
            bytes[from..from + written.len()].copy_from_slice(&written);
            std::fs::write(file.path(), bytes).unwrap();
            // Not every file system allows O_DIRECT, which `Disk` uses.
            let Ok(disk) = Disk::open_to_read(file.path()) else { return };
            assert_eq!(Superblock::of(&disk).unwrap(), Some(Superblock::sample(1, 3)));
            let disk = Disk::open_to_write(file.path()).unwrap();
            Superblock::erase(&disk).unwrap();
            assert_eq!(Superblock::of(&disk).unwrap(), None);
        }
    }

    fn members() -> impl Strategy<Value = Superblock> {
        let numbers = (any::<u128>(), any::<i32>(), any::<u32>(), any::<u32>(), any::<u64>());
        let rest = (any::<[bool; 4]>(), any::<(u64, Option<u64>)>(), proptest::collection::vec(any::<u16>(), 0..400));
        (numbers, rest).prop_map(|((array, level, members, number, events), (flags, (size, recovered), roles))| {
            let [has_bitmap, has_bad_blocks, is_clean, is_write_mostly] = flags;
            Superblock {
                array,
                level,
                members,
                number,
                events,
                updated: events >> 24,
                is_write_mostly,
                is_resyncing: recovered.is_some(),
                has_bad_blocks,
                is_clean,
                roles,
                size,
                recovered,
                has_bitmap,
                ..Superblock::default()
            }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn what_is_written_is_read_back_and_a_changed_byte_is_noticed(
            member in members(),
            sector: u64,
            at: usize,
            bit in 0..8u8,
        ) {
            let mut bytes = member.encode(sector);
            prop_assert_eq!(parse(&bytes, sector), Some(member));
            prop_assert_eq!(parse(&bytes, sector ^ 8), None);
            let at = at % bytes.len();
            bytes[at] ^= 1 << bit;
            prop_assert_eq!(parse(&bytes, sector), None);
        }
    }

    #[test]
    fn bad_blocks_are_counted_from_the_start_of_the_data() {
        // The data begins at sector 2048. The list has one sector, and lies one sector before the superblock.
        let mut volume = vec![0xff; 1024];
        volume[512..].fill(0);
        volume[512 + 128..][..8].copy_from_slice(&2048u64.to_le_bytes());
        volume[512 + 184..][..8].copy_from_slice(&[0, 0, 1, 0, 0xff, 0xff, 0xff, 0xff]);
        volume[..16].copy_from_slice(&[8, 0, 0x20, 0, 0, 0, 0, 0, 1, 0, 0x40, 0, 0, 0, 0, 0]);
        assert_eq!(bad_blocks(&&volume[..], 512).unwrap(), Some(vec![0..8, 2048..2049]));
        for length in 0..512 + 192 {
            assert!(!matches!(bad_blocks(&&volume[..length], 512), Ok(Some(_))), "{length}");
        }
        volume[2] = 0x1f;
        assert_eq!(bad_blocks(&&volume[..], 512).unwrap(), None, "a block before the data");
    }

    #[test]
    fn one_cut_at_any_length_is_none() {
        let bytes = Superblock::sample(0, 1).encode(8);
        for length in 0..bytes.len() {
            assert_eq!(parse(&bytes[..length], 8), None, "{length}");
        }
    }
}

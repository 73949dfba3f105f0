//! Parses md's superblock of version 0.90, which old guests still use. Numbers have the guest's byte order, which is
//! little endian under Xen. The fields, by their byte offsets:
//!
//! ```text
//!   0  magic, version             40  members               156  events
//!  20  the UUID's first word      52  the UUID's others     512  table: 128 bytes for each of 27 members
//!  28  level                     128  time, flags                (0 number, 12 role, 16 state)
//!  32  KiB of data               152  checksum             3968  own entry of the table
//! ```

use super::{FAILED, LENGTH, MAGIC, Superblock, sum};
use crate::medium::{u32_at, u64_at};

const CHECKSUM: usize = 152;
const TABLE: usize = 512;
const ENTRY: usize = 128;
const OWN: usize = 3968;
/// The superblock is at the start of the disk's last whole block of this size.
pub(super) const RESERVED: u64 = 64 << 10;
/// Flags of the array.
const CLEAN: u32 = 1;
const BITMAP: u32 = 1 << 8;
/// State flags of a member. `IN_SYNC`: it has all data. `GONE`: it has failed or was removed.
const IN_SYNC: u32 = 4;
const GONE: u32 = 1 | 8;
const WRITE_MOSTLY: u32 = 1 << 9;

/// Where the superblock is on a disk of `size` bytes.
pub(super) fn place(size: u64) -> Option<u64> {
    (size / RESERVED).checked_sub(1).map(|block| block * RESERVED)
}

/// Reads a superblock of version 0.90.
#[must_use]
pub fn parse(bytes: &[u8]) -> Option<Superblock> {
    let bytes = bytes.get(..LENGTH)?;
    let word = |at: usize| u32_at(bytes, at);
    let is_version_0_90 = word(0)? == MAGIC && word(4)? == 0 && word(8)? == 90;
    // Early kernels added up the words differently on each kind of CPU. The sums agree modulo 0xffff.
    if !is_version_0_90 || checksum(bytes) % 0xffff != word(CHECKSUM)? % 0xffff {
        return None;
    }
    let mut array = 0u128;
    for at in [20, 52, 56, 60] {
        array = (array << 32) | u128::from(word(at)?);
    }
    let members = word(40)?;
    let flags = word(132)?;
    Some(Superblock {
        array,
        level: word(28)?.cast_signed(),
        members,
        number: word(OWN)?,
        events: u64_at(bytes, 156)?,
        updated: word(128)?.into(),
        is_write_mostly: word(OWN + 16)? & WRITE_MOSTLY != 0,
        is_resyncing: word(OWN + 16)? & IN_SYNC == 0,
        is_clean: flags & CLEAN != 0,
        roles: roles(&bytes[TABLE..OWN], u16::try_from(members).ok()?)?,
        size: u64::from(word(32)?) * 2,
        has_bitmap: flags & BITMAP != 0,
        ..Superblock::default()
    })
}

/// The role of each member. Version 0.90 lists a member as a spare until md has resynced it. Here that member gets a
/// vacant role, as in version 1.
fn roles(table: &[u8], members: u16) -> Option<Vec<u16>> {
    let mut roles = Vec::new();
    let mut spares = Vec::new();
    for (index, entry) in table.chunks_exact(ENTRY).enumerate() {
        let state = u32_at(entry, 16)? & (GONE | IN_SYNC);
        roles.push(if state == IN_SYNC { u16::try_from(u32_at(entry, 12)?).ok()? } else { FAILED });
        // An unused entry has only zeros.
        if state == 0 && u32_at(entry, 0)? != 0 {
            spares.push(index);
        }
    }
    for spare in spares {
        roles[spare] = (0..members).find(|role| !roles.contains(role)).unwrap_or(FAILED);
    }
    Some(roles)
}

/// The checksum of a superblock's 4096 bytes.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    sum(bytes, CHECKSUM)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encode(member: &Superblock) -> Vec<u8> {
        let mut bytes = vec![0; LENGTH];
        bytes[156..164].copy_from_slice(&member.events.to_le_bytes());
        let mut put = |at: usize, word: u32| bytes[at..at + 4].copy_from_slice(&word.to_le_bytes());
        for (at, word) in [(0, MAGIC), (8, 90), (28, 1), (40, member.members), (OWN, member.number)] {
            put(at, word);
        }
        for (at, from) in [(20, 12), (52, 8), (56, 4), (60, 0)] {
            put(at, u32_at(&member.array.to_le_bytes(), from).unwrap());
        }
        put(32, u32::try_from(member.size / 2).unwrap());
        put(132, u32::from(member.is_clean) * CLEAN + u32::from(member.has_bitmap) * BITMAP);
        put(128, u32::try_from(member.updated).unwrap());
        put(OWN + 16, u32::from(!member.is_resyncing) * IN_SYNC + u32::from(member.is_write_mostly) * WRITE_MOSTLY);
        for (at, role) in (TABLE..).step_by(ENTRY).zip(&member.roles) {
            put(at + 12, u32::from(*role));
            put(at + 16, if *role == FAILED { GONE } else { IN_SYNC });
        }
        let sum = checksum(&bytes);
        bytes[CHECKSUM..CHECKSUM + 4].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back_and_a_changed_byte_is_noticed(
            (array, number, events, kib, updated) in any::<(u128, u32, u64, u32, u32)>(),
            [is_resyncing, is_clean, has_bitmap, is_write_mostly] in any::<[bool; 4]>(),
            roles in proptest::collection::vec(prop_oneof![0..27u16, Just(FAILED)], 27),
            (members, at, bit) in (1..28u32, 0..LENGTH, 0..8u8),
        ) {
            let size = u64::from(kib) * 2;
            let sample = Superblock::sample(number, events);
            let sample = Superblock { updated: updated.into(), is_write_mostly, ..sample };
            let member = Superblock { array, members, size, is_resyncing, is_clean, has_bitmap, roles, ..sample };
            let mut bytes = encode(&member);
            prop_assert_eq!(parse(&bytes), Some(member));
            bytes[at] ^= 1 << bit;
            prop_assert_eq!(parse(&bytes), None);
        }
    }

    #[test]
    fn one_cut_at_any_length_is_none() {
        let bytes = encode(&Superblock::sample(0, 1));
        for length in 0..=LENGTH {
            assert_eq!(parse(&bytes[..length]).is_some(), length == LENGTH, "{length}");
        }
    }
}

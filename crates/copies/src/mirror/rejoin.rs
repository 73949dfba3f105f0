//! Decides whether the kernel can bring an old leg of a `raid1` volume up to date by its bitmap. The kernel believes the
//! superblock with the most events, whichever leg is current. The layout is `dm_raid_superblock` in Linux,
//! `drivers/md/dm-raid.c`.

/// How many bytes at the start of a leg's metadata part are needed.
pub const RAID_HEADER: usize = 32;
const MAGIC: &[u8] = b"DmRd";

/// The count of events, and whether some leg is marked as failed.
fn read(header: &[u8; RAID_HEADER]) -> Option<(u64, bool)> {
    let events = u64::from_le_bytes(*header[16..].first_chunk()?);
    header.starts_with(MAGIC).then_some((events, header[24..] != [0; 8]))
}

/// The count of events of a leg. `None`: it has no superblock.
#[must_use]
pub fn events(header: &[u8; RAID_HEADER]) -> Option<u64> {
    read(header).map(|(events, _)| events)
}

/// Whether everything has to be copied to the leg with the header `old`, from the one with the header `current`.
#[must_use]
pub fn needs_rebuild(old: &[u8; RAID_HEADER], current: &[u8; RAID_HEADER]) -> bool {
    match (read(old), read(current)) {
        // The volume has never been active.
        (None, None) => false,
        // The kernel writes no superblock when it starts without a leg. So equal ones do not show that the data is equal.
        (Some((old, old_misses)), Some((current, misses))) => old_misses || old >= current || !misses,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(events: u8, failed: u8) -> [u8; RAID_HEADER] {
        let mut header = [0; RAID_HEADER];
        header[..4].copy_from_slice(MAGIC);
        (header[16], header[24]) = (events, failed);
        header
    }

    #[test]
    fn the_bitmap_is_enough_only_if_the_kernel_knows_which_leg_is_behind() {
        assert!(!needs_rebuild(&header(7, 0), &header(9, 1)), "the usual return");
        assert!(needs_rebuild(&header(7, 0), &header(7, 0)), "the host died before it marked the leg");
        assert!(needs_rebuild(&header(7, 0), &header(7, 1)), "the kernel could believe either");
        assert!(needs_rebuild(&header(9, 0), &header(7, 1)));
        assert!(needs_rebuild(&header(7, 2), &header(9, 1)), "both have run alone");
        assert!(needs_rebuild(&[0; RAID_HEADER], &header(9, 1)), "a new disk");
        assert!(!needs_rebuild(&[0; RAID_HEADER], &[0; RAID_HEADER]));
    }
}

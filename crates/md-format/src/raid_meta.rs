//! The metadata part of a `raid1` leg: dm-raid's superblock (`dm_raid_superblock` in Linux, `drivers/md/dm-raid.c`), and
//! behind it md's bitmap (see [`crate::bitmap`]). All numbers are little endian, and nothing has a checksum.
//!
//! ```text
//!  0  "DmRd"                    40  the legs are resynced up to here    4096 + 32  events when a bit was last cleared
//!  8  number of legs
//! 12  place of this leg
//! 16  events                    88  sectors of the volume               4096 + 48  flags
//! 24  failed legs, a bit each   4096       "bitm"                       4096 + 52  bytes of a region
//! 32  recovered up to here      4096 + 24  events                       4096 + 56  `daemon_sleep`, in seconds
//!                                                                       4096 + 256 a bit for each region
//! ```
//!
//! A leg that has run alone before it got a superblock has a note of ours at 256: "ranalone", and the seconds since 1970.
//! The kernel reads nothing there, and zeroes it with the first superblock.

use std::ops::Range;

use crate::medium::{SECTOR, u32_at, u64_at};

// The byte offsets of the fields, as in the table above.
const LEGS: usize = 8;
const PLACE: usize = 12;
const EVENTS: usize = 16;
const FAILED: usize = 24;
const RECOVERY: usize = 32;
const RESYNCED: usize = 40;
const SECTORS: usize = 88;
const NOTE: usize = 256;
const RAN_ALONE: [u8; 8] = *b"ranalone";
const BITMAP: usize = 4096;
const BITMAP_EVENTS: usize = BITMAP + 24;
const CLEARED: usize = BITMAP + 32;
const FLAGS: usize = BITMAP + 48;
const REGION: usize = BITMAP + 52;
const DAEMON_SLEEP: usize = BITMAP + 56;
const WRITE_BEHIND: usize = BITMAP + 60;
const BITS: usize = BITMAP + 256;
/// If one of these flags is set, md does not trust the bitmap: it is stale, or could not be written.
const UNTRUSTED: u8 = 2 | 4;
/// The value of a resync or recovery offset when the work is finished.
const DONE: u64 = u64::MAX;

/// The state of a `raid1` leg, from its superblock and its bitmap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Meta {
    /// The event counter. The kernel trusts the leg with the most events, even if that leg is stale.
    pub events: u64,
    /// A bit for each leg that the kernel has marked as failed. When such a leg returns, the kernel resyncs the regions
    /// that are dirty in the bitmap.
    pub failed: u64,
    /// The kernel had not finished the resync of this leg.
    pub is_resyncing: bool,
    /// The size of the volume when it was last active.
    pub sectors: u64,
    /// How many bytes of the volume each bit of the bitmap stands for.
    pub region: u32,
    /// The legs may differ: the host has crashed, a leg was missing, or the initial resync has not finished.
    pub is_dirty: bool,
    /// The bitmap has a dirty region in the part of the volume that was resynced already. So the legs may differ
    /// because of writes, and not only because of an unfinished resync.
    pub has_writes: bool,
    /// The event count when a bit was last cleared. If it equals `events`, a degraded start forgets the dirty regions.
    pub events_cleared: u64,
}

impl Meta {
    /// The most bytes that a metadata part uses: the kernel allows 2^21 regions.
    pub const LENGTH: u64 = 2 * 4096 + (1 << 18);

    /// How many bytes must be read for [`events`](Self::events()).
    pub const SUPERBLOCK: u64 = SECTOR;

    /// How many bytes hold the superblock and the bitmap's header.
    pub const HEADERS: u64 = 2 * 4096;

    /// The length of the superblocks and the bitmap in bytes. The volume's size and `region` are in sectors.
    #[must_use]
    pub fn length_for(sectors: u64, region: u64) -> u64 {
        (BITS as u64 + sectors.div_ceil(region.max(1)).div_ceil(8)).next_multiple_of(4096).min(Self::LENGTH)
    }

    /// Whether md would acknowledge a write before the write-mostly legs have it. LVM2's `--writebehind` can leave
    /// this setting in the bitmap, where it holds for every later table.
    #[must_use]
    pub fn writes_behind(bytes: &[u8]) -> bool {
        Self::events(bytes).is_some() && u32_at(bytes, WRITE_BEHIND).is_some_and(|writes| writes > 0)
    }

    /// Sets the time between md's passes over the bitmap. A region stays dirty for one or two of them after its last write.
    /// Returns whether that has changed the bytes. Those without valid headers stay as they are.
    pub fn set_daemon_sleep(bytes: &mut [u8], seconds: u32) -> bool {
        let differs = unsynced(bytes, 0).is_some() && u32_at(bytes, DAEMON_SLEEP) != Some(seconds);
        if differs {
            bytes[DAEMON_SLEEP..WRITE_BEHIND].copy_from_slice(&seconds.to_le_bytes());
        }
        differs
    }

    /// Whether md has finished the resync of a new or grown volume.
    #[must_use]
    pub fn is_resynced(bytes: &[u8], sectors: u64) -> bool {
        unsynced(bytes, sectors).is_some_and(|regions| regions.is_empty())
    }

    /// The event counter in the superblock, even if the bitmap is invalid. `None`: the leg has never been used.
    #[must_use]
    pub fn events(bytes: &[u8]) -> Option<u64> {
        if bytes.starts_with(b"DmRd") { u64_at(bytes, EVENTS) } else { None }
    }

    /// The first block for a leg that has no superblock yet, and from `now` on gets writes that the others miss.
    #[must_use]
    pub fn running_alone(now: u64) -> Vec<u8> {
        let mut bytes = [&[0; NOTE][..], &RAN_ALONE, &now.to_le_bytes()].concat();
        bytes.resize(BITMAP, 0);
        bytes
    }

    /// The time that was given to [`running_alone`](Self::running_alone).
    #[must_use]
    pub fn ran_alone(bytes: &[u8]) -> Option<u64> {
        u64_at(bytes.get(NOTE..)?.strip_prefix(&RAN_ALONE)?, 0)
    }

    /// Reads the start of a metadata part. `sectors` is the size of the volume. `None`: the leg has never been used, or the
    /// kernel would refuse its bitmap.
    #[must_use]
    pub fn read(bytes: &[u8], sectors: u64) -> Option<Self> {
        // The bits behind the former end of a volume that has grown mean nothing: md fills a new bitmap's pages with ones.
        let former = match u64_at(bytes, SECTORS) {
            None | Some(0) => sectors,
            Some(former) => former.min(sectors),
        };
        let unsynced = unsynced(bytes, former)?;
        let has_writes = (0..unsynced.start).any(|region| is_set(bytes, region));
        Some(Self {
            events: u64_at(bytes, EVENTS)?,
            failed: u64_at(bytes, FAILED)?,
            is_resyncing: u64_at(bytes, RECOVERY)? != DONE,
            sectors: u64_at(bytes, SECTORS)?,
            region: u32_at(bytes, REGION)?,
            is_dirty: !unsynced.is_empty() || has_writes,
            has_writes,
            events_cleared: u64_at(bytes, CLEARED)?,
        })
    }

    /// Writes these values into the `bytes` that were given to [`read`](Self::read). Also sets the bitmap's bit for
    /// each region that may differ, because the kernel resyncs only marked regions to a failed leg.
    pub fn write(&self, bytes: &mut [u8], sectors: u64) {
        let Some(unsynced) = unsynced(bytes, sectors) else { return };
        set(bytes, unsynced, |_| true);
        bytes[FLAGS] &= !UNTRUSTED;

        let mut put = |at: usize, number: u64| bytes[at..at + 8].copy_from_slice(&number.to_le_bytes());
        put(EVENTS, self.events);
        put(BITMAP_EVENTS, self.events);
        put(FAILED, self.failed);
        put(CLEARED, self.events_cleared);
        if !self.is_resyncing {
            put(RECOVERY, DONE);
        }
    }

    /// Whether a bit means the same region in both legs' bitmaps.
    #[must_use]
    pub fn has_geometry_of(&self, other: &Self) -> bool {
        self.sectors == other.sectors && self.region == other.region
    }

    /// Sets the bit of each region that may differ according to the metadata part `other`. That is every region if
    /// `other` is invalid, or has regions of another size.
    pub fn merge(bytes: &mut [u8], other: &[u8], sectors: u64) {
        let Some(Range { end, .. }) = unsynced(bytes, sectors) else { return };
        let has_same_regions = u32_at(other, REGION) == u32_at(bytes, REGION);
        let theirs = match unsynced(other, sectors) {
            Some(regions) if has_same_regions => regions,
            _ => 0..end,
        };
        set(bytes, 0..end, |region| theirs.contains(&region) || is_set(other, region));
    }

    /// How many bytes of the volume may differ according to this metadata part.
    #[must_use]
    pub fn dirty_bytes(bytes: &[u8], sectors: u64) -> u64 {
        let Some(rest) = unsynced(bytes, sectors) else { return sectors * SECTOR };
        let Some(size) = u32_at(bytes, REGION) else { return sectors * SECTOR };
        // The bits behind the end of the bytes count as set.
        let known = rest.start.min((bytes.len().saturating_sub(BITS) as u64) * 8);
        let dirty = (0..known).filter(|region| is_set(bytes, *region)).count() as u64;
        (dirty + rest.end - known).saturating_mul(size.into())
    }

    /// Whether this metadata part vouches that the legs are equal in the region with the volume's byte `offset`.
    #[must_use]
    pub fn is_clean_at(bytes: &[u8], sectors: u64, offset: u64) -> bool {
        let Some(size) = u32_at(bytes, REGION) else { return false };
        let Some(region) = offset.checked_div(size.into()) else { return false };
        let Some(rest) = unsynced(bytes, sectors) else { return false };
        region < rest.start && !is_set(bytes, region)
    }

    /// Makes the kernel go on with a resync at the sector `reached`, or earlier if the superblock says so. No leg counts as
    /// failed any more, because the kernel would copy only the bitmap's regions to that one. Returns false, and changes
    /// nothing, if no progress would be left.
    pub fn resume_at(bytes: &mut [u8], reached: u64) -> bool {
        let offset = match u64_at(bytes, RECOVERY) {
            None => 0,
            Some(DONE) => DONE,
            Some(offset) => offset.min(reached),
        };
        if offset == 0 {
            return false;
        }
        bytes[FAILED..RECOVERY].fill(0);
        bytes[RECOVERY..RESYNCED].copy_from_slice(&offset.to_le_bytes());
        true
    }

    /// Renumbers the superblock as leg `index` of `legs`, after other legs were removed. Returns whether it has
    /// changed. The failed bits are cleared, because they would now refer to other legs. That is safe: legs are removed
    /// only while all remaining legs are in sync.
    pub fn renumber(bytes: &mut [u8], index: u32, legs: u32) -> bool {
        let fits = u32_at(bytes, PLACE) == Some(index) && u32_at(bytes, LEGS).is_some_and(|former| former <= legs);
        if fits || Self::events(bytes).is_none() || bytes.len() < RECOVERY {
            return false;
        }
        bytes[LEGS..LEGS + 4].copy_from_slice(&legs.to_le_bytes());
        bytes[PLACE..PLACE + 4].copy_from_slice(&index.to_le_bytes());
        bytes[FAILED..RECOVERY].fill(0);
        true
    }

    /// Whether this leg's superblock lists the leg `index` as failed.
    #[must_use]
    pub fn misses(&self, index: usize) -> bool {
        self.failed & Self::bit(index) != 0
    }

    /// The bit of a leg in [`failed`](Self::failed).
    #[must_use]
    pub fn bit(index: usize) -> u64 {
        if index < 64 { 1 << index } else { 0 }
    }
}

/// The regions that may differ even if their bits are clear, up to the volume's end. `None`: the headers are invalid.
fn unsynced(bytes: &[u8], sectors: u64) -> Option<Range<u64>> {
    let region = u64::from(u32_at(bytes.get(..BITS)?, REGION)?) / SECTOR;
    if !bytes[BITMAP..].starts_with(b"bitm") || !region.is_power_of_two() {
        return None;
    }
    // The superblock may be one event ahead of the bitmap, because they are not written at the same moment.
    let is_stale = Meta::events(bytes)?.saturating_sub(u64_at(bytes, BITMAP_EVENTS)?) > 1;
    let resynced = if is_stale || bytes[FLAGS] & UNTRUSTED != 0 { 0 } else { u64_at(bytes, RESYNCED)? };
    let end = sectors.div_ceil(region);
    Some(if resynced >= sectors { end..end } else { resynced / region..end })
}

/// Whether the bitmap marks the region as dirty. Bits beyond the end of the bytes count as set.
fn is_set(bytes: &[u8], region: u64) -> bool {
    let Some((at, bit)) = place(region) else { return true };
    bytes.get(at).is_none_or(|byte| byte & bit != 0)
}

/// Marks those of the `regions` as dirty that `is_meant` selects.
fn set(bytes: &mut [u8], regions: Range<u64>, is_meant: impl Fn(u64) -> bool) {
    for region in regions {
        let Some((at, bit)) = place(region).filter(|(at, _)| *at < bytes.len()) else { return };
        if is_meant(region) {
            bytes[at] |= bit;
        }
    }
}

/// The byte offset and the bit mask of a region's bit in the bitmap.
fn place(region: u64) -> Option<(usize, u8)> {
    Some((usize::try_from(region / 8).ok()?.checked_add(BITS)?, 1 << (region % 8)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_testkit::md_disk;

    /// The size of the volume that the golden files are from. It has eight regions.
    const SIZE: u64 = 32768;

    fn with(at: usize, value: &[u8]) -> Vec<u8> {
        let mut bytes = md_disk("dm-raid-clean");
        bytes[at..at + value.len()].copy_from_slice(value);
        bytes
    }

    #[test]
    fn the_note_of_a_leg_that_ran_alone_is_no_superblock() {
        let golden = md_disk("ran-alone");
        assert_eq!(Meta::running_alone(1_800_000_000), golden);
        for end in 0..=golden.len() {
            assert_eq!(Meta::ran_alone(&golden[..end]), (end >= 272).then_some(1_800_000_000));
        }
        assert!((0..64).all(|bit| Meta::ran_alone(&Meta::running_alone(1 << bit)) == Some(1 << bit)));
        assert_eq!((Meta::events(&golden), Meta::ran_alone(&md_disk("dm-raid-clean"))), (None, None));
    }

    #[test]
    fn the_daemon_sleep_changes_alone_and_only_in_a_bitmap() {
        let mut bytes = md_disk("dm-raid-clean");
        assert!(!Meta::set_daemon_sleep(&mut bytes, 5), "the kernel has written its default there");
        assert!((0..BITS).all(|length| !Meta::set_daemon_sleep(&mut bytes[..length], 30)));
        assert!(Meta::set_daemon_sleep(&mut bytes, 30) && !Meta::set_daemon_sleep(&mut [0; 8192], 30));
        assert_eq!(bytes, with(4152, &[30]));
    }

    #[test]
    fn each_bit_stands_for_a_region_of_dirty_bytes() {
        let dirty = [with(BITS, &[0]), with(BITS, &[0b101]), Vec::new()].map(|bytes| Meta::dirty_bytes(&bytes, SIZE));
        assert_eq!(dirty, [0, 4 << 20, 16 << 20]);
    }

    #[test]
    fn what_linux_6_1_writes_is_read() {
        let [clean, alone] = ["dm-raid-clean", "dm-raid-alone"].map(|name| Meta::read(&md_disk(name), SIZE).unwrap());
        assert_eq!((clean.failed, clean.is_resyncing, clean.sectors, clean.is_dirty), (0, false, SIZE, false));
        assert!(alone.is_dirty && alone.misses(1) && !alone.misses(0) && !alone.misses(64));
        assert!(alone.events > clean.events && alone.events_cleared < alone.events);
    }

    #[test]
    fn what_is_written_is_read_again() {
        let mut bytes = with(RECOVERY, &[0; 8]);
        let read = Meta::read(&bytes, SIZE).unwrap();
        assert!(read.is_resyncing);
        let meta = Meta { events: 77, failed: 6, is_resyncing: false, events_cleared: 0, ..read };
        meta.write(&mut bytes, SIZE);
        assert_eq!(Meta::read(&bytes, SIZE), Some(meta));
    }

    #[test]
    fn a_leg_is_renumbered_only_when_others_have_left() {
        let alone = md_disk("dm-raid-alone");
        for legs in [2, 3] {
            assert!(!Meta::renumber(&mut alone.clone(), 0, legs), "{legs}");
        }
        let mut bytes = alone.clone();
        bytes[LEGS] = 3;
        assert!(Meta::renumber(&mut bytes, 1, 2));
        assert_eq!((u32_at(&bytes, LEGS), u32_at(&bytes, PLACE)), (Some(2), Some(1)));
        assert_eq!(Meta::read(&bytes, SIZE), Meta::read(&alone, SIZE).map(|meta| Meta { failed: 0, ..meta }));
        assert!((0..RECOVERY).all(|length| !Meta::renumber(&mut bytes[..length], 0, 1)));
    }

    #[test]
    fn regions_that_may_differ_without_a_bit_get_one() {
        for (at, value, bits) in [
            (RESYNCED, &(5 * 4096 + 8u64).to_le_bytes()[..], 0b1110_0000),
            (FLAGS, &[2], 0xff),
            (EVENTS, &[0, 0, 1], 0xff),
        ] {
            let mut bytes = with(at, value);
            let meta = Meta::read(&bytes, SIZE).unwrap();
            meta.write(&mut bytes, SIZE);
            assert_eq!((meta.is_dirty, bytes[BITS], bytes[FLAGS]), (true, bits, 0), "byte {at}");
        }
    }

    #[test]
    fn a_growth_does_not_make_a_volume_dirty() {
        assert!(!Meta::read(&with(BITS + 1, &[0xff]), 2 * SIZE).unwrap().is_dirty);
        assert!(Meta::read(&with(BITS, &[0x80]), 2 * SIZE).unwrap().is_dirty);
    }

    #[test]
    fn a_merged_bitmap_is_clean_only_where_both_were() {
        for (other, bits) in [
            (with(BITS, &[0b0100]), 0b0101),
            (with(RESYNCED, &(6 * 4096u64).to_le_bytes()), 0b1100_0001),
            (with(FLAGS, &[2]), 0xff),
            (with(REGION + 2, &[0x40]), 0xff),
        ] {
            let mut bytes = with(BITS, &[1]);
            Meta::merge(&mut bytes, &other, SIZE);
            assert_eq!(bytes, with(BITS, &[bits]));
            assert!((0..8).all(|at| Meta::is_clean_at(&bytes, SIZE, at << 21 | 4096) == (bits >> at & 1 == 0)));
            assert!(!Meta::is_clean_at(&bytes, SIZE, SIZE * SECTOR));
        }
        let clean = md_disk("dm-raid-clean");
        for length in 0..=BITS {
            let mut bytes = clean.clone();
            Meta::merge(&mut bytes, &clean[..length], SIZE);
            assert!(bytes[BITS] == 0xff && !Meta::is_clean_at(&clean[..length], SIZE, 0), "{length}");
        }
    }

    #[test]
    fn a_part_that_is_cut_off_or_damaged_is_never_clean() {
        let mut bytes = md_disk("dm-raid-clean");
        for length in 0..=BITS {
            assert!(Meta::read(&bytes[..length], SIZE).is_none_or(|meta| meta.is_dirty), "{length}");
            Meta::default().write(&mut bytes[..length], u64::MAX);
        }
        for (at, value) in [(0, 0), (BITMAP, 0), (REGION + 2, 3), (REGION + 2, 0)] {
            assert_eq!(Meta::read(&with(at, &[value]), SIZE), None, "byte {at}");
        }
    }
}

//! md's write-intent bitmap, which has a bit for each chunk of a mirror. md sets the bit before it writes to the chunk,
//! and clears it some seconds after all members have the same data there. All numbers are little endian.
//!
//! ```text
//!   0  magic, version        48  flags                    60  how many writes may be behind
//!  24  events                52  bytes of a chunk        256  the bits, the lowest one of each byte first
//!  32  events when a bit was last cleared
//! ```

use std::io;

use crate::medium::{Medium, SECTOR, u32_at, u64_at};

const MAGIC: u32 = 0x6d74_6962;
const HEADER: u64 = 256;
/// If one of these flags is set, md does not trust the bitmap: it is stale, or could not be written.
const UNTRUSTED: u32 = 2 | 4;
/// How many bytes of the bitmap are read at a time.
const PIECE: u64 = 4096;

/// A bitmap whose bits can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bitmap {
    /// The bitmap's offset on the volume, in bytes.
    place: u64,
    /// The size of a chunk, in bytes.
    chunk: u64,
}

/// What the bitmap says about a range of the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stretch {
    /// The members are equal up to this byte of the data.
    Clean(u64),
    /// The members may differ up to this byte of the data.
    Dirty(u64),
}

/// Whether the bitmap at `place` enables write-behind: md acknowledges writes before write-mostly members have them.
pub(crate) fn has_write_behind(volume: &impl Medium, place: u64) -> io::Result<bool> {
    let header = volume.read(place, HEADER)?;
    Ok(u32_at(&header, 0) == Some(MAGIC) && u32_at(&header, 60).is_some_and(|writes| writes > 0))
}

/// The event count since which the bitmap at `place` has all writes. 0: there is no bitmap.
pub(crate) fn events_cleared(volume: &impl Medium, place: u64) -> io::Result<u64> {
    let header = volume.read(place, HEADER)?;
    if u32_at(&header, 0) != Some(MAGIC) {
        return Ok(0);
    }
    Ok(u64_at(&header, 32).unwrap_or_default())
}

impl Bitmap {
    /// Reads the bitmap's header at the offset `place`. `events` is the event counter in the member's superblock.
    /// `None`: there is no bitmap that md would trust.
    ///
    /// # Errors
    /// The volume cannot be read.
    pub fn at(volume: &impl Medium, place: u64, events: u64) -> io::Result<Option<Self>> {
        Ok(Self::parse(&volume.read(place, HEADER)?, place, events))
    }

    fn parse(header: &[u8], place: u64, events: u64) -> Option<Self> {
        let header = header.first_chunk::<256>()?;
        let chunk = u64::from(u32_at(header, 52)?);
        // Version 5 is for arrays that several hosts use at once, and has a bitmap for each of them.
        let is_known = u32_at(header, 0)? == MAGIC && (3..=4).contains(&u32_at(header, 4)?);
        // The superblock may be one event ahead of the bitmap, because they are not written at the same moment.
        let is_fresh = events.saturating_sub(u64_at(header, 24)?) <= 1;
        let is_trusted = u32_at(header, 48)? & UNTRUSTED == 0;
        let has_valid_chunk = chunk.is_power_of_two() && chunk >= SECTOR;
        if is_known && is_fresh && is_trusted && has_valid_chunk { Some(Self { place, chunk }) } else { None }
    }

    /// Returns the clean or dirty range of data that begins at byte `from`. Bits beyond the volume's end count as set.
    ///
    /// # Errors
    /// The volume cannot be read.
    pub fn stretch(&self, volume: &impl Medium, from: u64) -> io::Result<Stretch> {
        let first = from / self.chunk;
        let bytes = volume.read(self.place.saturating_add(HEADER + first / 8), PIECE)?;
        let bits = bytes.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1)).skip((first % 8) as usize);
        Ok(match bits.take_while(|bit| *bit == 0).count() as u64 {
            0 => Stretch::Dirty((first + 1).saturating_mul(self.chunk)),
            clean => Stretch::Clean((first + clean).saturating_mul(self.chunk)),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use nines_testkit::md_disk;

    /// Where mdadm has put the bitmap of the second array.
    const PLACE: usize = 6_299_648;

    #[test]
    fn what_mdadm_writes_is_read_unless_it_is_cut_or_stale() {
        let bytes = md_disk("gpt-0")[PLACE..PLACE + 512].to_vec();
        let bitmap = Bitmap::at(&&bytes[..], 0, 0).unwrap().unwrap();
        assert_eq!(bitmap.stretch(&&bytes[..], 5).unwrap(), Stretch::Dirty(64 << 20));
        for length in 0..256 {
            assert_eq!(Bitmap::at(&&bytes[..length], 0, 0).unwrap(), None, "{length}");
        }
        assert_eq!(bitmap.stretch(&&bytes[..256], 0).unwrap(), Stretch::Dirty(64 << 20), "the bits are missing");
        assert_eq!(Bitmap::at(&&bytes[..], 0, 2).unwrap(), None, "the array has run without it");
        for (at, value) in [(0, 0), (4, 5), (48, 2), (52, 1), (55, 0)] {
            let mut bytes = bytes.clone();
            bytes[at] = value;
            assert_eq!(Bitmap::at(&&bytes[..], 0, 0).unwrap(), None, "byte {at}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(100))]
        #[test]
        fn the_stretches_give_back_the_bits(bits in proptest::collection::vec(prop::bool::weighted(0.1), 1..200)) {
            let mut bytes = vec![0; 256 + 25];
            for chunk in (0..bits.len()).filter(|chunk| bits[*chunk]) {
                bytes[256 + chunk / 8] |= 1 << (chunk % 8);
            }
            let bitmap = Bitmap { place: 0, chunk: 1024 };
            let mut read = Vec::new();
            while read.len() < bits.len() {
                let stretch = bitmap.stretch(&&bytes[..], read.len() as u64 * 1024 + 512).unwrap();
                let (Stretch::Clean(end) | Stretch::Dirty(end)) = stretch;
                read.resize(usize::try_from(end / 1024).unwrap(), matches!(stretch, Stretch::Dirty(_)));
            }
            prop_assert_eq!(&read[..bits.len()], &bits[..]);
        }
    }
}

//! Sectors whose data shows their place on the disk, the write that they belong to, and any damage.

use nines_proto::aoe::SECTOR;

/// The contents of a sector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// A write of this run.
    Ours {
        /// The sector it was written to.
        sector: u64,
        /// The number of the write, at least 1.
        write: u64,
    },
    /// Data of this run that is damaged or mixed from several writes.
    Torn,
    /// Data from before this run.
    Foreign,
}

/// Fills a sector with the data of a write.
pub fn fill(run: u64, sector: u64, write: u64, bytes: &mut [u8]) {
    let mut word = run ^ mix(sector) ^ write.rotate_left(32);
    let (words, _) = bytes[..SECTOR].as_chunks_mut::<8>();
    for place in words.iter_mut() {
        word = mix(word);
        *place = word.to_le_bytes();
    }
    words[0] = run.to_le_bytes();
    words[1] = sector.to_le_bytes();
    words[2] = write.to_le_bytes();
}

/// Finds out which write a sector belongs to.
#[must_use]
pub fn parse(run: u64, bytes: &[u8]) -> Content {
    let (words, _) = bytes[..SECTOR].as_chunks::<8>();
    let number = |at: usize| u64::from_le_bytes(words[at]);
    if number(0) != run {
        return Content::Foreign;
    }
    let sector = number(1);
    let write = number(2);
    let mut word = run ^ mix(sector) ^ write.rotate_left(32);
    for (at, place) in words.iter().enumerate() {
        word = mix(word);
        if at > 2 && u64::from_le_bytes(*place) != word {
            return Content::Torn;
        }
    }
    Content::Ours { sector, write }
}

/// A step of a random number generator. Every bit of the input changes the output.
fn mix(word: u64) -> u64 {
    let word = (word ^ word >> 29).wrapping_mul(0x9fb2_1c65_1e98_df25);
    (word ^ word >> 32).wrapping_add(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_detected() {
        let mut bytes = [0; SECTOR];
        fill(7, 1 << 33, 99, &mut bytes);
        let whole = Content::Ours { sector: 1 << 33, write: 99 };
        assert_eq!(parse(7, &bytes), whole);
        assert_eq!(parse(8, &bytes), Content::Foreign);
        for bit in 0..SECTOR * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(parse(7, &bytes), whole, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        let mut other = [0; SECTOR];
        fill(7, 1 << 33, 100, &mut other);
        bytes[256..].copy_from_slice(&other[256..]);
        assert_eq!(parse(7, &bytes), Content::Torn);
    }
}

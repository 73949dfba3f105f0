//! The checksum that LVM2 writes into labels, headers of metadata areas and metadata texts.
//!
//! It is CRC-32 with the usual reflected polynomial, but with another start value, and without an inversion at the
//! start and the end (lvm2 `lib/misc/crc.c`).

use crc32fast::Hasher;

/// The value with which LVM2 starts its checksum.
const START: u32 = 0xf597_a6cf;

/// The checksum of these bytes.
#[must_use]
pub fn crc(bytes: &[u8]) -> u32 {
    crc_of_pieces([bytes])
}

/// The checksum of the concatenated `pieces`. A text that wraps around the end of its area has two pieces.
#[must_use]
pub fn crc_of_pieces<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    // crc32fast inverts the value at the start and at the end. Inverting it again at both places cancels that.
    let mut hasher = Hasher::new_with_initial(!START);
    for piece in pieces {
        hasher.update(piece);
    }
    !hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_run_leaves_the_start_value() {
        assert_eq!(crc(b""), START);
    }

    #[test]
    fn pieces_count_as_their_concatenation() {
        assert_eq!(crc(b"LABELONE"), crc_of_pieces([&b"LABEL"[..], b"", b"ONE"]));
    }
}

//! Makes a piece of a guest's memory smaller before it is sent. Blocks of zeros are left out, and the rest is
//! compressed with LZ4 if the caller allows that. A piece that has no zeros and is not compressed stays in place,
//! without a copy.
//!
//! A packed piece has these parts:
//!
//! ```text
//! any length  the blocks that are not all zeros, either as they are or as one LZ4 block
//! 32 bytes    a bit for each block, lowest bit first: 1 if the block is left out
//! 4 bytes     the length of the piece, big-endian
//! 1 byte      1 with LZ4, else 0
//! ```

use std::ops::Range;

use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};

use crate::{PIECE, set_length};

/// Smaller than a page, because the pages in xl's stream are not aligned.
const BLOCK: usize = 1024;
/// The length of the bitmap that marks the blocks of zeros.
const MAP_BYTES: usize = PIECE / BLOCK / 8;
/// After a piece that did not shrink, up to this many pieces are sent without trying to compress them.
const MAX_SKIPS: u32 = 32;

/// Packs or unpacks the pieces of one stream.
#[derive(Debug, Default)]
pub struct Packer {
    scratch: Vec<u8>,
    /// How many pieces are skipped after the next failure to compress.
    skips_after_failure: u32,
    /// How many pieces are still to be skipped.
    skips_left: u32,
}

/// The index and the byte range of each block in a piece of this length.
fn blocks(length: usize) -> impl DoubleEndedIterator<Item = (usize, Range<usize>)> + Clone {
    (0..length.div_ceil(BLOCK)).map(move |index| (index, index * BLOCK..length.min((index + 1) * BLOCK)))
}

impl Packer {
    /// Packs a piece of at most 256 KiB.
    pub fn pack(&mut self, piece: &mut Vec<u8>, may_compress: bool) {
        let length = u32::try_from(piece.len()).expect("a piece is small");
        let mut zeros = [0u8; MAP_BYTES];
        let mut kept = 0;
        for (index, block) in blocks(piece.len()) {
            if piece[block.clone()] == [0; BLOCK][..] {
                zeros[index / 8] |= 1 << (index % 8);
                continue;
            }
            if kept != block.start {
                piece.copy_within(block.clone(), kept);
            }
            kept += block.len();
        }
        piece.truncate(kept);

        let is_compressed = may_compress && kept >= BLOCK && self.compress(piece);
        piece.extend(zeros);
        piece.extend(length.to_be_bytes());
        piece.push(is_compressed.into());
    }

    /// Replaces `bytes` by their compressed form, if that saves more than a sixteenth. Returns whether it did.
    fn compress(&mut self, bytes: &mut Vec<u8>) -> bool {
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return false;
        }
        set_length(&mut self.scratch, get_maximum_output_size(PIECE));
        match compress_into(bytes, &mut self.scratch) {
            Ok(length) if length < bytes.len() - bytes.len() / 16 => {
                bytes.clear();
                bytes.extend_from_slice(&self.scratch[..length]);
                self.skips_after_failure = 0;
                true
            }
            _ => {
                self.skips_left = self.skips_after_failure;
                self.skips_after_failure = MAX_SKIPS.min(self.skips_after_failure + 1);
                false
            }
        }
    }

    /// Undoes [`Self::pack`]. `None`: the bytes are not a packed piece.
    pub fn unpack(&mut self, mut piece: Vec<u8>) -> Option<Vec<u8>> {
        let form = piece.pop()?;
        let (rest, &length) = piece.split_last_chunk()?;
        let (body, &zeros) = rest.split_last_chunk::<MAP_BYTES>()?;
        let length = u32::from_be_bytes(length) as usize;
        if length > PIECE {
            return None;
        }

        let mut kept = body.len();
        match form {
            0 => {}
            1 => {
                set_length(&mut self.scratch, length);
                kept = decompress_into(body, &mut self.scratch).ok()?;
                std::mem::swap(&mut piece, &mut self.scratch);
            }
            _ => return None,
        }

        let blocks = blocks(length).map(|(index, block)| (zeros[index / 8] >> (index % 8) & 1 == 1, block));
        let expected: usize = blocks.clone().filter(|(is_zero, _)| !is_zero).map(|(_, block)| block.len()).sum();
        if kept != expected {
            return None;
        }

        set_length(&mut piece, length);
        // From the end, so that no block is overwritten before it has been moved.
        for (is_zero, block) in blocks.rev() {
            if kept == block.end {
                break;
            } else if is_zero {
                piece[block.clone()].copy_from_slice(&[0; BLOCK][..block.len()]);
            } else {
                kept -= block.len();
                piece.copy_within(kept..kept + block.len(), block.start);
            }
        }
        Some(piece)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_testkit::random::splitmix64;

    fn packed(mut piece: Vec<u8>, may_compress: bool) -> Vec<u8> {
        Packer::default().pack(&mut piece, may_compress);
        piece
    }

    #[test]
    fn both_forms_have_golden_bytes_and_are_refused_when_cut() {
        let sparse = [&b"end\x03"[..], &[0; 31], b"\0\0\x08\x03\0"].concat();
        let lz4 = [&b"\x1fa\x01\0\xff\xff\xff\xe9\x60aaaaaa\x02"[..], &[0; 31], b"\0\0\x08\0\x01"].concat();
        for (piece, golden) in [([&[0; 2048][..], b"end"].concat(), sparse), ([[b'a'; 1024], [0; 1024]].concat(), lz4)]
        {
            assert_eq!(packed(piece.clone(), true), golden);
            assert_eq!(Packer::default().unpack(golden.clone()), Some(piece));
            for length in 0..golden.len() {
                // Zeros alone are an empty piece.
                assert!(Packer::default().unpack(golden[..length].into()).is_none_or(|piece| piece.is_empty()));
            }
        }
    }

    #[test]
    fn any_mix_of_zeros_text_and_noise_comes_back() {
        let mut seed = 1;
        let mut source = Packer::default();
        let mut destination = Packer::default();
        let mut below = |limit: usize| usize::try_from(splitmix64(&mut seed) % limit as u64).unwrap();
        for round in 0..200 {
            let length = [0, PIECE].get(round).copied().unwrap_or(below(20_000));
            let mut piece = Vec::new();
            while piece.len() < length {
                let values = [1, 2, 256][below(3)];
                piece.extend((0..below(4000)).map(|_| u8::try_from(below(values)).unwrap()));
            }
            piece.truncate(length);
            let mut wire = piece.clone();
            source.pack(&mut wire, round % 2 == 1);
            assert_eq!(destination.unpack(wire.clone()), Some(piece), "{round}");
            let at = wire.len() - 1 - below(37);
            wire[at] ^= 1 << below(8);
            assert!(destination.unpack(wire).is_none_or(|piece| piece.len() <= PIECE));
        }
    }
}

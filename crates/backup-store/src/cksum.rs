//! The checksum of cksum(1). It is the usual CRC-32 with the bits of each byte in the other order.

#[derive(Debug)]
pub struct Cksum {
    crc: crc32fast::Hasher,
    length: u64,
}

impl Default for Cksum {
    fn default() -> Self {
        Self { crc: crc32fast::Hasher::new_with_initial(u32::MAX), length: 0 }
    }
}

impl Cksum {
    pub fn of(bytes: &[u8]) -> u32 {
        let mut sum = Self::default();
        sum.add(bytes);
        sum.finish()
    }

    pub fn add(&mut self, bytes: &[u8]) {
        let mut mirrored = [0; 16 << 10];
        for part in bytes.chunks(mirrored.len()) {
            for (to, from) in mirrored.iter_mut().zip(part) {
                *to = from.reverse_bits();
            }
            self.crc.update(&mirrored[..part.len()]);
        }
        self.length += bytes.len() as u64;
    }

    pub fn finish(mut self) -> u32 {
        // The length follows the data, without its leading zero bytes.
        let length = self.length;
        let significant_bytes = 8 - length.leading_zeros() as usize / 8;
        self.add(&length.to_le_bytes()[..significant_bytes]);
        self.crc.finalize().reverse_bits()
    }
}

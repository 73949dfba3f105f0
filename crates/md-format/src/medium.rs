//! The trait through which this crate reads superblocks and partition tables, so that the same code works on a disk and
//! on a byte slice. The file also has the functions that read little-endian numbers.

use std::io;

use nines_sys::blk::Disk;

pub(crate) const SECTOR: u64 = 512;

/// The bytes of a volume.
pub trait Medium {
    /// The size in bytes.
    fn size(&self) -> u64;

    /// Reads `length` bytes, or fewer at the end of the volume.
    ///
    /// # Errors
    /// The volume cannot be read.
    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>>;
}

impl Medium for Disk {
    fn size(&self) -> u64 {
        Self::size(self)
    }

    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        Self::read(self, offset, length)
    }
}

impl Medium for &[u8] {
    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(self.len());
        Ok(self[within(offset)..within(offset.saturating_add(length))].to_vec())
    }
}

/// The little-endian number at the offset `at`. `None`: `bytes` is too short.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().copied().map(u32::from_le_bytes)
}

/// As [`u32_at`], for a 64-bit number.
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().copied().map(u64::from_le_bytes)
}

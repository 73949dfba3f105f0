//! Reads and writes a disk with direct I/O. The page cache is bypassed, because other hosts must see this host's writes
//! at once, and because device-mapper uses the same disk without the block device's page cache.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use nix::fcntl::OFlag;

use super::{Aligned, PAGE, ioctl, killable, logical_block_size, size};

/// An open block device or, in tests, a regular file.
#[derive(Debug)]
pub struct Disk {
    file: File,
    size: u64,
    /// The size of the device's blocks, in bytes.
    block: u64,
    is_killable: bool,
}

impl Disk {
    /// # Errors
    /// As open(2).
    pub fn open_to_read(path: &Path) -> io::Result<Self> {
        Self::open_with(path, File::options().read(true), OFlag::empty())
    }

    /// Opens a device for reading and writing. Others may have it open too.
    ///
    /// # Errors
    /// As open(2).
    pub fn open_to_write(path: &Path) -> io::Result<Self> {
        Self::open_with(path, File::options().read(true).write(true), OFlag::empty())
    }

    /// Opens a device for reading and writing, unless it is in use.
    ///
    /// # Errors
    /// As open(2). `EBUSY`: the device is mounted, or the kernel uses it.
    pub fn open_exclusive(path: &Path) -> io::Result<Self> {
        Self::open_with(path, File::options().read(true).write(true), OFlag::O_EXCL)
    }

    fn open_with(path: &Path, options: &mut OpenOptions, flags: OFlag) -> io::Result<Self> {
        let flags = flags | OFlag::O_DIRECT | OFlag::O_CLOEXEC;
        let file = options.custom_flags(flags.bits()).open(path)?;
        let block = logical_block_size(&file).map_or(512, u64::from).clamp(512, PAGE as u64);
        Ok(Self { size: size(&file)?, file, block, is_killable: false })
    }

    /// Opens a device for reads that may block forever. The process can still exit or be killed during such a read.
    ///
    /// # Errors
    /// As open(2).
    pub fn open_killable(path: &Path) -> io::Result<Self> {
        Ok(Self { is_killable: true, ..Self::open_to_read(path)? })
    }

    /// The size in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Reads `length` bytes, or fewer at the end of the device.
    ///
    /// # Errors
    /// As pread(2).
    pub fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let end = offset.saturating_add(length).min(self.size);
        if offset >= end {
            return Ok(Vec::new());
        }
        let start = offset / self.block * self.block;
        let memory = self.read_blocks(start, end.next_multiple_of(self.block))?;
        let from = usize::try_from(offset - start).map_err(io::Error::other)?;
        let to = usize::try_from(end - start).map_err(io::Error::other)?;
        Ok(memory.get(from..to.min(memory.len())).unwrap_or_default().to_vec())
    }

    fn read_blocks(&self, start: u64, end: u64) -> io::Result<Aligned> {
        let length = usize::try_from(end - start).map_err(io::Error::other)?;
        let mut memory = Aligned::new(0, length);
        let mut filled = 0;
        let read_at = if self.is_killable { killable::read_at } else { File::read_at };
        while filled < length {
            match read_at(&self.file, &mut memory[filled..], start + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(memory)
    }

    /// Writes `bytes`. If they fill only a part of a block, the rest of the block is read first and written again.
    ///
    /// # Errors
    /// As pwrite(2). `UnexpectedEof`: the write would go past the end of the device.
    pub fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let end = offset + bytes.len() as u64;
        if end > self.size {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "cannot write past the end of the device"));
        }
        let start = offset / self.block * self.block;
        let stop = end.next_multiple_of(self.block);
        let whole = start == offset && stop == end;
        let length = usize::try_from(stop - start).map_err(io::Error::other)?;
        let mut memory = if whole { Aligned::new(0, length) } else { self.read_blocks(start, stop)? };
        let from = usize::try_from(offset - start).map_err(io::Error::other)?;
        memory[from..from + bytes.len()].copy_from_slice(bytes);
        self.write_aligned(start, &memory)
    }

    /// Reads directly into `memory`. Its address, its length and `offset` must be multiples of the block size.
    ///
    /// # Errors
    /// As pread(2). `UnexpectedEof`: the device ends before `memory` is full.
    pub fn read_aligned(&self, offset: u64, memory: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(memory, offset)
    }

    /// Writes `memory` without a copy. It must be aligned as for [`Self::read_aligned`].
    ///
    /// # Errors
    /// As pwrite(2).
    pub fn write_aligned(&self, offset: u64, memory: &[u8]) -> io::Result<()> {
        self.file.write_all_at(memory, offset)
    }

    /// Tells a block device that these bytes are unused. They may read as anything afterwards.
    ///
    /// # Errors
    /// `EOPNOTSUPP`: the device takes no discards. `EINVAL`: the range is not of whole blocks, or goes past the end.
    pub fn discard(&self, bytes: &Range<u64>) -> io::Result<()> {
        let range = [bytes.start, bytes.end - bytes.start];
        // SAFETY: BLKDISCARD reads two u64 through the pointer, which is to `range`.
        unsafe { ioctl::blkdiscard(self.file.as_raw_fd(), &raw const range) }?;
        Ok(())
    }

    /// Waits until everything that was written is on stable storage, and not only in the device's cache.
    ///
    /// # Errors
    /// As fdatasync(2).
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unaligned_pieces_are_written_without_touching_their_neighbours() {
        // The test does nothing on a file system without O_DIRECT.
        let Ok(file) = tempfile::NamedTempFile::new_in(".") else { return };
        std::fs::write(file.path(), [7; 8192]).unwrap();
        let Ok(disk) = Disk::open_to_write(file.path()) else { return };
        disk.write(513, b"abc").unwrap();
        disk.write(4096, &[9; 512]).unwrap();
        disk.sync().unwrap();
        assert_eq!(disk.read(512, 6).unwrap(), b"\x07abc\x07\x07");
        assert_eq!(disk.read(4095, 2).unwrap(), [7, 9]);
        assert_eq!(disk.read(8190, 100).unwrap(), [7, 7]);
        assert!(disk.write(8191, b"xy").is_err());
        let killable = Disk::open_killable(file.path()).unwrap();
        for (offset, length) in [(512, 6), (0, 8192), (4095, 2), (8190, 100)] {
            assert_eq!(killable.read(offset, length).unwrap(), disk.read(offset, length).unwrap());
        }
    }
}

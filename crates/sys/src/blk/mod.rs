//! Block devices and files: their size, their block sizes, and direct I/O.

mod disk;
mod in_use;
mod killable;
mod label;
pub mod nbd;

pub use crate::PAGE;
pub use disk::Disk;
pub use in_use::in_use;
pub use label::model_and_serial;

use std::fs::{self, File};
use std::io;
use std::ops::{Deref, DerefMut};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

mod ioctl {
    nix::ioctl_read!(blkgetsize64, 0x12, 114, u64);
    nix::ioctl_write_ptr_bad!(blkroset, nix::request_code_none!(0x12, 93), libc::c_int);
    nix::ioctl_write_ptr_bad!(blkdiscard, nix::request_code_none!(0x12, 119), [u64; 2]);
    nix::ioctl_read_bad!(blksszget, nix::request_code_none!(0x12, 104), libc::c_int);
    nix::ioctl_read_bad!(blkpbszget, nix::request_code_none!(0x12, 123), libc::c_uint);
}

/// The size of a regular file or a block device, in bytes.
///
/// # Errors
/// The file is of another kind (`InvalidInput`), or the device does not answer.
pub fn size(file: &File) -> io::Result<u64> {
    let metadata = file.metadata()?;
    if metadata.is_file() {
        return Ok(metadata.len());
    }
    if !metadata.file_type().is_block_device() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "neither a regular file nor a block device"));
    }
    let mut bytes = 0;
    // SAFETY: BLKGETSIZE64 writes one u64 through the pointer, which is to `bytes`.
    unsafe { ioctl::blkgetsize64(file.as_raw_fd(), &raw mut bytes) }?;
    Ok(bytes)
}

/// The logical block size of a block device, in bytes. The device reads and writes only whole logical blocks.
///
/// # Errors
/// The file is not a block device.
pub fn logical_block_size(device: &File) -> io::Result<u32> {
    let mut bytes = 0;
    // SAFETY: BLKSSZGET writes one int through the pointer, which is to `bytes`.
    unsafe { ioctl::blksszget(device.as_raw_fd(), &raw mut bytes) }?;
    u32::try_from(bytes).map_err(io::Error::other)
}

/// The physical block size of a block device, in bytes. A write of a partial block needs a read-modify-write.
///
/// # Errors
/// The file is not a block device.
pub fn physical_block_size(device: &File) -> io::Result<u32> {
    let mut bytes = 0;
    // SAFETY: BLKPBSZGET writes one unsigned int through the pointer, which is to `bytes`.
    unsafe { ioctl::blkpbszget(device.as_raw_fd(), &raw mut bytes) }?;
    Ok(bytes)
}

/// Makes a block device read-only or writable, as `blockdev --setro` and `--setrw` do. A device that its driver has
/// made read-only stays read-only.
///
/// # Errors
/// The file is not a block device, or the caller is not root.
pub fn set_read_only(device: &File, is_read_only: bool) -> io::Result<()> {
    let flag = libc::c_int::from(is_read_only);
    // SAFETY: BLKROSET reads one int through the pointer, which is to `flag`.
    unsafe { ioctl::blkroset(device.as_raw_fd(), &raw const flag) }?;
    Ok(())
}

/// A property of a block device's queue, such as `rotational`. `device` is the device's folder in sysfs. A partition
/// has the queue of its disk.
#[must_use]
pub fn queue(device: &Path, name: &str) -> Option<String> {
    let read = |folder: &str| fs::read_to_string(device.join(folder).join(name)).ok();
    read("queue").or_else(|| read("../queue")).map(|text| text.trim().to_owned())
}

/// The folder in sysfs of the block device at `path`.
#[must_use]
pub fn sysfs_of(path: &Path) -> Option<PathBuf> {
    let number = fs::metadata(path).ok()?.rdev();
    Some(format!("/sys/dev/block/{}:{}", libc::major(number), libc::minor(number)).into())
}

/// Whether the kernel refuses writes to the device with this folder in sysfs.
#[must_use]
pub fn is_read_only(device: &Path) -> bool {
    fs::read(device.join("ro")).is_ok_and(|flag| flag.starts_with(b"1"))
}

/// Zeroed memory in which the byte at offset `before` is page aligned. If `before` is the length of a frame's headers,
/// the payload is aligned for O_DIRECT. The memory never grows, so it never moves.
#[derive(Debug)]
pub struct Aligned {
    bytes: Box<[u8]>,
    start: usize,
    length: usize,
}

impl Aligned {
    /// Allocates `length` bytes. The byte at offset `before` is page aligned.
    ///
    /// # Panics
    /// `before` is more than a page.
    #[must_use]
    pub fn new(before: usize, length: usize) -> Self {
        assert!(before <= PAGE, "headers of {before} bytes are more than a page");
        let bytes = vec![0; length + 2 * PAGE].into_boxed_slice();
        let boundary = bytes.as_ptr().align_offset(PAGE);
        let start = if boundary >= before { boundary - before } else { boundary + PAGE - before };
        Self { bytes, start, length }
    }
}

impl Deref for Aligned {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[self.start..self.start + self.length]
    }
}

impl DerefMut for Aligned {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..self.start + self.length]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn the_payload_after_a_header_is_page_aligned() {
        for before in [0, 1, 36, 512, PAGE] {
            let memory = Aligned::new(before, before + 512);
            assert_eq!(memory.len(), before + 512);
            assert_eq!(memory[before..].as_ptr().align_offset(PAGE), 0);
        }
    }

    #[test]
    fn a_file_has_its_length_and_a_terminal_has_none() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[7; 1000]).unwrap();
        assert_eq!(size(&file).unwrap(), 1000);
        let null = File::open("/dev/null").unwrap();
        assert_eq!(size(&null).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        assert!(logical_block_size(&file).is_err());
        assert!(physical_block_size(&null).is_err());
    }
}

//! The file or block device behind a target, and how its writes become durable.
//!
//! A block device is opened O_DIRECT, because its page cache agrees neither with device-mapper on this host nor with
//! the page caches of other hosts. A regular file is read through the page cache, and written with O_DIRECT by a second
//! descriptor: the disk then gets many durable writes at a time, which would wait for each other in the page cache. The
//! kernel drops the cached pages that such a write changes. Where a file system has no direct I/O in single sectors,
//! writes go through the page cache, and one flush makes several of them durable.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nines_proto::aoe::SECTOR;
use nines_sys::blk::Aligned;
use nines_sys::disk::{Part, read_now, write_now};
use nines_sys::frames::Frames;
use nix::errno::Errno;
use nix::fcntl::OFlag;

mod claim;
mod head;
mod medium;

pub use head::Head;
pub use medium::Medium;

use claim::Claim;

/// A read or write through the page cache that takes longer than this has waited for the disk or for a busy CPU.
const QUICK: Duration = Duration::from_micros(500);
/// After this many slow reads or writes in a row, the page cache certainly waits for the disk.
const SLOW_CALLS: u32 = 4;
/// After `SLOW_CALLS` slow calls, the engine does all reads and writes that may wait for the disk, for this long.
const SLOW: Duration = Duration::from_secs(1);

/// What to export, and how.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Opening {
    /// A regular file or block device.
    pub path: PathBuf,
    /// Sectors to skip at the beginning.
    pub offset: u64,
    /// Sectors to export. `None`: all that follow.
    pub length: Option<u64>,
    /// Refuse writes.
    pub read_only: bool,
    /// O_DIRECT for a regular file too.
    pub direct: bool,
    /// Make timestamps durable too: O_SYNC instead of O_DSYNC.
    pub sync: bool,
    /// Answer writes before they are durable.
    pub write_back: bool,
    /// O_EXCL for a block device: then device-mapper of this host cannot use it either.
    pub exclusive: bool,
}

/// An open export, to be claimed before it is used.
#[derive(Debug)]
pub struct Store {
    file: Claim,
    /// The same file, opened with O_DIRECT for writes, if `file` goes through the page cache.
    direct_writes: Option<File>,
    /// Where the export begins in the file, in bytes.
    start: u64,
    direct: bool,
    durability: Durability,
    /// Timestamps have to be durable too.
    timestamps: bool,
    /// The file system can read from the page cache without waiting for the disk.
    peeks: bool,
    /// Until this time, the engine does all reads and writes that may wait for the disk.
    slow_until: Option<Instant>,
    /// How many reads and writes in a row were slow.
    slow_calls: u32,
}

/// What makes a write durable, and so when it may be answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Nothing: it is answered once the page cache has it.
    None,
    /// A flush after it.
    Flush,
    /// The write itself, by RWF_DSYNC.
    Each,
    /// The write itself, by the descriptor's O_SYNC.
    Synchronous,
}

impl Store {
    /// Opens and measures the export.
    ///
    /// # Errors
    /// The file or device cannot be exported. If vblade has a message for this error, the text is the same.
    pub fn open(opening: &Opening) -> anyhow::Result<(Self, Medium)> {
        let what = || opening.path.display().to_string();
        let kind = fs::metadata(&opening.path).map_err(|error| opened(&error)).with_context(what)?.file_type();
        if kind.is_dir() {
            return Err(opened(&Errno::EISDIR.into())).with_context(what);
        }
        if !kind.is_file() && !kind.is_block_device() {
            bail!("{}: neither a regular file nor a block device", what());
        }
        let device = kind.is_block_device();
        let direct = device || opening.direct;
        let sync = if opening.sync && !opening.read_only { OFlag::O_SYNC } else { OFlag::empty() };
        // O_SYNC does not help if writes go through the page cache. If one of several writes fails there, only the
        // first call that returns reports an error, even if its own write has succeeded. So these writes get a flush
        // instead.
        let mut flags = if direct { sync | OFlag::O_DIRECT } else { OFlag::empty() };
        // For a regular file O_EXCL has another meaning.
        flags.set(OFlag::O_EXCL, device && opening.exclusive);
        let mut options = OpenOptions::new();
        options.read(true).write(!opening.read_only).custom_flags(flags.bits());
        let file = options.open(&opening.path).map_err(|error| opened(&error)).with_context(what)?;
        let medium = medium::measure(&file, device, opening, None).with_context(what)?;
        let start = opening.offset * SECTOR as u64;
        let last = start + (medium.sectors - 1) * SECTOR as u64;
        let mut direct_writes = None;
        if direct && !takes_sectors(&file, last) {
            let refusal = "direct I/O in single sectors of 512 bytes, which AoE needs, is not possible here";
            return Err(anyhow::Error::msg(refusal)).with_context(what);
        } else if !direct && !opening.read_only && !opening.write_back {
            // Open the same file again, for direct writes. This goes through its descriptor, because the path may lead
            // to another file by now.
            options.custom_flags((flags | sync | OFlag::O_DIRECT).bits());
            let same = options.open(format!("/proc/self/fd/{}", file.as_raw_fd())).ok();
            direct_writes = same.filter(|file| takes_sectors(file, last));
        }
        let durability = match opening {
            Opening { write_back: true, .. } => Durability::None,
            _ if !direct && direct_writes.is_none() => Durability::Flush,
            Opening { sync: true, .. } => Durability::Synchronous,
            _ => Durability::Each,
        };
        let timestamps = opening.sync;
        let file = Claim::Wanted(file);
        let (peeks, slow_until, slow_calls) = (!direct, None, 0);
        let store = Self { file, direct_writes, start, direct, durability, timestamps, peeks, slow_until, slow_calls };
        Ok((store, medium))
    }

    /// Claims the export for one writer or any number of readers. Returns false while another process has it.
    ///
    /// # Errors
    /// flock(2) fails for another reason.
    pub fn claim(&mut self, opening: &Opening) -> anyhow::Result<bool> {
        self.file.take(opening.read_only).with_context(|| opening.path.display().to_string())
    }

    /// Numbers that no other file or device of this host has until its next boot.
    ///
    /// # Errors
    /// fstat(2) fails.
    pub fn place(&self) -> io::Result<[u64; 2]> {
        let found = self.file.metadata()?;
        Ok(if found.file_type().is_block_device() { [found.rdev(), 0] } else { [found.dev(), found.ino()] })
    }

    /// Measures the medium again; `before` is the last result.
    ///
    /// # Errors
    /// It no longer fits the options it was opened with.
    pub fn measure(&self, opening: &Opening, before: Medium) -> anyhow::Result<Medium> {
        let device = self.file.metadata()?.file_type().is_block_device();
        medium::measure(&self.file, device, opening, Some(before.trims))
    }

    /// The open file, for reads and flushes.
    #[must_use]
    pub fn file(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    /// The open file, for writes by the engine.
    #[must_use]
    pub fn file_to_write(&self) -> BorrowedFd<'_> {
        self.direct_writes.as_ref().map_or(self.file(), File::as_fd)
    }

    /// Where an exported sector is in the file, in bytes.
    #[must_use]
    pub fn position(&self, sector: u64) -> u64 {
        self.start + sector * SECTOR as u64
    }

    /// The quickest way to make a write durable. A single write syncs itself. Writes of a burst (`one_of_many`) share a
    /// flush.
    #[must_use]
    pub fn durability(&self, one_of_many: bool) -> Durability {
        match self.durability {
            Durability::Each if one_of_many => Durability::Flush,
            durability => durability,
        }
    }

    /// Whether a read, or a write, always has to wait for the disk.
    #[must_use]
    pub fn asks_the_disk(&self, writes: bool) -> bool {
        let each = matches!(self.durability, Durability::Each | Durability::Synchronous);
        self.direct || writes && each
    }

    /// Whether a flush has to make timestamps durable too.
    #[must_use]
    pub fn syncs_timestamps(&self) -> bool {
        self.timestamps
    }

    /// Reads these parts if the page cache has all of them. Returns false if it does not have them, or after an error.
    /// Then the engine has to read them, and reports the error.
    pub fn read_at_once(&mut self, frames: &mut Frames, parts: &[Part], offset: u64) -> bool {
        if self.direct {
            return false;
        }
        let all = length(parts);
        if self.peeks {
            match read_now(self.file.as_fd(), frames, parts, offset, false) {
                Ok(bytes) => return bytes == all,
                Err(error) if error.raw_os_error() != Some(Errno::EOPNOTSUPP as i32) => return false,
                // A file system such as tmpfs does not support this kind of read, so it is not tried again.
                Err(_) => self.peeks = false,
            }
        }
        self.quickly(|file| read_now(file.as_fd(), frames, parts, offset, true)).is_some_and(|bytes| bytes == all)
    }

    /// Writes these parts into the page cache, if that is quick and durability allows it. Returns false if not, or
    /// after an error. Then the engine has to write them, and reports the error.
    pub fn write_at_once(&mut self, frames: &Frames, parts: &[Part], offset: u64) -> bool {
        if self.asks_the_disk(true) {
            return false;
        }
        self.quickly(|file| write_now(file.as_fd(), frames, parts, offset)).is_some_and(|bytes| bytes == length(parts))
    }

    /// Does `work`, which returns how many bytes it has read or written. `None`: it has failed, or was not done,
    /// because such work was slow a moment ago.
    fn quickly(&mut self, work: impl FnOnce(&File) -> io::Result<usize>) -> Option<usize> {
        let began = Instant::now();
        if self.slow_until.is_some_and(|until| began < until) {
            return None;
        }
        let result = work(&self.file);
        self.slow_calls = if began.elapsed() > QUICK { self.slow_calls + 1 } else { 0 };
        self.slow_until = (self.slow_calls >= SLOW_CALLS).then(|| began + SLOW);
        result.ok()
    }
}

fn length(parts: &[Part]) -> usize {
    parts.iter().map(|part| part.range.len()).sum()
}

/// The message for a failed open, as vblade writes it.
fn opened(error: &io::Error) -> anyhow::Error {
    anyhow::Error::msg(format!("open: {}", nines_cli::cause(error)))
}

/// Whether direct I/O is possible in single sectors. A read finds that out before a write fails.
fn takes_sectors(file: &File, offset: u64) -> bool {
    let mut sector = Aligned::new(0, SECTOR);
    let read = file.read_exact_at(&mut sector, offset);
    // Any other error is about this sector, and is reported to the host that reads it.
    read.err().and_then(|error| error.raw_os_error()) != Some(Errno::EINVAL as i32)
}

#[cfg(test)]
mod tests;

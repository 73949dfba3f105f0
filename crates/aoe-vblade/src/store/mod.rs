//! The file or block device behind a target, and how its writes become durable.
//!
//! A block device is opened with O_DIRECT, because its page cache is not coherent with device-mapper on this host or
//! with the caches of other hosts. A regular file is read through the page cache, and written through a second
//! descriptor with O_DIRECT. Durable writes then reach the disk in parallel, while the page cache would serialize them.
//! The kernel drops the cached pages that such a write changes. If the file system has no direct I/O in single sectors,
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
const SLOW_CALL_THRESHOLD: Duration = Duration::from_micros(500);
/// After this many slow reads or writes in a row, the delay is assumed to come from the disk and not from a busy CPU.
const SLOW_CALLS: u32 = 4;
/// After `SLOW_CALLS` slow calls, I/O that may block is passed to the background engine for this long.
const BACKGROUND_PERIOD: Duration = Duration::from_secs(1);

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
    /// `-d`: open a regular file with O_DIRECT, as is always done for a block device.
    pub direct: bool,
    /// Make timestamps durable too: O_SYNC instead of O_DSYNC.
    pub sync: bool,
    /// Answer writes before they are durable.
    pub write_back: bool,
    /// Open a block device with O_EXCL. Then not even device-mapper on this host can use it.
    pub exclusive: bool,
}

/// The open file or device of an export. Call `claim` before using it.
#[derive(Debug)]
pub struct Store {
    file: Claim,
    /// The same file, opened with O_DIRECT for writes, if `file` goes through the page cache.
    direct_writes: Option<File>,
    /// Where the export begins in the file, in bytes.
    start: u64,
    /// `file` is opened with O_DIRECT.
    direct: bool,
    durability: Durability,
    /// Timestamps have to be durable too.
    timestamps: bool,
    /// The file system supports non-blocking reads from the page cache (`RWF_NOWAIT`).
    has_nowait_reads: bool,
    /// Until this time, reads and writes that may block are passed to the background engine.
    slow_until: Option<Instant>,
    /// How many reads and writes in a row were slow.
    slow_calls: u32,
}

/// How a write is made durable. This decides when the write may be answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The write is not made durable. It is answered as soon as the write call has returned (`--write-back`).
    None,
    /// The write is answered after a later flush.
    Flush,
    /// The write syncs itself, because it has the flag RWF_DSYNC.
    Each,
    /// The write syncs itself, because the file is opened with O_SYNC.
    Synchronous,
}

impl Store {
    /// Opens and measures the export.
    ///
    /// # Errors
    /// The file or device cannot be exported. If vblade has a message for this error, the text is the same.
    pub fn open(opening: &Opening) -> anyhow::Result<(Self, Medium)> {
        let what = || opening.path.display().to_string();
        let kind = fs::metadata(&opening.path).map_err(|error| open_error(&error)).with_context(what)?.file_type();
        if kind.is_dir() {
            return Err(open_error(&Errno::EISDIR.into())).with_context(what);
        }
        if !kind.is_file() && !kind.is_block_device() {
            bail!("{}: neither a regular file nor a block device", what());
        }

        let device = kind.is_block_device();
        let direct = device || opening.direct;
        let sync = if opening.sync && !opening.read_only { OFlag::O_SYNC } else { OFlag::empty() };
        // Writes through the page cache get a flush instead of O_SYNC, which is unreliable there. If one of several
        // concurrent writes fails, only the first call that returns reports the error, even if its own write has
        // succeeded.
        let mut flags = if direct { sync | OFlag::O_DIRECT } else { OFlag::empty() };
        // O_EXCL means exclusive use only for a block device.
        flags.set(OFlag::O_EXCL, device && opening.exclusive);
        let mut options = OpenOptions::new();
        options.read(true).write(!opening.read_only).custom_flags(flags.bits());
        let file = options.open(&opening.path).map_err(|error| open_error(&error)).with_context(what)?;

        let medium = medium::measure(&file, device, opening, None).with_context(what)?;
        let start = opening.offset * SECTOR as u64;
        let last = start + (medium.sectors - 1) * SECTOR as u64;
        if direct && !allows_direct_sector_io(&file, last) {
            let refusal = "direct I/O in single sectors of 512 bytes, which AoE needs, is not possible here";
            return Err(anyhow::Error::msg(refusal)).with_context(what);
        }

        let mut direct_writes = None;
        if !direct && !opening.read_only && !opening.write_back {
            // Open the same file again, for direct writes. This goes through its descriptor, because the path may lead
            // to another file by now.
            options.custom_flags((flags | sync | OFlag::O_DIRECT).bits());
            let same = options.open(format!("/proc/self/fd/{}", file.as_raw_fd())).ok();
            direct_writes = same.filter(|file| allows_direct_sector_io(file, last));
        }
        let durability = match opening {
            Opening { write_back: true, .. } => Durability::None,
            _ if !direct && direct_writes.is_none() => Durability::Flush,
            Opening { sync: true, .. } => Durability::Synchronous,
            _ => Durability::Each,
        };
        let store = Self {
            file: Claim::Wanted(file),
            direct_writes,
            start,
            direct,
            durability,
            timestamps: opening.sync,
            has_nowait_reads: !direct,
            slow_until: None,
            slow_calls: 0,
        };
        Ok((store, medium))
    }

    /// Locks the disk for one writer or any number of readers. Returns false while another process holds the lock.
    ///
    /// # Errors
    /// flock(2) fails for another reason.
    pub fn claim(&mut self, opening: &Opening) -> anyhow::Result<bool> {
        self.file.take(opening.read_only).with_context(|| opening.path.display().to_string())
    }

    /// Identifies the file or device on this host until the next boot: its device number and, for a file, its inode.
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
    /// The file or device no longer fits the options that it was opened with.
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

    /// Chooses how to make a write durable. Normally a write syncs itself. With `one_of_many`, it shares a flush with
    /// the other writes of its burst.
    #[must_use]
    pub fn durability(&self, one_of_many: bool) -> Durability {
        match self.durability {
            Durability::Each if one_of_many => Durability::Flush,
            durability => durability,
        }
    }

    /// Whether every read goes to the disk, so that the page cache cannot serve it.
    #[must_use]
    pub fn reads_bypass_cache(&self) -> bool {
        self.direct
    }

    /// Whether every write goes to the disk, so that the page cache cannot serve it.
    #[must_use]
    pub fn writes_bypass_cache(&self) -> bool {
        let writes_sync_themselves = matches!(self.durability, Durability::Each | Durability::Synchronous);
        self.direct || writes_sync_themselves
    }

    /// Whether a flush has to make timestamps durable too.
    #[must_use]
    pub fn syncs_timestamps(&self) -> bool {
        self.timestamps
    }

    /// Reads `parts` at once if all their data is in the page cache. Returns false after a cache miss or an error. The
    /// caller then passes the read to the engine, which reports any error.
    pub fn read_at_once(&mut self, frames: &mut Frames, parts: &[Part], offset: u64) -> bool {
        if self.direct {
            return false;
        }
        let all = length(parts);
        if self.has_nowait_reads {
            match read_now(self.file.as_fd(), frames, parts, offset, false) {
                Ok(bytes) => return bytes == all,
                Err(error) if error.raw_os_error() != Some(Errno::EOPNOTSUPP as i32) => return false,
                // Some file systems, such as tmpfs, do not support non-blocking reads. Do not try them again.
                Err(_) => self.has_nowait_reads = false,
            }
        }
        let read = self.run_if_quick(|file| read_now(file.as_fd(), frames, parts, offset, true));
        read == Some(all)
    }

    /// Writes `parts` into the page cache at once, if that is quick and the durability mode allows it. Returns false
    /// otherwise, or after an error. The caller then passes the write to the engine, which reports any error.
    pub fn write_at_once(&mut self, frames: &Frames, parts: &[Part], offset: u64) -> bool {
        if self.writes_bypass_cache() {
            return false;
        }
        let written = self.run_if_quick(|file| write_now(file.as_fd(), frames, parts, offset));
        written == Some(length(parts))
    }

    /// Runs the blocking I/O in `work` and measures its duration. Returns the bytes transferred. `None`: `work` failed,
    /// or was skipped because recent calls were slow.
    fn run_if_quick(&mut self, work: impl FnOnce(&File) -> io::Result<usize>) -> Option<usize> {
        let began = Instant::now();
        if self.slow_until.is_some_and(|until| began < until) {
            return None;
        }
        let result = work(&self.file);
        self.slow_calls = if began.elapsed() > SLOW_CALL_THRESHOLD { self.slow_calls + 1 } else { 0 };
        self.slow_until = (self.slow_calls >= SLOW_CALLS).then(|| began + BACKGROUND_PERIOD);
        result.ok()
    }
}

fn length(parts: &[Part]) -> usize {
    parts.iter().map(|part| part.range.len()).sum()
}

/// The message for a failed open, as vblade writes it.
fn open_error(error: &io::Error) -> anyhow::Error {
    anyhow::Error::msg(format!("open: {}", nines_cli::cause(error)))
}

/// Whether direct I/O works in single sectors. This is tested with a read, so that no write has to fail first.
fn allows_direct_sector_io(file: &File, offset: u64) -> bool {
    let mut sector = Aligned::new(0, SECTOR);
    let read = file.read_exact_at(&mut sector, offset);
    // Only EINVAL means no. Any other error concerns this sector, and is reported when a host reads it.
    read.err().and_then(|error| error.raw_os_error()) != Some(Errno::EINVAL as i32)
}

#[cfg(test)]
mod tests;

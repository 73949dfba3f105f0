//! Synchronous reads and writes of frame buffers. They are for data in the page cache, where a system call is quicker
//! than a job for the background engine.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use super::job::{Part, Vectors};
use super::signed;
use crate::frames::Frames;

/// Reads the file from `offset` into these parts of `frames`, one after the other. If `waits` is false, it reads only
/// from the page cache, and fails with `WouldBlock` if the disk would be needed.
///
/// # Errors
/// As preadv2(2); `Unsupported` from a file system that cannot tell whether it would wait.
///
/// # Panics
/// A job in flight owns one of the frames, or `parts` is empty or too long.
pub fn read_now(
    file: BorrowedFd<'_>,
    frames: &mut Frames,
    parts: &[Part],
    offset: u64,
    waits: bool,
) -> io::Result<usize> {
    let vectors = Vectors::of(frames, parts);
    let offset = signed(offset)?;
    let flags = if waits { 0 } else { libc::RWF_NOWAIT };
    // SAFETY: the vectors describe parts of `frames`, which are ours until the call returns; the
    // kernel writes nowhere else.
    let done = unsafe { libc::preadv2(file.as_raw_fd(), vectors.list.as_ptr(), vectors.count(), offset, flags) };
    usize::try_from(done).map_err(|_| io::Error::last_os_error())
}

/// Writes these parts to the file at `offset`, one after the other.
///
/// # Errors
/// As pwritev(2).
///
/// # Panics
/// A job owns one of the frames, or there are too many parts.
pub fn write_now(file: BorrowedFd<'_>, frames: &Frames, parts: &[Part], offset: u64) -> io::Result<usize> {
    let vectors = Vectors::of(frames, parts);
    let offset = signed(offset)?;
    // SAFETY: the vectors describe parts of `frames`, which exist until the call returns; the
    // kernel only reads them.
    let done = unsafe { libc::pwritev(file.as_raw_fd(), vectors.list.as_ptr(), vectors.count(), offset) };
    usize::try_from(done).map_err(|_| io::Error::last_os_error())
}

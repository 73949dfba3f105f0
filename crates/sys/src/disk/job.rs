//! Describes a job for the disk engine: a read, a write, a flush or a discard. The data of a read or write is in parts
//! of frame buffers ([`Frames`]), so that it goes between the network and the disk without a copy.

use std::ops::Range;

use crate::frames::Frames;

/// How many parts a job can have.
pub const PARTS: usize = 16;

/// A part of a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The frame's number.
    pub frame: usize,
    /// The bytes within the frame.
    pub range: Range<usize>,
}

/// An I/O operation on a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Job<'p> {
    /// Read from `offset` into these parts, one after the other.
    Read { parts: &'p [Part], offset: u64 },
    /// Write these parts in order at `offset`. With `durable`, the job ends when the data are on stable storage.
    Write { parts: &'p [Part], offset: u64, durable: bool },
    /// Flush all completed writes to stable storage. With `data`, timestamps may be left out, as in fdatasync(2).
    Sync { data: bool },
    /// Discard these bytes by punching a hole. If that succeeds, reads return zeroes afterwards.
    Discard { offset: u64, length: u64 },
}

impl<'p> Job<'p> {
    pub(super) fn parts(&self) -> &'p [Part] {
        match self {
            Self::Read { parts, .. } | Self::Write { parts, .. } => parts,
            Self::Sync { .. } | Self::Discard { .. } => &[],
        }
    }
}

/// The memory of a job's parts, in the form for readv(2).
#[derive(Debug, Clone, Copy)]
pub(super) struct Vectors {
    pub list: [libc::iovec; PARTS],
    count: usize,
}

impl Vectors {
    pub fn of(frames: &Frames, parts: &[Part]) -> Self {
        assert!((1..=PARTS).contains(&parts.len()), "{} parts", parts.len());
        let mut list = [libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 }; PARTS];
        for (vector, part) in list.iter_mut().zip(parts) {
            let (address, length) = frames.range(part.frame, part.range.clone());
            *vector = libc::iovec { iov_base: address.cast(), iov_len: length };
        }
        Self { list, count: parts.len() }
    }

    pub fn as_slice(&self) -> &[libc::iovec] {
        &self.list[..self.count]
    }

    /// The number of vectors, in the type of preadv(2) and pwritev(2).
    pub fn count(&self) -> libc::c_int {
        libc::c_int::try_from(self.count).unwrap_or(0)
    }
}

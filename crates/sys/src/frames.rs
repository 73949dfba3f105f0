//! Memory for Ethernet frames that the kernel reads and writes in the background. Each frame's payload begins on a page
//! boundary, which O_DIRECT needs.

use std::io;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::ptr::NonNull;

use nix::sys::mman::{MapFlags, ProtFlags, mmap_anonymous, munmap};

use crate::PAGE;

/// A fixed number of frames with the same size. The memory never grows, so it never moves.
///
/// A frame must not be accessed while the kernel uses it for I/O. [`bytes`](Self::bytes) and
/// [`bytes_mut`](Self::bytes_mut) check this, and they are the only ways to access a frame's content.
#[derive(Debug)]
pub struct Frames {
    memory: NonNull<u8>,
    mapped: NonZeroUsize,
    /// The offset of the first frame.
    start: usize,
    /// The distance between two frames.
    stride: usize,
    /// The length of a frame.
    length: usize,
    /// For each frame, whether the kernel is using it for I/O.
    lent: Box<[bool]>,
}

impl Frames {
    /// Allocates `count` zeroed frames of `length` bytes. Byte number `before` of each frame is page aligned.
    ///
    /// # Errors
    /// There is not enough memory.
    ///
    /// # Panics
    /// `before` is more than a page or more than `length`, or there is no frame.
    pub fn new(count: usize, before: usize, length: usize) -> io::Result<Self> {
        assert!(before <= PAGE && before <= length && count > 0, "{count} frames of {length} bytes, {before} ahead");
        let stride = length.next_multiple_of(PAGE);
        let frame_bytes = stride.checked_mul(count).ok_or(io::ErrorKind::OutOfMemory)?;
        // One more page has room for the first frame's bytes before its page boundary.
        let bytes = PAGE.checked_add(frame_bytes);
        let mapped = bytes.and_then(NonZeroUsize::new).ok_or(io::ErrorKind::OutOfMemory)?;
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        let flags = MapFlags::MAP_PRIVATE;
        // SAFETY: an anonymous mapping at an address of the kernel's choice touches no memory
        // that is in use.
        let memory = unsafe { mmap_anonymous(None, mapped, access, flags) }?;
        let lent = vec![false; count].into_boxed_slice();
        Ok(Self { memory: memory.cast(), mapped, start: PAGE - before, stride, length, lent })
    }

    /// The number of frames.
    #[must_use]
    pub fn count(&self) -> usize {
        self.lent.len()
    }

    /// The length of a frame in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        self.length
    }

    /// A frame's bytes.
    ///
    /// # Panics
    /// There is no such frame, or the kernel is using it for I/O.
    #[must_use]
    pub fn bytes(&self, frame: usize) -> &[u8] {
        let (address, length) = self.range(frame, 0..self.length);
        // SAFETY: `range` gives bytes inside the mapping, which lives as long as `self`, are
        // initialised since the kernel zeroed them, and are not the kernel's now.
        unsafe { std::slice::from_raw_parts(address, length) }
    }

    /// A frame's bytes, for writing.
    ///
    /// # Panics
    /// There is no such frame, or the kernel is using it for I/O.
    #[must_use]
    pub fn bytes_mut(&mut self, frame: usize) -> &mut [u8] {
        let (address, length) = self.range(frame, 0..self.length);
        // SAFETY: as for `bytes`; `self` is borrowed for as long as the bytes are.
        unsafe { std::slice::from_raw_parts_mut(address, length) }
    }

    /// The address and length of a part of a frame. Only for a system call that ends before its caller returns, or for
    /// a job to which the frame was given with [`lend`](Self::lend).
    pub(crate) fn range(&self, frame: usize, part: Range<usize>) -> (*mut u8, usize) {
        assert!(!self.lent[frame], "frame {frame} is the kernel's");
        assert!(part.start <= part.end && part.end <= self.length, "{part:?} of {} bytes", self.length);
        let offset = self.start + frame * self.stride + part.start;
        // SAFETY: `start` is less than a page and `frame` one of `count`, so the offset lies in
        // the mapping of one page and `count` strides.
        let address = unsafe { self.memory.add(offset) };
        (address.as_ptr(), part.len())
    }

    /// Marks a frame as in use by the kernel. Any access to it panics until [`take_back`](Self::take_back).
    pub(crate) fn lend(&mut self, frame: usize) {
        self.lent[frame] = true;
    }

    pub(crate) fn take_back(&mut self, frame: usize) {
        self.lent[frame] = false;
    }

    /// The address and length of the whole mapping, to register it with io_uring.
    pub(crate) fn whole(&self) -> (*mut u8, usize) {
        (self.memory.as_ptr(), self.mapped.get())
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        // SAFETY: this is the mapping that `new` made, nothing borrows from it any more, and code that
        // lends frames to the kernel waits for the kernel before it drops `self`.
        let unmapped = unsafe { munmap(self.memory.cast(), self.mapped.get()) };
        debug_assert!(unmapped.is_ok(), "{unmapped:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_page_aligned_and_frames_do_not_overlap() {
        for (before, length) in [(36, 1514), (36, 9014), (0, PAGE), (PAGE, PAGE), (36, 36 + 255 * 512)] {
            let mut frames = Frames::new(3, before, length).unwrap();
            for frame in 0..3 {
                let bytes = frames.bytes_mut(frame);
                assert_eq!(bytes.len(), length);
                assert!(bytes.iter().all(|byte| *byte == 0));
                assert_eq!(bytes[before..].as_ptr().align_offset(PAGE), 0);
                bytes.fill(u8::try_from(frame).unwrap() + 1);
            }
            for frame in 0..3_u8 {
                assert!(frames.bytes(frame.into()).iter().all(|byte| *byte == frame + 1));
            }
        }
    }

    #[test]
    #[should_panic(expected = "frame 1 is the kernel's")]
    fn a_lent_frame_cannot_be_used() {
        let mut frames = Frames::new(2, 0, 512).unwrap();
        frames.lend(1);
        frames.take_back(0);
        assert_eq!(frames.bytes(0).len(), 512);
        let _ = frames.bytes(1);
    }
}

//! Receives or sends many frames with one system call: recvmmsg(2) and sendmmsg(2).

use std::io;
use std::os::fd::AsRawFd;
use std::ptr;

use super::PacketSocket;
use crate::frames::Frames;

/// How many frames one call can receive or send.
pub const BATCH: usize = 64;

/// The message headers and vectors for recvmmsg(2) and sendmmsg(2). They are reused for every call.
pub struct Batch {
    vectors: [libc::iovec; BATCH],
    headers: [libc::mmsghdr; BATCH],
}

impl std::fmt::Debug for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Batch").finish_non_exhaustive()
    }
}

impl Default for Batch {
    fn default() -> Self {
        let vector = libc::iovec { iov_base: ptr::null_mut(), iov_len: 0 };
        // SAFETY: mmsghdr consists of lengths, flags and pointers. All zero means no address, no vector
        // and no control data; the calls below set the vector.
        let header: libc::mmsghdr = unsafe { std::mem::zeroed() };
        Self { vectors: [vector; BATCH], headers: [header; BATCH] }
    }
}

impl Batch {
    /// Fills in one message header for each pair of frame number and length. Returns the number of messages.
    fn describe(&mut self, frames: &Frames, parts: impl Iterator<Item = (usize, usize)>) -> libc::c_uint {
        let mut count = 0;
        for ((frame, length), (vector, header)) in parts.zip(self.vectors.iter_mut().zip(self.headers.iter_mut())) {
            let (address, length) = frames.range(frame, 0..length);
            *vector = libc::iovec { iov_base: address.cast(), iov_len: length };
            header.msg_hdr.msg_iov = vector;
            header.msg_hdr.msg_iovlen = 1;
            header.msg_len = 0;
            count += 1;
        }
        count
    }
}

impl PacketSocket {
    /// Waits for a frame, with the timeout of [`PacketSocket::set_receive_timeout`]. Then receives the queued frames into the
    /// buffers that `into` lists. Calls `came` with each buffer's number and the frame's length on the wire; if that
    /// length exceeds the buffer, the frame was truncated. Returns how many frames were received.
    ///
    /// # Errors
    /// As recvmmsg(2); `WouldBlock` if no frame came.
    ///
    /// # Panics
    /// A disk job owns one of the frames.
    pub fn receive_batch(
        &self,
        batch: &mut Batch,
        frames: &mut Frames,
        into: &[usize],
        mut came: impl FnMut(usize, usize),
    ) -> io::Result<usize> {
        let length = frames.length();
        let count = batch.describe(frames, into.iter().map(|frame| (*frame, length)));
        let flags = libc::MSG_TRUNC | libc::MSG_WAITFORONE;
        let headers = batch.headers.as_mut_ptr();
        // SAFETY: the first `count` headers each describe one vector of `batch`, which describes
        // memory of `frames` that nobody else uses; the kernel keeps no reference after the call.
        let taken = unsafe { libc::recvmmsg(self.as_raw_fd(), headers, count, flags, ptr::null_mut()) };
        let taken = usize::try_from(taken).map_err(|_| io::Error::last_os_error())?;
        for (frame, header) in into.iter().zip(&batch.headers[..taken]) {
            came(*frame, header.msg_len as usize);
        }
        Ok(taken)
    }

    /// Sends frames, each given by its number and its length with the header. Returns how many the kernel accepted.
    ///
    /// # Errors
    /// As sendmmsg(2), for the first frame: `WouldBlock` if the send buffer is full, ENOBUFS if the interface's queue
    /// is full, EMSGSIZE over its MTU, ENETDOWN.
    ///
    /// # Panics
    /// A disk job owns one of the frames, or a length exceeds the frame's buffer.
    pub fn send_batch(&self, batch: &mut Batch, frames: &Frames, these: &[(usize, usize)]) -> io::Result<usize> {
        let count = batch.describe(frames, these.iter().copied());
        let headers = batch.headers.as_mut_ptr();
        // SAFETY: as for recvmmsg; the kernel only reads what the vectors describe.
        let sent = unsafe { libc::sendmmsg(self.as_raw_fd(), headers, count, libc::MSG_DONTWAIT) };
        usize::try_from(sent).map_err(|_| io::Error::last_os_error())
    }
}

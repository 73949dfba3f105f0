//! A minimal NBD server, through which this program gets a guest's requests for one volume from the kernel. Writes and
//! flushes go into the buffer. Reads come from the volume, overlaid with newer data from the buffer.
//!
//! Only the protocol's transmission phase is needed, because the kernel gets a socket that is connected already.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Mutex;

use super::buffer::Buffer;
use super::journal::Volume;
use super::locked;

/// The device has this many bytes of zeros before and after the volume. So neither the kernel nor udev finds the
/// guest's partitions, arrays or volume groups in it.
pub const MARGIN: u64 = 8 << 20;
const REPLY_MAGIC: u32 = 0x6744_6698;
// NBD's commands.
const READ: u64 = 0;
const WRITE: u64 = 1;
const FLUSH: u64 = 3;
const TRIM: u64 = 4;

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Answers the requests for one volume.
pub struct Server<'a, V> {
    /// The volume's index among the guest's disks.
    pub index: u8,
    pub volume: &'a V,
    /// The size of the volume, in bytes.
    pub size: u64,
    pub buffer: &'a Mutex<Buffer>,
}

impl<V: Volume> Server<'_, V> {
    /// Waits for one request and answers it. Fails instead if `is_wanted` returns false when the request has come.
    ///
    /// No error is ever answered: the caller closes the socket, and the request then waits in the volume's gate.
    pub fn answer(&self, mut socket: &UnixStream, is_wanted: impl Fn() -> bool) -> io::Result<()> {
        let mut request = [0; 28];
        socket.read_exact(&mut request)?;
        if !is_wanted() {
            return Err(io::Error::other("the guest has ended"));
        }

        let command = big_endian(&request[6..8]);
        let handle = &request[8..16];
        let device_offset = big_endian(&request[16..24]);
        let bytes = big_endian(&request[24..28]);
        let length = usize::try_from(bytes).map_err(io::Error::other)?;
        // The offset in the volume. `None`: the request reaches into a margin.
        let offset = device_offset.checked_sub(MARGIN).filter(|offset| offset + bytes <= self.size);
        // The four zeros are the error number.
        let mut reply = [&REPLY_MAGIC.to_be_bytes(), &[0; 4], handle].concat();
        match (command, offset) {
            (READ, None) => reply.resize(reply.len() + length, 0),
            (READ, Some(offset)) => reply.extend(self.read(offset, length)?),
            (WRITE, Some(offset)) => {
                let mut data = vec![0; length];
                socket.read_exact(&mut data)?;
                self.take(offset, &data)?;
            }
            (FLUSH, _) => self.take(0, &[])?,
            // A discard is only a hint.
            (TRIM, _) => {}
            _ => return Err(io::Error::other(format!("the kernel has sent the unsupported NBD command {command}"))),
        }
        socket.write_all(&reply)
    }

    fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        // The buffer comes first, because sectors move from there to the volume meanwhile.
        let newer = locked(self.buffer).newer((self.index, offset), length);
        let mut data = self.volume.read(offset, length as u64)?;
        for (at, sector) in newer {
            data[at..][..sector.len()].copy_from_slice(&sector);
        }
        Ok(data)
    }

    /// Buffers a write, or a flush if `data` is empty. Then sleeps, so that the guest cannot fill the buffer too fast.
    fn take(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let delay = locked(self.buffer).take((self.index, offset), data)?;
        std::thread::sleep(delay);
        Ok(())
    }
}

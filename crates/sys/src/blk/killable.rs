//! Reads during which the process can still be killed. A thread that waits in pread(2) for a block device cannot be
//! killed, so its process keeps its locks, and init does not see it end. A pending io_uring read does not block exit.

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use io_uring::types::Fd;
use io_uring::{IoUring, opcode};

/// A ring for one read at a time, and the memory that the kernel reads into.
struct Ring {
    ring: IoUring,
    memory: super::Aligned,
}

impl Ring {
    /// `None`: the kernel offers no io_uring.
    fn new() -> Option<Self> {
        let ring = IoUring::new(1).ok()?;
        Some(Self { ring, memory: super::Aligned::new(0, 0) })
    }
}

thread_local! {
    static RING: RefCell<Option<Ring>> = const { RefCell::new(None) };
}

/// Reads like pread(2). Falls back to pread(2) if the kernel offers no io_uring.
pub fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let Some(Ring { mut ring, mut memory }) = RING.take().or_else(Ring::new) else {
        return file.read_at(buffer, offset);
    };
    if memory.len() < buffer.len() {
        memory = super::Aligned::new(0, buffer.len());
    }

    let length = u32::try_from(buffer.len()).map_err(io::Error::other)?;
    let entry = opcode::Read::new(Fd(file.as_raw_fd()), memory.as_mut_ptr(), length).offset(offset).build();
    // SAFETY: `memory` has room for `length` bytes. Below it is either kept until the read has ended, or never freed.
    unsafe { ring.submission().push(&entry) }.map_err(io::Error::other)?;
    let result = loop {
        if let Some(done) = ring.completion().next() {
            break done.result();
        }
        if let Err(error) = ring.submit_and_wait(1)
            && error.kind() != io::ErrorKind::Interrupted
        {
            std::mem::forget(memory);
            return Err(error);
        }
    };

    let read = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))?;
    buffer[..read].copy_from_slice(&memory[..read]);
    RING.set(Some(Ring { ring, memory }));
    Ok(read)
}

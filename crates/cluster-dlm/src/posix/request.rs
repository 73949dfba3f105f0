//! A request of the kernel's device for POSIX locks: `struct dlm_plock_info` of `<linux/dlm_plock.h>`. The answer is the
//! same struct with a result.

use nix::errno::Errno;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

pub const LOCK: u8 = 1;
pub const UNLOCK: u8 = 2;
/// Asks whether a conflicting lock exists.
pub const GET: u8 = 3;
/// Ends the wait of a [`LOCK`], since Linux 6.6.
pub const CANCEL: u8 = 4;

/// Flag of an [`UNLOCK`]: the owner has closed the file or was killed, and reads no answer.
pub const CLOSE: u8 = 1;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub struct Request {
    pub version: [u32; 3],
    pub operation: u8,
    pub exclusive: u8,
    pub wait: u8,
    pub flags: u8,
    pub pid: u32,
    pub node: u32,
    pub result: i32,
    /// The id of the lockspace.
    pub space: u32,
    pub inode: u64,
    pub start: u64,
    /// The last byte of the range.
    pub end: u64,
    pub owner: u64,
}

const _: () = assert!(size_of::<Request>() == 64);

impl Request {
    pub fn done(self) -> Self {
        Self { result: 0, ..self }
    }

    pub fn failed(self, error: Errno) -> Self {
        Self { result: -(error as i32), ..self }
    }

    pub fn is_close(&self) -> bool {
        self.operation == UNLOCK && self.flags & CLOSE != 0
    }

    /// Whether this request cancels the earlier request `waiting`. If a process is killed while it waits, Linux before
    /// 6.6 sends the same request as when the process closes the file.
    pub fn ends(&self, waiting: &Self) -> bool {
        let is_waiting_for_lock = waiting.operation == LOCK && waiting.wait != 0;
        let is_same_file = self.space == waiting.space && self.inode == waiting.inode;
        if !is_waiting_for_lock || !is_same_file || self.owner != waiting.owner {
            return false;
        }
        if self.operation != CANCEL {
            return self.is_close();
        }
        let is_same_range = self.start == waiting.start && self.end == waiting.end;
        is_same_range && self.pid == waiting.pid && self.exclusive == waiting.exclusive
    }
}

//! Keeps domain 0 from running out of memory. Each feed (on a guest's host) and each twin (on the standby host) buffers
//! a checkpoint and disk writes there. So each must first reserve its worst case, and is refused if that does not fit.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::ensure;
use nix::sys::statvfs::statvfs;
use nix::sys::sysinfo::sysinfo;

use crate::disks::buffer::MAX_JOURNAL;
use crate::message::MAX_CHECKPOINT;

/// The journals of two epochs, in MiB.
const JOURNALS_MIB: u64 = (2 * MAX_JOURNAL as u64) >> 20;
/// The buffer for a checkpoint keeps this many bytes after a larger one.
pub const KEPT_CHECKPOINT_BYTES: usize = 32 << 20;

/// The sum of all shares.
static RESERVED: Mutex<Space> = Mutex::new(Space { memory: 0, files: 0 });

/// An amount of the two resources that are reserved.
#[derive(Debug, Clone, Copy)]
struct Space {
    /// MiB of domain 0's memory.
    memory: u64,
    /// MiB of files in /run.
    files: u64,
}

/// The reservation of one feed or twin. Dropping it frees the space.
#[derive(Debug)]
pub struct Share(Space);

impl Share {
    /// Reserves space for the feed of a guest with `memory` MiB. A feed also has its journals as files in `folder`,
    /// which is in memory.
    pub fn of_feed(memory: u64, folder: &Path) -> anyhow::Result<Self> {
        let file_system = statvfs(folder)?;
        let file_system_bytes = file_system.blocks() * file_system.fragment_size();
        let ram_bytes = sysinfo()?.ram_total();
        let host = Space { memory: ram_bytes >> 20, files: file_system_bytes >> 20 };
        let share = Space { memory: max_checkpoint_mib(memory) + 2 * JOURNALS_MIB, files: JOURNALS_MIB };
        Self::take(share, host)
    }

    /// Reserves space for the twin of a guest with `memory` MiB.
    pub fn of_twin(memory: u64) -> anyhow::Result<Self> {
        let ram_bytes = sysinfo()?.ram_total();
        let host = Space { memory: ram_bytes >> 20, files: u64::MAX };
        let share = Space { memory: max_checkpoint_mib(memory) + JOURNALS_MIB, files: 0 };
        Self::take(share, host)
    }

    /// Reserves `share`, unless all shares together would need more than three quarters of what the `host` has.
    fn take(share: Space, host: Space) -> anyhow::Result<Self> {
        let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
        let sum = Space { memory: reserved.memory + share.memory, files: reserved.files + share.files };
        let memory = (sum.memory * 4).div_ceil(3);
        let files = (sum.files * 4).div_ceil(3);
        ensure!(
            memory <= host.memory,
            "domain 0 would need {memory} MiB for its twins, and has {}: raise dom0_mem",
            host.memory
        );
        ensure!(
            files <= host.files,
            "/run is too small for buffered writes: mount -o remount,size={files}M /run, and see xen-standby(8)"
        );
        *reserved = sum;
        Ok(Self(share))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
        reserved.memory -= self.0.memory;
        reserved.files -= self.0.files;
    }
}

/// The most MiB of pages in a checkpoint of a guest that has `memory` MiB.
fn max_checkpoint_mib(memory: u64) -> u64 {
    memory.min(MAX_CHECKPOINT as u64 >> 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_come_back() {
        let take = |[memory, files]: [u64; 2]| {
            Share::take(Space { memory, files }, Space { memory: 2000, files: 200 }).map_err(|error| error.to_string())
        };
        let feed = take([512, 128]).unwrap();
        assert!(take([512, 128]).unwrap_err().contains("size=342M"));
        let _twins = [take([384, 0]).unwrap(), take([384, 0]).unwrap()];
        assert!(take([384, 0]).unwrap_err().contains("dom0_mem"));
        drop(feed);
        take([512, 128]).unwrap();
    }
}

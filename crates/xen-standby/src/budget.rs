//! Admits only as many feeds and twins as domain 0 can hold if all their guests burst at once.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::ensure;
use nix::sys::statvfs::statvfs;
use nix::sys::sysinfo::sysinfo;

use crate::disks::buffer::MAX_JOURNAL;
use crate::message::MAX_CHECKPOINT;

/// The journals of two epochs, in MiB.
const JOURNALS: u64 = (2 * MAX_JOURNAL as u64) >> 20;
/// The buffer for a checkpoint keeps this many bytes after a larger one.
pub const KEPT_CHECKPOINT_BYTES: usize = 32 << 20;

/// The sum of all shares.
static TAKEN: Mutex<Room> = Mutex::new(Room { memory: 0, files: 0 });

/// MiB of domain 0's memory, and of /run.
#[derive(Debug, Clone, Copy)]
struct Room {
    memory: u64,
    files: u64,
}

/// Room that is reserved until this value is dropped.
#[derive(Debug)]
pub struct Share(Room);

impl Share {
    /// For a guest of `memory` MiB. A feed also has its journals as files in `folder`, which is in memory.
    pub fn of_feed(memory: u64, folder: &Path) -> anyhow::Result<Self> {
        let files = statvfs(folder)?;
        let host = Room { memory: sysinfo()?.ram_total() >> 20, files: (files.blocks() * files.fragment_size()) >> 20 };
        Self::take(Room { memory: checkpoint(memory) + 2 * JOURNALS, files: JOURNALS }, host)
    }

    pub fn of_twin(memory: u64) -> anyhow::Result<Self> {
        let host = Room { memory: sysinfo()?.ram_total() >> 20, files: u64::MAX };
        Self::take(Room { memory: checkpoint(memory) + JOURNALS, files: 0 }, host)
    }

    /// A quarter of what the `host` has is left to its other work.
    fn take(share: Room, host: Room) -> anyhow::Result<Self> {
        let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        let sum = Room { memory: taken.memory + share.memory, files: taken.files + share.files };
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
        *taken = sum;
        Ok(Self(share))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        taken.memory -= self.0.memory;
        taken.files -= self.0.files;
    }
}

/// The most MiB of pages in a checkpoint of a guest that has `memory` MiB.
fn checkpoint(memory: u64) -> u64 {
    memory.min(MAX_CHECKPOINT as u64 >> 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_come_back() {
        let take = |[memory, files]: [u64; 2]| {
            Share::take(Room { memory, files }, Room { memory: 2000, files: 200 }).map_err(|error| error.to_string())
        };
        let feed = take([512, 128]).unwrap();
        assert!(take([512, 128]).unwrap_err().contains("size=342M"));
        let _twins = [take([384, 0]).unwrap(), take([384, 0]).unwrap()];
        assert!(take([384, 0]).unwrap_err().contains("dom0_mem"));
        drop(feed);
        take([512, 128]).unwrap();
    }
}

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
pub const KEPT: usize = 32 << 20;

/// The sum of all shares.
static TAKEN: Mutex<[u64; 2]> = Mutex::new([0; 2]);

/// MiB of domain 0's memory and of /run, which are reserved until this value is dropped.
#[derive(Debug)]
pub struct Share([u64; 2]);

impl Share {
    /// For a guest of `memory` MiB. A feed also has its journals as files in `folder`, which is in memory.
    pub fn of_feed(memory: u64, folder: &Path) -> anyhow::Result<Self> {
        let files = statvfs(folder)?;
        let sizes = [sysinfo()?.ram_total() >> 20, (files.blocks() * files.fragment_size()) >> 20];
        Self::take([checkpoint(memory) + 2 * JOURNALS, JOURNALS], sizes)
    }

    pub fn of_twin(memory: u64) -> anyhow::Result<Self> {
        Self::take([checkpoint(memory) + JOURNALS, 0], [sysinfo()?.ram_total() >> 20, u64::MAX])
    }

    /// A quarter of both `sizes` is left to the host's other work.
    fn take(share: [u64; 2], sizes: [u64; 2]) -> anyhow::Result<Self> {
        let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        let sum = [0, 1].map(|at| taken[at] + share[at]);
        let [memory, files] = sum.map(|mib| (mib * 4).div_ceil(3));
        ensure!(
            memory <= sizes[0],
            "domain 0 would need {memory} MiB for its twins, and has {}: raise dom0_mem",
            sizes[0]
        );
        ensure!(
            files <= sizes[1],
            "/run is too small for buffered writes: mount -o remount,size={files}M /run, and see xen-standby(8)"
        );
        *taken = sum;
        Ok(Self(share))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        *taken = [0, 1].map(|at| taken[at] - self.0[at]);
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
        let take = |share| Share::take(share, [2000, 200]).map_err(|error| error.to_string());
        let feed = take([512, 128]).unwrap();
        assert!(take([512, 128]).unwrap_err().contains("size=342M"));
        let _twins = [take([384, 0]).unwrap(), take([384, 0]).unwrap()];
        assert!(take([384, 0]).unwrap_err().contains("dom0_mem"));
        drop(feed);
        take([512, 128]).unwrap();
    }
}

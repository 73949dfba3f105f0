//! Decides when to fail a remote disk that has stopped answering, without waiting for its driver's timeout.
//!
//! That timeout is long, because it must outlast the restart of a target. Until it ends, guests that use the disk hang,
//! and no domain can start, because vg-tool reads all disks. If the cluster already knows that the disk's host is lost
//! or fenced, waiting is pointless.
//!
//! This module also tells the failure of other hosts from a failure of this host's own storage network.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::decide::cluster_view::Known;

/// How long the disk of a lost host may be silent before it is failed.
const LOST_HOST_TIMEOUT: Duration = Duration::from_millis(1500);

/// A remote disk that does not answer its requests.
#[derive(Debug, Clone)]
pub struct SilentDisk {
    /// The name by which the transport knows the host that exports the disk, see [`transport::Disk::owner`].
    pub owner: String,
    /// For how long the disk has not answered.
    pub silent_for: Duration,
    /// Something uses the disk without a gate, and would get I/O errors if the disk were failed.
    pub has_ungated_user: bool,
}

impl SilentDisk {
    /// Whether the disk should be failed now. The decision needs no quorum, because the failed requests wait in the
    /// gates. So the guests can continue as soon as quorum is back.
    #[must_use]
    pub fn is_dead(&self, known: &Known) -> bool {
        let Some(host) = known.owners.get(&self.owner) else { return false };
        if known.fenced.contains(host) {
            return true;
        }
        // A lost host may still come back, so its disk is failed only if no user would see an error.
        known.lost.contains(host) && self.silent_for >= LOST_HOST_TIMEOUT && !self.has_ungated_user
    }
}

/// A remote disk, as its driver on this host sees it.
#[derive(Debug, Clone)]
pub struct DiskState {
    /// See [`SilentDisk::owner`].
    pub owner: String,
    /// False if the driver has failed the disk.
    pub is_up: bool,
}

/// Whether this host is probably cut off from the storage network, by a fault of its own cable or of the switch. That is
/// assumed if all disks of the cluster's other members are down, and these disks belong to at least two hosts.
#[must_use]
pub fn is_cut_off(known: &Known, disks: &[DiskState]) -> bool {
    let mut unreachable_hosts = BTreeSet::new();
    for disk in disks {
        let Some(host) = known.owners.get(&disk.owner) else { continue };
        if !known.members.contains(host) {
            continue;
        }
        if disk.is_up {
            return false;
        }
        unreachable_hosts.insert(host);
    }
    unreachable_hosts.len() >= 2
}

//! Decides when the driver has to give up a silent disk. Its own timeout must
//! be long enough for the restart of a target. Meanwhile guests hang, and no domain starts, because vg-tool reads all
//! disks.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::decide::cluster_view::Known;

/// How long the disk of a lost host may be silent before it is failed.
const LOST_HOST_TIMEOUT: Duration = Duration::from_millis(1500);

/// A remote disk that does not answer its requests.
#[derive(Debug, Clone)]
pub struct Silent {
    /// See [`transport::Disk::owner`].
    pub owner: String,
    pub time: Duration,
    /// Somebody uses the disk without a gate, and would see the errors.
    pub is_exposed: bool,
}

impl Silent {
    /// Whether the driver should give this disk up. The decision needs no quorum, because the errors wait in the gates.
    /// So the guests can continue as soon as quorum is back.
    #[must_use]
    pub fn is_dead(&self, known: &Known) -> bool {
        let Some(host) = known.owners.get(&self.owner) else { return false };
        known.fenced.contains(host) || known.lost.contains(host) && self.time >= LOST_HOST_TIMEOUT && !self.is_exposed
    }
}

/// Whether the fault is probably this host's storage cable or the switch: the driver has given up all disks of the other
/// members, and these are at least two hosts. `disks` has the owner of each remote disk, and whether it is up.
#[must_use]
pub fn is_cut_off(known: &Known, disks: &[(String, bool)]) -> bool {
    let hosts = disks.iter().filter_map(|(owner, is_up)| Some((known.owners.get(owner)?, *is_up)));
    let members: BTreeSet<_> = hosts.filter(|(host, _)| known.members.contains(*host)).collect();
    members.len() >= 2 && members.iter().all(|(_, is_up)| !is_up)
}

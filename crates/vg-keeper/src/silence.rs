//! Decides when the aoe driver has to give up a silent disk. By itself the driver waits for `aoe_deadsecs`, which must
//! be long enough for the restart of a target. Meanwhile guests hang, and no domain starts, because vg-tool reads all
//! disks. This file uses no clock, disk or cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::known::Known;

/// How long the disk of a lost host may be silent before aoe-flush runs. aoe-flush probes it for another 0.7 seconds.
const LOST: Duration = Duration::from_millis(1500);

/// An AoE disk that does not answer its requests.
#[derive(Debug, Clone)]
pub struct Silent {
    /// The Ethernet address of its target.
    pub mac: String,
    pub time: Duration,
    /// Somebody uses the disk without a gate, and would see the errors.
    pub is_exposed: bool,
}

impl Silent {
    /// Whether the driver should give this disk up. The decision needs no quorum, because the errors wait in the gates.
    /// So the guests can continue as soon as quorum is back.
    #[must_use]
    pub fn is_dead(&self, known: &Known) -> bool {
        let Some(host) = known.macs.get(&self.mac) else { return false };
        known.fenced.contains(host) || known.lost.contains(host) && self.time >= LOST && !self.is_exposed
    }
}

/// Whether the fault is probably this host's storage cable or the switch: the driver has given up all disks of the other
/// members, and these are at least two hosts. `disks` has the Ethernet address of each AoE disk, and whether it is up.
#[must_use]
pub fn is_cut_off(known: &Known, disks: &[(String, bool)]) -> bool {
    let hosts = disks.iter().filter_map(|(mac, is_up)| Some((known.macs.get(mac)?, *is_up)));
    let members: BTreeSet<_> = hosts.filter(|(host, _)| known.members.contains(*host)).collect();
    members.len() >= 2 && members.iter().all(|(_, is_up)| !is_up)
}

//! Finds out which host a disk is installed in.
//!
//! A transport knows only a remote disk's "owner": its own word for the exporting host, which for AoE is an Ethernet
//! address. The cluster's records map each owner to the name of a node.

use std::collections::BTreeMap;

use nines_proto::ctl::Client;
use nines_proto::records::{hosts_by_owner, keys};

use crate::disks::scan::Found;

/// The node for each owner of a remote disk. Empty if cluster-join does not answer.
#[must_use]
pub fn nodes_by_owner() -> BTreeMap<String, String> {
    let snapshot = Client::connect(None).and_then(|mut client| client.snapshot(keys::HOST));
    snapshot.map(|(status, entries, _)| hosts_by_owner(&status, &entries)).unwrap_or_default()
}

/// A name for the host of a disk; empty for this host. An owner that is no node serves as the name itself.
#[must_use]
pub fn host_of(disk: &Found, nodes: &BTreeMap<String, String>) -> String {
    let owner = disk.device.remote.as_ref().and_then(transport::Disk::owner).unwrap_or_default();
    nodes.get(&owner).cloned().unwrap_or(owner)
}

//! The key `xen/wrong-disks/NODE`: the AoE addresses at which a host has found the wrong disk. vg-keeper writes the
//! key, and deletes it when no disk is wrong. cluster-stat shows the key, but no program acts on it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// One address with the wrong disk. The key's value is a list of these entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrongDisk {
    /// The AoE address, such as `e0.1`.
    pub address: String,
    /// The identity of the disk that should be at the address. `None`: an earlier version has not recorded it.
    pub expected: Option<String>,
    /// The identity of the disk that is at the address now. `None`: that disk has no LVM label.
    pub found: Option<String>,
    /// The device that the host's own target refuses to export.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The first few of the host's volumes that wait for the right disk, as VG/LV.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
}

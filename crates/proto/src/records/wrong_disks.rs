//! The key `xen/wrong-disks/NODE`: the AoE addresses at which a host has found the wrong disk. vg-keeper writes it, and
//! deletes it when there is none. cluster-stat shows it; no program acts on it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The value of the key is a list of these.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrongDisk {
    /// Such as `e0.1`.
    pub address: String,
    /// The identity of the disk that belongs there. `None`: an earlier version has not noted it.
    pub expected: Option<String>,
    /// The identity of the disk that is there. `None`: it has no label.
    pub found: Option<String>,
    /// The device that the host's own target refuses to export.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The first volumes of the host that wait for the disk, as VG/LV.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
}

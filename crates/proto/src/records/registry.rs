//! The key `xen-domctl/NAME`. It keeps a domain's UUID from one start to the next. It also lists the volumes, disks and
//! Ethernet addresses that the domain uses, so that no other domain in the cluster is started with the same ones.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The value of the key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub uuid: String,
    #[serde(default)]
    pub volumes: Vec<Use>,
    /// The AoE disks that the domain uses directly and not through a volume, by their paths.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disks: BTreeMap<String, Access>,
    /// The Ethernet addresses in the domain file, each with its bridge if the file names one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cards: BTreeMap<String, String>,
    /// In MiB, as of the domain's start or its last `mem-set`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
}

/// A volume that a domain uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    pub volume: Volume,
    /// The UUIDs of the group and of the volume. Two hosts may have local groups of the same name.
    #[serde(default)]
    pub id: String,
    #[serde(default)]
    pub access: Access,
}

impl Use {
    /// A volume that no other domain uses.
    #[must_use]
    pub fn alone(volume: Volume) -> Self {
        Self { volume, id: String::new(), access: Access::Write }
    }
}

/// A logical volume, written VG/LV.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Volume {
    pub vg: String,
    pub lv: String,
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.vg, self.lv)
    }
}

impl FromStr for Volume {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('/') {
            Some((vg, lv)) if is_lvm_name(vg) && is_lvm_name(lv) => Ok(Self { vg: vg.into(), lv: lv.into() }),
            _ => Err(format!("`{text}' is not VG/LV")),
        }
    }
}

impl TryFrom<String> for Volume {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Volume> for String {
    fn from(volume: Volume) -> Self {
        volume.to_string()
    }
}

/// LVM's rule for the names of groups and volumes.
fn is_lvm_name(name: &str) -> bool {
    (1..128).contains(&name.len())
        && !name.starts_with('-')
        && name != "."
        && name != ".."
        && name.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'+' | b'_' | b'.' | b'-'))
}

/// What a domain may do with a disk, which decides who else may use the disk. The weakest access comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    /// Read-only access. Any number of domains may read the disk.
    Read,
    /// Write access that is shared with other domains, like xm's `w!`.
    WriteShared,
    /// Exclusive write access. No other domain may use the disk.
    #[default]
    Write,
}

impl Access {
    /// Whether two domains with these accesses may have the same disk.
    #[must_use]
    pub fn compatible(self, other: Self) -> bool {
        self != Self::Write && other != Self::Write
    }
}

//! The key `xen/scrubs/NAME`: the result of the last comparison of a domain's copies.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A scrub holds the lock with this prefix and a host's name while it reads the disks of that host.
pub const SCRUB_LOCK: &str = "S_";
/// A domain is due for a scrub this many seconds after its last one.
pub const SCRUB_EVERY: u64 = 30 * 86_400;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scrub {
    /// When the scrub ended, in seconds since 1970.
    pub time: u64,
    /// How many bytes differed between the copies.
    #[serde(default)]
    pub different: u64,
    /// How many of the differing bytes may be damage. The halves of a guest's mirror differ where the guest has never
    /// written, so for them only an increase counts.
    #[serde(default)]
    pub unexplained: u64,
    /// The copies that had unreadable sectors, as VG/LV.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<String>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

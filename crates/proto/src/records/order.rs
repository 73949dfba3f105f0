//! The key `lvm/orders/NODE/ID`: a vg-tool command for the host that has the volume active. That host's vg-keeper runs
//! it. The asking command holds a lock with the key's name. Without that lock the order is void, and is deleted.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The arguments of vg-tool, beginning with `lvconvert` or `lvchange`.
    pub args: Vec<String>,
    /// vg-keeper has begun to run it.
    #[serde(default)]
    pub taken: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer: Option<Answer>,
}

/// How the command has ended, and what it has printed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub status: u8,
    pub stdout: String,
    pub stderr: String,
}

//! The key `lvm/orders/NODE/ID`: a vg-tool command for the host on which the volume is active. That host's vg-keeper
//! runs it. The sender holds a lock with the key's name. Without that lock the order is invalid, and is deleted.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The arguments of vg-tool, beginning with `lvconvert` or `lvchange`.
    pub args: Vec<String>,
    /// vg-keeper has started the command.
    #[serde(default)]
    pub taken: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer: Option<Answer>,
}

/// The exit status and the output of the command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub status: u8,
    pub stdout: String,
    pub stderr: String,
}

//! The key `lvm/orders/NODE/ID`, by which vg-tool runs a command on another host: the one on which the volume is
//! active. That host's vg-keeper runs the command, and adds the result to the key.
//!
//! The sender holds a lock with the key's name. Without that lock the order is invalid, and is deleted.

use serde::{Deserialize, Serialize};

/// A vg-tool command for another host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The arguments of vg-tool, beginning with `lvconvert` or `lvchange`.
    pub args: Vec<String>,
    /// vg-keeper has started the command.
    #[serde(default)]
    pub taken: bool,
    /// `None` until the command has ended.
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

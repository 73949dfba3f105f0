//! The key `lvm/vouch/NODE/ID`: a question to the vg-keeper of NODE, whether an NVMe/TCP connection of that host is
//! still unbroken. The host that exports the disk normally asks the daemon nvme-disks of NODE, and uses this key while
//! that daemon does not answer.
//!
//! Each question has a new ID, so its answer is never older than the question.

use serde::{Deserialize, Serialize};

/// The value of the key. vg-keeper writes its answer into it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The name of the connection's subsystem.
    pub nqn: String,
    /// `None`: vg-keeper has not answered yet.
    pub is_unbroken: Option<bool>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_keeps_its_form() {
        for line in include_str!("../../../../tests/golden/records/vouch.json").lines() {
            assert_eq!(serde_json::to_string(&serde_json::from_str::<Question>(line).unwrap()).unwrap(), line);
            assert!((0..line.len()).all(|end| serde_json::from_str::<Question>(&line[..end]).is_err()));
        }
    }
}

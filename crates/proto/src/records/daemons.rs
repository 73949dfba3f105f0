//! The key `cluster/daemons/NODE`: the daemons of a node that have crashed or hang, so that `cluster-stat` can report
//! them on any host. The node's cluster-join writes the key, and deletes it when all daemons work.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{keys, value_of};
use crate::ctl::{KeyEntry, Member, MemberState};

/// The value of the key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Daemons {
    /// The boot of the host that this is about.
    pub boot: String,
    /// By the name of the daemon's unit.
    pub troubles: BTreeMap<String, Trouble>,
}

/// What is wrong with one daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum Trouble {
    /// It has crashed or was killed, and does not run again.
    Gone,
    /// It hung and was killed at this time, in seconds since 1970. It works again.
    Restarted { at: u64 },
    /// Its main loop has waited for a disk for minutes. In this state and the next two, the daemon is not killed.
    WaitsForDisk,
    /// Its main loop has waited for a CPU for minutes.
    WaitsForProcessor,
    /// Its main loop has been in one task for minutes.
    Busy,
    /// A state that this version does not know.
    #[serde(other)]
    Other,
}

impl Trouble {
    /// Whether the daemon does not do its job now.
    #[must_use]
    pub fn is_ongoing(self) -> bool {
        !matches!(self, Self::Restarted { .. })
    }

    /// What is wrong with `daemon` on `host`, as a clause.
    #[must_use]
    pub fn describe(self, daemon: &str, host: &str) -> String {
        match self {
            Self::Gone => format!("{daemon} does not run on {host}"),
            Self::Restarted { at } => format!("{daemon} hung on {host}, and was restarted at {}", crate::ctl::utc(at)),
            Self::WaitsForDisk => format!("{daemon} has waited for a disk for minutes on {host}"),
            Self::WaitsForProcessor => format!("{daemon} has waited for a CPU for minutes on {host}"),
            Self::Busy | Self::Other => format!("{daemon} has been stuck in one task for minutes on {host}"),
        }
    }
}

impl Daemons {
    /// The troubles of a node that is a member. The key outlives a reboot, and then does not count.
    #[must_use]
    pub fn of(member: &Member, entries: &[KeyEntry]) -> BTreeMap<String, Trouble> {
        match value_of::<Self>(entries, &keys::daemons(&member.name)) {
            Some(record) if member.state == MemberState::Member && record.boot == member.boot => record.troubles,
            _ => BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_keeps_its_format_and_a_later_state_counts_as_trouble() {
        let golden = include_str!("../../../../tests/golden/records/daemons.json").trim_end();
        let record: Daemons = serde_json::from_str(golden).unwrap();
        assert_eq!(record.troubles["xen-keeper"], Trouble::Restarted { at: 1_799_500_000 });
        assert_eq!(serde_json::to_string(&record).unwrap(), golden);
        assert!((0..golden.len()).all(|length| serde_json::from_str::<Daemons>(&golden[..length]).is_err()));
        assert!(serde_json::from_str::<Trouble>(r#"{"state":"new","at":1}"#).unwrap().is_ongoing());
    }
}

//! The key `dlm/spaces/NAME/NODEID`, which a host has as long as it is in the lockspace NAME. A lockspace has the locks
//! of one cluster file system, such as GFS2, in the kernel's distributed lock manager (DLM). cluster-dlm writes the
//! keys.
//!
//! The key is owned by the host's boot. So the cluster fences the host when it is lost, and deletes the key only when
//! the host has left the lockspace or is certainly off. The keys of a lockspace therefore list its members.

pub mod ranges;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::keys::{self, DLM_SPACES};
use crate::ctl::KeyEntry;

/// Returns the name of the lockspace from the name of a key or a lock.
#[must_use]
pub fn space_of(key: &str) -> Option<&str> {
    let (space, _node) = key.strip_prefix(DLM_SPACES)?.rsplit_once('/')?;
    Some(space)
}

/// One membership of a host in a lockspace, for example from a mount to its umount.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Member {
    pub node: u32,
    pub boot: String,
    /// The kernel's number for the lockspace's directory. It changes with each mount.
    pub instance: u64,
}

/// The value of a host's key: the host has stopped the lockspace, and will start it in `round` with `members`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub member: Member,
    /// The IP address on which the DLM in the host's kernel listens.
    pub address: IpAddr,
    /// The number of the round of agreement on `members`. It grows with each change of the key.
    pub round: u64,
    pub members: BTreeSet<Member>,
}

/// The records of a lockspace, by node id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Space(pub BTreeMap<u32, Record>);

impl Space {
    #[must_use]
    pub fn members(&self) -> BTreeSet<Member> {
        self.0.values().map(|record| record.member.clone()).collect()
    }

    /// The nodes that have not yet agreed to start with `members` in `round`.
    #[must_use]
    pub fn behind(&self, round: u64, members: &BTreeSet<Member>) -> Vec<u32> {
        let differs = |record: &&Record| record.round != round || record.members != *members;
        self.0.values().filter(differs).map(|record| record.member.node).collect()
    }

    #[must_use]
    pub fn newest_round(&self) -> u64 {
        self.0.values().map(|record| record.round).max().unwrap_or(0)
    }

    /// Whether all members have agreed on the same round and the same list of members.
    #[must_use]
    pub fn is_agreed(&self) -> bool {
        self.behind(self.newest_round(), &self.members()).is_empty()
    }
}

/// The lockspaces of the cluster, by name.
pub type Spaces = BTreeMap<String, Space>;

/// Reads the keys that begin with [`DLM_SPACES`].
///
/// # Errors
/// cluster-dlm has not written one of the keys. That key cannot be skipped: it may stand for a host that has locks.
pub fn read(entries: &[KeyEntry]) -> Result<Spaces, String> {
    let mut spaces = Spaces::new();
    for entry in entries {
        let Some((space, record)) = parse_entry(entry) else {
            return Err(format!(
                "{}: this key is not a valid record of cluster-dlm: delete it, see cluster-ctl(5)",
                entry.key
            ));
        };
        let Space(records) = spaces.entry(space.to_owned()).or_default();
        records.insert(record.member.node, record);
    }
    Ok(spaces)
}

/// The name of a key's lockspace, and its record. `None`: the value is no record, or belongs under another key.
fn parse_entry(entry: &KeyEntry) -> Option<(&str, Record)> {
    let space = space_of(&entry.key)?;
    let record: Record = serde_json::from_str(&entry.value).ok()?;
    if keys::dlm_space(space, record.member.node) == entry.key { Some((space, record)) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUE: &str = r#"{"member":{"node":2,"boot":"b","instance":7},"address":"10.0.0.2","round":3,"members":[{"node":2,"boot":"b","instance":7}]}"#;

    fn entry(key: &str, value: &str) -> KeyEntry {
        KeyEntry { key: key.into(), value: value.into(), revision: 1, owner: None }
    }

    #[test]
    fn hosts_with_other_versions_rely_on_the_record() {
        let spaces = read(&[entry("dlm/spaces/home/2", VALUE)]).unwrap();
        assert!(spaces["home"].is_agreed());
        assert_eq!(serde_json::to_string(&spaces["home"].0[&2]).unwrap(), VALUE);
    }

    #[test]
    fn a_key_that_cannot_be_read_is_not_taken_for_a_host_that_has_left() {
        for length in 0..VALUE.len() {
            read(&[entry("dlm/spaces/home/2", &VALUE[..length])]).unwrap_err();
        }
        read(&[entry("dlm/spaces/home/1", VALUE)]).unwrap_err();
        read(&[entry("dlm/spaces/2", VALUE)]).unwrap_err();
    }
}

//! The types with which `cluster-join` answers calls about its replicated key-value store, its audit log and the stored
//! versions of cluster.conf, and the size limits of that store.

use serde::{Deserialize, Serialize};

/// The longest key, in bytes.
pub const MAX_KEY: usize = 255;
/// The longest value of a key, in bytes.
pub const MAX_VALUE: usize = 16 << 10;
/// The largest number of keys, and of bytes in keys and values together.
pub const MAX_KEYS: usize = 16_384;
pub const MAX_TOTAL: usize = 4 << 20;

/// How many keys there are, and how many bytes they and their values have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fill {
    pub keys: usize,
    pub bytes: usize,
}

impl Fill {
    /// How much of the nearer limit is used.
    #[must_use]
    pub fn percent(self) -> usize {
        let of_keys = self.keys.saturating_mul(100) / MAX_KEYS;
        let of_bytes = self.bytes.saturating_mul(100) / MAX_TOTAL;
        of_keys.max(of_bytes)
    }
}

/// The owner of a key, which decides when the key is deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyOwner {
    /// The whole cluster: the key stays until somebody deletes it.
    #[default]
    Cluster,
    /// This host: the key is deleted when the host is known to be off or rebooted.
    Host,
    /// This connection: the key is deleted when it closes.
    Connection,
}

/// A key and its current value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyEntry {
    pub key: String,
    pub value: String,
    /// The revision of the key's last change. Each change of any key has a larger revision than the one before.
    pub revision: u64,
    /// The node that owns the key, if the owner is a host or a connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// A change of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyEvent {
    pub key: String,
    pub revision: u64,
    /// The key's new value. Absent if the key was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// An audit log entry: a decision that matters to an administrator. It is committed before it takes effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The record's sequence number, which grows by one with each record.
    pub number: u64,
    /// Seconds since 1970.
    pub time: u64,
    /// `joined`, `lost`, `fence-asked`, `fenced`, `fence-failed`, `recovered`, `configured`, `left`,
    /// `removed`, `forced`, `held`, ...
    pub kind: String,
    /// What the record is about, in most cases a node's name.
    pub subject: String,
    /// Who made or requested the decision, such as `leader n1` or `uid 0 on n2`.
    pub who: String,
    pub why: String,
}

/// One version of the cluster's configuration: the current one or an earlier one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfEntry {
    pub version: u32,
    /// The text's hash, in hexadecimal.
    pub hash: String,
    /// Seconds since 1970.
    pub time: u64,
    pub who: String,
    /// The configuration's text. It is present only if the call asked for a single configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// Whether one node has stored a new configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfStored {
    pub node: String,
    /// The node has the new version on its disk.
    pub stored: bool,
    /// Why the node has not stored it: `not a member`, `lost`, the disk's error.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
}

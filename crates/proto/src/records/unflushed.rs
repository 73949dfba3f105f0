//! The key `xen/unflushed/ID`: a disk has failed to flush its cache while it had this volume's only copy in sync. Nothing
//! can tell which writes are lost, so the key stays until a person clears it, or removes the volume.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::keys::UNFLUSHED;
use crate::ctl::{Client, ClientError, KeyEntry, KeyOwner};

/// The value of the key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unflushed {
    /// As VG/LV.
    pub volume: String,
    /// The disk, by its name on `host`, which has seen the failure.
    pub disk: String,
    pub host: String,
    /// When the last failure was recorded, in seconds since 1970.
    pub time: u64,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Unflushed {
    /// `None`: the key is of another kind. A value that cannot be read still tells of a loss, and is named by its id.
    #[must_use]
    pub fn read(entry: &KeyEntry) -> Option<Self> {
        let id = entry.key.strip_prefix(UNFLUSHED)?;
        Some(serde_json::from_str(&entry.value).unwrap_or_else(|_| Self { volume: id.into(), ..Self::default() }))
    }

    /// Makes this the record of the volume `id`.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn put(&self, client: &mut Client, id: &str) -> Result<(), ClientError> {
        let value = serde_json::to_string(self).unwrap_or_default();
        client.put(&format!("{UNFLUSHED}{id}"), &value, None, KeyOwner::Cluster).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_keeps_its_form_and_no_damage_hides_it() {
        let text = include_str!("../../../../tests/golden/records/unflushed.json").trim_end();
        let entry =
            |value: &str| KeyEntry { key: format!("{UNFLUSHED}id"), value: value.into(), revision: 1, owner: None };
        assert_eq!(serde_json::to_string(&Unflushed::read(&entry(text)).unwrap()).unwrap(), text);
        assert!((0..text.len()).all(|end| Unflushed::read(&entry(&text[..end])).unwrap().volume == "id"));
    }
}

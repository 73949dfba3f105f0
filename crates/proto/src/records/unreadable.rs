//! The key `xen/unreadable/ID`: the bad sectors of a mirror's copy, or of a volume without a mirror. A program that
//! meets a bad sector adds it. vg-keeper and vg-tool rewrite it from another copy if they can, and then remove it from
//! the key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::keys::UNREADABLE;
use crate::ctl::{Client, ClientError, ErrorKind, KeyEntry};

/// The unit in which unreadable places are searched and recorded, in bytes. Most disks lose this much at once.
pub const PAGE: u64 = 4096;
/// A key lists at most this many pages. A disk with more is failing as a whole.
pub const MOST_PAGES: usize = 256;

/// The value of the key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreadable {
    /// The volume or the leg, as VG/LV.
    pub volume: String,
    /// The offset of each page with a bad sector, in bytes from the start of the volume.
    pub pages: BTreeSet<u64>,
    /// The disk cannot be written, so a person has allowed its bad sectors to be passed over when it is copied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// The result of reading parts of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Searched {
    /// The ranges of bytes that were read.
    pub ranges: Vec<Range<u64>>,
    /// The pages in them that are still unreadable.
    pub pages: BTreeSet<u64>,
}

impl Unreadable {
    /// The records among these keys, by the id of the volume.
    #[must_use]
    pub fn all(entries: &[KeyEntry]) -> BTreeMap<String, Self> {
        let read = |entry: &KeyEntry| {
            let id = entry.key.strip_prefix(UNREADABLE)?;
            let record: Self = serde_json::from_str(&entry.value).ok()?;
            Some((id.to_owned(), record))
        };
        entries.iter().filter_map(read).collect()
    }

    /// The pages, as ranges of bytes.
    #[must_use]
    pub fn ranges(&self) -> Vec<Range<u64>> {
        self.pages.iter().map(|page| *page..page.saturating_add(PAGE)).collect()
    }

    /// Reads the record of the volume `id`, and the revision of its key. Without a key the record has no pages.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn get(client: &mut Client, id: &str) -> Result<(Self, u64), ClientError> {
        let (_, entry) = client.current_key(&format!("{UNREADABLE}{id}"))?;
        let Some(entry) = entry else { return Ok((Self::default(), 0)) };
        let record = serde_json::from_str(&entry.value).unwrap_or_default();
        Ok((record, entry.revision))
    }

    /// Replaces what the record of the volume `id` says about the ranges that were searched. A record without pages is
    /// deleted.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn note(client: &mut Client, (id, volume): (&str, &str), searched: &Searched) -> Result<(), ClientError> {
        loop {
            let (former, revision) = Self::get(client, id)?;
            let next = former.after(volume, searched);
            if next.pages == former.pages {
                return Ok(());
            }
            let value = if next.pages.is_empty() { None } else { serde_json::to_string(&next).ok() };
            match client.replace(&format!("{UNREADABLE}{id}"), value, revision) {
                Err(error) if error.refusal().is_some_and(|failure| failure.kind == ErrorKind::Changed) => {}
                written => return written.map(drop),
            }
        }
    }

    /// Sets [`Self::given_up`] for the volume `id`.
    ///
    /// # Errors
    /// The cluster has no majority, or the record has just changed.
    pub fn give_up(client: &mut Client, id: &str) -> Result<(), ClientError> {
        let (record, revision) = Self::get(client, id)?;
        let value = serde_json::to_string(&Self { given_up: true, ..record }).ok();
        client.replace(&format!("{UNREADABLE}{id}"), value, revision).map(drop)
    }

    /// This record with the result of the search in place of what it said about the searched ranges.
    fn after(&self, volume: &str, searched: &Searched) -> Self {
        let others = self.pages.iter().filter(|page| !searched.ranges.iter().any(|range| range.contains(page)));
        let pages = others.chain(&searched.pages).copied().take(MOST_PAGES).collect();
        Self { volume: volume.into(), pages, given_up: self.given_up, unknown: self.unknown.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_changes_the_record_only_where_it_has_read() {
        let former = Unreadable { pages: [0, PAGE, 9 * PAGE].into(), ..Unreadable::default() };
        let searched = Searched { ranges: vec![PAGE..4 * PAGE, 5 * PAGE..6 * PAGE], pages: [2 * PAGE].into() };
        assert_eq!(former.after("vg/web", &searched).pages, [0, 2 * PAGE, 9 * PAGE].into());
    }
}

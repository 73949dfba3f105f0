//! The key `xen/copies/NAME`: which copies of a domain's mirrored disks are in sync, and which are stale. After a
//! failover, this record keeps another host from starting the domain on stale data.
//!
//! A copy is a **half** if the guest mirrors it with its own md, and a **leg** if the host mirrors it. Legs are stored
//! in [`super::mirrors`], with the same type [`Copy`](struct@Copy).

mod reason;
mod replaced;
mod resync;
mod state;
mod wording;

use std::collections::{BTreeMap, BTreeSet};

pub use reason::CopyReason;
pub use resync::Resync;
use serde::{Deserialize, Serialize};
use serde_json::Map;

use crate::ctl::{Client, ClientError, KeyEntry};
use crate::records::keys;
use crate::records::mirrors::Stored;
pub use state::{DROPPED, REBUILDING, REPLACED, SLOW, State, UNWRITABLE};
pub use wording::Wording;

/// The record of a domain's mirror copies and their states. Only the holder of the domain's lock changes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The generation of the domain's lock. It grows when the domain changes hosts.
    pub generation: u64,
    pub copies: Vec<Copy>,
    /// The domain's other clustered volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub singles: Vec<Single>,
    /// For each degraded mirror, how many members were not among the domain's disks when it started. The map's key is
    /// the name of a member that was present.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub absent: BTreeMap<String, u32>,
    /// Fields that only later versions know. They are written back unchanged.
    #[serde(flatten)]
    pub other: Map<String, serde_json::Value>,
}

/// A volume that is not known to be mirrored. The guest's I/O blocks while the volume's disk is unreachable. Most
/// fields have the same meaning as in [`Copy`](struct@Copy).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Single {
    pub volume: String,
    pub id: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub home: String,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub exports: BTreeSet<String>,
    /// Seconds that the disk may be unreachable before the guest gets I/O errors. `None`: the guest waits for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub size: u64,
    #[serde(flatten)]
    pub other: Map<String, serde_json::Value>,
}

/// A volume that is a member of a guest's md mirror, or the data of a leg.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "state::Stored", into = "state::Stored")]
pub struct Copy {
    /// The volume's name: VG/LV.
    pub volume: String,
    /// The UUIDs of the group and of the volume.
    pub id: String,
    /// The UUID of the guest's array. A domain may have several.
    pub array: String,
    pub state: State,
    /// This stale half needs a full resync, because md's bitmap does not cover all its differences. It must be made an
    /// md spare before the guest gets it. Data that only this copy has is then lost.
    pub overwrite: bool,
    /// This leg's disk has lost its write cache. Only the leg's own bitmap names those writes.
    pub lost_cache: bool,
    /// This incomplete leg is only being overwritten. Its extents had all data at the time `since`.
    pub was_complete: bool,
    /// When this stale copy was attached to the guest again, in seconds since 1970.
    pub attached: Option<u64>,
    /// How far the guest has resynced this stale copy. `None`: no resync is running.
    pub fill: Option<Resync>,
    /// The highest resync progress since the copy was attached. It is kept because a guest can make `fill` decrease.
    pub furthest: Option<Resync>,
    /// Whether the guest began the resync soon after this copy was last reattached. `None`: it was never reattached.
    pub taken_back: Option<bool>,
    /// xl's specification of the disk.
    pub disk: String,
    /// The host whose disks store the copy. Empty while that host is not known.
    pub home: String,
    /// The AoE addresses of the copy's disks, such as `e0.1`. Empty while no host has used them over AoE.
    pub exports: BTreeSet<String>,
    /// The copy's size in bytes. 0: no vg-keeper has recorded the size yet.
    pub size: u64,
    /// When the copy last became stale or in sync, or got new extents, in seconds since 1970.
    pub since: u64,
    /// The reason for the copy's state.
    pub why: CopyReason,
    /// Fields that only later versions know. They are written back unchanged.
    pub other: Map<String, serde_json::Value>,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // serde passes a reference
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Copy {
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.state.is_in_sync()
    }

    /// Gives the copy this state, if it thereby becomes stale or in sync. Otherwise the first reason stays.
    pub fn mark(&mut self, state: State, now: u64, why: impl Into<CopyReason>) {
        if self.is_in_sync() != state.is_in_sync() {
            self.state = state;
            self.since = now;
            self.why = why.into();
            self.overwrite = false;
            self.attached = None;
            self.fill = None;
            self.furthest = None;
            self.lost_cache &= !state.is_in_sync();
            self.was_complete = false;
        }
    }

    /// Whether the copy was complete at some time, so that each sector has the volume's data, though perhaps old data.
    #[must_use]
    pub fn has_had_all(&self) -> bool {
        !self.state.is_incomplete() || self.was_complete
    }

    /// The progress of the resync, in the words for scripts. `None`: the guest is not resyncing it.
    #[must_use]
    pub fn progress(&self) -> Option<String> {
        self.progress_for(Wording::Scripts)
    }

    /// The progress of the resync. `None`: the guest is not resyncing it.
    #[must_use]
    pub fn progress_for(&self, wording: Wording) -> Option<String> {
        match self.fill {
            Some(resync) => Some(resync.describe(wording)),
            None if self.state.is_settling() => Some(Resync::default().describe(wording)),
            None => None,
        }
    }

    /// The progress of this stale copy's resync in percent, if it is known.
    #[must_use]
    pub fn percent(&self) -> Option<u8> {
        self.fill?.percent
    }
}

/// Error: the copy is the last in-sync copy of its array, so it must not be marked as stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no other copy is in sync")]
pub struct Last;

impl Record {
    #[must_use]
    pub fn copy(&self, id: &str) -> Option<&Copy> {
        self.copies.iter().find(|copy| copy.id == id)
    }

    /// Whether the volume `id` is one of the domain's, mirrored or not.
    #[must_use]
    pub fn has(&self, id: &str) -> bool {
        self.copy(id).is_some() || self.is_single(id)
    }

    /// Whether the volume `id` had no mirror when the domain started.
    #[must_use]
    pub fn is_single(&self, id: &str) -> bool {
        self.singles.iter().any(|single| single.id == id)
    }

    /// Returns the id, the host that stores the data, and the AoE addresses of each volume, mirrored or not.
    pub fn places(&self) -> impl Iterator<Item = (&str, &str, &BTreeSet<String>)> {
        let copies = self.copies.iter().map(|copy| (copy.id.as_str(), copy.home.as_str(), &copy.exports));
        copies.chain(self.singles.iter().map(|single| (single.id.as_str(), single.home.as_str(), &single.exports)))
    }

    /// Returns the record with each host-mirrored volume in `mirrors` replaced by its legs, which are listed as copies.
    #[must_use]
    pub fn with_legs(&self, mirrors: &[Stored]) -> Self {
        let mut record = self.clone();
        for stored in mirrors.iter().filter(|stored| self.is_single(&stored.id)) {
            record.singles.retain(|single| single.id != stored.id);
            record.copies.extend(stored.mirror.legs.iter().map(|leg| leg.copy.clone()));
        }
        record
    }

    /// The other in-sync copies in the same array as `copy`.
    pub fn partners<'a>(&'a self, copy: &'a Copy) -> impl Iterator<Item = &'a Copy> {
        self.copies.iter().filter(|other| other.is_in_sync() && other.array == copy.array && other.id != copy.id)
    }

    /// Returns the record with the copy `id` in one of the stale states.
    ///
    /// # Errors
    /// [`Last`] if no other copy of the array is in sync.
    pub fn without(&self, id: &str, state: State, now: u64, why: &str) -> Result<Self, Last> {
        let has_partner = self.copy(id).is_none_or(|copy| self.partners(copy).next().is_some());
        if has_partner { Ok(self.with(id, state, now, &CopyReason::from(why))) } else { Err(Last) }
    }

    /// Returns the record with the copy `id` marked as in sync, because its resync has finished.
    #[must_use]
    pub fn with_in_sync(&self, id: &str, now: u64) -> Self {
        self.with(id, State::InSync, now, &CopyReason::None)
    }

    /// Returns the record for a write to the copy `id` alone: that copy becomes the only in-sync copy of its array.
    #[must_use]
    pub fn with_only(&self, id: &str, now: u64, why: &str) -> Self {
        let array = self.copy(id).map(|copy| &copy.array);
        let others = self.copies.iter().filter(|copy| Some(&copy.array) == array && copy.id != id);
        others.fold(self.with_in_sync(id, now), |record, other| record.with_full_resync_due(&other.id, now, why))
    }

    /// Returns the record with the copy `id` marked as stale and in need of a full resync.
    #[must_use]
    pub fn with_full_resync_due(&self, id: &str, now: u64, why: impl Into<CopyReason>) -> Self {
        let why: CopyReason = why.into();
        let mut record = self.with(id, State::Stale, now, &why);
        for copy in record.copies.iter_mut().filter(|copy| copy.id == id) {
            if !copy.state.is_incomplete() {
                copy.state = State::Stale;
            }
            copy.overwrite = true;
            copy.why.clone_from(&why);
        }
        record
    }

    fn with(&self, id: &str, state: State, now: u64, why: &CopyReason) -> Self {
        let mut record = self.clone();
        for copy in record.copies.iter_mut().filter(|copy| copy.id == id) {
            copy.mark(state, now, why.clone());
        }
        record
    }
}

/// A domain's record, with the revision at which it was read from the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub domain: String,
    /// The revision of the record's key. 0: there is no such key yet.
    pub revision: u64,
    pub record: Record,
}

impl Entry {
    /// Reads the record of a domain. `None`: the domain has no record.
    ///
    /// # Errors
    /// The cluster has no majority, or a later version has written a record that this one cannot read.
    pub fn get(client: &mut Client, domain: &str) -> Result<Option<Self>, String> {
        let (_, entry) = client.current_key(&keys::copies(domain)).map_err(|error| error.to_string())?;
        entry.map(|entry| Self::read(&entry)).transpose()
    }

    /// Reads the records of all domains as they are stored, except those that this version cannot read.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn all(client: &mut Client) -> Result<Vec<Self>, ClientError> {
        let (_, entries) = client.current_keys(keys::COPIES)?;
        Ok(entries.iter().filter_map(|entry| Self::read(entry).ok()).collect())
    }

    /// An empty record for a domain that has none yet.
    #[must_use]
    pub fn new(domain: &str) -> Self {
        Self { domain: domain.into(), revision: 0, record: Record::default() }
    }

    /// Reads a key that begins with [`keys::COPIES`].
    ///
    /// # Errors
    /// A later version has written a record that this one cannot read.
    pub fn read(entry: &KeyEntry) -> Result<Self, String> {
        let record = serde_json::from_str(&entry.value).map_err(|error| format!("{}: {error}", entry.key))?;
        let domain = entry.key.strip_prefix(keys::COPIES).unwrap_or(&entry.key).to_owned();
        Ok(Self { domain, revision: entry.revision, record })
    }

    /// Replaces the record, unless somebody else has changed it since it was read.
    ///
    /// # Errors
    /// Somebody else has changed the record, or the cluster has no majority. The caller must not go on as if the new
    /// record were written.
    pub fn put(&mut self, client: &mut Client, record: Record) -> Result<(), ClientError> {
        let value = serde_json::to_string(&record).unwrap_or_default();
        self.revision = client.replace(&keys::copies(&self.domain), Some(value), self.revision)?;
        self.record = record;
        Ok(())
    }
}

/// Finds the record that lists the volume `id` as a copy. If a domain that had the volume earlier also lists it, the
/// record that was changed last wins.
#[must_use]
pub fn owner<'a>(entries: &'a [Entry], id: &str) -> Option<&'a Entry> {
    entries.iter().filter(|entry| entry.record.copy(id).is_some()).max_by_key(|entry| entry.revision)
}

/// Fetches all records and parses them with [`with_legs`]. Also returns a message for each unreadable record.
///
/// # Errors
/// The cluster has no majority.
pub fn entries(client: &mut Client) -> Result<(Vec<Entry>, Vec<String>), ClientError> {
    let (_, mut entries) = client.current_keys(keys::COPIES)?;
    let (_, mirrors) = client.current_keys(keys::MIRRORS)?;
    entries.extend(mirrors);
    Ok(with_legs(&entries))
}

/// Parses the records among these keys. The legs of a volume that its host mirrors are listed as copies, so the result
/// must not be written back. Also returns a message for each record that cannot be read.
#[must_use]
pub fn with_legs(entries: &[KeyEntry]) -> (Vec<Entry>, Vec<String>) {
    let mut broken = Vec::new();
    let mut mirrors = Vec::new();
    for stored in entries.iter().filter_map(Stored::read) {
        match stored {
            Ok(stored) => mirrors.push(stored),
            Err(why) => broken.push(why),
        }
    }

    let mut read = Vec::new();
    for entry in entries.iter().filter(|entry| entry.key.starts_with(keys::COPIES)) {
        match Entry::read(entry) {
            Ok(entry) => read.push(Entry { record: entry.record.with_legs(&mirrors), ..entry }),
            Err(why) => broken.push(why),
        }
    }
    (read, broken)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(id: &str, array: &str) -> Copy {
        Copy { volume: format!("vg/{id}"), id: id.into(), array: array.into(), state: State::InSync, ..Copy::default() }
    }

    #[test]
    fn the_last_current_copy_of_an_array_is_never_given_up() {
        let record = Record { copies: vec![copy("a", "1"), copy("b", "1"), copy("c", "2")], ..Record::default() };
        let alone = record.without("a", State::Stale, 9, "silent").unwrap();
        assert_eq!(
            (alone.copies[0].is_in_sync(), alone.copies[0].since, alone.copies[0].why.to_string()),
            (false, 9, "silent".to_owned())
        );
        assert_eq!(alone.without("b", State::Stale, 9, ""), Err(Last));
        assert_eq!(record.without("c", State::Stale, 9, ""), Err(Last));
        assert_eq!(alone.without("a", State::Stale, 10, "again").unwrap(), alone, "the first reason stays");
        assert!(alone.with_in_sync("a", 11).without("b", State::Stale, 12, "").is_ok());
    }

    #[test]
    fn a_copy_that_changes_alone_has_the_others_of_its_array_overwritten() {
        let record = Record { copies: vec![copy("a", "1"), copy("b", "1"), copy("c", "2")], ..Record::default() };
        let told =
            |record: &Record| record.copies.iter().map(|copy| (copy.is_in_sync(), copy.overwrite)).collect::<Vec<_>>();
        let alone = record.with_only("a", 9, "");
        assert_eq!(told(&alone), [(true, false), (false, true), (true, false)]);
        assert_eq!(told(&alone.with_only("b", 10, "")), [(false, true), (true, false), (true, false)]);
    }

    #[test]
    fn the_fields_of_a_degraded_mirror_keep_their_names() {
        let text = r#"{"generation":3,"copies":[{"volume":"vg/a","id":"a","array":"1","current":false,"overwrite":true,"furthest":{"percent":5,"noted":2,"began":1,"from":0},"disk":"","since":0,"why":""}],"absent":{"vg/a":1}}"#;
        let record: Record = serde_json::from_str(text).unwrap();
        assert!(record.other.is_empty() && record.copies[0].other.is_empty());
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
    }

    #[test]
    fn what_a_later_version_adds_is_kept() {
        let text = r#"{"generation":3,"copies":[{"volume":"vg/a","id":"a","array":"1","current":true,"disk":"","since":0,"why":"","x":1}],"y":[2]}"#;
        let record: Record = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
        assert!(serde_json::from_str::<Record>(r#"{"generation":3,"copies":[{"volume":"vg/a"}]}"#).is_err());
    }
}

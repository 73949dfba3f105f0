//! The key `xen/mirrors/ID`: which **legs** (copies) of a volume that its host mirrors are in sync. It keeps any host
//! from activating the volume on a stale leg while the other leg's disk is unreachable.
//!
//! The host that holds the volume's exclusive lock changes the key: vg-tool whenever it loads a table, and vg-keeper in
//! between. Other hosts only mark a leg as stale whose disk was replaced or has lost writes.

use std::ops::Range;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Map;

use super::copies::{Copy, State};
use super::keys::MIRRORS;
use crate::ctl::{Client, ClientError, KeyEntry};

/// The record of a mirrored volume. Its legs are in the order of the group's metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub legs: Vec<Leg>,
    /// The id of the volume's on-disk mirror log, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    /// The volume was written without its log, so the log must be cleared before it is used again.
    #[serde(default)]
    pub log_is_old: bool,
    /// Fields that only later versions know. They are written back unchanged.
    #[serde(flatten)]
    pub other: Map<String, serde_json::Value>,
}

/// One copy of a mirrored volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Leg {
    /// The id of the hidden volume with the leg's superblock and bitmap. Only legs of type `raid1` have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta: Option<String>,
    /// The bitmap does not cover all differences of this stale leg, so the leg needs a full resync.
    #[serde(default)]
    pub rebuild: bool,
    /// This stale leg is slow, or its host is in maintenance. So the leg is not used even if its disk answers.
    #[serde(default)]
    pub rests: bool,
    /// The leg's resync has slowed its guest down, so the leg is not used during this time, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest: Option<Range<u64>>,
    /// Some of the leg's data is on another disk than its bitmap. md flushes only the bitmap's disk before it clears a
    /// bit, so nothing names the writes that the other disk's cache can lose.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub split: bool,
    /// Set if an administrator has chosen an older leg with `--accept-stale`, and so has abandoned this leg's newer
    /// writes. The value is the leg's `since` at that time. Read it with [`Leg::has_given_up_writes`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_up: Option<u64>,
    /// The hidden volume with the leg's data. Its field `array` is the id of the whole mirrored volume.
    #[serde(flatten)]
    pub copy: Copy,
}

/// In a record, `lost_cache` always comes with `rebuild`, and then means that the two bitmaps are enough. A leg that needs a
/// full resync has only `rebuild`.
impl Serialize for Leg {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut stored = self.clone();
        stored.rebuild |= self.copy.lost_cache;
        stored.copy.lost_cache &= !self.rebuild;
        Self::serialize(&stored, serializer)
    }
}

impl<'de> Deserialize<'de> for Leg {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // This calls the derived function, which `remote = "Self"` makes an inherent one.
        let mut leg = Self::deserialize(deserializer)?;
        leg.rebuild &= !leg.copy.lost_cache;
        Ok(leg)
    }
}

impl Leg {
    /// The ids of the leg's hidden volumes: its data and, for `raid1`, its metadata.
    pub fn parts(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.copy.id).chain(&self.meta)
    }

    /// Whether this stale leg still has writes that `--accept-stale` has given up. A host of 0.6.0 keeps `given_up` as it is
    /// when it overwrites the leg, but then `fill` or `since` change.
    #[must_use]
    pub fn has_given_up_writes(&self) -> bool {
        let copy = &self.copy;
        self.given_up == Some(copy.since) && !copy.is_in_sync() && copy.has_had_all() && copy.fill.is_none()
    }

    /// Marks the leg as in sync or stale. The time and the reason are updated only if the state changes.
    pub fn mark(&mut self, current: bool, now: u64, why: &str) {
        self.copy.mark(State::in_sync_if(current), now, why);
        if current {
            self.rebuild = false;
            self.rests = false;
            self.rest = None;
            self.given_up = None;
            self.copy.lost_cache = false;
        }
    }
}

/// The name of the mirrored volume that has a part of this name. Any other name is returned as it is: LVM2 allows these
/// endings in no other volume's name.
#[must_use]
pub fn whole_name(part: &str) -> &str {
    let whole = |ending| part.rsplit_once(ending).map(|(whole, _)| whole);
    match ["_rimage_", "_rmeta_", "_mimage_", "_mlog"].into_iter().find_map(whole) {
        // Without a slash before it, the ending is a part of the group's name.
        Some(name) if name.contains('/') => name,
        _ => part,
    }
}

/// Why a volume cannot be used with the reachable legs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unusable {
    /// Only the legs with these indexes are in sync, and none of them is reachable.
    OnlyOld(Vec<usize>),
    /// It is unknown which legs are in sync, and some legs are unreachable.
    Unknown,
}

impl Mirror {
    /// The ids of all parts of the volume.
    pub fn parts(&self) -> impl Iterator<Item = &String> {
        self.legs.iter().flat_map(Leg::parts).chain(&self.log)
    }

    /// Whether any leg is known to be in sync. False if the cluster has lost the record.
    #[must_use]
    pub fn has_current(&self) -> bool {
        self.legs.iter().any(|leg| leg.copy.is_in_sync())
    }

    /// Whether all legs are known to be in sync.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.legs.iter().all(|leg| leg.copy.is_in_sync())
    }

    /// Whether the leg is known to be stale.
    #[must_use]
    pub fn is_old(&self, index: usize) -> bool {
        self.has_current() && !self.legs[index].copy.is_in_sync()
    }

    /// Which of the reachable legs (`in_reach`) may be used. A leg whose host is in maintenance, or whose newer writes
    /// are yet to be kept, is left out only if an in-sync leg is reachable. Otherwise an administrator may need that leg.
    #[must_use]
    pub fn usable(&self, in_reach: &[bool]) -> Vec<bool> {
        let has_current = (0..in_reach.len()).any(|index| in_reach[index] && !self.is_old(index));
        let stays_out = |leg: &Leg| has_current && (leg.rests || leg.has_given_up_writes());
        self.legs.iter().zip(in_reach).map(|(leg, in_reach)| *in_reach && !stays_out(leg)).collect()
    }

    /// Returns the record for running with only the `usable` legs: all other legs become stale.
    ///
    /// # Errors
    /// Acknowledged writes could be lost, because no usable leg is known to be in sync.
    pub fn with_only(&self, usable: &[bool], now: u64) -> Result<Self, Unusable> {
        let current: Vec<_> = (0..self.legs.len()).filter(|index| self.legs[*index].copy.is_in_sync()).collect();
        if current.is_empty() && usable.contains(&false) {
            return Err(Unusable::Unknown);
        }
        if !current.is_empty() && current.iter().all(|index| !usable[*index]) {
            return Err(Unusable::OnlyOld(current));
        }
        let mut next = self.clone();
        for (leg, _) in next.legs.iter_mut().zip(usable).filter(|(_, usable)| !**usable) {
            leg.mark(false, now, "its disk was missing");
            leg.copy.fill = None;
        }
        Ok(next)
    }

    /// The leg that an admin may accept if no usable leg is in sync: the one that became stale last. A leg that has never
    /// had all data is no choice.
    #[must_use]
    pub fn acceptable(&self, usable: &[bool]) -> Option<usize> {
        let copies = self.legs.iter().map(|leg| &leg.copy).enumerate();
        let complete = copies.filter(|(index, copy)| usable[*index] && copy.has_had_all());
        complete.min_by_key(|(_, copy)| std::cmp::Reverse(copy.since)).map(|(index, _)| index)
    }

    /// Returns the record after an admin has accepted the data of leg `index`. All other legs get a full resync.
    #[must_use]
    pub fn accepting(&self, index: usize, now: u64, reason: &str) -> Self {
        let mut next = self.clone();
        for (place, leg) in next.legs.iter_mut().enumerate() {
            let is_newer = leg.copy.is_in_sync() || !self.has_current() || leg.copy.since > self.legs[index].copy.since;
            leg.mark(place == index, now, &format!("--accept-stale: {reason}"));
            if place != index && is_newer {
                leg.given_up = Some(leg.copy.since);
            }
            leg.rebuild = place != index;
        }
        next.log_is_old = true;
        next
    }
}

/// The record of a mirrored volume, with the revision at which it was read from the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stored {
    /// The UUIDs of the group and of the volume.
    pub id: String,
    /// The revision of the record's key. 0: there is no such key.
    pub revision: u64,
    pub mirror: Mirror,
}

impl Stored {
    /// Reads the record of a volume, which needs a quorum. If there is no record, the result has no legs.
    ///
    /// # Errors
    /// The cluster has no majority, or a later version has written a record that this one cannot read.
    pub fn get(client: &mut Client, id: &str) -> Result<Self, String> {
        let (_, entry) = client.current_key(&format!("{MIRRORS}{id}")).map_err(|error| error.to_string())?;
        match entry.as_ref().and_then(Self::read) {
            Some(read) => read,
            None => Ok(Self { id: id.into(), ..Self::default() }),
        }
    }

    /// Parses a key. Returns `None` if the key is not the record of a mirrored volume, and an error if a later version
    /// has written a record that this version cannot read.
    #[must_use]
    pub fn read(entry: &KeyEntry) -> Option<Result<Self, String>> {
        let id = entry.key.strip_prefix(MIRRORS)?.to_owned();
        let mirror = serde_json::from_str(&entry.value).map_err(|error| format!("{}: {error}", entry.key));
        Some(mirror.map(|mirror| Self { id, revision: entry.revision, mirror }))
    }

    /// Replaces the record, or deletes it, unless somebody else has changed it since it was read.
    ///
    /// # Errors
    /// Somebody else has changed the record, or the cluster has no majority. The caller must not go on as if the new
    /// record were written.
    pub fn put(&mut self, client: &mut Client, mirror: Option<Mirror>) -> Result<(), ClientError> {
        let value = mirror.as_ref().map(|mirror| serde_json::to_string(mirror).unwrap_or_default());
        self.revision = client.replace(&format!("{MIRRORS}{}", self.id), value, self.revision)?;
        self.mirror = mirror.unwrap_or_default();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mirror(current: &[bool]) -> Mirror {
        let leg = |current: &bool| Leg {
            copy: Copy { state: State::in_sync_if(*current), ..Copy::default() },
            ..Leg::default()
        };
        Mirror { legs: current.iter().map(leg).collect(), ..Mirror::default() }
    }

    fn current(mirror: &Mirror) -> Vec<bool> {
        mirror.legs.iter().map(|leg| leg.copy.is_in_sync()).collect()
    }

    #[test]
    fn an_admin_gets_the_leg_that_became_stale_last_and_never_an_incomplete_one() {
        let mut mirror = mirror(&[true, false, false, false]);
        mirror.legs[2].copy.since = 5;
        mirror.legs[3].copy.rebuild_on("n4", 9);
        assert_eq!(mirror.acceptable(&[false, true, true, true]), Some(2));
        assert_eq!(mirror.acceptable(&[false, false, false, true]), None);
    }

    #[test]
    fn a_volume_is_used_only_with_a_current_leg() {
        let with = |was: &[bool], usable: &[bool]| mirror(was).with_only(usable, 9).map(|next| current(&next));
        assert_eq!(with(&[true, true], &[true, true]), Ok(vec![true, true]));
        assert_eq!(with(&[true, true], &[false, true]), Ok(vec![false, true]));
        assert_eq!(with(&[false, true], &[true, true]), Ok(vec![false, true]), "it has to be filled first");
        assert_eq!(with(&[false, true], &[true, false]), Err(Unusable::OnlyOld(vec![1])));
        assert_eq!(with(&[true, true], &[false, false]), Err(Unusable::OnlyOld(vec![0, 1])));
        assert_eq!(with(&[false, false], &[true, false]), Err(Unusable::Unknown));
        assert_eq!(with(&[false, false], &[true, true]), Ok(vec![false, false]));
    }

    #[test]
    fn a_leg_that_was_passed_over_is_overwritten_whole() {
        let mut next = mirror(&[false, true]).accepting(0, 9, "burnt");
        assert_eq!((current(&next), next.legs[1].rebuild, next.log_is_old), (vec![true, false], true, true));
        next.legs[1].mark(false, 10, "its disk failed");
        assert_eq!(next.legs[1].copy.why.to_string(), "--accept-stale: burnt");
        assert!(next.legs[1].rebuild);
        next.legs[1].mark(true, 11, "");
        assert!(!next.legs[1].rebuild);
    }

    #[test]
    fn only_a_leg_that_may_be_newer_has_writes_that_were_given_up() {
        let given_up = |mirror: &Mirror| mirror.legs.iter().map(Leg::has_given_up_writes).collect::<Vec<_>>();
        let mut next = mirror(&[false, true, false]).accepting(0, 9, "burnt");
        assert_eq!(given_up(&next), [false, true, false]);
        assert_eq!(next.usable(&[true; 3]), [true, false, true]);
        let text = include_str!("../../../../tests/golden/records/leg-given-up.json").trim_end();
        assert_eq!(serde_json::to_string(&next.legs[1]).unwrap(), text);
        assert_eq!(serde_json::from_str::<Leg>(text).unwrap(), next.legs[1]);
        assert_eq!(given_up(&next.accepting(1, 10, "back")), [true, false, false]);
        assert_eq!(given_up(&mirror(&[false, false]).accepting(0, 9, "no record")), [false, true]);

        // As a host of 0.6.0 does it: the leg is resynced, and fails later.
        next.legs[1].copy.mark(State::InSync, 10, "");
        next.legs[1].copy.mark(State::Stale, 11, "its disk failed");
        assert_eq!(given_up(&next), [false; 3]);
    }

    #[test]
    fn what_a_later_version_adds_is_kept() {
        let text = r#"{"legs":[{"meta":"m","rebuild":true,"rests":false,"volume":"vg/a_rimage_0","id":"i","array":"a","current":false,"disk":"","since":7,"why":"","x":1}],"log_is_old":false,"y":[2]}"#;
        let mirror: Mirror = serde_json::from_str(text).unwrap();
        assert_eq!(mirror.parts().collect::<Vec<_>>(), ["i", "m"]);
        assert_eq!(serde_json::to_string(&mirror).unwrap(), text);
        assert!((0..text.len()).all(|end| serde_json::from_str::<Mirror>(&text[..end]).is_err()));
    }
}

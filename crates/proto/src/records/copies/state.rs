//! The state of one copy of a mirrored disk (in sync, stale, ...), and its conversion to and from the stored JSON.
//!
//! Programs use the enum [`State`]. The stored format, which hosts of other versions also read and write, has the state
//! twice: as several flags with the sentence in `why`, and for some states in the field `state`. A stored record may
//! lack that field, or have one that is out of date. So the field counts only while the flag `current` (in sync) is
//! false, and while the field repeats the copy's time of change, `since`. The field also has the flags that must be
//! forgotten when the copy's state changes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Copy, Resync, is_zero};

/// The reason that is recorded for a copy whose disk was replaced.
pub const REPLACED: &str = "its disk was replaced";
/// The reason that is recorded for a copy that has got new extents, or is new.
pub const REBUILDING: &str = "it is being rebuilt";
/// The reason that is recorded for a copy that the guest has stopped using by itself.
pub const DROPPED: &str = "the guest has dropped it";
/// The reason that is recorded for a copy that has slowed its guest down.
pub const SLOW: &str = "its disk is slow";
/// The reason that is recorded for a leg whose disk has turned read-only.
pub const UNWRITABLE: &str = "its disk cannot be written";

/// What a copy has of its mirror's data. A resync does not change the state before it ends, see [`Copy::progress`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    /// The copy has all writes that were acknowledged to the guest.
    InSync,
    /// The last copy in sync has lost its md superblock, so the domain could not start from it.
    Blank,
    /// The guest has used the copy since it booted, but its md may still be copying the array's first member over it.
    /// That happens in a new array, and after a crash: then the copy `was_in_sync`, and has all acknowledged writes.
    Settling { was_in_sync: bool },
    /// The copy has missed writes.
    #[default]
    Stale,
    /// The copy is stale because the guest's md has stopped using it, without an error of its disk.
    Dropped,
    /// The copy is stale because it slowed the guest down. Its disk still works, so it is not rebuilt. It is tried
    /// again at this time, in seconds since 1970.
    Slow { until: u64 },
    /// The copy has never had all data. Its extents still have what was there before, perhaps another volume's data.
    Incomplete,
    /// As `Incomplete`, and a device that maps the copy's former disk or extents does not count as this copy.
    Replaced,
}

impl State {
    #[must_use]
    pub fn is_in_sync(self) -> bool {
        matches!(self, Self::InSync | Self::Blank)
    }

    #[must_use]
    pub fn is_settling(self) -> bool {
        matches!(self, Self::Settling { .. })
    }

    /// Whether the copy needs a resync before it is of any use to its guest.
    #[must_use]
    pub fn is_stale(self) -> bool {
        !self.is_in_sync() && !self.is_settling()
    }

    /// Whether the copy has never had all data. Nothing starts from it, whatever an administrator accepts.
    #[must_use]
    pub fn is_incomplete(self) -> bool {
        matches!(self, Self::Incomplete | Self::Replaced)
    }

    #[must_use]
    pub fn is_slow(self) -> bool {
        matches!(self, Self::Slow { .. })
    }

    /// `InSync` or `Stale`.
    #[must_use]
    pub fn in_sync_if(is_in_sync: bool) -> Self {
        if is_in_sync { Self::InSync } else { Self::Stale }
    }

    /// The state's name in reports. Scripts parse it.
    #[must_use]
    pub fn word(self) -> &'static str {
        if self.is_in_sync() { "current" } else { "old" }
    }

    /// The name in the field `state`, for the states that the flags cannot tell from `Stale`.
    fn stored_name(self) -> Option<&'static str> {
        match self {
            Self::Dropped => Some("dropped"),
            Self::Slow { .. } => Some("slow"),
            Self::Incomplete | Self::Replaced => Some("incomplete"),
            Self::InSync | Self::Blank | Self::Settling { .. } | Self::Stale => None,
        }
    }
}

impl Copy {
    /// Whether the copy was taken out for being slow, and it is time to try it again. That is also so if the clock was
    /// set back to before it was taken out.
    #[must_use]
    pub fn is_slow_retry_due(&self, now: u64) -> bool {
        matches!(self.state, State::Slow { until } if !(self.since..until).contains(&now))
    }

    /// Makes a slow copy stale like any other, so that it is resynced, or rebuilt if its disk has failed meanwhile.
    pub fn end_slow_period(&mut self, now: u64) {
        self.state = State::Stale;
        self.since = now;
    }
}

/// A [`Copy`] as its record has it.
#[derive(Serialize, Deserialize)]
pub(super) struct Stored {
    volume: String,
    id: String,
    array: String,
    current: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    resync: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_whole: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    replaced: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    overwrite: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    blank: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attached: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fill: Option<Resync>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    furthest: Option<Resync>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    taken_back: Option<bool>,
    #[serde(default)]
    disk: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    home: String,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    exports: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "is_zero")]
    size: u64,
    #[serde(default)]
    since: u64,
    #[serde(default)]
    why: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state: Option<StateField>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// The field `state`.
#[derive(Serialize, Deserialize)]
struct StateField {
    name: String,
    /// The copy's `since` when the field was written.
    since: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    until: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    lost_cache: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_complete: bool,
}

impl Stored {
    /// The field `state`, if there is one and it is up to date.
    fn field(&self) -> Option<&StateField> {
        self.state.as_ref().filter(|field| field.since == self.since)
    }

    fn state(&self) -> State {
        let field = self.field();
        match (field.map(|field| field.name.as_str()), self.why.as_str()) {
            _ if self.current && self.blank => State::Blank,
            _ if self.current => State::InSync,
            _ if self.replaced => State::Replaced,
            _ if self.resync => State::Settling { was_in_sync: self.was_whole },
            (Some("incomplete"), _) | (_, REBUILDING | REPLACED) => State::Incomplete,
            (Some("slow"), _) => State::Slow { until: field.map_or(0, |field| field.until) },
            (Some("dropped"), _) | (_, DROPPED) => State::Dropped,
            _ => State::Stale,
        }
    }
}

impl From<Stored> for Copy {
    fn from(stored: Stored) -> Self {
        Self {
            state: stored.state(),
            lost_cache: stored.field().is_some_and(|field| field.lost_cache),
            was_complete: stored.field().is_some_and(|field| field.was_complete),
            volume: stored.volume,
            id: stored.id,
            array: stored.array,
            overwrite: stored.overwrite,
            attached: stored.attached,
            fill: stored.fill,
            furthest: stored.furthest,
            taken_back: stored.taken_back,
            disk: stored.disk,
            home: stored.home,
            exports: stored.exports,
            size: stored.size,
            since: stored.since,
            why: stored.why.into(),
            other: stored.other,
        }
    }
}

impl From<Copy> for Stored {
    fn from(copy: Copy) -> Self {
        let until = if let State::Slow { until } = copy.state { until } else { 0 };
        let Copy { since, lost_cache, was_complete, .. } = copy;
        let name = match copy.state.stored_name() {
            None if lost_cache => Some(copy.state.word()),
            name => name,
        };
        Self {
            current: copy.state.is_in_sync(),
            resync: copy.state.is_settling(),
            was_whole: copy.state == State::Settling { was_in_sync: true },
            replaced: copy.state == State::Replaced,
            blank: copy.state == State::Blank,
            state: name.map(|name| StateField { name: name.into(), since, until, lost_cache, was_complete }),
            volume: copy.volume,
            id: copy.id,
            array: copy.array,
            overwrite: copy.overwrite,
            attached: copy.attached,
            fill: copy.fill,
            furthest: copy.furthest,
            taken_back: copy.taken_back,
            disk: copy.disk,
            home: copy.home,
            exports: copy.exports,
            size: copy.size,
            since: copy.since,
            why: copy.why.into(),
            other: copy.other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::State::*;
    use super::*;

    fn read(fields: &str) -> State {
        serde_json::from_str::<Copy>(&format!(r#"{{"volume":"","id":"","array":"",{fields}}}"#)).unwrap().state
    }

    #[test]
    fn each_state_reads_back() {
        let settling = [true, false].map(|was_in_sync| Settling { was_in_sync });
        for state in
            [InSync, Blank, Stale, Dropped, Slow { until: 9 }, Incomplete, Replaced].into_iter().chain(settling)
        {
            let copy = Copy { state, since: 7, ..Copy::default() };
            assert_eq!(serde_json::from_str::<Copy>(&serde_json::to_string(&copy).unwrap()).unwrap(), copy);
        }
    }

    #[test]
    fn the_state_in_a_record_of_an_earlier_version_is_known_by_its_sentence() {
        assert_eq!(read(r#""current":false,"why":"it is being rebuilt""#), Incomplete);
        assert_eq!(read(r#""current":false,"why":"its disk was replaced""#), Incomplete);
        assert_eq!(read(r#""current":false,"why":"the guest has dropped it""#), Dropped);
        assert_eq!(read(r#""current":false,"why":"its disk failed""#), Stale);
    }

    #[test]
    fn a_state_that_an_earlier_version_has_written_back_counts_only_until_the_copy_changes() {
        assert_eq!(read(r#""current":false,"since":7,"why":"x","state":{"name":"incomplete","since":7}"#), Incomplete);
        assert_eq!(read(r#""current":true,"since":7,"state":{"name":"incomplete","since":7}"#), InSync);
        assert_eq!(read(r#""current":false,"since":9,"state":{"name":"incomplete","since":7}"#), Stale);
    }
}

//! The key `xen/scrubs/NAME`: the result of a domain's last **scrub**, which reads all copies of its mirrored disks and
//! compares them. That finds bad sectors and silent damage while another copy can still repair them.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A scrub holds the lock with this prefix and a host's name while it reads the disks of that host.
pub const SCRUB_LOCK: &str = "S_";
/// A domain is due for a scrub this many seconds after its last one.
pub const SCRUB_EVERY: u64 = 30 * 86_400;
/// The key space is small, so a record has at most this many volumes, and this many places of each.
const MAX_RECORDED: usize = 3;

/// The value of the key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scrub {
    /// When the scrub ended, in seconds since 1970.
    pub time: u64,
    /// How many bytes differed between the copies.
    #[serde(default)]
    pub different: u64,
    /// How many of the differing bytes may be damage. The halves of a guest's mirror differ where the guest has never
    /// written, so for them only an increase counts.
    #[serde(default)]
    pub unexplained: u64,
    /// The copies that had unreadable sectors, as VG/LV.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<String>,
    /// Where the differences are. Read it with [`Scrub::volumes`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub located: Option<Located>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Scrub {
    /// The first raid1 volumes in which this scrub has found differences that count.
    #[must_use]
    pub fn volumes(&self) -> &[Differences] {
        match &self.located {
            Some(located) if located.time == self.time => &located.volumes,
            _ => &[],
        }
    }
}

/// The places of the differences that one scrub has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Located {
    /// The time of the scrub. A stored record may still have the places of an earlier one.
    time: u64,
    volumes: Vec<Differences>,
}

impl Located {
    /// The part of `volumes` that is recorded. `None`: no difference counts.
    #[must_use]
    pub fn new(time: u64, volumes: &[Differences]) -> Option<Self> {
        let shorten = |found: &Differences| {
            let places = found.places.iter().take(MAX_RECORDED).cloned().collect();
            Differences { places, ..found.clone() }
        };
        let volumes: Vec<_> =
            volumes.iter().filter(|found| found.different > 0).take(MAX_RECORDED).map(shorten).collect();
        if volumes.is_empty() { None } else { Some(Self { time, volumes }) }
    }
}

/// Where the legs of a raid1 differ. Sizes and offsets are bytes, and volumes are named VG/LV.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Differences {
    pub volume: String,
    pub different: u64,
    /// Further differences, which a scrub of version 0.6.0 has taken for discards. Later versions count them in `different`.
    pub maybe_discarded: u64,
    pub legs: Vec<ScrubbedLeg>,
    /// The first places, in rising order.
    pub places: Vec<Place>,
}

/// One copy of a scrubbed raid1 volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubbedLeg {
    pub volume: String,
    /// The host whose disks store the leg.
    pub home: String,
    /// How much of all differences is blank on this leg.
    pub blank: u64,
}

/// A range of bytes in which the legs differ.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Place {
    pub offset: u64,
    pub length: u64,
    /// The indexes of the legs whose sectors have only zeros or only ones here.
    pub blank: Vec<usize>,
    /// Always false in a record. Scripts may read it.
    pub may_be_discard: bool,
    /// The indexes of the legs that agree with the last backup here, if no write since then is known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub agree: Vec<usize>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../../../../tests/golden/records/scrub.json");

    #[test]
    fn places_have_their_golden_bytes_and_count_only_for_their_own_scrub() {
        let text = GOLDEN.trim_end();
        let scrub = serde_json::from_str::<Scrub>(GOLDEN).unwrap();
        assert_eq!(serde_json::to_string(&scrub).unwrap(), text);
        assert!((0..text.len()).all(|end| serde_json::from_str::<Scrub>(&text[..end]).is_err()));
        assert_eq!(scrub.volumes().len(), 1);
        assert_eq!(Scrub { time: 10, ..scrub }.volumes(), []);
    }

    #[test]
    fn the_verdict_of_the_last_backup_has_its_golden_bytes() {
        let text = include_str!("../../../../tests/golden/records/scrub-agree.json").trim_end();
        let scrub = serde_json::from_str::<Scrub>(text).unwrap();
        assert_eq!(scrub.volumes()[0].places[0].agree, [0]);
        assert_eq!(serde_json::to_string(&scrub).unwrap(), text);
    }

    #[test]
    fn a_record_stays_small_and_reads_back() {
        let found = serde_json::from_str::<Scrub>(GOLDEN).unwrap().volumes()[0].clone();
        for count in 0..64 {
            let places = vec![Place { offset: 1 << count, ..found.places[0].clone() }; count];
            let located = Located::new(9, &vec![Differences { places, ..found.clone() }; count]);
            let text = serde_json::to_string(&located).unwrap();
            assert!(text.len() < 1500 && located == serde_json::from_str(&text).unwrap());
        }
        assert_eq!(Located::new(9, &[Differences { different: 0, ..found }]), None);
    }
}

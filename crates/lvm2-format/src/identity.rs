//! Identifies a disk. The id in the label is not enough, because `pvcreate --uuid` can give the same id to a new, empty
//! disk. So such a disk gets a random stamp when it joins its group. The stamp's sector lies between the label and the
//! first metadata area, where LVM2 does not write.
//!
//! ```text
//! 3584  "fivenines stamp "
//! 3600  id[32]      the label's id; a stamp with another id is left from an earlier label, and is ignored
//! 3632  stamp[8]    letters and digits
//! ```

use std::fmt;
use std::str::FromStr;

use crate::label::EXTENSION_VERSION;
use crate::{Id, Label, SECTOR};

/// The number of bytes at the start of a disk that contain its label and its stamp.
pub const START: u64 = 4096;
/// Where the stamp's sector is, in bytes.
pub const STAMP_AT: u64 = START - SECTOR as u64;
const MAGIC: &[u8] = b"fivenines stamp ";
const UNUSED: &str = "unused";

/// A random value that distinguishes disks that have had the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp([u8; 8]);

impl Stamp {
    /// Makes a stamp out of a random id.
    #[must_use]
    pub fn from_random(random: Id) -> Self {
        Self(std::array::from_fn(|at| random.as_bytes()[at]))
    }

    /// Reads a stamp. `None`: `bytes` are not eight letters and digits.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        if !bytes.iter().all(u8::is_ascii_alphanumeric) {
            return None;
        }
        bytes.try_into().ok().map(Self)
    }

    /// Builds the stamp's sector for a disk with this label. `None`: metadata or extents occupy that place.
    #[must_use]
    pub fn encode(self, label: &Label) -> Option<Vec<u8>> {
        let mut sector = [MAGIC, label.id.as_bytes(), &self.0].concat();
        sector.resize(SECTOR, 0);
        let bootloader = label.extension.iter().flat_map(|extension| &extension.bootloader);
        let mut areas = label.data.iter().chain(&label.metadata).chain(bootloader);
        let is_place_free = areas.all(|area| area.offset >= START);
        is_place_free.then_some(sector)
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

/// The identity of a disk as a physical volume. As text it is the id, followed by `+STAMP` or `+unused` if one applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    pub id: Id,
    pub life: Life,
}

/// What tells a disk from others that have had the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Life {
    /// No group has written its metadata to the disk since `pvcreate`.
    Unused,
    /// The disk is the first one with its id.
    First,
    /// The disk has reused the id of another disk. The stamp tells them apart.
    Stamped(Stamp),
}

impl Identity {
    /// Reads the first [`START`] bytes of a disk. `None`: it has no valid label.
    #[must_use]
    pub fn find(start: &[u8]) -> Option<Self> {
        Label::find(start).ok().map(|label| Self::of(&label, start))
    }

    /// As [`Identity::find`], if the label has been read already.
    #[must_use]
    pub fn of(label: &Label, start: &[u8]) -> Self {
        let stamp = || {
            let sector = start.get(usize::try_from(STAMP_AT).ok()?..)?;
            let after_id = sector.strip_prefix(MAGIC)?.strip_prefix(label.id.as_bytes())?;
            Stamp::parse(after_id.get(..8)?)
        };
        // Older labels do not say whether the disk belongs to a group.
        let can_tell = label.extension.as_ref().is_some_and(|extension| extension.version >= EXTENSION_VERSION);
        let life = if can_tell && !label.is_used() { Life::Unused } else { stamp().map_or(Life::First, Life::Stamped) };
        Self { id: label.id, life }
    }

    /// Whether `found` is the same disk as `self`. A disk that was unused may have joined a group since.
    #[must_use]
    pub fn is(&self, found: Option<Self>) -> bool {
        found.is_some_and(|found| found.id == self.id && (self.life == found.life || self.life == Life::Unused))
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.life {
            Life::Unused => write!(f, "{}+{UNUSED}", self.id),
            Life::First => write!(f, "{}", self.id),
            Life::Stamped(stamp) => write!(f, "{}+{stamp}", self.id),
        }
    }
}

/// Error: the text is not the identity of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not the id of a physical volume")]
pub struct BadIdentity;

impl FromStr for Identity {
    type Err = BadIdentity;

    fn from_str(text: &str) -> Result<Self, BadIdentity> {
        let (id, life) = match text.split_once('+') {
            None => (text, Life::First),
            Some((id, UNUSED)) => (id, Life::Unused),
            Some((id, stamp)) => (id, Life::Stamped(Stamp::parse(stamp.as_bytes()).ok_or(BadIdentity)?)),
        };
        Ok(Self { id: id.parse().map_err(|_| BadIdentity)?, life })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The start of a disk of a group that LVM2 has made.
    fn disk() -> (Vec<u8>, Label) {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/lvm/01-single.head");
        let start = std::fs::read(path).unwrap()[..4096].to_vec();
        let label = Label::find(&start).unwrap();
        (start, label)
    }

    #[test]
    fn a_stamp_has_these_bytes_and_counts_only_when_it_is_whole() {
        let (mut start, label) = disk();
        let sector = Stamp::parse(b"aB3dE5gH").unwrap().encode(&label).unwrap();
        assert_eq!(sector, [format!("fivenines stamp {}aB3dE5gH", label.id.compact()).as_bytes(), &[0; 456]].concat());
        start[3584..].copy_from_slice(&sector);
        for length in 0..=start.len() {
            let wanted = match length {
                ..1024 => None,
                1024..3640 => Some(label.id.to_string()),
                _ => Some(format!("{}+aB3dE5gH", label.id)),
            };
            assert_eq!(Identity::find(&start[..length]).map(|found| found.to_string()), wanted, "{length}");
        }
        let other = Label { id: Id::from_random([1; 32]), ..label };
        assert_eq!(Identity::of(&other, &start).life, Life::First);
    }

    #[test]
    fn a_disk_that_was_given_an_id_is_not_the_one_that_had_it() {
        let (start, mut label) = disk();
        let first = Identity::of(&label, &start);
        label.set_used(false);
        let unused = Identity::of(&label, &start);
        let stamped = Identity { life: Life::Stamped(Stamp::from_random(label.id)), ..first };
        assert!(first.is(Some(first)) && unused.is(Some(first)));
        assert!(!first.is(Some(unused)) && !first.is(Some(stamped)) && !stamped.is(Some(first)) && !first.is(None));
        for identity in [first, unused, stamped] {
            assert_eq!(identity.to_string().parse(), Ok(identity));
        }
        assert_eq!(format!("{first}+").parse::<Identity>(), Err(BadIdentity));
    }

    #[test]
    fn a_stamp_never_lies_among_the_extents() {
        let (_, mut label) = disk();
        label.data[0].offset = 2048;
        assert_eq!(Stamp::from_random(label.id).encode(&label), None);
    }
}

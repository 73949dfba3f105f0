//! A volume group as its metadata describes it.
//!
//! Everything that is read can be written back unchanged, except for the parts listed in [`Vg::unknown`]. If that list
//! is not empty, the group must not be written.

mod check;
mod entries;
mod flags;
mod read;
mod volumes;
mod write;

pub use check::Invalid;
pub use entries::has_invalid_time;
pub use flags::{Flags, LV_FLAGS, LV_STATUS, PV_FLAGS, PV_STATUS, VG_FLAGS, VG_STATUS};
pub use read::ReadError;
pub use volumes::Volumes;
pub use write::{Origin, to_disk, to_file};

use std::borrow::Cow;

use crate::Id;
use crate::text::{Section, Value};

/// A volume group. Most fields have the names of LVM2's keys.
#[derive(Debug, Clone, PartialEq)]
pub struct Vg {
    pub name: String,
    pub id: Id,
    /// The sequence number, which grows with every change.
    pub seqno: u32,
    pub status: Flags,
    pub flags: Flags,
    pub tags: Vec<String>,
    pub system_id: Option<String>,
    pub lock_type: Option<String>,
    pub lock_args: Option<String>,
    /// The size of an extent, in sectors.
    pub extent_size: u64,
    pub max_lv: u32,
    pub max_pv: u32,
    pub allocation_policy: Option<String>,
    pub profile: Option<String>,
    /// How many metadata areas LVM2 uses. 0 means all except those that a person excluded, and `u32::MAX` means all.
    pub metadata_copies: u32,
    pub pvs: Vec<Pv>,
    pub lvs: Volumes,
    /// Removed thin volumes that LVM2 still lists. They are written back unchanged.
    pub historical: Option<Section<'static>>,
    /// The parts of the text that this library cannot write back.
    pub unknown: Vec<String>,
}

/// A physical volume of a group.
#[derive(Debug, Clone, PartialEq)]
pub struct Pv {
    /// The name by which segments refer to this physical volume, such as `pv0`.
    pub key: String,
    pub id: Id,
    /// The path at which the disk was last seen. It is a hint for people, and never trusted.
    pub device: String,
    pub device_id_type: Option<String>,
    pub device_id: Option<String>,
    pub status: Flags,
    pub flags: Flags,
    pub tags: Vec<String>,
    /// The disk's size in sectors. It is 0 if an old version of LVM2 wrote the text.
    pub dev_size: u64,
    /// Where the first extent begins, in sectors.
    pub pe_start: u64,
    pub pe_count: u32,
    /// The start and the size of the space for a boot loader, in sectors.
    pub bootloader: Option<(u64, u64)>,
}

/// A logical volume.
#[derive(Debug, Clone, PartialEq)]
pub struct Lv {
    pub name: String,
    pub id: Id,
    pub status: Flags,
    pub flags: Flags,
    pub tags: Vec<String>,
    /// When the volume was created (seconds since 1970), and on which host.
    pub creation: Option<(u64, String)>,
    pub lock_args: Option<String>,
    pub allocation_policy: Option<String>,
    pub profile: Option<String>,
    /// The read-ahead in sectors, or -1 for none. If it is `None`, LVM2 chooses the read-ahead.
    pub read_ahead: Option<i64>,
    pub major: Option<i64>,
    pub minor: Option<i64>,
    pub segments: Vec<Segment>,
}

/// A range of consecutive extents of a volume that are all mapped in the same way.
#[derive(Debug, Clone, PartialEq)]
pub struct Segment {
    pub start: u32,
    pub count: u32,
    pub reshape_count: Option<u32>,
    /// The segment's type as the metadata has it: `striped`, `raid1`, `thin-pool`. Flags can follow after a `+`.
    pub kind: String,
    pub tags: Vec<String>,
    pub mapping: Mapping,
}

/// How a segment is mapped.
#[derive(Debug, Clone, PartialEq)]
pub enum Mapping {
    /// Type `striped`. With only one area the segment is linear.
    Striped { stripe_size: Option<u64>, areas: Vec<Area> },
    /// Any other type, with its keys in the order of the text.
    Other(Section<'static>),
}

/// A run of extents on a physical volume, or on another logical volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Area {
    /// The key of a [`Pv`] or the name of an [`Lv`].
    pub on: String,
    pub extent: u32,
}

impl Area {
    /// Reads a name and an extent from a list of areas.
    fn of(pair: &[Value<'_>]) -> Option<Self> {
        let [on, extent] = pair else { return None };
        Some(Self { on: on.as_text()?.to_owned(), extent: u32::try_from(extent.as_int()?).ok()? })
    }
}

impl Vg {
    /// Reads the committed text of a metadata area, or a backup file.
    ///
    /// # Errors
    /// The text cannot be read, is no volume group, or contradicts itself.
    pub fn parse(text: &[u8]) -> Result<Self, ReadError> {
        read::parse(text)
    }

    /// The name of the group in a text. This can work even if [`Vg::parse`] refuses the text.
    #[must_use]
    pub fn name_in(text: &[u8]) -> Option<String> {
        read::name(text)
    }

    /// Looks for contradictions: extents that are used twice, gaps between segments, invalid names.
    ///
    /// # Errors
    /// The first contradiction found.
    pub fn check(&self) -> Result<(), Invalid> {
        check::check(self)
    }

    /// The joined UUIDs of the group and of `lv`, without dashes. This id names devices, locks and records.
    #[must_use]
    pub fn id_of(&self, lv: &Lv) -> String {
        format!("{}{}", self.id.compact(), lv.id.compact())
    }

    #[must_use]
    pub fn is_clustered(&self) -> bool {
        self.status.has("CLUSTERED")
    }

    #[must_use]
    pub fn is_exported(&self) -> bool {
        self.status.has("EXPORTED")
    }

    /// Whether LVM2 may change the group. A group with a lock type has the flag `WRITE_LOCKED` instead of `WRITE`.
    #[must_use]
    pub fn is_writeable(&self) -> bool {
        self.status.has("WRITE") || self.flags.has("WRITE_LOCKED")
    }

    #[must_use]
    pub fn lv(&self, name: &str) -> Option<&Lv> {
        self.lvs.index_of(name).map(|at| &self.lvs[at])
    }

    #[must_use]
    pub fn pv(&self, key: &str) -> Option<&Pv> {
        self.pv_index(key).map(|index| &self.pvs[index])
    }

    /// The index in [`Vg::pvs`] of the physical volume with this key. Usually `pv7` has the index 7.
    #[must_use]
    pub fn pv_index(&self, key: &str) -> Option<usize> {
        let usual = key.strip_prefix("pv").and_then(|number| number.parse().ok());
        let is_right = |index: &usize| self.pvs.get(*index).is_some_and(|pv| pv.key == key);
        usual.filter(is_right).or_else(|| (0..self.pvs.len()).find(is_right))
    }

    /// The number of extents in the group, free or not.
    #[must_use]
    pub fn extent_count(&self) -> u64 {
        self.pvs.iter().map(|pv| u64::from(pv.pe_count)).sum()
    }

    /// The used extents, sorted. Each run is the index of a physical volume, a first extent and a number of extents.
    #[must_use]
    pub fn used(&self) -> Vec<(usize, u32, u32)> {
        let mut used = Vec::with_capacity(self.lvs.len());
        for segment in self.lvs.iter().flat_map(|lv| &lv.segments) {
            let length = segment.area_length();
            for area in segment.borrowed_areas().iter() {
                if let Some(index) = self.pv_index(&area.on) {
                    used.push((index, area.extent, length));
                }
            }
        }
        used.sort_unstable();
        used
    }

    /// Inserts a logical volume where LVM2 lists a new visible one: after the visible ones and before the hidden ones.
    pub fn insert_lv(&mut self, lv: Lv) {
        let at = self.lvs.iter().rposition(|lv| lv.is_visible()).map_or(0, |last| last + 1);
        self.lvs.insert(at, lv);
    }
}

impl Pv {
    /// Whether the metadata has the word `MISSING` for the disk, in either list of flags.
    #[must_use]
    pub fn is_marked_missing(&self) -> bool {
        self.flags.has("MISSING") || self.status.has("MISSING")
    }
}

impl Lv {
    /// The length of the volume in extents.
    #[must_use]
    pub fn extents(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.count)).sum()
    }

    /// Whether the metadata marks the volume as visible. False for the volume that links a snapshot to its origin. Also
    /// false for a snapshot's store, although `lvs` lists it, so reports use [`Roles`](crate::roles::Roles).
    #[must_use]
    pub fn is_visible(&self) -> bool {
        self.status.has("VISIBLE") && !self.segments.iter().any(|segment| segment.kind() == "snapshot")
    }

    #[must_use]
    pub fn is_writeable(&self) -> bool {
        self.status.has("WRITE") || self.flags.has("WRITE_LOCKED")
    }
}

impl Segment {
    /// The type without the flags that can follow after a `+`.
    #[must_use]
    #[inline]
    pub fn kind(&self) -> &str {
        match self.mapping {
            Mapping::Striped { .. } => &self.kind,
            Mapping::Other(_) => self.kind.split('+').next().unwrap_or_default(),
        }
    }

    /// Where the segment's data is: the names of physical volumes or of other logical volumes, each with its first
    /// extent there. Empty for types such as RAID, whose text names no extents.
    #[must_use]
    pub fn areas(&self) -> Vec<Area> {
        self.borrowed_areas().into_owned()
    }

    fn borrowed_areas(&self) -> Cow<'_, [Area]> {
        match &self.mapping {
            Mapping::Striped { areas, .. } => areas.into(),
            Mapping::Other(keys) => {
                let cells = keys.value("mirrors").map(Value::as_list).unwrap_or_default();
                cells.chunks(2).filter_map(Area::of).collect()
            }
        }
    }

    /// The number of extents in each area.
    #[must_use]
    pub fn area_length(&self) -> u32 {
        match &self.mapping {
            Mapping::Striped { areas, .. } => self.count / u32::try_from(areas.len().max(1)).unwrap_or(u32::MAX),
            Mapping::Other(_) => self.count,
        }
    }

    /// The only area of a linear segment. `None` for any other segment.
    #[must_use]
    pub fn linear_area(&self) -> Option<&Area> {
        match &self.mapping {
            Mapping::Striped { areas, .. } if areas.len() == 1 => areas.first(),
            _ => None,
        }
    }
}

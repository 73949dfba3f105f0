//! Volumes of the types `raid1` and `mirror`: several legs with the same data, each a hidden volume.

use crate::text::{Node, Section, Value};
use crate::vg::{Lv, Mapping, Segment, Vg};

/// The type of a mirrored volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Each leg has a second hidden volume, with a superblock and a bitmap.
    Raid1,
    /// One dirty log records which regions may differ. The log is a hidden volume, or is kept only in memory.
    Mirror,
}

impl Kind {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Raid1 => "raid1",
            Self::Mirror => "mirror",
        }
    }
}

/// One copy of a mirrored volume's data.
#[derive(Debug, Clone, Copy)]
pub struct Leg<'a> {
    /// The hidden volume with the data.
    pub image: &'a Lv,
    /// The hidden volume with the superblock and the bitmap. Only `raid1` has one.
    pub meta: Option<&'a Lv>,
}

impl<'a> Leg<'a> {
    pub fn parts(self) -> impl Iterator<Item = &'a Lv> {
        self.meta.into_iter().chain([self.image])
    }
}

/// A mirrored volume and its parts.
#[derive(Debug, Clone)]
pub struct Mirrored<'a> {
    pub kind: Kind,
    /// How many sectors one bit of the bitmap or the log stands for.
    pub region_size: u64,
    /// The limit of a `raid1` resync, in KiB a second. 0: md's default.
    pub max_rate: u64,
    pub legs: Vec<Leg<'a>>,
    pub log: Option<&'a Lv>,
}

impl<'a> Mirrored<'a> {
    /// Reads a mirrored volume. `None`: the volume has another type, or a layout that this struct cannot describe, such
    /// as an unfinished conversion or legs that are mirrored themselves.
    #[must_use]
    pub fn of(vg: &'a Vg, lv: &Lv) -> Option<Self> {
        let [segment] = &lv.segments[..] else { return None };
        let Mapping::Other(keys) = &segment.mapping else { return None };
        let part = |name: &Value<'_>| vg.lv(name.as_text()?);
        let (kind, list) = match segment.kind.as_str() {
            "raid1" => (Kind::Raid1, "raids"),
            "mirror" => (Kind::Mirror, "mirrors"),
            _ => return None,
        };
        let leg = |pair: &[Value<'_>]| match (kind, pair) {
            (Kind::Raid1, [meta, image]) => Some(Leg { meta: Some(part(meta)?), image: part(image)? }),
            (Kind::Mirror, [image, _]) => Some(Leg { meta: None, image: part(image)? }),
            _ => None,
        };
        let mirrored = Self {
            kind,
            region_size: keys.value("region_size")?.as_int()?.try_into().ok()?,
            max_rate: if kind == Kind::Raid1 { lv.number("max_recovery_rate").unwrap_or(0) } else { 0 },
            legs: keys.value(list)?.as_list().chunks(2).map(leg).collect::<Option<_>>()?,
            log: keys.value("mirror_log").and_then(part),
        };
        let is_plain = |part: &Lv| {
            let is_striped = |segment: &Segment| matches!(segment.mapping, Mapping::Striped { .. });
            part.segments.iter().all(is_striped) && !part.flags.has("REBUILD") && !part.status.has("REBUILD")
        };
        // If the segment can be built again from the struct, it has no key that the struct would lose.
        let has_only_known_keys = mirrored.segment(segment.count).mapping == segment.mapping;
        let has_full_legs =
            mirrored.legs.len() > 1 && mirrored.legs.iter().all(|leg| leg.image.extents() == lv.extents());
        (has_only_known_keys && has_full_legs && mirrored.parts().all(is_plain)).then_some(mirrored)
    }

    /// All hidden volumes of the mirrored volume.
    pub fn parts(&self) -> impl Iterator<Item = &'a Lv> {
        self.legs.iter().flat_map(|leg| leg.parts()).chain(self.log)
    }

    /// Builds the mirrored volume's single segment, with `count` extents.
    #[must_use]
    pub fn segment(&self, count: u32) -> Segment {
        let name = |part: &Lv| Value::Text(part.name.clone().into());
        let number = |number: u64| Value::Int(number.try_into().unwrap_or(i64::MAX));
        let (count_key, list_key, pairs): (_, _, Vec<_>) = match self.kind {
            Kind::Raid1 => ("device_count", "raids", self.legs.iter().flat_map(|leg| leg.parts()).map(name).collect()),
            Kind::Mirror => {
                ("mirror_count", "mirrors", self.legs.iter().flat_map(|leg| [name(leg.image), Value::Int(0)]).collect())
            }
        };
        let mut keys = vec![Node::new(count_key, number(self.legs.len() as u64))];
        if let Some(log) = self.log {
            keys.push(Node::new("mirror_log", name(log)));
        }
        keys.push(Node::new("region_size", number(self.region_size)));
        if self.max_rate > 0 {
            keys.push(Node::new("max_recovery_rate", number(self.max_rate)));
        }
        keys.push(Node::new(list_key, Value::List(pairs)));
        let kind = self.kind.name().into();
        let mapping = Mapping::Other(Section(keys));
        Segment { start: 0, count, reshape_count: None, kind, tags: Vec::new(), mapping }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_lvm2_has_made_is_read() {
        let vg = Vg::parse(include_bytes!("../../../tests/golden/lvm/15-two-pv-all.vgcfgbackup")).unwrap();
        let parts =
            |lv: &Lv| Some(Mirrored::of(&vg, lv)?.parts().map(|part| &*part.name).collect::<Vec<_>>().join(" "));
        assert_eq!(
            vg.lvs.iter().filter_map(parts).collect::<Vec<_>>(),
            [
                "mir_mimage_0 mir_mimage_1 mir_mlog",
                "mircore_mimage_0 mircore_mimage_1",
                "r1_rmeta_0 r1_rimage_0 r1_rmeta_1 r1_rimage_1"
            ]
        );
        let moving = Vg::parse(include_bytes!("../../../tests/golden/lvm/pvmove.vgcfgbackup")).unwrap();
        assert!(moving.lvs.iter().all(|lv| Mirrored::of(&moving, lv).is_none()));
    }
}

//! The report fields of the segments of volumes, as in `lvs --segments`. The parent module explains the entries of the
//! table.

use lvm2_format::text::Value;
use lvm2_format::{Lv, Mapping};

use self::Content::{Data, RaidMetadata};
use super::Kind::{Flag, List, Number, Size, Text};
use super::{Field, extents, field, flag, list, number, or_undefined, size, tags, text};
use crate::reports::row::Disk;
use crate::reports::{Cell, Row};

#[rustfmt::skip]
pub const FIELDS: &[Field] = &[
    field("segtype", "Type", Text, "its type, such as linear or raid1",
        |row| text(row.segment.map_or("free", |it| if it.linear_area().is_some() { "linear" } else { it.kind() }))),
    field("stripes", "#Str", Number, "stripes or legs", |row| number(places(row, Data)?.len())),
    field("data_stripes", "#DStr", Number, "stripes without those for parity", data_stripes),
    field("data_copies", "#Cpy", Number, "how often RAID has the data",
        |row| or_undefined("", || number(copies(row)?))),
    field("stripe_size", "Stripe", Size, "data on one stripe before the next", |row| match &row.segment?.mapping {
        Mapping::Striped { stripe_size, .. } => size((*stripe_size)?),
        Mapping::Other(_) => size(own(row, "stripe_size")?),
    }),
    field("region_size", "Region", Size, "a mirror's unit of resync", |row| size(own(row, "region_size")?)),
    field("chunk_size", "Chunk", Size, "a snapshot's or pool's unit of space",
        |row| size(own(row, "chunk_size").or_else(|| row.tie().or(cache(row))?.number("chunk_size"))?)),
    field("thin_count", "#Thins", Number, "volumes in a thin pool",
        |row| or_undefined("", || thin_count(row))),
    field("discards", "Discards", Text, "what its pool is to do with discards",
        |row| text(row.thin_pool()?.text("discards").unwrap_or("ignore"))),
    field("cache_mode", "CacheMode", Text, "when a cache writes to its origin", |row| of_cache(row, "cache_mode")),
    field("zero", "Zero", Flag(&["zero"]), "its pool clears new chunks",
        |row| or_undefined("unknown", || flag(row.thin_pool()?.number("zero_new_blocks") == Some(1)))),
    field("transaction_id", "TransId", Number, "counts the changes of a thin pool",
        |row| or_undefined("", || number(own(row, "transaction_id")?))),
    field("thin_id", "ThId", Number, "a thin volume's number in its pool",
        |row| or_undefined("", || number(own(row, "device_id")?))),
    field("seg_start", "Start", Size, "where it begins in the volume", |row| extents(row, row.segment?.start)),
    field("seg_start_pe", "Start", Number, "the same in extents", |row| number(row.segment?.start)),
    field("seg_size", "SSize", Size, "its size", |row| extents(row, length(row)?)),
    field("seg_size_pe", "SSize", Number, "the same in extents", |row| number(length(row)?)),
    field("seg_tags", "Seg Tags", List, "its tags", |row| tags(&row.segment?.tags)),
    field("seg_pe_ranges", "PE Ranges", List, "its extents, as arguments for pvmove",
        |row| list(places(row, Data)?.iter().map(|place| place.range(false)))),
    field("seg_le_ranges", "LE Ranges", List, "its extents, as DEVICE:FIRST-LAST", |row| ranges(row, Data)),
    field("seg_metadata_le_ranges", "Metadata LE Ranges", List, "the same for RAID's metadata", |row| ranges(row, RaidMetadata)),
    field("devices", "Devices", List, "where it lies, as DEVICE(FIRST)", |row| devices(row, Data)),
    field("metadata_devices", "Metadata Devs", List, "the same for RAID's metadata", |row| devices(row, RaidMetadata)),
    field("seg_monitor", "Monitor", Text, "empty: vg-tool needs no dmeventd", |_| None),
    field("cache_policy", "CachePolicy", Text, "how a cache chooses its blocks", |row| of_cache(row, "policy")),
];

/// Extents of a disk or of another volume.
struct Place<'a> {
    name: &'a str,
    is_hidden: bool,
    start: u32,
    count: u64,
}

impl Place<'_> {
    fn range(&self, marks_hidden: bool) -> String {
        let Self { name, start, .. } = self;
        let last = (u64::from(*start) + self.count).saturating_sub(1);
        if marks_hidden && self.is_hidden {
            format!("[{name}]:{start}-{last}")
        } else {
            format!("{name}:{start}-{last}")
        }
    }
}

/// What a segment keeps in a [`Place`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Data,
    RaidMetadata,
}

/// Where the row's segment has this content.
fn places<'a>(row: &Row<'a>, content: Content) -> Option<Vec<Place<'a>>> {
    let view = row.view?;
    let segment = row.segment?;
    let on_lv =
        |lv: &'a Lv, start, count| Place { name: &lv.name, is_hidden: !view.roles.is_visible(lv), start, count };
    let mut places = Vec::new();
    let count = segment.area_length().into();
    let areas = if content == Data { segment.areas() } else { Vec::new() };
    for area in areas {
        places.push(match view.pv(&area.on).map(|index| row.with_disk(Disk::Member(index))) {
            Some(disk) => Place { name: disk.device_name(), is_hidden: false, start: area.extent, count },
            None => on_lv(view.lv(&area.on)?, area.extent, count),
        });
    }

    let keys = if segment.kind() == "thin" { None } else { segment.keys() };
    let values = ["raids", "raid0_lvs", "pool", "data", "origin", "vdo_pool"].iter().filter_map(|key| keys?.value(key));
    for name in values.flat_map(Value::as_list).filter_map(Value::as_text) {
        let holds = if name.contains("_rmeta_") { RaidMetadata } else { Data };
        if holds == content
            && let Some(lv) = view.lv(name)
        {
            places.push(on_lv(lv, 0, if segment.kind().starts_with("raid") { lv.extents() } else { count }));
        }
    }
    Some(places)
}

fn ranges<'a>(row: &Row<'a>, content: Content) -> Option<Cell<'a>> {
    list(places(row, content)?.iter().map(|place| place.range(row.report.style.marks_hidden)))
}

fn devices<'a>(row: &Row<'a>, content: Content) -> Option<Cell<'a>> {
    list(places(row, content)?.iter().map(|place| format!("{}({})", place.name, place.start)))
}

fn thin_count<'a>(row: &Row<'a>) -> Option<Cell<'a>> {
    if row.lv?.is_pool() { number(row.count_users("thin", "thin_pool")) } else { None }
}

/// A number in the metadata of the row's segment.
fn own(row: &Row<'_>, key: &str) -> Option<u64> {
    row.segment?.keys()?.value(key)?.as_int()?.try_into().ok()
}

/// The length in extents, also of free space on a disk.
fn length(row: &Row<'_>) -> Option<u32> {
    row.segment.map(|segment| segment.count).or(row.run.map(|run| run.count))
}

/// The number of stripes that hold parity.
fn parity(kind: &str) -> usize {
    match kind.split('_').next() {
        Some("raid4" | "raid5") => 1,
        Some("raid6") => 2,
        _ => 0,
    }
}

fn copies(row: &Row<'_>) -> Option<usize> {
    Some(match row.segment?.kind() {
        "raid1" => places(row, Data)?.len(),
        kind if kind.starts_with("raid10") => 2,
        kind => 1 + parity(kind),
    })
}

fn data_stripes<'a>(row: &Row<'a>) -> Option<Cell<'a>> {
    let kind = row.segment?.kind();
    let all = places(row, Data)?.len();
    number(if kind.starts_with("raid10") { all / 2 } else { all.saturating_sub(parity(kind)) })
}

fn cache<'a>(row: &Row<'a>) -> Option<&'a Lv> {
    row.named_by(&["cache_pool"])
}

/// A setting of a cache. It is in the cached volume, or else in its pool.
fn of_cache<'a>(row: &Row<'a>, key: &str) -> Option<Cell<'a>> {
    text(row.lv?.text(key).or_else(|| cache(row)?.text(key))?)
}

//! Parses the metadata text of a volume group into a [`Vg`]. Keys and segment types that this library could not write
//! back are collected in [`Vg::unknown`].

use std::borrow::Cow;
use std::fmt::Display;

use super::entries::{Entries, Entry, value_of};
use super::{Area, LV_FLAGS, LV_STATUS, Lv, Mapping, PV_FLAGS, PV_STATUS, Pv, Segment, VG_FLAGS, VG_STATUS, Vg};
use crate::text::{Content, Lexer, Node, Section, TextError, Value, parse as parse_text, tree};

/// Why a text is not a volume group.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Text(#[from] TextError),
    #[error("not a volume group's metadata: no `contents = \"Text Format Volume Group\"', `version = 1'")]
    NotAGroup,
    #[error("{place}: {key} is missing")]
    Missing { place: String, key: &'static str },
    #[error("{place}: {key} is not {wanted}")]
    Type { place: String, key: String, wanted: &'static str },
    #[error("Unknown status flag '{0}'.")]
    Status(String),
    #[error(transparent)]
    Invalid(#[from] super::Invalid),
}

/// Segment types whose keys are written back unchanged, with their known keys. No other text depends on these keys.
const KNOWN_KEYS: &[(&str, &[&str])] = &[
    ("mirror", &["mirror_count", "extents_moved", "mirror_log", "region_size", "mirrors"]),
    ("raid0", &["stripe_count", "stripe_size", "raid0_lvs"]),
    ("raid0_meta", &["stripe_count", "stripe_size", "raids", "raid0_lvs"]),
    ("snapshot", &["chunk_size", "origin", "cow_store", "merging_store"]),
    (
        "thin-pool",
        &["metadata", "pool", "transaction_id", "chunk_size", "discards", "zero_new_blocks", "crop_metadata"],
    ),
    ("thin", &["thin_pool", "transaction_id", "device_id", "external_origin", "origin", "merge"]),
    ("error", &[]),
    ("zero", &[]),
];
const RAID: &[&str] = &[
    "device_count",
    "data_copies",
    "stripe_count",
    "region_size",
    "stripe_size",
    "writebehind",
    "min_recovery_rate",
    "max_recovery_rate",
    "data_offset",
    "raids",
];
const RAID_KINDS: &[&str] = &["raid1", "raid4", "raid10", "raid10_near", "raid10_far", "raid10_offset"];

pub(super) fn parse(bytes: &[u8]) -> Result<Vg, ReadError> {
    // The description is a command line, which need not be UTF-8. It is not kept, so a lossy conversion is harmless.
    // Invalid UTF-8 elsewhere is detected below.
    let text = str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed);
    // A text with a syntax error, or of another kind, is better described as such than by the first key that it lacks.
    let mut vg = match outermost(&text) {
        Ok(vg) => vg,
        Err(error) if has_header(&parse_text(&text)?) => return Err(error),
        Err(_) => return Err(ReadError::NotAGroup),
    };
    if matches!(text, Cow::Owned(_)) && vg.to_text().contains(char::REPLACEMENT_CHARACTER) {
        vg.unknown.push(format!("bytes of {} that are not UTF-8", vg.name));
    }
    vg.check()?;
    Ok(vg)
}

/// Reads the first top-level section, which describes the volume group.
fn outermost(text: &str) -> Result<Vg, ReadError> {
    let mut lexer = Lexer::new(text);
    let mut header = Section::default();
    let mut vg = None;
    while lexer.peek().is_some() {
        let key = lexer.key()?;
        if vg.is_none() && lexer.take(b'{') {
            vg = Some(group(&mut lexer, &key)?);
        } else if lexer.take(b'=') {
            let value = value_of(&mut lexer, &key)?;
            header.0.push(Node::new(key, value));
        } else {
            header.0.push(tree::node(&mut lexer, key, 0)?);
        }
    }
    if !has_header(&header) {
        return Err(ReadError::NotAGroup);
    }
    vg.ok_or(ReadError::NotAGroup)
}

fn has_header(root: &Section<'_>) -> bool {
    root.value("contents").and_then(Value::as_text) == Some("Text Format Volume Group")
        && root.value("version").and_then(Value::as_int) == Some(1)
}

pub(super) fn name(bytes: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(bytes);
    let root = parse_text(&text).ok().filter(has_header)?;
    root.0.iter().find(|node| matches!(node.content, Content::Section(_))).map(|node| node.key.to_string())
}

fn group(lexer: &mut Lexer<'_>, name: &str) -> Result<Vg, ReadError> {
    #[rustfmt::skip]
    let mut entries = Entries::new(&name, &[
        "id", "seqno", "format", "status", "flags", "tags", "system_id", "lock_type", "lock_args", "extent_size",
        "max_lv", "max_pv", "allocation_policy", "profile", "metadata_copies",
    ]);
    let mut pvs = None;
    let mut lvs = None;
    let mut historical = None;
    let mut unknown = Vec::new();
    entries.read(lexer, |lexer, key| {
        match key {
            "physical_volumes" if pvs.is_none() => pvs = Some(each(lexer, |lexer, key| pv(lexer, key, &mut unknown))?),
            "logical_volumes" if lvs.is_none() => lvs = Some(each(lexer, |lexer, key| lv(lexer, key, &mut unknown))?),
            "historical_logical_volumes" if historical.is_none() => {
                historical = Some(tree::section(lexer, key, 1)?.into_owned());
            }
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    let [id, seqno, format, status, flags, tags, system_id, lock_type, lock_args, rest @ ..] = &entries.known;
    let [extent_size, max_lv, max_pv, policy, profile, copies] = rest;
    unknown.extend(format.text()?.filter(|it| it != "lvm2").map(|format| format!("format {format} of {name}")));
    let mut vg = Vg {
        name: name.to_owned(),
        id: id.id()?,
        seqno: seqno.needed()?,
        status: status.flags(VG_STATUS, &mut unknown)?,
        flags: flags.flags(VG_FLAGS, &mut unknown)?,
        tags: tags.tags()?,
        system_id: system_id.text()?,
        lock_type: lock_type.text()?,
        lock_args: lock_args.text()?,
        extent_size: extent_size.needed()?,
        max_lv: max_lv.number()?.unwrap_or_default(),
        max_pv: max_pv.number()?.unwrap_or_default(),
        allocation_policy: policy.text()?,
        profile: profile.text()?,
        metadata_copies: copies.number()?.unwrap_or_default(),
        pvs: pvs.unwrap_or_default(),
        lvs: lvs.unwrap_or_default().into(),
        historical,
        unknown,
    };
    entries.finish(&mut vg.unknown);
    Ok(vg)
}

/// Reads each section in a section.
fn each<T>(
    lexer: &mut Lexer<'_>,
    mut read: impl FnMut(&mut Lexer<'_>, &str) -> Result<T, ReadError>,
) -> Result<Vec<T>, ReadError> {
    let mut all = Vec::new();
    Entries::new(&"", &[]).read(lexer, |lexer, key| {
        all.push(read(lexer, key)?);
        Ok(true)
    })?;
    Ok(all)
}

fn pv(lexer: &mut Lexer<'_>, key: &str, unknown: &mut Vec<String>) -> Result<Pv, ReadError> {
    #[rustfmt::skip]
    let mut entries = Entries::new(&key, &[
        "id", "device", "device_id_type", "device_id", "status", "flags", "tags", "dev_size", "pe_start", "pe_count",
        "ba_start", "ba_size",
    ]);
    entries.read(lexer, |_, _| Ok(false))?;
    entries.finish(unknown);
    let [id, device, id_type, device_id, status, flags, tags, size, start, count, ba_start, ba_size] = &entries.known;
    Ok(Pv {
        key: key.to_owned(),
        id: id.id()?,
        device: device.text()?.unwrap_or_default(),
        device_id_type: id_type.text()?,
        device_id: device_id.text()?,
        status: status.flags(PV_STATUS, unknown)?,
        flags: flags.flags(PV_FLAGS, unknown)?,
        tags: tags.tags()?,
        dev_size: size.number()?.unwrap_or_default(),
        pe_start: start.needed()?,
        pe_count: count.needed()?,
        bootloader: bootloader_area(ba_start, ba_size)?,
    })
}

/// The start and the size of a disk's space for a boot loader, if the text has both.
fn bootloader_area(start: &Entry<'_, '_>, size: &Entry<'_, '_>) -> Result<Option<(u64, u64)>, ReadError> {
    let start = start.number::<u64>()?;
    let size = size.number::<u64>()?;
    match (start, size) {
        (Some(start), Some(size)) => Ok(Some((start, size))),
        _ => Ok(None),
    }
}

/// When and on which host a volume was created, if the text has the time.
fn creation(time: &Entry<'_, '_>, host: &Entry<'_, '_>) -> Result<Option<(u64, String)>, ReadError> {
    let time = time.number::<u64>()?;
    let host = host.text()?.unwrap_or_default();
    Ok(time.map(|time| (time, host)))
}

fn lv(lexer: &mut Lexer<'_>, name: &str, unknown: &mut Vec<String>) -> Result<Lv, ReadError> {
    #[rustfmt::skip]
    let mut entries = Entries::new(&name, &[
        "id", "status", "flags", "tags", "creation_time", "creation_host", "lock_args", "allocation_policy", "profile",
        "read_ahead", "major", "minor", "segment_count",
    ]);
    let mut segments = Vec::with_capacity(1);
    entries.read(lexer, |lexer, key| {
        if key.starts_with("segment") {
            segments.push(segment(lexer, &format_args!("{name}/{key}"), unknown)?);
        }
        Ok(key.starts_with("segment"))
    })?;
    entries.finish(unknown);
    let [id, status, flags, tags, time, host, lock_args, policy, profile, ahead, major, minor, count] = &entries.known;
    if segments.len() != count.needed::<usize>()? {
        return Err(count.wrong("the number of its segments"));
    }
    segments.sort_by_key(|segment| segment.start);
    Ok(Lv {
        name: name.to_owned(),
        id: id.id()?,
        status: status.flags(LV_STATUS, unknown)?,
        flags: flags.flags(LV_FLAGS, unknown)?,
        tags: tags.tags()?,
        creation: creation(time, host)?,
        lock_args: lock_args.text()?,
        allocation_policy: policy.text()?,
        profile: profile.text()?,
        read_ahead: ahead.number()?,
        major: major.number()?,
        minor: minor.number()?,
        segments,
    })
}

/// The keys of a striped segment. Every other type has the first five too.
const SEGMENT: [&str; 8] =
    ["start_extent", "extent_count", "reshape_count", "type", "tags", "stripe_count", "stripe_size", "stripes"];

fn segment(lexer: &mut Lexer<'_>, place: &dyn Display, unknown: &mut Vec<String>) -> Result<Segment, ReadError> {
    let mut again = lexer.clone();
    let mut entries = Entries::new(place, &SEGMENT);
    entries.read(lexer, |_, _| Ok(false))?;
    let [start, count, reshape_count, kind, tags, stripe_count, stripe_size, stripes] = &entries.known;
    let kind = kind.text()?.ok_or_else(|| kind.missing())?;
    let mapping = if kind == "striped" {
        entries.finish(unknown);
        let pairs = stripes.list().chunks(2);
        let mut areas = Vec::with_capacity(pairs.len());
        areas.extend(pairs.clone().map_while(Area::of));
        if areas.len() != stripe_count.needed::<usize>()? || areas.len() != pairs.len() || areas.is_empty() {
            return Err(stripes.wrong("a list of names and extents, as many as stripe_count"));
        }
        Mapping::Striped { stripe_size: stripe_size.number()?, areas }
    } else {
        // Read it again as a tree, which keeps the order of the keys.
        let own =
            tree::section(&mut again, "segment", 3)?.0.into_iter().filter(|node| !SEGMENT[..5].contains(&&*node.key));
        let mut own: Vec<Node<'static>> = own.map(Node::into_owned).collect();
        own.shrink_to_fit();
        if let Some(keys) = known_keys(&kind) {
            let known = |key: &str| keys.contains(&key) || (kind == "thin-pool" && key.starts_with("message"));
            for node in own.iter().filter(|node| !known(&node.key)) {
                unknown.push(format!("{} of {place}", node.key));
            }
        } else if !is_layered(&kind) {
            unknown.push(format!("type {kind} of {place}"));
        }
        Mapping::Other(Section(own))
    };
    let start = start.needed()?;
    let count = count.needed()?;
    let reshape_count = reshape_count.number()?;
    Ok(Segment { start, count, reshape_count, kind, tags: tags.tags()?, mapping })
}

/// The type of a segment without its flags. `None`: a flag is unknown, and could change what the keys mean.
fn without_flags(kind: &str) -> Option<&str> {
    let is_known = |flag: &str| {
        flag.contains("RESHAPE") || matches!(flag, "METADATA_FORMAT" | "CROP_METADATA" | "CACHE_USES_CACHEVOL")
    };
    let mut words = kind.split('+');
    let base = words.next()?;
    words.all(is_known).then_some(base)
}

/// Whether the type lies only on other volumes. Its many keys are written back unread: none of them names a disk.
fn is_layered(kind: &str) -> bool {
    matches!(without_flags(kind), Some("cache" | "cache-pool" | "writecache" | "integrity" | "vdo" | "vdo-pool"))
}

/// The keys that a segment of this type may have. `None`: this library has no list for the type.
fn known_keys(kind: &str) -> Option<&'static [&'static str]> {
    let kind = without_flags(kind)?;
    if RAID_KINDS.contains(&kind) || kind.starts_with("raid5") || kind.starts_with("raid6") {
        return Some(RAID);
    }
    KNOWN_KEYS.iter().find(|(name, _)| *name == kind).map(|(_, keys)| *keys)
}

//! The report fields of physical volumes, as `pvs -o` names them. The parent module explains the entries of the tables.

use lvm2_format::Region;

use super::Kind::{Flag, List, Number, Size, Text};
use super::{Field, extents, field, flag, number, or_undefined, size, tags, text, uuid};
use crate::reports::row::Disk;
use crate::reports::{Cell, Row, attr};

#[rustfmt::skip]
pub const LABEL: &[Field] = &[
    field("pv_fmt", "Fmt", Text, "lvm2, if the disk has a label",
        |row| text(if matches!(row.disk?, Disk::Unlabelled(_)) { "" } else { "lvm2" })),
    uuid("pv_uuid", "PV UUID", "its id",
        |row| text(row.found().map(|found| found.label.id).or(row.pv_record().map(|pv| pv.id))?.to_string())),
    field("dev_size", "DevSize", Size, "size of the device",
        |row| size(row.found().map_or(row.device()?.size, |found| found.size / 512))),
    field("pv_name", "PV        ", Text, "path of the device", |row| text(row.device_name())),
    field("pv_major", "Maj", Text, "major number of the device",
        |row| text(row.device().map_or(0, |device| device.major).to_string())),
    field("pv_minor", "Min", Text, "minor number of the device",
        |row| text(row.device().map_or(0, |device| device.minor).to_string())),
    field("pv_mda_free", "PMdaFree ", Size, "room for more metadata", |row| size(areas(*row).map(|it| it.free).min()?)),
    field("pv_mda_size", "PMdaSize ", Size, "its smallest metadata area",
        |row| size(areas(*row).map(|it| it.size).min()?)),
    field("pv_ext_vsn", "PExtVsn", Number, "version of the label's extension",
        |row| or_undefined("", || number(row.found()?.label.extension.as_ref().map_or(0, |it| it.version)))),
];

#[rustfmt::skip]
pub const FIELDS: &[Field] = &[
    field("pe_start", "1st PE ", Size, "where the first extent begins",
        |row| size(row.pv_record().map(|pv| pv.pe_start).or(row.found().map(|it| it.label.data_start() / 512))?)),
    field("pv_size", "PSize", Size, "space in all extents", |row| size_without(row, 0)),
    field("pv_free", "PFree", Size, "space in free extents", |row| size_without(row, used(row).unwrap_or(0))),
    field("pv_used", "Used", Size, "space that volumes use", |row| extents(row, used(row)?)),
    field("pv_attr", "Attr", Text, "one letter for each property", |row| text(attr::pv(row))),
    field("pv_allocatable", "Allocatable", Flag(&["allocatable"]), "volumes may get extents here",
        |row| flag(row.pv_record()?.status.has("ALLOCATABLE"))),
    field("pv_exported", "Exported  ", Flag(&["exported"]), "its group is exported",
        |row| flag(row.pv_record()?.status.has("EXPORTED"))),
    field("pv_missing", "Missing   ", Flag(&["missing"]), "the disk is away, or its data is stale",
        |row| flag(row.view?.missing.contains(&row.pv_index()?))),
    field("pv_pe_count", "PE ", Number, "all extents", |row| number(row.pv_record()?.pe_count)),
    field("pv_pe_alloc_count", "Alloc", Number, "extents that volumes use", |row| number(used(row)?)),
    field("pv_tags", "PV Tags", List, "its tags", |row| tags(&row.pv_record()?.tags)),
    field("pv_mda_count", "#PMda", Number, "metadata areas", |row| number(areas(*row).count())),
    field("pv_mda_used_count", "#PMdaUse", Number, "metadata areas that are not ignored",
        |row| number(areas(*row).filter(|it| it.is_used).count())),
    field("pv_ba_start", "BA Start", Size, "start of the boot loader's area", |row| size(boot(row)?.offset / 512)),
    field("pv_ba_size", "BA Size", Size, "size of the boot loader's area", |row| size(boot(row)?.size / 512)),
    field("pv_in_use", "PInUse", Flag(&["used", "in use"]), "it belongs to a group",
        |row| flag(row.pv_record().is_some() || row.found()?.label.is_used())),
    field("pv_duplicate", "Duplicate", Flag(&["duplicate"]), "another device with its id is used",
        |row| flag(matches!(row.disk?, Disk::Duplicate(_)))),
    field("pv_device_id", "DeviceID", Text, "its hardware id, such as a WWID",
        |row| text(row.pv_record()?.device_id.as_ref()?)),
    field("pv_device_id_type", "DeviceIDType", Text, "the kind of that id",
        |row| text(row.pv_record()?.device_id_type.as_ref()?)),
];

pub const RUN: &[Field] = &[
    field("pvseg_start", "Start", Number, "its first extent on the disk", |row| number(row.run?.start)),
    field("pvseg_size", "SSize", Number, "its length in extents", |row| number(row.run?.count)),
];

/// A metadata area, with sizes in sectors.
pub struct Area {
    pub free: u64,
    pub size: u64,
    pub is_used: bool,
}

/// The metadata areas of the row's disk that can be read.
pub fn areas(row: Row<'_>) -> impl Iterator<Item = Area> {
    row.found().into_iter().flat_map(|found| &found.areas).filter_map(|area| {
        if area.problem.is_some() {
            return None;
        }
        let header = area.header?;
        let text = header.committed().map_or(0, |slot| slot.size);
        let is_used = !header.is_ignored();
        let free = if is_used { header.max_text().saturating_sub(text) / 512 } else { 0 };
        Some(Area { free, size: header.size / 512, is_used })
    })
}

fn used(row: &Row<'_>) -> Option<u64> {
    Some(row.view?.used()[row.pv_index()?])
}

fn size_without<'a>(row: &Row<'_>, used: u64) -> Option<Cell<'a>> {
    match row.pv_record() {
        Some(pv) => extents(row, u64::from(pv.pe_count) - used),
        None => {
            let found = row.found()?;
            let bytes = if found.label.device_size == 0 { found.size } else { found.label.device_size };
            size(bytes / 512)
        }
    }
}

fn boot(row: &Row<'_>) -> Option<Region> {
    row.found()?.label.extension.as_ref()?.bootloader.first().copied()
}

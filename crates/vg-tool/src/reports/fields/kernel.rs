//! The report fields of volumes that come from device-mapper. The parent module explains the entries of the table.

use std::path::Path;

use nines_sys::dm::{Info, Usage};

use super::Kind::{Flag, Number, Percent, Size, Text};
use super::{Field, field, flag, number, or_undefined, size, text};
use crate::devices::{TPOOL, dm_uuid};
use crate::reports::{Cell, Row, attr, legs, moves, usage};

#[rustfmt::skip]
pub const FIELDS: &[Field] = &[
    field("lv_kernel_major", "KMaj", Number, "major number, or -1",
        |row| or_undefined("-1", || number(row.working()?.major))),
    field("lv_kernel_minor", "KMin", Number, "minor number, or -1",
        |row| or_undefined("-1", || number(row.working()?.minor))),
    field("lv_kernel_read_ahead", "KRahead", Size, "read-ahead in use, or -1", read_ahead),
    field("lv_permissions", "LPerms  ", Text, "writeable, read-only, read-only-override", permissions),
    field("lv_suspended", "Suspended ", Flag(&["suspended"]), "its requests wait", |row| state(row, |it| it.suspended)),
    field("lv_live_table", "LiveTable           ", Flag(&["live table present", "live table", "live"]),
        "it has a table in use", |row| state(row, |it| it.live_table)),
    field("lv_inactive_table", "InactiveTable       ", Flag(&["inactive table present", "inactive table", "inactive"]),
        "it has a table for the next resume", |row| state(row, |it| it.inactive_table)),
    field("lv_device_open", "DevOpen   ", Flag(&["open"]), "it is in use", |row| state(row, |it| row.is_open(it))),
    field("data_percent", "Data% ", Percent, "how full a snapshot or pool is", usage::data),
    field("snap_percent", "Snap% ", Percent, "the same as data_percent", usage::data),
    field("metadata_percent", "Meta% ", Percent, "how full a pool's metadata is", usage::metadata),
    field("copy_percent", "Cpy%Sync", Percent, "progress of a resync or pvmove", progress),
    field("sync_percent", "Cpy%Sync", Percent, "the same as copy_percent", progress),
    field("lv_health_status", "Health         ", Text, "what is wrong, such as partial", |row| text(attr::health(row)?.1)),
    field("kernel_discards", "KDiscards", Text, "what a pool does with discards now", discards),
    field("lv_check_needed", "CheckNeeded    ", Flag(&["check needed", "needed"]), "a pool's metadata is damaged",
        |row| or_undefined("unknown", || flag(pool_status(row)?.contains("needs_check")))),
    field("lv_merge_failed", "MergeFailed    ", Flag(&["merge failed", "failed"]), "a snapshot's merge has failed",
        |row| snapshot_is(row, Usage::MergeFailed)),
    field("lv_snapshot_invalid", "SnapInvalid    ", Flag(&["snapshot invalid", "invalid"]), "a snapshot has lost its data",
        |row| snapshot_is(row, Usage::Invalid)),
    field("lv_attr", "Attr", Text, "one letter for each property", |row| text(attr::lv(row))),
];

impl Row<'_> {
    /// The read-ahead of the volume's device, in sectors.
    pub fn kernel_read_ahead(&self) -> Option<u64> {
        let info = self.active_device()?;
        let sysfs = Path::new("/sys/dev/block").join(format!("{}:{}", info.major, info.minor));
        nines_sys::blk::queue(&sysfs, "read_ahead_kb")?.parse::<u64>().ok()?.checked_mul(2)
    }

    /// Whether the volume with the device `info` is open. For a pool, the device with its `thin-pool` target counts.
    pub fn is_open(&self, info: &Info) -> bool {
        self.pool_target().as_ref().unwrap_or(info).open_count > 0
    }

    /// The device whose numbers lvs reports for an active volume. lvdisplay shows the volume's own device.
    fn working(&self) -> Option<Info> {
        let own = self.active_device()?;
        Some(self.pool_target().unwrap_or(own))
    }

    fn pool_target(&self) -> Option<Info> {
        self.report.mapper?.status(&pool_uuid(self)?).ok()?
    }
}

fn state<'a>(row: &Row<'_>, is_set: impl Fn(&Info) -> bool) -> Option<Cell<'a>> {
    or_undefined("unknown", || flag(is_set(&row.active_device()?)))
}

/// LVM2 does not ask for the read-ahead of a pool that has a second device for its volumes, and prints 0.
fn read_ahead<'a>(row: &Row<'a>) -> Option<Cell<'a>> {
    or_undefined("-1", || {
        let is_own_device = row.working()?.minor == row.active_device()?.minor;
        if is_own_device { size(row.kernel_read_ahead()?) } else { size(0) }
    })
}

fn permissions<'a>(row: &Row<'a>) -> Option<Cell<'a>> {
    let lv = row.lv.filter(|lv| !lv.status.has("PVMOVE"))?;
    text(match row.active_device() {
        _ if !lv.is_writeable() => "read-only",
        None => "unknown",
        Some(info) if info.read_only && !lv.is_pool() => "read-only-override",
        Some(_) => "writeable",
    })
}

fn progress<'a>(row: &Row<'a>) -> Option<Cell<'a>> {
    moves::moved(row).or_else(|| legs::synced(row)).map(usage::percent)
}

fn snapshot_is<'a>(row: &Row<'_>, state: Usage) -> Option<Cell<'a>> {
    let usage = row.usage().filter(|it| matches!(it, Usage::Snapshot { .. } | Usage::Invalid | Usage::MergeFailed));
    or_undefined("unknown", || flag(usage? == state))
}

fn pool_uuid(row: &Row<'_>) -> Option<String> {
    Some(dm_uuid(row.vg()?, row.lv.filter(|lv| lv.is_pool())?) + TPOOL)
}

fn pool_status(row: &Row<'_>) -> Option<String> {
    let uuid = pool_uuid(row)?;
    // A pool without usage figures may be waiting for a disk, and then the question would block.
    row.usage()?;
    Some(row.report.mapper?.state(&uuid).ok()?.pop()?.params)
}

fn discards<'a>(row: &Row<'a>) -> Option<Cell<'a>> {
    pool_status(row)?.split(' ').find_map(|word| match word {
        "ignore_discard" => text("ignore"),
        "no_discard_passdown" => text("nopassdown"),
        "discard_passdown" => text("passdown"),
        _ => None,
    })
}

//! The report fields of logical volumes, as `lvs -o` names them. The parent module explains the entries of the table.

use lvm2_format::Lv;
use lvm2_format::name::dm_name;
use lvm2_format::roles::Role;
use nines_proto::ctl::Mode;

use super::Kind::{Flag, List, Number, Size, Text, Time};
use super::{Field, extents, field, flag, list, number, or_undefined, size, tags, text, uuid};
use crate::reports::records::Holder;
use crate::reports::{Cell, Row, moves};

const POOL: &[&str] = &["thin_pool", "cache_pool", "writecache", "vdo_pool"];
const DATA: &[&str] = &["pool", "data"];

#[rustfmt::skip]
pub const FIELDS: &[Field] = &[
    uuid("lv_uuid", "LV UUID", "its id", |row| id(row.lv?)),
    field("lv_name", "LV  ", Text, "its name, in brackets if it is hidden", |row| name(row, row.lv?)),
    field("lv_full_name", "LV  ", Text, "VG/LV", |row| text(format!("{}/{}", row.vg()?.name, row.lv?.name))),
    field("lv_path", "Path", Text, "/dev/VG/LV, if users may open it", path),
    field("lv_dm_path", "DMPath", Text, "/dev/mapper/VG-LV",
        |row| text(format!("{}/mapper/{}", row.report.dev_dir, dm_name(&row.vg()?.name, &row.lv?.name)))),
    field("lv_parent", "Parent", Text, "the mirror or pool that it is part of", |row| name(row, row.parent()?)),
    field("lv_layout", "Layout    ", List, "how it is built, such as thin,pool", |row| list(row.layout()?)),
    field("lv_role", "Role      ", List, "what it is for, such as public,origin", |row| list(row.purposes()?)),
    Field { width: 10, ..field("lv_initial_image_sync", "InitImgSync", Flag(&["initial image sync", "sync"]),
        "a mirror that was made without --nosync",
        |row| flag(row.has_legs() && !row.lv?.status.has("NOTSYNCED"))) },
    field("lv_image_synced", "ImgSynced ", Flag(&["image synced", "synced"]), "a leg that is in sync",
        |row| flag(row.is_synced_leg())),
    field("lv_merging", "Merging   ", Flag(&["merging"]), "it takes part in a snapshot's merge",
        |row| flag(row.is_merging())),
    field("lv_converting", "Converting", Flag(&["converting"]), "LVM2 is adding a leg to this mirror",
        |row| flag(temporary_mirror(row).is_some())),
    field("lv_allocation_policy", "AllocPol  ", Text, "how extents are chosen",
        |row| text(row.lv?.allocation_policy.as_deref().unwrap_or("inherit"))),
    field("lv_allocation_locked", "AllocLock ", Flag(&["allocation locked", "locked"]), "LVM2's pvmove has locked it",
        |row| flag(row.lv?.status.has("LOCKED"))),
    field("lv_fixed_minor", "FixMin    ", Flag(&["fixed minor", "fixed"]), "it has a persistent device number",
        |row| flag(row.lv?.status.has("FIXED_MINOR"))),
    field("lv_skip_activation", "SkipAct        ", Flag(&["skip activation", "skip"]), "it is activated only with -K",
        |row| flag(row.lv?.flags.has("ACTIVATION_SKIP"))),
    field("lv_autoactivation", "AutoAct", Flag(&["enabled"]), "-aay activates it",
        |row| flag(!row.lv?.flags.has("NOAUTOACTIVATE"))),
    field("lv_when_full", "WhenFull       ", Text, "writes to a full pool: error or queue",
        |row| text(if row.lv.filter(|lv| lv.is_pool())?.flags.has("ERROR_WHEN_FULL") { "error" } else { "queue" })),
    field("lv_active", "Active", Text, "active, if it is on this host",
        |row| text(is_active(row).map_or("unknown", |is_active| if is_active { "active" } else { "" }))),
    field("lv_active_locally", "ActLocal  ", Flag(&["active locally", "active", "locally"]), "active on this host",
        |row| or_undefined("unknown", || flag(is_active(row)?))),
    field("lv_active_remotely", "ActRemote ", Flag(&["active remotely", "active", "remotely"]),
        "another node has its lock",
        |row| or_undefined("unknown", || flag(holders(row)?.iter().any(|holder| !holder.is_this_host)))),
    field("lv_active_exclusively", "ActExcl   ", Flag(&["active exclusively", "active", "exclusively"]),
        "one host has it for itself",
        |row| or_undefined("unknown", || flag(holders(row)?.iter().any(|holder| holder.mode == Mode::Ex)))),
    field("lv_major", "Maj", Number, "persistent major number, or -1",
        |row| or_undefined("-1", || number(row.lv?.major?))),
    field("lv_minor", "Min", Number, "persistent minor number, or -1",
        |row| or_undefined("-1", || number(row.lv?.minor?))),
    field("lv_read_ahead", "Rahead", Size, "read-ahead, or auto",
        |row| or_undefined("auto", || size(row.lv?.read_ahead?.try_into().unwrap_or(0)))),
    field("lv_size", "LSize", Size, "its size", |row| extents(row, row.lv?.extents())),
    field("lv_metadata_size", "MSize", Size, "size of a pool's metadata",
        |row| or_undefined("", || metadata_size(row))),
    field("seg_count", "#Seg", Number, "segments", |row| number(row.lv?.segments.len())),
    field("origin", "Origin", Text, "what it is a snapshot or cache of", |row| name(row, row.origin()?)),
    uuid("origin_uuid", "Origin UUID", "the id of that volume", |row| id(row.origin()?)),
    field("origin_size", "OSize", Size, "size of a snapshot's origin", |row| or_undefined("", || origin_size(row))),
    field("lv_ancestors", "Ancestors", List, "its origin, that one's origin, and so on", |row| list(row.ancestors())),
    field("lv_full_ancestors", "FAncestors", List, "the same as lv_ancestors", |row| list(row.ancestors())),
    field("lv_descendants", "Descendants", List, "its snapshots, theirs, and so on", |row| list(row.descendants())),
    field("lv_full_descendants", "FDescendants", List, "the same as lv_descendants", |row| list(row.descendants())),
    field("raid_mismatch_count", "Mismatches", Number, "differences found by the last scrub",
        |row| or_undefined("", || number(row.raid()?.mismatches))),
    field("raid_sync_action", "SyncAction", Text, "idle, resync, recover, check, repair", |row| text(row.raid()?.action.word())),
    field("raid_write_behind", "WBehind", Number, "writes that a slow leg may lag", |row| setting(row, "writebehind")),
    field("raid_min_recovery_rate", "MinSync", Number, "lowest speed of a resync, in KiB/s",
        |row| setting(row, "min_recovery_rate")),
    field("raid_max_recovery_rate", "MaxSync", Number, "highest speed of a resync, in KiB/s",
        |row| setting(row, "max_recovery_rate")),
    field("move_pv", "Move", Text, "the disk that pvmove empties", |row| text(moves::source(row)?.device_name())),
    uuid("move_pv_uuid", "Move UUID", "the id of that disk", |row| text(moves::source(row)?.pv_record()?.id.to_string())),
    field("convert_lv", "Convert", Text, "LVM2's temporary mirror in it", |row| name(row, temporary_mirror(row)?)),
    uuid("convert_lv_uuid", "Convert UUID", "the id of that volume", |row| id(temporary_mirror(row)?)),
    field("mirror_log", "Log", Text, "a mirror's log", |row| name(row, row.named_by(&["mirror_log"])?)),
    uuid("mirror_log_uuid", "Log UUID", "the id of that volume", |row| id(row.named_by(&["mirror_log"])?)),
    field("data_lv", "Data", Text, "the volume with a pool's data", |row| name(row, row.named_by(DATA)?)),
    uuid("data_lv_uuid", "Data UUID", "the id of that volume", |row| id(row.named_by(DATA)?)),
    field("metadata_lv", "Meta", Text, "the volume with a pool's metadata", |row| name(row, row.named_by(&["metadata"])?)),
    uuid("metadata_lv_uuid", "Meta UUID", "the id of that volume", |row| id(row.named_by(&["metadata"])?)),
    field("pool_lv", "Pool", Text, "its pool", |row| name(row, row.named_by(POOL)?)),
    uuid("pool_lv_uuid", "Pool UUID", "the id of that volume", |row| id(row.named_by(POOL)?)),
    field("lv_tags", "LV Tags", List, "its tags", |row| tags(&row.lv?.tags)),
    field("lv_profile", "LProfile", Text, "its metadata profile", |row| text(row.lv?.profile.as_ref()?)),
    field("lv_lockargs", "LLockArgs", Text, "data of lvmlockd", |row| text(row.lv?.lock_args.as_ref()?)),
    field("lv_time", "CTime                     ", Time, "when it was created",
        |row| Some(Cell::Time(row.lv?.creation.as_ref()?.0))),
    field("lv_host", "Host      ", Text, "where it was created", |row| text(&*row.lv?.creation.as_ref()?.1)),
    field("lv_modules", "Modules", List, "the kernel's modules that it needs", |row| list(row.modules())),
];

fn id<'a>(lv: &Lv) -> Option<Cell<'a>> {
    text(lv.id.to_string())
}

fn name<'a>(row: &Row<'a>, lv: &'a Lv) -> Option<Cell<'a>> {
    if row.view?.roles.is_visible(lv) { text(&lv.name) } else { Some(Cell::Hidden(&lv.name)) }
}

fn path<'a>(row: &Row<'a>) -> Option<Cell<'a>> {
    // A pool has no path, because only its volumes are used.
    let lv = row.lv.filter(|lv| row.is_visible() && !lv.is_pool())?;
    text(format!("{}/{}/{}", row.report.dev_dir, row.vg()?.name, lv.name))
}

fn setting<'a>(row: &Row<'_>, key: &str) -> Option<Cell<'a>> {
    or_undefined("", || number(row.lv?.number(key)?))
}

fn metadata_size<'a>(row: &Row<'_>) -> Option<Cell<'a>> {
    match row.lv?.number("metadata_len") {
        Some(sectors) => size(sectors),
        None => extents(row, row.named_by(&["metadata"])?.extents()),
    }
}

fn origin_size<'a>(row: &Row<'_>) -> Option<Cell<'a>> {
    let origin = match row.role()? {
        Role::Snapshot | Role::Merging => row.origin(),
        _ if row.count_users("snapshot", "origin") > 0 => row.lv,
        _ => row.named_by(&["external_origin"]),
    };
    extents(row, origin?.extents())
}

fn temporary_mirror<'a>(row: &Row<'a>) -> Option<&'a Lv> {
    let segment = row.lv?.segments.first().filter(|segment| segment.keys().is_some())?;
    row.view?.lv(segment.parts().find(|name| name.contains("_mimagetmp"))?)
}

fn is_active(row: &Row<'_>) -> Option<bool> {
    if row.report.switched_off {
        return None;
    }
    Some(row.active_device().is_some())
}

/// The hosts that have the volume active.
fn holders<'a>(row: &Row<'a>) -> Option<&'a [Holder]> {
    match row.vg()? {
        vg if vg.is_clustered() => row.report.records.holders(&vg.id_of(row.root()?)),
        _ => Some(if is_active(row)? { &[Holder { is_this_host: true, mode: Mode::Ex }] } else { &[] }),
    }
}

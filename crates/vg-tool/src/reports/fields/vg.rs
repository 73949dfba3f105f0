//! The report fields of groups, as `vgs -o` names them. The parent module explains the entries of the table.

use super::Kind::{Flag, List, Number, Size, Text};
use super::pv::{Area, areas};
use super::{Field, extents, field, flag, number, or_undefined, size, tags, text, uuid};
use crate::reports::{Cell, Row, attr};

#[rustfmt::skip]
pub const FIELDS: &[Field] = &[
    field("vg_fmt", "Fmt", Text, "always lvm2", |row| row.vg().and(text("lvm2"))),
    uuid("vg_uuid", "VG UUID", "its id", |row| text(row.vg()?.id.to_string())),
    field("vg_name", "VG", Text, "its name", |row| text(&row.vg()?.name)),
    field("vg_attr", "Attr ", Text, "one letter for each property", |row| text(attr::vg(row))),
    field("vg_permissions", "VPerms    ", Text, "writeable or read-only",
        |row| text(if row.vg()?.is_writeable() { "writeable" } else { "read-only" })),
    field("vg_extendable", "Extendable", Flag(&["extendable"]), "disks may be added and removed",
        |row| flag(row.vg()?.status.has("RESIZEABLE"))),
    field("vg_exported", "Exported  ", Flag(&["exported"]), "it is exported", |row| flag(row.vg()?.is_exported())),
    field("vg_autoactivation", "AutoAct", Flag(&["enabled"]), "-aay activates its volumes",
        |row| flag(!row.vg()?.flags.has("NOAUTOACTIVATE"))),
    field("vg_partial", "Partial   ", Flag(&["partial"]), "a disk is missing",
        |row| flag(!row.view?.missing.is_empty())),
    field("vg_allocation_policy", "AllocPol  ", Text, "how extents are chosen",
        |row| text(row.vg()?.allocation_policy.as_deref().unwrap_or("normal"))),
    field("vg_clustered", "Clustered ", Flag(&["clustered"]), "it is locked in the cluster",
        |row| flag(row.vg()?.is_clustered())),
    field("vg_shared", "Shared ", Flag(&["shared"]), "it needs lvmlockd", |row| flag(attr::vg(row).ends_with('s'))),
    field("vg_size", "VSize", Size, "space in all extents", |row| extents(row, row.vg()?.extent_count())),
    field("vg_free", "VFree", Size, "space in free extents", |row| extents(row, free(row)?)),
    field("vg_sysid", "SYS ID", Text, "the same as vg_systemid", |row| text(row.vg()?.system_id.as_ref()?)),
    field("vg_systemid", "System ID", Text, "the host that owns it", |row| text(row.vg()?.system_id.as_ref()?)),
    field("vg_lock_type", "LockType", Text, "lvmlockd's lock manager", |row| text(row.vg()?.lock_type.as_ref()?)),
    field("vg_lock_args", "VLockArgs", Text, "data of that lock manager", |row| text(row.vg()?.lock_args.as_ref()?)),
    field("vg_extent_size", "Ext", Size, "size of one extent", |row| size(row.vg()?.extent_size)),
    field("vg_extent_count", "#Ext", Number, "all extents", |row| number(row.vg()?.extent_count())),
    field("vg_free_count", "Free", Number, "free extents", |row| number(free(row)?)),
    field("max_lv", "MaxLV", Number, "limit on volumes; 0 for none", |row| number(row.vg()?.max_lv)),
    field("max_pv", "MaxPV", Number, "limit on disks; 0 for none", |row| number(row.vg()?.max_pv)),
    field("pv_count", "#PV", Number, "disks", |row| number(row.vg()?.pvs.len())),
    field("vg_missing_pv_count", "#PV Missing", Number, "missing disks", |row| number(row.view?.missing.len())),
    field("lv_count", "#LV", Number, "volumes that are not hidden", |row| number(row.view?.visible)),
    field("snap_count", "#SN", Number, "snapshots that are not thin", |row| number(row.view?.snapshots)),
    field("vg_seqno", "Seq", Number, "grows with every change", |row| number(row.vg()?.seqno)),
    field("vg_tags", "VG Tags", List, "its tags", |row| tags(&row.vg()?.tags)),
    field("vg_profile", "VProfile", Text, "its metadata profile", |row| text(row.vg()?.profile.as_ref()?)),
    field("vg_mda_count", "#VMda", Number, "metadata areas", |row| number(row.pvs().flat_map(areas).count())),
    field("vg_mda_used_count", "#VMdaUse", Number, "metadata areas that are not ignored",
        |row| number(used_areas(*row).count())),
    field("vg_mda_free", "VMdaFree ", Size, "room for more metadata",
        |row| size(used_areas(*row).map(|it| it.free).min()?)),
    field("vg_mda_size", "VMdaSize ", Size, "its smallest metadata area",
        |row| size(used_areas(*row).map(|it| it.size).min()?)),
    field("vg_mda_copies", "#VMdaCps", Number, "metadata areas to use, or unmanaged",
        |row| or_undefined("unmanaged", || match row.vg()?.metadata_copies {
            0 => None,
            u32::MAX => Some(Cell::Undefined("all")),
            copies => number(copies),
        })),
];

fn free(row: &Row<'_>) -> Option<u64> {
    Some(row.vg()?.extent_count() - row.view?.used().iter().sum::<u64>())
}

fn used_areas(row: Row<'_>) -> impl Iterator<Item = Area> {
    row.pvs().flat_map(areas).filter(|area| area.is_used)
}

//! Prints a volume group for vgdisplay.

use super::{Page, lv, pv};
use crate::reports::Row;

/// The status bits of a group in the output of `--colon`.
const STATUS: [(&str, u32); 5] =
    [("EXPORTED", 0x2), ("RESIZEABLE", 0x4), ("READ", 0x100), ("WRITE", 0x200), ("CLUSTERED", 0x400)];

/// The number of volumes that are in use on this host.
fn open_count(row: &Row<'_>) -> usize {
    row.lvs(false).filter(|lv| lv.active_device().is_some_and(|info| info.open_count > 0)).count()
}

fn present_pvs(row: &Row<'_>) -> u64 {
    row.number("pv_count").saturating_sub(row.number("vg_missing_pv_count"))
}

fn used_extents(row: &Row<'_>) -> u64 {
    row.number("vg_extent_count").saturating_sub(row.number("vg_free_count"))
}

fn used_size(row: &Row<'_>) -> String {
    row.report.style.shown.long(row.number("vg_size").saturating_sub(row.number("vg_free")))
}

/// Prints the usual paragraph about a group, with one property a line.
pub fn full(page: &mut Page, row: &Row<'_>) {
    let Some(vg) = row.vg() else { return };
    page.line("--- Volume group ---");
    page.property("VG Name", &vg.name);
    page.property("System ID", row.text("vg_systemid"));
    page.property("Format", row.text("vg_fmt"));
    page.property("Metadata Areas", row.number("vg_mda_count"));
    page.property("Metadata Sequence No", vg.seqno);
    page.property("VG Access", if vg.is_writeable() { "read/write" } else { "read" });
    let exported = if vg.is_exported() { "exported/" } else { "" };
    let not = if vg.status.has("RESIZEABLE") { "" } else { "NOT " };
    page.property("VG Status", format_args!("{exported}{not}resizable"));
    if vg.is_clustered() {
        page.property("Clustered", "yes");
        page.property("Shared", "no");
    }
    page.property("MAX LV", vg.max_lv);
    page.property("Cur LV", row.number("lv_count"));
    page.property("Open LV", open_count(row));
    page.property("Max PV", vg.max_pv);
    page.property("Cur PV", vg.pvs.len());
    page.property("Act PV", present_pvs(row));
    page.property("VG Size", row.long("vg_size"));
    page.property("PE Size", row.long("vg_extent_size"));
    page.property("Total PE", vg.extent_count());
    page.property("Alloc PE / Size", format_args!("{} / {}", used_extents(row), used_size(row)));
    page.property("Free  PE / Size", format_args!("{} / {}", row.number("vg_free_count"), row.long("vg_free")));
    page.property("VG UUID", vg.id);
    page.gap();
}

/// Prints the group's volumes and physical volumes, for `vgdisplay --verbose`.
pub fn parts(page: &mut Page, row: &Row<'_>) {
    for volume in row.lvs(false) {
        lv::full(page, &volume);
    }
    page.line("--- Physical volumes ---");
    for disk in row.pvs() {
        pv::brief(page, &disk);
    }
}

pub fn short(page: &mut Page, row: &Row<'_>) {
    let name = row.text("vg_name");
    let size = row.long("vg_size");
    let used = used_size(row);
    let free = row.long("vg_free");
    page.line(format_args!("\"{name}\" {size:9} [{used:9} used / {free} free]"));
}

/// Prints the line for `--colon`, with LVM2's fields.
pub fn colons(page: &mut Page, row: &Row<'_>) {
    let Some(vg) = row.vg() else { return };
    let access = if vg.is_writeable() { "r/w" } else { "r" };
    let status: u32 = STATUS.iter().filter(|(word, _)| vg.status.has(word)).map(|(_, bit)| bit).sum();
    let volumes = format!("{}:{}:{}", vg.max_lv, row.number("lv_count"), open_count(row));
    let disks = format!("{}:{}:{}", vg.max_pv, vg.pvs.len(), present_pvs(row));
    let kibibytes = format!("{}:{}", row.number("vg_size") / 2, vg.extent_size / 2);
    let extents = format!("{}:{}:{}", vg.extent_count(), used_extents(row), row.number("vg_free_count"));
    page.line(format_args!("{}:{access}:{status}:-1:{volumes}:-1:{disks}:{kibibytes}:{extents}:{}", vg.name, vg.id));
}

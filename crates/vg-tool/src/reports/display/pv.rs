//! Prints a physical volume for pvdisplay.

use super::Page;
use crate::reports::Row;

/// The status bits of a physical volume in the output of `--colon`.
const EXPORTED: u32 = 0x2;
const ALLOCATABLE: u32 = 0x8;
const MISSING: u32 = 0x80_0000;

/// The size in sectors that the group has recorded for the device, or else its present size.
fn size(row: &Row<'_>) -> u64 {
    row.pv_record().map(|pv| pv.dev_size).filter(|size| *size > 0).unwrap_or_else(|| row.number("dev_size"))
}

/// The numbers of all, free and used extents.
fn extents(row: &Row<'_>) -> (u64, u64, u64) {
    let all = row.number("pv_pe_count");
    let used = row.number("pv_pe_alloc_count");
    (all, all.saturating_sub(used), used)
}

fn is_allocatable(row: &Row<'_>) -> bool {
    row.pv_record().is_some_and(|pv| pv.status.has("ALLOCATABLE"))
}

fn is_exported(row: &Row<'_>) -> bool {
    row.pv_record().is_some_and(|pv| pv.status.has("EXPORTED"))
}

/// Adds a remark if the device is in no group, or in an exported group.
pub fn remark(page: &mut Page, row: &Row<'_>) {
    let name = row.text("pv_name");
    match row.vg() {
        None => page.line(format_args!("\"{name}\" is a new physical volume of \"{}\"", row.long("pv_size"))),
        Some(vg) if is_exported(row) => {
            page.line(format_args!("Physical volume \"{name}\" of volume group \"{}\" is exported", vg.name));
        }
        Some(_) => {}
    }
}

/// Prints the usual paragraph about a physical volume, with one property a line.
pub fn full(page: &mut Page, row: &Row<'_>) {
    let (all, free, used) = extents(row);
    page.line(if row.vg().is_some() { "--- Physical volume ---" } else { "--- NEW Physical volume ---" });
    page.property("PV Name", row.text("pv_name"));
    page.property("VG Name", row.text("vg_name") + if is_exported(row) { " (exported)" } else { "" });
    let mut size_text = row.report.style.shown.long(size(row));
    if row.vg().is_some() {
        let rest = size(row).saturating_sub(row.number("pv_size"));
        // LVM2 counts the space before the first extent only if there is also unused space behind the last one.
        let unusable = if rest > row.number("pe_start") { rest } else { 0 };
        size_text.push_str(&format!(" / not usable {}", row.report.style.shown.long(unusable)));
    }
    page.property("PV Size", size_text);
    let allocatable = match (is_allocatable(row), free) {
        (false, _) => "NO",
        (true, 0) => "yes (but full)",
        (true, _) => "yes ",
    };
    page.property("Allocatable", allocatable);
    page.property("PE Size", row.long("vg_extent_size"));
    page.property("Total PE", all);
    page.property("Free PE", free);
    page.property("Allocated PE", used);
    page.property("PV UUID", row.text("pv_uuid"));
    page.gap();
}

/// Prints the short description of a physical volume for `vgdisplay --verbose`.
pub fn brief(page: &mut Page, row: &Row<'_>) {
    let (all, free, _) = extents(row);
    page.property("PV Name", row.text("pv_name") + "     ");
    page.property("PV UUID", row.text("pv_uuid"));
    page.property("PV Status", if is_allocatable(row) { "allocatable" } else { "NOT allocatable" });
    page.property("Total PE / Free PE", format_args!("{all} / {free}"));
    page.gap();
}

/// Prints the line for `--colon`, with LVM2's fields.
pub fn colons(page: &mut Page, row: &Row<'_>) {
    let (all, free, used) = extents(row);
    let bit = |is_set: bool, bit: u32| if is_set { bit } else { 0 };
    let allocatable = bit(is_allocatable(row), ALLOCATABLE);
    let status = allocatable | bit(is_exported(row), EXPORTED) | bit(row.number("pv_missing") == 1, MISSING);
    let [name, group, id] = ["pv_name", "vg_name", "pv_uuid"].map(|column| row.text(column));
    let size = size(row);
    let extent = row.number("vg_extent_size") / 2;
    page.line(format_args!("{name}:{group}:{size}:-1:{status}:{allocatable}:-1:{extent}:{all}:{free}:{used}:{id}"));
}

/// Lists which volume uses which extents.
pub fn map(page: &mut Page, row: &Row<'_>) {
    let Some(vg) = row.vg() else { return page.gap() };
    page.line("--- Physical Segments ---");
    for run in row.runs().filter_map(|row| row.run) {
        page.line(format_args!("Physical extent {}:", super::range(run.start, run.count)));
        if let Some((lv, segment)) = run.owner {
            page.line(format_args!("  Logical volume\t{}/{}/{}", row.report.dev_dir, vg.name, lv.name));
            page.line(format_args!("  Logical extents\t{}", super::range(segment.start, segment.count)));
        } else {
            page.line("  FREE");
        }
    }
    page.gap();
}

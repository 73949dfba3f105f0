//! Prints a logical volume for lvdisplay. A mirror gets only the lines that every volume has.

use std::fmt::Display;

use lvm2_format::{Area, Lv, Mapping, Vg};
use nines_sys::dm::Usage;

use super::{Page, range};
use crate::reports::Row;

/// Adds a property. The values of a volume begin one column later than those of a group.
fn property(page: &mut Page, name: &str, value: impl Display) {
    page.property(&format!("{name:22}"), value);
}

/// The read-ahead in sectors that the metadata asks for. `None`: the host chooses it.
fn read_ahead(lv: &Lv) -> Option<i64> {
    lv.read_ahead.map(|sectors| sectors.max(0))
}

/// Prints the usual paragraph about a volume, with one property a line.
pub fn full(page: &mut Page, row: &Row<'_>) {
    let Some(view) = row.view else { return };
    let Some(lv) = row.lv else { return };
    let info = row.active_device();
    page.line("--- Logical volume ---");
    let path = row.text("lv_path");
    if !path.is_empty() {
        property(page, "LV Path", path);
    }
    property(page, if view.roles.is_visible(lv) { "LV Name" } else { "Internal LV Name" }, &lv.name);
    property(page, "VG Name", &view.group.vg.name);
    property(page, "LV UUID", lv.id);
    let access = match &info {
        _ if !lv.is_writeable() => "read only",
        Some(info) if info.read_only => "read/write (activated read only)",
        _ => "read/write",
    };
    property(page, "LV Write Access", access);
    property(page, "LV Creation host, time", format_args!("{}, {}", row.text("lv_host"), row.text("lv_time")));
    relatives(page, row, lv);
    match &info {
        None if row.report.switched_off => {}
        None => property(page, "LV Status", "NOT available"),
        Some(info) => {
            let available = if view.is_partial(lv) { "available (partial)" } else { "available" };
            property(page, "LV Status", if info.suspended { "suspended" } else { available });
            property(page, "# open", info.open_count);
        }
    }
    sizes(page, row, &view.group.vg, lv);
    property(page, "Segments", lv.segments.len());
    property(page, "Allocation", row.text("lv_allocation_policy"));
    property(page, "Read ahead sectors", read_ahead(lv).map_or_else(|| "auto".into(), |sectors| sectors.to_string()));
    if let Some(sectors) = row.kernel_read_ahead().filter(|sectors| i64::try_from(*sectors).ok() != read_ahead(lv)) {
        property(page, "- currently set to", sectors);
    }
    if lv.status.has("FIXED_MINOR") {
        if let Some(major) = lv.major.filter(|major| *major >= 0) {
            property(page, "Persistent major", major);
        }
        property(page, "Persistent minor", row.text("lv_minor"));
    }
    if let Some(info) = info {
        property(page, "Block device", format_args!("{}:{}", info.major, info.minor));
    }
    page.gap();
}

/// Prints the snapshots of a volume, and the volumes that it is built on.
fn relatives(page: &mut Page, row: &Row<'_>, lv: &Lv) {
    let state = |store| match row.with_lv(store).usage() {
        Some(Usage::Snapshot { .. }) => "active",
        _ => "INACTIVE",
    };
    // A hidden volume, the "tie", connects each copy-on-write snapshot with its origin.
    let ties = row.users().iter().filter(|user| user.key == "origin");
    let snapshots: Vec<_> =
        ties.filter_map(|tie| row.with_lv(tie.lv).named_by(&["cow_store", "merging_store"])).collect();
    if !snapshots.is_empty() {
        property(page, "LV snapshot status", "source of");
    }
    for snapshot in snapshots {
        property(page, "", format_args!("{} [{}]", snapshot.name, state(snapshot)));
    }
    if let Some(store) = row.lv
        && let Some(origin) = row.cow_origin()
    {
        property(page, "LV snapshot status", format_args!("{} destination for {}", state(store), origin.name));
    }
    let keys: &[_] = match lv.kind() {
        "thin" => &[("LV Pool name", "thin_pool"), ("LV Thin origin name", "origin")],
        "thin-pool" => &[("LV Pool metadata", "metadata"), ("LV Pool data", "pool")],
        _ => &[],
    };
    for (name, value) in keys.iter().filter_map(|(name, key)| Some((name, lv.text(key)?))) {
        property(page, name, value);
    }
}

fn sizes(page: &mut Page, row: &Row<'_>, vg: &Vg, lv: &Lv) {
    let percent = |page: &mut Page, name, column| match row.text(column).as_str() {
        "" => {}
        share => property(page, name, format_args!("{share}%")),
    };
    // A snapshot is shown with the size of its origin.
    let shown = row.cow_origin().unwrap_or(lv);
    property(page, "LV Size", row.report.style.shown.long(vg.sectors(shown)));
    if lv.is_pool() {
        percent(page, "Allocated pool data", "data_percent");
        percent(page, "Allocated metadata", "metadata_percent");
    } else if lv.kind() == "thin" {
        percent(page, "Mapped size", "data_percent");
    }
    property(page, "Current LE", shown.extents());
    if row.tie().is_some() {
        property(page, "COW-table size", row.long("lv_size"));
        property(page, "COW-table LE", lv.extents());
        if row.usage() != Some(Usage::Invalid) {
            percent(page, "Allocated to snapshot", "data_percent");
        }
        property(page, "Snapshot chunk size", row.long("chunk_size"));
    }
}

/// Prints the line for `--colon`, with LVM2's fields.
pub fn colons(page: &mut Page, row: &Row<'_>) {
    let Some(vg) = row.vg() else { return };
    let Some(lv) = row.lv else { return };
    let info = row.active_device();
    let path = format!("{}/{}/{}", row.report.dev_dir, vg.name, lv.name);
    let access = if lv.is_writeable() { 3 } else { 1 };
    let state = format!("{}:-1:{}", u8::from(info.is_some()), info.map_or(0, |info| info.open_count));
    let size = format!("{}:{}", row.number("lv_size"), lv.extents());
    let policy = if lv.allocation_policy.as_deref() == Some("contiguous") { 2 } else { 0 };
    let ahead = read_ahead(lv).unwrap_or(-1);
    let device = format!("{}:{}", row.text("lv_kernel_major"), row.text("lv_kernel_minor"));
    page.line(format_args!("{path}:{}:{access}:{state}:{size}:-1:{policy}:{ahead}:{device}", vg.name));
}

/// Lists where the volume's extents are.
pub fn map(page: &mut Page, row: &Row<'_>) {
    page.line("--- Segments ---");
    for row in row.segments() {
        let Some(segment) = row.segment else { continue };
        let kind = if segment.kind() == "thin" { "Virtual" } else { "Logical" };
        page.line(format_args!("{kind} extents {}:", range(segment.start, segment.count)));
        page.line(format_args!("  Type\t\t{}", row.text("segtype")));
        if let Some(area) = segment.linear_area() {
            place(page, &row, "  ", area, segment.count);
        } else if let Mapping::Striped { areas, .. } = &segment.mapping {
            page.line(format_args!("  Stripes\t\t{}", areas.len()));
            page.line(format_args!("  Stripe size\t\t{}", row.long("stripe_size")));
            for (number, area) in areas.iter().enumerate() {
                page.line(format_args!("  Stripe {number}:"));
                place(page, &row, "    ", area, segment.area_length());
            }
        }
        page.gap();
    }
    page.gap();
}

fn place(page: &mut Page, row: &Row<'_>, indent: &str, area: &Area, count: u32) {
    let Some(group) = row.view.map(|view| view.group) else { return };
    let (kind, name) = match group.vg.pvs.iter().position(|pv| pv.key == area.on) {
        Some(index) => ("Physical", group.device_name(row.report.world, index)),
        None => ("Logical", area.on.clone()),
    };
    page.line(format_args!("{indent}{kind} volume\t{name}"));
    page.line(format_args!("{indent}{kind} extents\t{}", range(area.extent, count)));
}

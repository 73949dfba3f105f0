//! pvscan: names the physical volumes on all disks.

use lvm2_format::Vg;

use crate::args::keep_going::exit_code;
use crate::args::options::{Options, opt};
use crate::args::stop::{Result, no_more, wrong_usage};
use crate::changes::session::Session;
use crate::changes::vg::online;
use crate::commands::Command;
use crate::reports::display::{Page, SCAN_OPTIONS, show};
use crate::reports::{Row, Scope};

pub const COMMAND: Command = Command {
    name: "pvscan",
    about: "name the physical volumes on all disks",
    usage: "[-e|-n] [-s] [-u], or --cache [-aay] [DEVICE...]",
    examples: &[("pvscan", "every physical volume, and the sum of their sizes"), ("pvscan -n", "those in no group")],
    options: &[
        &[
            opt("exported", Some('e'), None, "only physical volumes of exported groups"),
            opt("novolumegroup", Some('n'), None, "only physical volumes in no group"),
            opt("short", Some('s'), None, "print only the names"),
            opt("uuid", Some('u'), None, "also print the ids"),
            opt("cache", None, None, "note that the devices have appeared"),
            opt("activate", Some('a'), Some("ay"), "with --cache: activate local groups that are complete now"),
        ],
        SCAN_OPTIONS,
    ],
    run,
};

/// The minimum width of the group name column, as in LVM2.
const GROUP_WIDTH: usize = 13;
/// How much wider the first column is with `--uuid`.
const UUID_WIDTH: usize = 50;

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if options.has("cache") {
        return online::note(session).map(exit_code);
    }
    if options.has("activate") {
        return Err(wrong_usage("pvscan", "--activate needs --cache."));
    }
    no_more(&options.args)?;
    let exported = options.has("exported");
    let free = options.has("novolumegroup");
    match (exported, free) {
        (true, true) => return Err(wrong_usage("pvscan", "Options -e and -n are incompatible")),
        (true, false) => session.say.warning("only considering physical volumes of exported volume group(s)"),
        (false, true) => session.say.warning("only considering physical volumes in no volume group"),
        (false, false) => {}
    }
    show(session, Scope::Pv, |page, mut rows| {
        rows.retain(|row| if exported { row.vg().is_some_and(Vg::is_exported) } else { !free || row.vg().is_none() });
        list(page, options, &rows);
        total(page, &rows);
    })
}

fn list(page: &mut Page, options: &Options, rows: &[Row<'_>]) {
    let longest = |column| rows.iter().map(|row| row.text(column).len()).max().unwrap_or(0);
    let name_width = longest("pv_name") + 2 + if options.has("uuid") { UUID_WIDTH } else { 0 };
    let group_width = longest("vg_name").max(GROUP_WIDTH) + 2;
    for row in rows {
        let mut name = row.text("pv_name");
        if options.has("short") {
            page.line(name);
            continue;
        }
        if options.has("uuid") {
            name = format!("{name:0$} with UUID {1}", longest("pv_name"), row.text("pv_uuid"));
        }
        let size = row.long("pv_size");
        let free = row.long("pv_free");
        let rest = match row.vg() {
            None => format!("   {:group_width$} lvm2 [{size}]", ""),
            Some(vg) if vg.is_exported() => format!(" is in exported VG {} [{size} / {free} free]", vg.name),
            Some(vg) => format!("VG {:group_width$} lvm2 [{size} / {free} free]", vg.name),
        };
        page.line(format_args!("PV {name:name_width$} {rest}"));
    }
}

fn total(page: &mut Page, rows: &[Row<'_>]) {
    let Some(first) = rows.first() else { return page.line("No matching physical volumes found") };
    let sum = |is_counted: fn(&&Row<'_>) -> bool| {
        let sizes = rows.iter().filter(is_counted).map(|row| row.number("pv_size"));
        format!("{} [{}]", sizes.clone().count(), first.report.style.shown.long(sizes.fold(0, u64::saturating_add)))
    };
    let all = sum(|_| true);
    let used = sum(|row| row.vg().is_some());
    let free = sum(|row| row.vg().is_none());
    page.line(format_args!("Total: {all} / in use: {used} / in no VG: {free}"));
}

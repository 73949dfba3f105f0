//! lvscan: names the logical volumes of all groups.

use lvm2_format::roles::Role;

use crate::args::options::opt;
use crate::args::stop::{Result, no_more};
use crate::changes::session::Session;
use crate::commands::Command;
use crate::reports::display::{Page, SCAN_OPTIONS, show};
use crate::reports::{Row, Scope};

pub const COMMAND: Command = Command {
    name: "lvscan",
    about: "name the logical volumes of all groups",
    usage: "[-a]",
    examples: &[("lvscan", "every volume, and whether it is active on this host")],
    options: &[&[opt("all", Some('a'), None, "also list hidden volumes")], SCAN_OPTIONS],
    run,
};

fn run(session: &Session) -> Result<u8> {
    no_more(&session.options.args)?;
    show(session, Scope::Lv, |page, rows| {
        for row in &rows {
            line(page, row);
        }
    })
}

fn line(page: &mut Page, row: &Row<'_>) {
    let Some(view) = row.view else { return };
    let Some(lv) = row.lv else { return };
    let is_usable = row.active_device().is_some() && row.usage() != Some(nines_sys::dm::Usage::Invalid);
    let state = if is_usable { "ACTIVE" } else { "inactive" };
    let role = match view.roles.role(lv) {
        Role::Origin => "Original",
        Role::Snapshot | Role::Merging => "Snapshot",
        _ => "",
    };
    let path = format!("{}/{}/{}", row.report.dev_dir, view.group.vg.name, lv.name);
    let size = row.long("lv_size");
    let policy = row.text("lv_allocation_policy");
    page.line(format_args!("{state:8} {role:8} '{path}' [{size}] {policy}"));
}

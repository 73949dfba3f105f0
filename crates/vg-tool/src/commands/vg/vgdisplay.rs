//! vgdisplay: describes volume groups.

use crate::args::options::opt;
use crate::args::stop::{Result, wrong_usage};
use crate::changes::session::Session;
use crate::commands::Command;
use crate::reports::display::{self, not_with_colon, show, vg, wants_table};
use crate::reports::{self, Row, Scope, table};

pub const COMMAND: Command = Command {
    name: "vgdisplay",
    about: "describe volume groups",
    usage: "[-v|-s|-c|-C] [-A|VG|@TAG...]",
    examples: &[("vgdisplay pool", "one group"), ("vgdisplay -v pool", "also its volumes and its disks")],
    options: &[
        &[
            opt("activevolumegroups", Some('A'), None, "only groups with a volume that is active on this host"),
            opt("short", Some('s'), None, "print only the size, and how much is used and free"),
        ],
        display::OPTIONS,
        reports::OPTIONS,
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if wants_table(session)? {
        return table::run(session, Scope::Vg);
    }
    not_with_colon(session, "short", "Option -c is not allowed with option -s")?;
    let only_active = options.has("activevolumegroups");
    if only_active && !options.args.is_empty() {
        return Err(wrong_usage("vgdisplay", "Option -A is not allowed with volume group names"));
    }
    let is_wanted = |row: &&Row<'_>| !only_active || row.lvs(false).any(|lv| lv.active_device().is_some());
    show(session, Scope::Vg, |page, rows| {
        for row in rows.iter().filter(is_wanted) {
            if options.has("colon") {
                vg::colons(page, row);
            } else if options.has("short") {
                vg::short(page, row);
            } else {
                vg::full(page, row);
                if options.has("verbose") {
                    vg::parts(page, row);
                }
            }
        }
    })
}

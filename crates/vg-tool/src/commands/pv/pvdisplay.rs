//! pvdisplay: describes physical volumes.

use crate::args::options::opt;
use crate::args::stop::{Result, wrong_usage};
use crate::changes::session::Session;
use crate::commands::Command;
use crate::reports::display::{self, not_with_colon, pv, show, wants_table};
use crate::reports::{self, Scope, table};

pub const COMMAND: Command = Command {
    name: "pvdisplay",
    about: "describe physical volumes",
    usage: "[-m|-s|-c|-C] [DEVICE|@TAG...]",
    examples: &[("pvdisplay -m /dev/etherd/e0.1", "one disk, and which volumes use its extents")],
    options: &[
        &[
            opt("maps", Some('m'), None, "also list which volume uses which extents"),
            opt("short", Some('s'), None, "print only the free space"),
        ],
        display::OPTIONS,
        reports::OPTIONS,
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if wants_table(session)? {
        return table::run(session, Scope::Pv);
    }
    if options.has("all") {
        return Err(wrong_usage("pvdisplay", "Option -a is only allowed with option -C"));
    }
    not_with_colon(session, "maps", "Option -c not allowed with option -m")?;
    not_with_colon(session, "short", "Option -c is not allowed with option -s")?;
    show(session, Scope::Pv, |page, rows| {
        for row in &rows {
            if options.has("short") {
                let name = row.text("pv_name");
                let free = row.long("pv_free");
                page.line(format_args!("Device \"{name}\" has a capacity of {free}"));
                continue;
            }
            pv::remark(page, row);
            if options.has("colon") {
                pv::colons(page, row);
            } else {
                pv::full(page, row);
            }
            if options.has("maps") {
                pv::map(page, row);
            }
        }
    })
}

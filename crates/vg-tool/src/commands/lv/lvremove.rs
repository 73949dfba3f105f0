//! lvremove: removes volumes.

use std::collections::HashSet;

use lvm2_edit::remove_volumes;
use lvm2_format::Vg;

use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::stop::{Result, no_such_syntax};
use crate::changes::lv::removal::deactivate;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::target::Selection;
use crate::changes::transaction::{Change, change_opened};
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "lvremove",
    about: "remove logical volumes",
    usage: "[-f] VG|VG/LV...",
    examples: &[
        ("lvremove pool/web-00", "one volume; asks if it is active, or a domain's disk"),
        ("lvremove -y pool", "all volumes of a group"),
    ],
    options: &[&[opt("force", Some('f'), None, "do not ask")], AUTOBACKUP],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if options.args.is_empty() {
        return Err(no_such_syntax("lvremove"));
    }
    let selections = Selection::parse(&session.conf, &options.args)?;
    Ok(exit_code(each(selections, |selection| remove(session, &selection))))
}

/// Removes the selected volumes of one group in one change, and skips those that fail. Returns false if any did.
fn remove(session: &Session, selection: &Selection) -> Result<bool> {
    let opened = Opened::lock_and_read(session, &selection.vg, Purpose::Repair)?;
    let (removed, complete) = change_opened(session, opened, |opened| {
        let vg = opened.vg();
        let mut removed = Vec::new();
        let mut seen = HashSet::new();
        let mut complete = each(selection.volumes(&vg), |lv| {
            if !seen.contains(&lv.name) {
                for name in deactivate(session, opened, std::slice::from_ref(&lv.name))? {
                    if seen.insert(name.clone()) {
                        removed.push(name);
                    }
                }
            }
            Ok(true)
        });
        complete &= selection.check_names(&vg);
        let change = match removed.as_slice() {
            [] => Change::Nothing,
            names => Change::Write(opened.with_missing(remove_volumes(Vg::clone(&vg), names)?)),
        };
        Ok((change, (removed, complete)))
    })?;
    for name in removed {
        session.say.result(format_args!("Logical volume \"{name}\" successfully removed."));
    }
    Ok(complete)
}

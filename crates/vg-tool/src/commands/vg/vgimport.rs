//! vgimport: makes exported groups usable on this host.

use lvm2_edit::{GroupProperty, set_group};
use lvm2_format::Vg;

use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::stop::{Result, Stop, no_such_syntax};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::transaction::{Change, change_opened};
use crate::commands::Command;
use crate::disks::missing;

pub const COMMAND: Command = Command {
    name: "vgimport",
    about: "make exported groups usable on this host",
    usage: "[-f] VG...|-a",
    examples: &[("vgimport old", "then vgchange -ay old")],
    options: &[&[
        opt("all", Some('a'), None, "all exported groups"),
        opt("force", Some('f'), None, "also if devices are missing"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let mut names = target::groups(session)?;
    if names.is_empty() != session.options.has("all") {
        return Err(no_such_syntax("vgimport"));
    }
    if names.is_empty() {
        names.extend(session.read_disks()?.groups.iter().filter(|it| it.vg.is_exported()).map(|it| it.vg.name.clone()));
    }
    Ok(exit_code(each(names, |name| import(session, &name).map(|()| true))))
}

fn import(session: &Session, name: &str) -> Result<()> {
    change_opened(session, Opened::lock_and_read(session, name, Purpose::Import)?, |opened| {
        let vg = opened.with_missing(Vg::clone(&opened.vg()));
        if !vg.is_exported() {
            return Err(Stop::failed(format_args!("Volume group \"{name}\" is not exported")));
        }
        if !session.options.has("force") {
            missing::check_whole(opened.group())?;
        }
        let system_id = if vg.is_clustered() { None } else { session.conf.system_id() };
        Ok((Change::Write(set_group(Vg { system_id, ..vg }, GroupProperty::Exported, false)), ()))
    })?;
    session.say.result(format_args!("Volume group \"{name}\" successfully imported"));
    Ok(())
}

//! vgmerge: moves all disks and volumes of groups into another group.

use crate::args::keep_going::{each, exit_code};
use crate::args::stop::{Result, no_such_syntax};
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::vg::regroup::{give_to_group, open_source};
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "vgmerge",
    about: "move all devices and volumes of groups into another group",
    usage: "VG OTHER...",
    examples: &[("vgmerge pool old", "the volumes of old, which must be inactive, are in pool from now on")],
    options: &[AUTOBACKUP],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let [to, others @ ..] = session.options.args.as_slice() else { return Err(no_such_syntax("vgmerge")) };
    if others.is_empty() {
        return Err(no_such_syntax("vgmerge"));
    }
    let to = target::group(session, to)?;
    let _global = session.lock_global()?;
    Ok(exit_code(each(others, |name| {
        let name = target::group(session, name)?;
        let mut from = open_source(session, &name, &to)?;
        let ids: Vec<_> = from.vg().pvs.iter().map(|pv| pv.id).collect();
        give_to_group(session, &mut from, &to, &ids)?;
        session.say.result(format_args!("Volume group \"{name}\" successfully merged into \"{to}\""));
        Ok(true)
    })))
}

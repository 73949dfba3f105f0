//! vgexport: prepares groups for a move of their disks to another host.

use lvm2_edit::{GroupProperty, set_group};
use lvm2_format::Vg;

use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::stop::{Result, no_such_syntax};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_group};
use crate::changes::{in_use, moving, target};
use crate::commands::Command;
use crate::disks::missing;

pub const COMMAND: Command = Command {
    name: "vgexport",
    about: "lock groups against use, before their disks go to another host",
    usage: "VG...|-a",
    examples: &[("vgexport old", "after vgchange -an old; vgimport undoes it")],
    options: &[&[opt("all", Some('a'), None, "all groups")]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    if session.options.args.is_empty() != session.options.has("all") {
        return Err(no_such_syntax("vgexport"));
    }
    Ok(exit_code(each(target::groups_or_all(session)?, |name| {
        change_group(session, &name, |opened| {
            let vg = opened.vg();
            let lvs: Vec<_> = vg.lvs.iter().collect();
            missing::check_whole(opened.group())?;
            moving::check_none(&vg)?;
            in_use::check_inactive(session, opened.cluster.as_mut(), &vg, &lvs)?;
            if let Some(cluster) = &mut opened.cluster {
                cluster.check_unsaved(&vg, &lvs)?;
            }
            Ok((Change::Write(set_group(Vg { system_id: None, ..Vg::clone(&vg) }, GroupProperty::Exported, true)), ()))
        })?;
        session.say.result(format_args!("Volume group \"{name}\" successfully exported"));
        Ok(true)
    })))
}

//! lvrename: gives a volume another name.

use lvm2_edit::rename_volume;
use lvm2_format::Vg;
use lvm2_format::name::{BadName, check_new_lv};

use crate::args::stop::{OK, Result, Stop, no_such_syntax, wrong_usage};
use crate::changes::in_use;
use crate::changes::session::Session;
use crate::changes::target::{self, Named};
use crate::changes::transaction::{Change, change_group};
use crate::commands::Command;
use crate::devices::mappable;
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "lvrename",
    about: "give a logical volume another name",
    usage: "VG LV NAME, or VG/LV NAME",
    examples: &[("lvrename pool web-00 web-01", "pool/web-00 becomes pool/web-01")],
    options: &[AUTOBACKUP],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let (group, old, new) = names(session)?;
    check_new_lv(&new).map_err(|error| match error {
        BadName::ReservedStart(_) | BadName::ReservedPart(_) => wrong_usage("lvrename", error),
        BadName::Empty => wrong_usage("lvrename", "New logical volume name may not be blank"),
        _ => wrong_usage("lvrename", format_args!("New logical volume name \"{new}\" is invalid")),
    })?;
    if old == new {
        return Err(wrong_usage("lvrename", "Old and new logical volume names must differ"));
    }
    change_group(session, &group, |opened| {
        let vg = opened.vg();
        let absent =
            || Stop::failed(format_args!("Existing logical volume \"{old}\" not found in volume group \"{group}\""));
        let lv = vg.lv(&old).ok_or_else(absent)?;
        mappable(&vg, lv)?;
        let renamed = rename_volume(Vg::clone(&vg), &old, &new)?;
        let to_reactivate = in_use::check_renamable(session, opened, &[lv])?;
        Ok((Change::Reactivate(renamed, to_reactivate), ()))
    })?;
    session.say.result(format_args!("Renamed \"{old}\" to \"{new}\" in volume group \"{group}\""));
    Ok(OK)
}

/// Reads the group's name, the old volume name and the new volume name from the command line.
fn names(session: &Session) -> Result<(String, String, String)> {
    // An argument without a slash is only a volume name, not a group name.
    let split = |text: &str| -> Result<(Option<String>, String)> {
        if !text.contains('/') {
            return Ok((None, text.to_owned()));
        }
        let Named { vg, lv } = Named::parse(&session.conf, text)?;
        Ok((Some(vg), lv.unwrap_or_default()))
    };
    let (group, old, new) = match session.options.args.as_slice() {
        [group, old, new] => (Some(target::group(session, group)?), old, new),
        [old, new] => (None, old, new),
        _ => return Err(no_such_syntax("lvrename")),
    };
    let (of_old, old) = split(old)?;
    let (of_new, new) = split(new)?;
    let Some(group) = group.or_else(|| of_old.clone()).or_else(|| target::default_group(&session.conf)) else {
        let no_path = format!("Path required for Logical Volume \"{old}\".\nPlease provide a valid volume group name");
        return Err(wrong_usage("lvrename", no_path));
    };
    for (named, rule) in [
        (of_old, "Please use a single volume group name"),
        (of_new, "Logical volume names must have the same volume group"),
    ] {
        if let Some(other) = named.filter(|other| *other != group) {
            return Err(wrong_usage("lvrename", format_args!("{rule} (\"{group}\" or \"{other}\")")));
        }
    }
    Ok((group, old, new))
}

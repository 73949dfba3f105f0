//! vgrename: gives a volume group another name.

use lvm2_edit::rename_group;
use lvm2_format::{Id, Vg};
use nines_proto::ctl::Mode;

use crate::args::stop::{OK, Result, Stop, no_such_syntax};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_opened};
use crate::changes::{in_use, moving, target};
use crate::cluster::lock::Kind;
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;
use crate::disks::groups::World;
use crate::disks::missing;

pub const COMMAND: Command = Command {
    name: "vgrename",
    about: "give a volume group another name",
    usage: "VG|UUID NAME",
    examples: &[
        ("vgrename vg pool", "its volumes are in /dev/pool from now on"),
        ("vgrename Zvlifi-Ep3t-e0Ng-U42h-o0ye-KHu1-nl7Ns4 old", "one of two groups that have the same name"),
    ],
    options: &[AUTOBACKUP],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let [old, new] = session.options.args.as_slice() else { return Err(no_such_syntax("vgrename")) };
    let given = target::group(session, old)?;
    let new = target::new_group(session, new)?;
    // While the global lock is held, no group is created, removed or renamed.
    let _global_lock = session.lock_global()?;
    let world = World::scan(&session.conf, &session.filter);
    let (old, id) = find(session, &world, &given)?;
    if old == new {
        return Err(Stop::failed("Old and new volume group names must differ"));
    }
    if world.groups.iter().any(|group| group.vg.name == new) {
        return Err(Stop::failed(format_args!("New VG name \"{new}\" already exists")));
    }
    let dir = session.conf.dev_dir().join(&new);
    if dir.exists() {
        return Err(Stop::failed(format_args!("{}: already exists in filesystem", dir.display())));
    }
    // Lock the new name too: other commands see it after the first disk is written, and must wait for the rest.
    let new_lock = format!("V_{new}");
    let _new_name_lock = session.file_lock(&new_lock, Kind::Exclusive)?;
    // Find the group by its id too, because two groups may have the old name.
    let opened = Opened::lock_and_choose(session, &old, Purpose::Change, |world| {
        let gone = || Stop::failed(format_args!("Volume group \"{given}\" not found"));
        world.groups.iter().position(|group| group.vg.id == id && group.vg.name == old).ok_or_else(gone)
    })?;
    change_opened(session, opened, |opened| {
        missing::check_whole(opened.group())?;
        moving::check_none(&opened.vg())?;
        if let Some(cluster) = &mut opened.cluster {
            cluster.lock(&new_lock, Mode::Pw, session.command)?;
        }
        let vg = opened.vg();
        let volumes: Vec<_> = vg.lvs.iter().collect();
        // The devices of active volumes have the group's name, so the transaction makes them again.
        let to_reactivate = in_use::check_renamable(session, opened, &volumes)?;
        let renamed = rename_group(Vg::clone(&vg), &new)?;
        Ok((Change::Reactivate(renamed, to_reactivate), ()))
    })?;
    session.say.result(format_args!("Volume group \"{given}\" successfully renamed to \"{new}\""));
    Ok(OK)
}

/// The name and the id of the group that has `given` as its name, or else as its id.
fn find(session: &Session, world: &World, given: &str) -> Result<(String, Id)> {
    let not_found = match world.group(given) {
        Ok(group) => return Ok((group.vg.name.clone(), group.vg.id)),
        Err(stop) => stop,
    };
    let by_id = given.parse::<Id>().ok().and_then(|id| world.groups.iter().find(|group| group.vg.id == id));
    let Some(group) = by_id else {
        session.warn_of_disks(world);
        return Err(not_found);
    };
    session.say.result(format_args!("Processing VG {} because of matching UUID {given}", group.vg.name));
    Ok((group.vg.name.clone(), group.vg.id))
}

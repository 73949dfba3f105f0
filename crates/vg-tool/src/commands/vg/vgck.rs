//! vgck: checks the metadata of volume groups, and repairs its copies.

use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::stop::{OK, Result, Stop, no_more};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::transaction::{Change, change_opened};
use crate::changes::vg::undo;
use crate::commands::Command;
use crate::disks::groups::World;

pub const COMMAND: Command = Command {
    name: "vgck",
    about: "check the metadata of volume groups",
    usage: "[VG...], or --updatemetadata [--accept-stale] VG",
    examples: &[
        ("vgck", "print nothing if all groups are healthy"),
        ("vgck --updatemetadata pool", "repair outdated and damaged copies of the metadata"),
    ],
    options: &[&[
        opt("updatemetadata", None, None, "write the newest metadata to all disks, and free outdated ones"),
        opt("accept-stale", None, None, "with --updatemetadata: the disks with newer metadata are gone for good"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    if session.options.has("updatemetadata") {
        return update(session);
    }
    let names = target::groups_or_all(session)?;
    // No separate check of the metadata is needed: the scan checks each text for contradictions.
    let world = session.read_disks()?;
    session.warn(&world, |group| names.contains(&group.vg.name));
    Ok(exit_code(each(&names, |name| check(session, &world, name).map(|()| true))))
}

fn check(session: &Session, world: &World, name: &str) -> Result<()> {
    let group = world.group(name)?;
    session.check_access(&group.vg)?;
    if group.vg.is_exported() {
        return Err(Stop::failed(format_args!("Volume group {name} is exported")));
    }
    match group.missing().len() {
        0 => Ok(()),
        count => Err(Stop::failed(format_args!("The volume group is missing {count} physical volumes."))),
    }
}

fn update(session: &Session) -> Result<u8> {
    let Some((name, rest)) = session.options.args.split_first() else {
        return Err(Stop::usage("Command does not accept option: --updatemetadata."));
    };
    no_more(rest)?;
    let name = target::group(session, name)?;
    let _lock = session.lock_global()?;
    let purpose = if session.options.has("accept-stale") { Purpose::AcceptStale } else { Purpose::Update };
    change_opened(session, Opened::lock_and_read(session, &name, purpose)?, |opened| {
        if purpose == Purpose::AcceptStale {
            undo::prepare(session, opened)?;
        }
        Ok((Change::Rewrite, OK))
    })
}

//! pvremove: removes the label of devices.

use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::stop::{Context, Result, Stop, no_such_syntax};
use crate::changes::pv::label::erase;
use crate::changes::pv::owner::{Owner, check_single, warn_of_volumes};
use crate::changes::session::Session;
use crate::commands::Command;
use crate::disks::dev::member::check_whole;
use crate::disks::dev::{self, Disk};
use crate::disks::groups::World;

pub const COMMAND: Command = Command {
    name: "pvremove",
    about: "make physical volumes plain devices again",
    usage: "[-ff] DEVICE...",
    examples: &[("pvremove /dev/etherd/e0.1", "LVM2 and vg-tool no longer see the device")],
    options: &[&[opt(
        "force",
        Some('f'),
        None,
        "given twice: also a device that a volume group uses, after a question",
    )]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if options.args.is_empty() {
        return Err(no_such_syntax("pvremove"));
    }
    let _lock = session.lock_global()?;
    let world = World::scan(&session.conf, &session.filter);
    session.warn_of_disks(&world);
    Ok(exit_code(each(&options.args, |path| remove(session, &world, path).map(|()| true))))
}

fn remove(session: &Session, world: &World, path: &str) -> Result<()> {
    let device = dev::find(&world.devices, path)?;
    check_whole(&session.conf, device)?;
    let name = device.name();
    let not_removed = format!("{name}: physical volume label not removed.");
    let forced = session.options.count("force") > 1;
    check_single(world, device)?;
    let owner = Owner::of(world, device);
    match owner {
        Owner::BadLabel if !forced => return Err(Stop::failed(format_args!("No PV found on device {name}."))),
        Owner::Nobody if world.pv_on(device).is_none() && !session.options.has("force") => {
            return Err(Stop::failed(format_args!("No PV found on device {name}.")));
        }
        Owner::Nobody => {}
        Owner::Unreadable => return Err(Stop::failed(owner.claim(&name)).then(not_removed)),
        _ if !forced => {
            return Err(Stop::failed(owner.claim(&name))
                .then("(If you are certain you need pvremove, then confirm by using --force twice.)")
                .then(not_removed));
        }
        _ => {
            session.say.warning(owner.claim(&name));
            warn_of_volumes(session, world, device)?;
            if !owner.confirm_override(session, "WIPE LABELS from", &name) {
                return Err(Stop::failed(not_removed));
            }
        }
    }
    let disk = Disk::open_exclusive(&device.path).at(&name)?;
    if !session.is_test {
        erase(&disk, &name)?;
    }
    session.say.result(format_args!("Labels on physical volume \"{name}\" successfully wiped."));
    Ok(())
}

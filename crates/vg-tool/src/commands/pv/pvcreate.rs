//! pvcreate: makes devices physical volumes.

use std::path::Path;

use lvm2_format::{Id, Vg};

use crate::args::host::Host;
use crate::args::keep_going::{each, exit_code};
use crate::args::options::{bad_value, opt};
use crate::args::stop::{Context, Result, Stop};
use crate::changes::pv::layout::{Layout, OPTIONS};
use crate::changes::pv::owner::check_free;
use crate::changes::session::Session;
use crate::commands::Command;
use crate::disks::groups::World;
use crate::disks::{backup, dev};

pub const COMMAND: Command = Command {
    name: "pvcreate",
    about: "make devices physical volumes",
    usage: "[OPTION...] DEVICE...",
    examples: &[
        ("pvcreate /dev/etherd/e0.1 /dev/etherd/e1.1", "two disks of other hosts"),
        ("pvcreate --metadatasize 8m /dev/md3", "room for the metadata of thousands of volumes"),
    ],
    options: &[
        OPTIONS,
        &[
            opt("setphysicalvolumesize", None, Some("SIZE"), "use only this much of the device"),
            opt("bootloaderareasize", None, Some("SIZE"), "keep this much space for a boot loader"),
            opt("uuid", Some('u'), Some("UUID"), "the id of the physical volume, to replace a lost one"),
            opt(
                "restorefile",
                None,
                Some("FILE"),
                "with --uuid: put the extents where this backup of the group has them",
            ),
            opt("norestorefile", None, None, "with --uuid: use the layout of a new physical volume"),
        ],
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if options.args.is_empty() {
        return Err(Stop::usage("Please enter a physical volume path."));
    }
    if options.has("bootloaderareasize") && options.has("restorefile") {
        return Err(Stop::usage(
            "Command does not accept option combination: --bootloaderareasize  with --restorefile",
        ));
    }
    if let Some((_, path)) = options.args.iter().enumerate().find(|(at, path)| options.args[..*at].contains(path)) {
        return Err(Stop::failed(format_args!("Duplicate device name found on input: {path}.")));
    }
    let mut layout = Layout::parse(session)?;
    let id = match options.value("uuid") {
        None if options.has("restorefile") => return Err(Stop::usage("--uuid is required with --restorefile")),
        None => None,
        Some(_) if !options.has("norestorefile") && !options.has("restorefile") => {
            return Err(Stop::usage("--restorefile is required with --uuid, or say --norestorefile."));
        }
        Some(_) if options.args.len() != 1 => return Err(Stop::usage("Can only set uuid on one volume at once")),
        Some(text) => Some(text.parse::<Id>().map_err(|_| bad_value("uuid", text))?),
    };
    if let (Some(id), Some(file)) = (id, options.value("restorefile")) {
        let vg = Vg::parse(&backup::read(Path::new(file))?).at(file)?;
        let absent = || Stop::failed(format_args!("Can't find uuid {id} in backup file {file}"));
        layout = layout.like(&vg, vg.pvs.iter().find(|pv| pv.id == id).ok_or_else(absent)?);
    }
    if options.has("dataalignment")
        && let Some(warning) = layout.contradiction()
    {
        session.say.warning(warning);
    }
    let _lock = session.lock_global()?;
    let world = World::scan(&session.conf, &session.filter);
    session.warn_of_disks(&world);
    let own = dev::find(&world.devices, &options.args[0]).ok();
    if let Some(found) = world.pvs.iter().find(|found| Some(found.label.id) == id && Some(&found.device) != own) {
        return Err(Stop::failed(format_args!(
            "uuid {} already in use on \"{}\"",
            found.label.id,
            found.device.name()
        )));
    }
    Ok(exit_code(each(&options.args, |path| {
        let device = dev::find(&world.devices, path)?;
        check_free(session, &world, device)
            .and_then(|()| layout.apply(session, device, id.map_or_else(Host::new_id, Ok)?))
            .map_err(|stop| stop.then(format_args!("{path}: physical volume not initialized.")))?;
        Ok(true)
    })))
}

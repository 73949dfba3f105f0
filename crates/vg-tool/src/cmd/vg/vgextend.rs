//! vgextend: adds devices to a volume group.

use lvm2_edit::{check_resizeable, mark_missing};
use lvm2_format::Vg;
use nines_sys::blk;

use crate::change::{Change, change_opened};
use crate::cmd::{Command, no_such_syntax};
use crate::dev::{self, Device};
use crate::label::{Layout, OPTIONS, add_all, already_in, label_all};
use crate::opened::{Opened, Purpose};
use crate::opts::opt;
use crate::session::Session;
use crate::stop::{OK, Result, Stop};
use crate::target;

pub const COMMAND: Command = Command {
    name: "vgextend",
    about: "add devices to a volume group",
    usage: "[OPTION...] VG DEVICE...",
    examples: &[("vgextend pool /dev/etherd/e2.1", "the disk of a third host")],
    options: &[
        &[
            opt("restoremissing", None, None, "use a device again that was away while the group was changed"),
            opt("partial", Some('P'), None, "add the devices although others are missing, to replace those"),
        ],
        OPTIONS,
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let (name, paths) = match session.options.args.split_first() {
        Some((name, paths)) if !paths.is_empty() => (target::group(session, name)?, paths),
        _ => return Err(no_such_syntax("vgextend")),
    };
    let layout = Layout::parse(session)?;
    let is_restore = session.options.has("restoremissing");
    let _lock = session.lock_global()?;
    let purpose = if is_restore || session.options.has("partial") { Purpose::Repair } else { Purpose::Change };
    let opened = Opened::lock_and_read(session, &name, purpose)?;
    change_opened(session, opened, |opened| {
        let vg = if is_restore { restore(session, opened, paths)? } else { extend(session, opened, paths, &layout)? };
        Ok((Change::Write(vg), ()))
    })?;
    session.say.result(format_args!("Volume group \"{name}\" successfully extended"));
    Ok(OK)
}

fn extend(session: &Session, opened: &mut Opened, paths: &[String], layout: &Layout) -> Result<Vg> {
    let vg = opened.vg();
    check_resizeable(&vg)?;
    for path in paths {
        let device = dev::find(&opened.world.devices, path)?;
        // With `-ff` the device would get a new label, and the group would lose it.
        if opened.member(device).is_some() {
            return Err(already_in(&device.name(), &vg.name));
        }
        check_block_size(session, opened, device)?;
    }
    let chosen = label_all(session, &opened.world, paths, layout)?;
    opened.read_again(session)?;
    Ok(opened.with_missing(add_all(&opened.world, Vg::clone(&vg), &chosen)?))
}

/// Checks that the device has the sector size of the group's other devices. Otherwise a volume that grows onto it would
/// get another sector size, and its file system could not be mounted any more.
fn check_block_size(session: &Session, opened: &Opened, device: &Device) -> Result<()> {
    let size = |device: &Device| blk::queue(&device.sysfs, "logical_block_size");
    let first = opened.group().devices.iter().flatten().find_map(|pv| size(&opened.world.pvs[*pv].device));
    match first.zip(size(device)) {
        Some((ours, new)) if ours != new && !session.conf.flag("devices", "allow_mixed_block_sizes", false) => {
            Err(Stop::failed(format_args!("Devices have inconsistent logical block sizes ({ours} and {new}).")))
        }
        _ => Ok(()),
    }
}

fn restore(session: &Session, opened: &Opened, paths: &[String]) -> Result<Vg> {
    let old = opened.vg();
    let mut vg = Vg::clone(&old);
    for path in paths {
        let index = dev::find(&opened.world.devices, path).ok().and_then(|device| opened.member(device));
        match index.map(|index| &old.pvs[index]) {
            None => session.say.warning(format_args!("PV {path} not found in VG {}", old.name)),
            Some(pv) if pv.flags.has("MISSING") || pv.status.has("MISSING") => vg = mark_missing(vg, pv.id, false),
            Some(_) => session.say.warning(format_args!("PV {path} was not missing in VG {}", old.name)),
        }
    }
    if vg == *old { Err(Stop::failed("No PV has been restored.")) } else { Ok(vg) }
}

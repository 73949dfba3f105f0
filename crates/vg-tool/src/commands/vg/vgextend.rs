//! vgextend: adds devices to a volume group.

use lvm2_edit::{check_resizeable, mark_missing};
use lvm2_format::Vg;

use crate::args::options::opt;
use crate::args::stop::{OK, Result, Stop, no_such_syntax};
use crate::changes::lv::erase;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::pv::label::{add_all, already_in};
use crate::changes::pv::layout::{Layout, OPTIONS};
use crate::changes::pv::replaced::replace_missing;
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::transaction::{Change, change_opened};
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;
use crate::disks::dev;

pub const COMMAND: Command = Command {
    name: "vgextend",
    about: "add devices to a volume group",
    usage: "[OPTION...] VG DEVICE..., or --replacemissing VG DEVICE [UUID]",
    examples: &[
        ("vgextend pool /dev/etherd/e2.1", "the disk of a third host"),
        ("vgextend --replacemissing pool /dev/etherd/e1.1", "a new disk in the place of a dead one"),
    ],
    options: &[
        &[
            opt("restoremissing", None, None, "use a device again that was away while the group was changed"),
            opt("replacemissing", None, None, "give DEVICE the id and the volumes of the missing disk, for a resync"),
            opt("partial", Some('P'), None, "accepted, and without effect"),
        ],
        OPTIONS,
        erase::OPTIONS,
        AUTOBACKUP,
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
    let global = session.lock_global()?;
    let is_replace = session.options.has("replacemissing");
    let has_erase_option = erase::OPTIONS.iter().any(|option| session.options.has(option.long));
    if (is_replace && (is_restore || paths.len() > 2)) || (has_erase_option && !is_replace) {
        return Err(no_such_syntax("vgextend"));
    }
    if is_replace {
        replace_missing(session, &global, &name, &paths[0], paths.get(1), layout)?;
    } else {
        let opened = Opened::lock_and_read(session, &name, Purpose::Repair)?;
        change_opened(session, opened, |opened| {
            let vg =
                if is_restore { restore(session, opened, paths)? } else { extend(session, opened, paths, &layout)? };
            Ok((Change::Write(vg), ()))
        })?;
    }
    session.say.result(format_args!("Volume group \"{name}\" successfully extended"));
    Ok(OK)
}

fn extend(session: &Session, opened: &mut Opened, paths: &[String], layout: &Layout) -> Result<Vg> {
    let vg = opened.vg();
    check_resizeable(&vg)?;
    for path in paths {
        let device = dev::find(&opened.world.devices, path)?;
        // Refuse a member of this group: with `-ff` it would get a new label, and the group would lose it.
        if opened.member(device).is_some() {
            return Err(already_in(&device.name(), &vg.name));
        }
    }
    let vg = add_all(session, &opened.world, Vg::clone(&vg), paths, layout)?;
    opened.read_again(session)?;
    Ok(opened.with_missing(vg))
}

fn restore(session: &Session, opened: &mut Opened, paths: &[String]) -> Result<Vg> {
    let old = opened.vg();
    let mut restored = Vec::new();
    for path in paths {
        let index = dev::find(&opened.world.devices, path).ok().and_then(|device| opened.member(device));
        match index.map(|index| &old.pvs[index]) {
            None => session.say.warning(format_args!("PV {path} not found in VG {}", old.name)),
            // A clustered group sets no MISSING flags, so accept any of its disks. Only a replaced disk needs this.
            Some(pv) if old.is_clustered() || pv.is_marked_missing() => restored.push(pv.id),
            Some(_) => session.say.warning(format_args!("PV {path} was not missing in VG {}", old.name)),
        }
    }
    if restored.is_empty() {
        return Err(Stop::failed("No PV has been restored."));
    }
    let mut vg = Vg::clone(&old);
    for id in restored {
        opened.adopt(id);
        vg = mark_missing(vg, id, false);
    }
    Ok(vg)
}

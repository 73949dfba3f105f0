//! pvresize: sets the size of physical volumes to the size of their devices, or to a smaller size.

use lvm2_edit::{Disk, check_resizeable, resize_pv};
use lvm2_format::Vg;

use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::size;
use crate::args::stop::{Result, Stop, no_such_syntax};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::pv::label::{resized, write_changed};
use crate::changes::pv::owner::Owner;
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::transaction::{Change, change_group, change_opened};
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;
use crate::disks::groups::World;
use crate::disks::scan::Found;

pub const COMMAND: Command = Command {
    name: "pvresize",
    about: "use all of a device that has grown, or give up its end",
    usage: "[--setphysicalvolumesize SIZE] DEVICE...",
    examples: &[("pvresize /dev/etherd/e1.1", "after aoe-revalidate on each host")],
    options: &[&[opt("setphysicalvolumesize", None, Some("SIZE"), "use only this much of the device")], AUTOBACKUP],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if options.args.is_empty() {
        return Err(no_such_syntax("pvresize"));
    }
    let wanted = options.value("setphysicalvolumesize").map(|text| size::parse("setphysicalvolumesize", text));
    let wanted = wanted.transpose()?;

    let _lock = session.lock_global()?;
    let mut done = 0;
    let complete = each(&options.args, |path| {
        resize(session, path, wanted)?;
        session.say.result(format_args!("Physical volume \"{path}\" changed"));
        done += 1;
        Ok(true)
    });
    let failed = options.args.len() - done;
    session
        .say
        .result(format_args!("{done} physical volume(s) resized or updated / {failed} physical volume(s) not resized"));
    Ok(exit_code(complete))
}

fn resize(session: &Session, path: &str, wanted: Option<u64>) -> Result<()> {
    let world = World::scan(&session.conf, &session.filter);
    let found = &world.pvs[target::pv(&world, path)?];
    let group = match Owner::of(&world, &found.device) {
        Owner::Nobody => return write_changed(session, found, &resized(found, length(found, wanted)?)?),
        Owner::Group(group) => group,
        owner => return Err(Stop::failed(owner.claim(path))),
    };
    // The extents must fit even after a crash. So write the label first when growing, and last when shrinking.
    let mut has_shrunk = false;
    change_group(session, &group, |opened| {
        check_resizeable(&opened.vg())?;
        let old = opened.vg();
        let found = member(opened, path)?;
        let label = resized(found, length(found, wanted)?)?;
        let vg = resize_pv(Vg::clone(&old), Disk { device: path, size: found.size, label: &label })?;
        has_shrunk = vg.extent_count() < old.extent_count();
        if !has_shrunk {
            write_changed(session, found, &label)?;
            opened.read_again(session)?;
        }
        Ok((Change::Write(vg), ()))
    })?;
    if !has_shrunk || session.is_test {
        return Ok(());
    }
    change_opened(session, Opened::lock_and_read(session, &group, Purpose::Change)?, |opened| {
        let found = member(opened, path)?;
        write_changed(session, found, &resized(found, length(found, wanted)?)?)?;
        opened.read_again(session)?;
        Ok((Change::Rewrite, ()))
    })
}

fn member<'a>(opened: &'a Opened, path: &str) -> Result<&'a Found> {
    let (_, found) = opened.present(path)?;
    Ok(&opened.world.pvs[found])
}

/// The new size of the physical volume, in bytes.
fn length(found: &Found, wanted: Option<u64>) -> Result<u64> {
    let name = found.device.name();
    let real = size::in_words(found.size / 512);
    match wanted {
        Some(wanted) if wanted > found.size => {
            Err(Stop::failed(format_args!("{name}: has only {real}, less than the requested size.")))
        }
        _ => Ok(wanted.unwrap_or(found.size) / 512 * 512),
    }
}

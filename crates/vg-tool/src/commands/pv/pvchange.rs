//! pvchange: changes whether physical volumes get new extents or metadata, their tags and their ids.

use lvm2_edit::Retag;
use lvm2_format::vg::PV_STATUS;
use lvm2_format::{Label, Vg};

use crate::args::host::Host;
use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::say::error;
use crate::args::stop::{Result, Stop, no_such_syntax};
use crate::args::values::{self, TAG_OPTIONS};
use crate::changes::opened::Opened;
use crate::changes::pv::label::{set_ignored, write_changed};
use crate::changes::pv::owner::{Owner, check_single};
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::transaction::{Change, change_group};
use crate::changes::vg::regroup::renew_disk_id;
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;
use crate::disks::stamps::is_stamp;

pub const COMMAND: Command = Command {
    name: "pvchange",
    about: "keep new volumes or the metadata off physical volumes, or change their tags or ids",
    usage: "-x y|n|--metadataignore y|n|--addtag TAG|--deltag TAG|-u DEVICE...|-a",
    examples: &[
        ("pvchange -x n /dev/etherd/e0.1", "before pvmove empties it"),
        ("pvchange --metadataignore y /dev/etherd/e0.1", "its metadata area is full, and other disks have larger ones"),
    ],
    options: &[
        &[
            opt("all", Some('a'), None, "change all devices that belong to a group"),
            opt("allocatable", Some('x'), Some("y|n"), "n: no volume gets new extents on the device"),
            opt("metadataignore", None, Some("y|n"), "y: the device gets no copy of the group's metadata"),
            opt("uuid", Some('u'), None, "give the device a new id; no volume of its group may be active"),
            opt("force", Some('f'), None, "accepted; nothing is asked"),
        ],
        TAG_OPTIONS,
        AUTOBACKUP,
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let allocatable = options.yes_no("allocatable")?;
    let ignored = options.yes_no("metadataignore")?;
    let retag = values::retag(options)?;
    let needs_group = allocatable.is_some() || !retag.is_empty();
    let has_either_devices_or_all = options.args.is_empty() == options.has("all");
    let has_change = needs_group || ignored.is_some() || options.has("uuid");
    if !has_either_devices_or_all || !has_change {
        return Err(no_such_syntax("pvchange"));
    }
    if let Some(tag) = retag.add.iter().chain(&retag.remove).find(|tag| is_stamp(tag)) {
        return Err(Stop::failed(format_args!(
            "The tag {tag} distinguishes this disk from the one that it replaced, and cannot be changed."
        )));
    }
    let mut paths = options.args.clone();
    let mut done = 0;
    if options.has("all") {
        let world = session.read_disks()?;
        let members = (0..world.pvs.len()).filter(|pv| world.group_of(*pv).is_some());
        paths.extend(members.map(|pv| world.pvs[pv].device.name()));
    }
    // Returns the change of the group, and whether the physical volume counts as changed.
    let change_member = |opened: &mut Opened, path: &str| {
        let Some(mut vg) = edit(opened, path, allocatable, &retag)? else { return Ok((Change::Nothing, false)) };
        if let Some(ignored) = ignored {
            vg = ignore(session, opened, vg, path, ignored)?;
        }
        if options.has("uuid") {
            renew_disk_id(session, opened, vg, path)?;
            return Ok((Change::Nothing, true));
        }
        Ok((Change::Write(vg), true))
    };
    let complete = each(&paths, |path| {
        let is_changed = match target::group_of(session, path) {
            Err(_) if !needs_group => {
                change_free(session, path, ignored)?;
                true
            }
            group => {
                let _global = if options.has("uuid") { Some(session.lock_global()?) } else { None };
                change_group(session, &group?, |opened| change_member(opened, path))?
            }
        };
        if is_changed {
            session.say.result(format_args!("Physical volume \"{path}\" changed"));
            done += 1;
        } else {
            session.say.result(format_args!("Physical volume {path} not changed"));
        }
        Ok(true)
    });
    let count = |count: usize| format!("{count} physical volume{}", if count == 1 { "" } else { "s" });
    session.say.result(format_args!("{} changed / {} not changed", count(done), count(paths.len() - done)));
    Ok(exit_code(complete))
}

/// Changes a physical volume that belongs to no group.
fn change_free(session: &Session, path: &str, ignored: Option<bool>) -> Result<()> {
    let _global = session.lock_global()?;
    let world = session.read_disks()?;
    let found = &world.pvs[target::pv(&world, path)?];
    check_single(&world, &found.device)?;
    let owner = Owner::of(&world, &found.device);
    if owner != Owner::Nobody {
        return Err(Stop::failed(owner.claim(path)));
    }
    if session.options.has("uuid") {
        let label = Label { id: Host::new_id()?, ..found.label.clone() };
        session.filter.check_stays_listed(&found.device, label.id)?;
        write_changed(session, found, &label)?;
    }
    ignored.map_or(Ok(()), |on| set_ignored(session, found, on))
}

/// Applies `--allocatable` and the tags. `None`: the flag already has that value; as in LVM2, nothing changes then.
fn edit(opened: &Opened, path: &str, allocatable: Option<bool>, retag: &Retag) -> Result<Option<Vg>> {
    let (index, _) = opened.present(path)?;
    let mut vg = retag.pv(Vg::clone(&opened.vg()), index);
    if let Some(on) = allocatable {
        if vg.pvs[index].status.has("ALLOCATABLE") == on {
            let un = if on { "" } else { "un" };
            error(format_args!("Physical volume \"{path}\" is already {un}allocatable."));
            return Ok(None);
        }
        vg.pvs[index].status.set(PV_STATUS, "ALLOCATABLE", on);
    }
    Ok(Some(vg))
}

/// Carries out `--metadataignore`: sets or clears the ignore flag in the device's metadata area headers.
fn ignore(session: &Session, opened: &mut Opened, mut vg: Vg, path: &str, on: bool) -> Result<Vg> {
    let (_, own) = opened.present(path)?;
    let others = opened.group().devices.iter().flatten().filter(|at| **at != own).map(|at| &opened.world.pvs[*at]);
    let texts = others.flat_map(|found| &found.areas).filter_map(|area| area.text.as_ref());
    let copies = u32::try_from(texts.filter(|text| text.seqno == vg.seqno).count()).unwrap_or(u32::MAX);
    if on && copies == 0 {
        return Err(Stop::failed(format_args!("Cannot disable all metadata areas in volume group {}.", vg.name)));
    }
    let own_copies = if on { 0 } else { u32::try_from(opened.world.pvs[own].areas.len()).unwrap_or(0) };
    set_ignored(session, &opened.world.pvs[own], on)?;
    opened.read_again(session)?;
    // Change the group's number of metadata copies too. Otherwise the next write would undo this.
    if vg.metadata_copies > 0 {
        vg.metadata_copies = copies.saturating_add(own_copies);
    }
    Ok(vg)
}

//! vgreduce: removes devices from a volume group.

use std::collections::HashSet;

use lvm2_edit::{Lost, Refusal, check_resizeable, remove_pv, remove_volumes, volumes_on};
use lvm2_format::mirrored::{Leg, Mirrored};
use lvm2_format::{Id, Vg};

use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::stop::{OK, Result, Stop, no_more, no_such_syntax};
use crate::changes::lv::removal::deactivate;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::transaction::{Change, change_group, change_opened};
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;
use crate::disks::dev;

pub const COMMAND: Command = Command {
    name: "vgreduce",
    about: "remove devices from a volume group; they stay physical volumes",
    usage: "VG DEVICE...|-a VG|--removemissing [-f] VG",
    examples: &[
        ("vgreduce pool /dev/etherd/e2.1", "a disk that no volume uses"),
        ("vgreduce --removemissing pool", "the disks that are gone for good"),
    ],
    options: &[
        &[
            opt("all", Some('a'), None, "remove every device that no volume uses"),
            opt("removemissing", None, None, "remove the devices that this host does not find"),
            opt("force", Some('f'), None, "with --removemissing: also remove the volumes that use them"),
        ],
        AUTOBACKUP,
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let Some((name, paths)) = options.args.split_first() else { return Err(no_such_syntax("vgreduce")) };
    match (options.has("all"), options.has("removemissing")) {
        (false, false) if !paths.is_empty() => {}
        (true, false) | (false, true) => no_more(paths)?,
        _ => return Err(no_such_syntax("vgreduce")),
    }
    let name = target::group(session, name)?;
    let _lock = session.lock_global()?;
    if options.has("removemissing") { remove_missing(session, &name) } else { remove(session, &name, paths) }
}

/// Removes the devices `paths` in one change, or all devices if `paths` is empty. Skips those that cannot be removed.
fn remove(session: &Session, name: &str, paths: &[String]) -> Result<u8> {
    let (removed, complete) = change_group(session, name, |opened| {
        let old = opened.vg();
        check_resizeable(&old)?;
        let mut named = Vec::new();
        let mut complete = each(paths, |path| {
            let device = dev::named(&opened.world.devices, path)
                .map_err(|_| Stop::failed(format_args!("Cannot use {path}: device not found")))?;
            named.push(opened.member(device).ok_or_else(|| Refusal::NoSuchPv(path.clone()))?);
            Ok(true)
        });
        let mut vg = Vg::clone(&old);
        // Messages name each device as this host sees it. Another host may have written the metadata.
        for (index, pv) in vg.pvs.iter_mut().enumerate() {
            pv.device = opened.group().device_name(&opened.world, index);
        }
        let mut removed = Vec::new();
        complete &= each((0..old.pvs.len()).filter(|index| paths.is_empty() || named.contains(index)), |index| {
            vg = remove_pv(vg.clone(), old.pvs[index].id)?;
            removed.push(opened.group().device_name(&opened.world, index));
            Ok(true)
        });
        Ok((if removed.is_empty() { Change::Nothing } else { Change::Write(vg) }, (removed, complete)))
    })?;
    for device in removed {
        session.say.result(format_args!("Removed \"{device}\" from volume group \"{name}\""));
    }
    Ok(exit_code(complete))
}

fn remove_missing(session: &Session, name: &str) -> Result<u8> {
    let opened = Opened::lock_and_read(session, name, Purpose::Repair)?;
    let removed = change_opened(session, opened, |opened| {
        let old = opened.vg();
        let group = opened.group();
        let (back, gone): (Vec<usize>, Vec<usize>) = group
            .missing()
            .into_iter()
            .partition(|index| group.devices[*index].is_some() && !group.replaced.contains(&old.pvs[*index].id));
        // A disk that was missing and is present again is not removed, and keeps its volumes.
        for index in back {
            let device = group.device_name(&opened.world, index);
            let advice = format!("PV {device} is back. To use it again: vgextend --restoremissing {name} {device}");
            if gone.is_empty() {
                return Err(Stop::failed(advice));
            }
            // Only warn: `vgextend --restoremissing` needs all disks, so the lost disks have to be removed first.
            session.say.warning(advice);
        }
        let missing: Vec<Id> = gone.into_iter().map(|index| old.pvs[index].id).collect();
        if missing.is_empty() {
            return Ok((Change::Nothing, None));
        }
        // The former extents of a rebuilt copy are nobody's volume.
        let is_former = |name: &String| Lost::all(&old).any(|lost| lost.holder.name == *name);
        let (former, mut partial): (Vec<_>, Vec<_>) = volumes_on(&old, &missing).into_iter().partition(is_former);
        let on_missing = partial.clone();
        for name in &mut partial {
            let Some(whole) = old.lv(name).and_then(|part| old.whole(part)) else { continue };
            let mirrored = Mirrored::of(&old, whole);
            let is_there = |leg: &Leg<'_>| leg.parts().all(|part| !on_missing.contains(&part.name));
            if mirrored.as_ref().is_some_and(|mirrored| mirrored.legs.iter().any(is_there)) {
                let name = format!("{}/{}", old.name, whole.name);
                return Err(Stop::failed(format_args!(
                    "Logical volume {name} is not removed, because one of its copies is on disks that work."
                ))
                .then(format_args!("Replace its missing parts first: lvconvert --repair {name}")));
            }
            // If a pool loses its data or metadata, or a mirror all its legs, remove the whole volume.
            if whole.is_pool() || mirrored.is_some() {
                name.clone_from(&whole.name);
            }
        }
        let mut seen = HashSet::new();
        // Keep the first of each name.
        partial.retain(|name| seen.insert(name.clone()));
        if !partial.is_empty() && !session.options.has("force") {
            for lv in &partial {
                session.say.warning(format_args!("Partial LV {lv} needs to be repaired or removed. "));
            }
            return Err(Stop::failed(format_args!("There are still partial LVs in VG {name}."))
                .then("To remove them unconditionally use: vgreduce --removemissing --force."));
        }
        let mut vg = remove_volumes(Vg::clone(&old), &[&partial[..], &former].concat())?;
        for id in missing {
            vg = remove_pv(vg, id)?;
        }
        // Skip a sequence number. A host may have committed the next number only to a missing disk, and then died. If
        // that disk comes back, its metadata must count as older.
        vg.seqno = vg.seqno.saturating_add(1);
        let partial = deactivate(session, opened, &partial)?;
        for lv in &partial {
            session.say.warning(format_args!("Removing partial LV {name}/{lv}."));
        }
        Ok((Change::Write(vg), Some(partial)))
    })?;
    let Some(volumes) = removed else {
        session.say.result(format_args!("Volume group \"{name}\" is already consistent."));
        return Ok(OK);
    };
    for lv in volumes {
        session.say.result(format_args!("Logical volume \"{lv}\" successfully removed."));
    }
    session.say.result(format_args!("Wrote out consistent volume group {name}."));
    Ok(OK)
}

//! vgimportclone: gives copies of a group's disks new ids, and so makes them a group of their own.
//!
//! Each disk changes with one write. Its new id is computed from its old id and that of the new group, so the same
//! command can finish an import that was interrupted.

use lvm2_edit::{GroupProperty, rename_group, set_clustered, set_group};
use lvm2_format::{Id, Label, Vg};
use nines_proto::ctl::Mode;

use super::{Area, text_of, write_to_all_disks};
use crate::args::host::Host;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::check_known;
use crate::changes::pv::label::write_changed;
use crate::changes::session::Session;
use crate::changes::{in_use, moving, target};
use crate::cluster::lock::{Cluster, Kind, still_locked};
use crate::disks::dev::{self, Disk, Filter};
use crate::disks::groups::World;
use crate::disks::scan::Found;
use crate::disks::stamps::is_stamp;

/// Imports the devices `paths`. The new group is called `base` or as the original, with a number if that name is taken.
///
/// # Errors
/// The devices are not a complete copy of one group, or may be in use.
pub fn import_clones(session: &Session, paths: &[String], base: Option<&str>) -> Result<()> {
    let mut global = session.lock_global()?;
    let all = World::scan(&session.conf, &session.filter);
    let names = paths.iter().map(|path| Ok(dev::find(&all.devices, path)?.name())).collect::<Result<_>>()?;
    let filter = Filter::new(&session.conf, names)?;
    let mut locks = Vec::new();
    let mut lock = |name: &str| {
        let name = format!("V_{name}");
        if locks.iter().all(|(held, _)| *held != name) {
            if let Some(cluster) = &mut global.cluster {
                cluster.lock(&name, Mode::Pw, session.command)?;
            }
            locks.push((name.clone(), session.file_lock(&name, Kind::Exclusive)?));
        }
        Ok::<_, Stop>(())
    };
    for group in &World::scan(&session.conf, &filter).groups {
        lock(&group.vg.name)?;
    }

    // The disks are read again, now that their groups are locked.
    let clones = World::scan(&session.conf, &filter);
    for path in paths {
        target::pv(&clones, path)?;
    }
    // If an earlier import was interrupted, some of the disks have the new group already.
    let begun = clones.groups.iter().map(|group| &*group.vg).find(|vg| !waiting(&clones, vg).is_empty());
    let new = match begun {
        Some(vg) => vg.clone(),
        None => renewed(session, &all, &clones, base)?,
    };
    lock(&new.name)?;
    let waiting = waiting(&clones, &new);
    let already_imported = clones.devices_of(&new).iter().flatten().count();
    if waiting.len() + already_imported != new.pvs.len() || clones.pvs.len() != new.pvs.len() {
        return Err(Stop::failed("The devices to import must match the devices in the VG."));
    }
    for (found, label) in &waiting {
        session.filter.check_stays_listed(&found.device, label.id)?;
        check_unused(session, &all, found, global.cluster.as_mut())?;
    }
    if session.is_test {
        return Ok(());
    }
    for (found, _) in &waiting {
        check_distinct(&all, found)?;
    }
    let text = text_of(session, &new)?;
    for (found, label) in &waiting {
        still_locked(global.cluster.as_ref(), &new.name)?;
        switch(session, found, label, &text)?;
    }
    write_to_all_disks(session, new, global.cluster.as_ref())
}

/// The id that the disk `old` gets in the group `group`.
fn derived(old: Id, group: Id) -> Id {
    let digit = |id: Id, at: usize| match id.as_bytes()[at] {
        byte @ b'a'.. => byte - b'a' + 10,
        byte @ b'A'.. => byte - b'A' + 36,
        byte => byte.saturating_sub(b'0'),
    };
    Id::from_random(std::array::from_fn(|at| digit(old, at) + digit(group, at)))
}

/// The disks that do not have their id in `new` yet, with their new labels. Disks with metadata areas come first.
fn waiting<'a>(clones: &'a World, new: &Vg) -> Vec<(&'a Found, Label)> {
    let labels =
        clones.pvs.iter().map(|found| (found, Label { id: derived(found.label.id, new.id), ..found.label.clone() }));
    let mut waiting: Vec<_> = labels.filter(|(_, label)| new.pvs.iter().any(|pv| pv.id == label.id)).collect();
    waiting.sort_by_key(|(found, _)| !Area::all([*found]).iter().any(Area::is_beside_label));
    waiting
}

/// The group on the clones, with its new name and ids.
fn renewed(session: &Session, all: &World, clones: &World, base: Option<&str>) -> Result<Vg> {
    let group = match clones.groups.as_slice() {
        [] => return Err(Stop::failed("No VG found on devices.")),
        [group] => group,
        _ => return Err(Stop::failed("Devices must be from the same VG.")),
    };
    let old = &group.vg;
    check_known(old, "import")?;
    moving::check_none(old)?;
    if let Some(cause) = &group.unsafe_to_change {
        return Err(Stop::failed(cause));
    }
    if old.is_exported() && !session.options.has("import") {
        return Err(Stop::failed(format_args!("VG {} is exported, use the --import option.", old.name)));
    }
    if !group.missing().is_empty() {
        return Err(Stop::failed("VG is missing a device.").then("All PVs in the VG must be imported together."));
    }
    // Without a second device these are the only disks of the group, and they may belong to another host.
    if clones.pvs.iter().any(|found| duplicates_of(all, found).next().is_none()) {
        session.check_access(old)?;
        if old.is_clustered() && crate::cluster::lock::configured() {
            return Err(Stop::failed(format_args!(
                "No second copy of the clustered VG {} is in sight, so this may be the original and not a clone.",
                old.name
            ))
            .then("The cluster would forget which copies are in sync. Use vgrename, vgchange -u and pvchange -u."));
        }
    }
    let base = base.unwrap_or(&old.name);
    let mut names = std::iter::once(base.to_owned()).chain((1..).map(|number| format!("{base}{number}")));
    let name = names.find(|name| *name != old.name && all.groups.iter().all(|group| group.vg.name != *name));
    let mut vg = rename_group(Vg::clone(old), &target::new_group(session, &name.unwrap_or_default())?)?;
    vg.id = Host::new_id()?;
    for pv in &mut vg.pvs {
        pv.id = derived(pv.id, vg.id);
        pv.device_id_type = None;
        pv.device_id = None;
        pv.tags.retain(|tag| !is_stamp(tag));
    }
    session.check_access(&Vg { system_id: None, ..vg.clone() })?;
    let vg = set_clustered(vg, old.is_clustered() && crate::cluster::lock::configured(), session.conf.system_id());
    Ok(set_group(vg, GroupProperty::Exported, false))
}

/// The other devices with the same id.
fn duplicates_of<'a>(all: &'a World, own: &'a Found) -> impl Iterator<Item = &'a Found> {
    let numbers = |found: &Found| (found.device.major, found.device.minor);
    all.pvs
        .iter()
        .chain(&all.duplicates)
        .filter(move |other| other.label.id == own.label.id && numbers(other) != numbers(own))
}

/// Checks that no host uses the disk, which may be the original by mistake.
fn check_unused(session: &Session, all: &World, found: &Found, cluster: Option<&mut Cluster>) -> Result<()> {
    let name = found.device.name();
    if found.device.has_holders() {
        return Err(Stop::failed(format_args!("Device {name} has active LVs, deactivate first.")));
    }
    let original = all.groups.iter().map(|group| &group.vg).find(|vg| vg.pvs.iter().any(|pv| pv.id == found.label.id));
    match original
        .filter(|vg| vg.is_clustered() && !duplicates_of(all, found).any(|duplicate| duplicate.device.has_holders()))
    {
        Some(vg) if cluster.is_none() && found.device.remote_address().is_some() => Err(Stop::failed(format_args!(
            "{name} may be in use in the cluster of VG {}. Run this command on one of its hosts.",
            vg.name
        ))),
        Some(vg) => in_use::check_inactive(session, cluster, vg, &vg.lvs.iter().collect::<Vec<_>>()).map_err(|stop| {
            stop.then(format_args!("Nothing shows that {name} is the copy, and not the disk that is in use."))
        }),
        None => Ok(()),
    }
}

/// Checks that the disk is not one of its duplicates under another name: a random text in its free ring must not appear
/// there.
fn check_distinct(all: &World, found: &Found) -> Result<()> {
    let Some(area) = Area::all([found]).into_iter().next() else { return Ok(()) };
    let mark = Host::new_id()?;
    let slot = area.prepare(mark.as_bytes())?;
    let at = area.header.start + slot.offset;
    for duplicate in duplicates_of(all, found) {
        let name = found.device.name();
        let other = duplicate.device.name();
        if Disk::open_to_read(&duplicate.device.path).and_then(|disk| disk.read(at, 32)).at(&other)? == mark.as_bytes()
        {
            return Err(Stop::failed(format_args!("{name} is not a copy: it is the same disk as {other}.")));
        }
    }
    Ok(())
}

/// Gives one disk its new label and the new group.
fn switch(session: &Session, found: &Found, label: &Label, text: &[u8]) -> Result<()> {
    let mut areas = Area::all([found]);
    let first = areas.iter().position(Area::is_beside_label).map(|at| areas.remove(at));
    // The original's text must not be left beside the new label. But it must not be lost before the switch either.
    let has_copy = first.is_some_and(|area| area.header.committed().is_some());
    let mut clear = || areas.iter_mut().try_for_each(Area::clear);
    if has_copy {
        clear()?;
    }
    match first {
        Some(mut area) => area.commit(area.prepare(text)?, Some(label))?,
        None => write_changed(session, found, label)?,
    }
    if has_copy { Ok(()) } else { clear() }
}

//! `lvconvert --mirrors` and `--splitmirrors`: changes how many legs a volume has, while it is in use.

use std::process::Command;

use lvm2_edit::{Places, Refusal, add_legs, disks, remove_volumes, rename_volume, renumber_legs, take_legs};
use lvm2_format::mirrored::Mirrored;
use lvm2_format::name::{MAX_NAME, dm_name};
use lvm2_format::{Id, Lv, Vg};
use replica::gate::BEHIND;
use replica::host_raid::Health;

use super::last_leg::keep_last_leg;
use super::{clustered, confirm, hosts, warn_of_last_host, warn_of_one_host};
use crate::args::host::Host;
use crate::args::options::bad_value;
use crate::args::stop::{Context, Result, Stop};
use crate::args::values::LvMode;
use crate::changes::lv::create::{MAX_LEGS, new_volume};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_group, change_opened};
use crate::changes::{forecast, forward, guest_md, ranges, target};
use crate::cluster::legs::Record;
use crate::devices::{dm_uuid, numbers, top};
use crate::disks::missing;

/// Carries out `--mirrors`. `text` is the number of legs in addition to the first, or with a sign, the number to add or
/// remove. `devices` are the disks for the new legs, or the disks of the legs to remove.
///
/// # Errors
/// The volume is of another kind, there is no room, or a leg that would stay is stale.
pub fn set_legs(session: &Session, (group, volume): (&str, &str), text: &str, devices: &[String]) -> Result<()> {
    let opened = Opened::lock_and_read(session, group, if text == "0" { Purpose::Repair } else { Purpose::Change })?;
    let vg = opened.vg();
    let name = format!("{group}/{volume}");
    if text == "0"
        && !vg.is_clustered()
        && let Some(lv) = vg.lv(volume)
        && count(&vg, lv) > 1
    {
        return keep_last_leg(session, opened, lv);
    }
    let lv = clustered(&vg, volume)?;
    let now = count(&vg, lv);
    let base = if text.starts_with(['+', '-']) { now } else { 1 };
    let wanted = text.parse::<isize>().ok().and_then(|number| base.checked_add_signed(number));
    let wanted = wanted.filter(|legs| (1..=MAX_LEGS).contains(legs)).ok_or_else(|| bad_value("mirrors", text))?;
    if wanted == now {
        session.say.warning(format_args!("{name} already has image count of {now}."));
        return Ok(());
    }
    let question = match (now, wanted) {
        (1, _) => format!("convert linear LV {name} to raid1 with {wanted} images enhancing resilience"),
        (_, 1) => format!("convert raid1 LV {name} to type linear losing all resilience"),
        _ if wanted > now => format!("convert raid1 LV {name} to {wanted} images enhancing resilience"),
        _ => format!("convert raid1 LV {name} to {wanted} images reducing resilience"),
    };
    confirm(session, &name, &question)?;
    let Some(opened) = forward::unless_here(session, opened, lv, devices)? else { return Ok(()) };
    if wanted > now {
        add(session, opened, lv, wanted - now, devices)?;
    } else {
        take(session, opened, lv, LegsToRemove { count: now - wanted, devices, name: None })?;
    }
    session.say.result(format_args!("Logical volume {name} successfully converted."));
    Ok(())
}

/// Carries out `--splitmirrors 1`: a leg, on `devices` if there are any, becomes the linear volume `new`.
///
/// # Errors
/// The volume is of another kind, a leg is stale, or the name is taken.
pub fn split(session: &Session, (group, volume): (&str, &str), new: &str, devices: &[String]) -> Result<()> {
    target::check_new_volume("lvconvert", group, new)?;
    let opened = Opened::lock_and_read(session, group, Purpose::Change)?;
    let vg = opened.vg();
    let name = format!("{group}/{volume}");
    let lv = clustered(&vg, volume)?;
    if count(&vg, lv) == 2 {
        confirm(session, &name, &format!("split raid1 LV {name} losing all resilience"))?;
    }
    let Some(opened) = forward::unless_here(session, opened, lv, devices)? else { return Ok(()) };
    take(session, opened, lv, LegsToRemove { count: 1, devices, name: Some(new) })?;
    session.say.result(format_args!("Logical volume {group}/{new} split from {name}."));
    Ok(())
}

fn count(vg: &Vg, lv: &Lv) -> usize {
    Mirrored::of(vg, lv).map_or(1, |mirrored| mirrored.legs.len())
}

/// Takes the volume's exclusive lock. If the volume is active here, only checks that the lock is not shared.
fn lock(session: &Session, opened: &mut Opened, lv: &Lv) -> Result<()> {
    let vg = opened.vg();
    if let Some(cluster) = &mut opened.cluster {
        cluster.check_unsaved(&vg, &[lv])?;
        if session.has_devices(&vg, lv)? {
            return cluster.check_exclusive(&vg, lv);
        }
    }
    opened.lock_alone(lv)
}

fn add(session: &Session, opened: Opened, lv: &Lv, count: usize, devices: &[String]) -> Result<()> {
    let is_active = change_opened(session, opened, |opened| {
        let old = opened.vg();
        guest_md::check_none(opened, lv)?;
        missing::check_volume(opened.group(), &old, lv)?;
        lock(session, opened, lv)?;
        // Check that all legs are in sync, because the kernel does not accept a new leg during a resync.
        if Mirrored::of(&old, lv).is_some() {
            choose(session, opened, lv, LegsToRemove { count: 0, devices: &[], name: None })?;
        }
        let within = ranges::named(opened, devices)?;
        let hosts = hosts(opened);
        let ids = std::iter::from_fn(|| Host::new_id().ok());
        let places = Places { within: &within, hosts: &hosts };
        let vg = add_legs(&old, &new_volume(session, &lv.name, 0)?, count, places, ids)?;
        if dm_name(&vg.name, &format!("{}_rimage_0", lv.name)).len() + BEHIND.len() > MAX_NAME {
            return Err(Refusal::NamesTooLong { vg: vg.name, lv: lv.name.clone() }.into());
        }
        warn_of_one_host(session, &vg, &lv.name, &hosts);
        let is_active = session.has_devices(&old, lv)?;
        if is_active && !session.is_test {
            // Load the modules now. Otherwise the kernel would load them on demand, while the volume is suspended.
            let _ = Command::new("modprobe").args(["-aq", "dm-raid", "raid1", "dm-delay", "loop"]).output();
        }
        Ok((Change::Write(vg), is_active))
    })?;
    if !is_active {
        session.say.warning("The new legs are resynced while the volume is active.");
    }
    Ok(())
}

/// The legs to remove from a volume.
#[derive(Clone, Copy)]
struct LegsToRemove<'a> {
    count: usize,
    /// The legs must be on these devices. Empty: on any device.
    devices: &'a [String],
    /// For `--splitmirrors`: the name of the volume that the removed leg becomes.
    name: Option<&'a str>,
}

/// Removes the legs in one metadata change, and frees their extents in a second change, when no device maps them.
fn take(session: &Session, opened: Opened, lv: &Lv, leaving: LegsToRemove<'_>) -> Result<()> {
    let group = opened.vg().name.clone();
    let parts = change_opened(session, opened, |opened| {
        let old = opened.vg();
        lock(session, opened, lv)?;
        let chosen = choose(session, opened, lv, leaving)?;
        let (mut vg, mut parts) = take_legs(&old, &lv.name, &chosen)?;
        let legs = Mirrored::of(&old, lv).into_iter().flat_map(|mirrored| mirrored.legs).map(|leg| leg.image);
        let (taken, left): (Vec<_>, Vec<_>) = legs.partition(|leg| chosen.contains(&leg.id));
        let has_warned = forecast::before_losing(session, &old, taken);
        if !has_warned {
            warn_of_last_host(session, opened, &old, &lv.name, &left);
        }
        if let Some(name) = leaving.name {
            vg = rename_volume(vg, &parts[0], name)?;
            name.clone_into(&mut parts[0]);
        }
        // Lock the removed parts against other hosts: if this command is killed, the kernel may keep writing to them.
        if !session.is_test
            && let Some(cluster) = &mut opened.cluster
        {
            for part in parts.iter().filter_map(|part| vg.lv(part)) {
                cluster.lock_lv(&vg, part, LvMode::Exclusive)?;
            }
        }
        Ok((Change::Write(vg), parts))
    })?;
    if session.is_test {
        return Ok(());
    }
    // The first part of a leg that is split off is the new volume.
    let freed = if leaving.name.is_some() { &parts[1..] } else { &parts[..] };
    let removed = change_group(session, &group, |opened| {
        let old = opened.vg();
        let lv = clustered(&old, &lv.name)?;
        for part in parts.iter().filter_map(|part| old.lv(part)) {
            opened.deactivate_for_good(session, part)?;
        }
        let vg = renumber_legs(remove_volumes(Vg::clone(&old), freed)?, &lv.name)?;
        if let Some(mirrored) = vg.lv(&lv.name).and_then(|lv| Mirrored::of(&vg, lv)) {
            Record::update(&vg, lv, &mirrored, Record::put)?;
        }
        Ok((Change::Write(vg), ()))
    });
    removed.map_err(|stop| stop.then(format_args!("To free its former legs: vg-tool lvremove {group}/{}", freed[0])))
}

/// The ids of the legs to remove: stale legs first, then the last legs. Only an in-sync leg may be split off.
fn choose(session: &Session, opened: &Opened, lv: &Lv, leaving: LegsToRemove<'_>) -> Result<Vec<Id>> {
    let vg = opened.vg();
    let name = format!("{}/{}", vg.name, lv.name);
    let mirrored = Mirrored::of(&vg, lv).ok_or_else(|| Stop::failed(format_args!("{name} is not mirrored.")))?;
    let mapper = session.need_mapper()?;
    // The volume must be active: after a crash, its legs differ until the kernel has resynced them.
    let top = top(mapper, &vg, lv)?.filter(|top| !top.is_parked).ok_or_else(|| {
        Stop::failed(format_args!("{name} must be active to perform this operation."))
            .then(format_args!("Start its domain, or run this first: vg-tool lvchange -aey {name}"))
    })?;
    let record = Record::read(&vg, lv, &mirrored)?;
    let named = leaving.devices.iter().map(|text| ranges::disk(opened, ranges::split(text).0));
    let named = named.collect::<Result<Vec<_>>>()?;
    let mut legs = Vec::new();
    let mut stale = Vec::new();
    for (leg, known) in mirrored.legs.iter().zip(&record.mirror().legs).rev() {
        let device = mapper.status(&dm_uuid(&vg, leg.image)).at(&name)?;
        let is_whole = device.is_some_and(|it| top.parts.get(&numbers(&it)) == Some(&Health::Whole));
        if !is_whole || !known.copy.is_in_sync() {
            stale.push(leg.image);
        }
        if named.is_empty() || disks(&vg, leg.image).iter().any(|pv| named.contains(pv)) {
            legs.push(leg.image.id);
        }
    }
    legs.sort_by_key(|id| stale.iter().all(|leg| leg.id != *id));
    if legs.len() < leaving.count {
        return Err(Stop::failed(format_args!(
            "Cannot remove that many legs of {name}: the named devices have only {} of them.",
            legs.len()
        )));
    }
    legs.truncate(leaving.count);
    match stale.iter().find(|leg| leaving.name.is_some() || !legs.contains(&leg.id)) {
        None => Ok(legs),
        Some(leg) => Err(Stop::failed(format_args!("Cannot convert {name} while {} is not in sync.", leg.name))
            .then("See: vg-tool lvs -a -o +copy_state")),
    }
}

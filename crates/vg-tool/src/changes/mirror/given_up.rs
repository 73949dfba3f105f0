//! Saves the writes that `--accept-stale` has given up, if the leg that has them returns.
//!
//! `--accept-stale` starts a volume from an older leg while the newest leg is absent. If that leg returns after all,
//! the admin may want its writes. So the leg stays out of the mirror until its extents have become a separate volume,
//! and it has got other extents for its resync. If there is no room for both, the resync overwrites the writes. The
//! volume then gets a tag first, so that cluster-stat reports the loss.

use lvm2_edit::{Places, given_up_name, keep_former_leg, keep_leg, note_overwritten};
use lvm2_format::mirrored::{Leg, Mirrored};
use lvm2_format::{Id, Lv, Vg};

use super::{home_of, hosts};
use crate::args::stop::{Context, Result, Stop};
use crate::changes::lv::create::new_volume;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::ranges;
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_group, check_change, separation};
use crate::cluster::legs::{self, Record};
use crate::devices::{clear_on_disk, dm_uuid, top};

/// What becomes of the newer writes on a leg that has returned.
enum Outcome {
    /// They are in the volume of this name.
    Kept(String),
    /// The leg with this id has no other place for its resync.
    Overwritten { image: Id, why: Stop },
}

/// Saves the given-up writes of each returned leg of these volumes, if its volume is active here. Returns the group,
/// locked as before.
///
/// # Errors
/// The group cannot be locked again.
pub fn keep_returned(session: &Session, opened: Opened, volumes: &[Id]) -> Result<Opened> {
    let vg = opened.vg();
    // A guest may be waiting for the refresh, so nothing here must fail it.
    let is_due = |id: &&Id| returned(session, &opened, &vg, **id).is_ok_and(|leg| leg.is_some());
    let due: Vec<_> = volumes.iter().filter(is_due).collect();
    if due.is_empty() || session.is_test {
        return Ok(opened);
    }
    drop(opened);
    for id in due {
        if let Err(stop) = settle(session, &vg.name, *id) {
            session.say.warning(format_args!("Cannot keep writes that were given up: {}", stop.message));
        }
    }
    Opened::lock_and_read(session, &vg.name, Purpose::Activate)
}

/// The volume, and its first leg that has given-up writes and is back. `None` also if no leg in sync is present, or if
/// the volume is not active here.
fn returned<'a>(session: &Session, opened: &Opened, vg: &'a Vg, volume: Id) -> Result<Option<(&'a Lv, Leg<'a>)>> {
    if !vg.is_clustered() {
        return Ok(None);
    }
    let Some(lv) = vg.lvs.with_id(volume) else { return Ok(None) };
    let Some(mirrored) = Mirrored::of(vg, lv) else { return Ok(None) };
    if top(session.need_mapper()?, vg, lv)?.is_none_or(|top| top.is_parked) {
        return Ok(None);
    }
    let failed = opened.group().failed();
    let works = |leg: &Leg<'_>| !leg.parts().flat_map(|part| lvm2_edit::disks(vg, part)).any(|pv| failed.contains(&pv));
    let record = Record::read(vg, lv, &mirrored)?;
    let mut present = mirrored.legs.iter().zip(&record.mirror().legs).filter(|(leg, _)| works(leg));
    if !present.clone().any(|(_, known)| known.copy.is_in_sync()) {
        return Ok(None);
    }
    let Some((leg, _)) = present.find(|(_, known)| known.has_given_up_writes()) else { return Ok(None) };
    // A host of 0.6.0 may have mapped the leg already. Its devices would not follow to other extents.
    let is_mapped = session.need_mapper()?.status(&dm_uuid(vg, leg.image)).at(&leg.image.name)?.is_some();
    Ok(if is_mapped { None } else { Some((lv, *leg)) })
}

/// Keeps the writes of a returned leg of the volume, or notes their loss. Either way the leg can be resynced afterwards.
fn settle(session: &Session, group: &str, volume: Id) -> Result<()> {
    let (vg, outcome) = change_group(session, group, |opened| {
        let (change, outcome) = keep(session, opened, volume)?;
        Ok((change, (opened.vg(), outcome)))
    })?;
    let Some(lv) = vg.lvs.with_id(volume) else { return Ok(()) };
    let Some(outcome) = outcome else { return Ok(()) };
    let what = format!("The newer writes that {group}/{} gave up", lv.name);
    match outcome {
        Outcome::Kept(name) => session.say.warning(format_args!("{what} are kept in {group}/{name}.")),
        Outcome::Overwritten { image, why } => {
            // The tag is written by now. In the other order a kill would leave no sign of the loss.
            release(session, group, image)?;
            session.say.warning(format_args!("{what} are overwritten: {}", why.message));
        }
    }
    Ok(())
}

fn keep(session: &Session, opened: &mut Opened, volume: Id) -> Result<(Change, Option<Outcome>)> {
    let old = opened.vg();
    let Some((lv, leg)) = returned(session, opened, &old, volume)? else { return Ok((Change::Nothing, None)) };
    let Some(mirrored) = Mirrored::of(&old, lv) else { return Ok((Change::Nothing, None)) };
    let new = new_volume(session, &given_up_name(&old, &lv.name), 0)?;
    let kept = new.name.clone();
    let within = ranges::named(opened, &[])?;
    let hosts = hosts(opened);
    let plan = || -> Result<Vg> {
        let vg = keep_leg(&old, &lv.name, leg.image.id, new, Places { within: &within, hosts: &hosts })?;
        separation::check(session, &old, &vg)?;
        Ok(vg)
    };
    let vg = match plan() {
        Ok(vg) => vg,
        Err(why) => {
            // The second copy of today's data matters more.
            let noted = note_overwritten(Vg::clone(&old), &lv.name)?;
            return Ok((Change::Write(noted), Some(Outcome::Overwritten { image: leg.image.id, why })));
        }
    };
    check_change(session, opened, &vg)?;
    opened.archive(session)?;
    let mut homes = Vec::new();
    for part in leg.parts().filter_map(|part| vg.lvs.with_id(part.id)) {
        clear_on_disk(&opened.world, &vg, part)?;
        homes.push((vg.id_of(part), home_of(opened, &hosts, &vg, part)));
    }
    // The record comes first. In the other order a kill would leave empty extents recorded as a complete leg.
    legs::replace(&old, lv, &mirrored, &homes)?;
    Ok((Change::Write(vg), Some(Outcome::Kept(kept))))
}

/// Lets the resync overwrite the leg `image`.
fn release(session: &Session, group: &str, image: Id) -> Result<()> {
    let opened = Opened::lock_and_read(session, group, Purpose::Activate)?;
    let vg = opened.vg();
    let Some(image) = vg.lvs.with_id(image) else { return Ok(()) };
    let lv = vg.root(image);
    let Some(mirrored) = Mirrored::of(&vg, lv) else { return Ok(()) };
    Record::update(&vg, lv, &mirrored, |record| {
        record.change(|leg| {
            if leg.copy.id == vg.id_of(image) && leg.given_up.is_some() {
                leg.given_up = None;
                leg.copy.why = format!("{}; there was no room to keep its newer writes", leg.copy.why).into();
            }
        })
    })
}

/// A rebuild has given the parts `moved` other extents in `vg`. Keeps the former extents of those legs among them that
/// have given-up writes.
///
/// # Errors
/// The cluster has no majority.
pub fn keep_former_legs(mut vg: Vg, old: &Vg, (lv, mirrored): (&Lv, &Mirrored<'_>), moved: &[String]) -> Result<Vg> {
    let record = Record::read(old, lv, mirrored)?;
    for (leg, known) in mirrored.legs.iter().zip(&record.mirror().legs) {
        if known.has_given_up_writes() && moved.contains(&leg.image.name) {
            let name = given_up_name(&vg, &lv.name);
            vg = keep_former_leg(vg, &leg.image.name, name)?;
        }
    }
    Ok(vg)
}

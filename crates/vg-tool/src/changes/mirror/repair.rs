//! `lvconvert --repair`: gives new extents to a copy whose disk is lost for good. The copy is a leg of a mirrored volume,
//! or a half of a guest's mirror.

use std::time::{Duration, Instant};

use lvm2_edit::{Places, repair_mirror};
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};

use super::{clustered, given_up, home_of, hosts, lost, warn_of_one_host};
use crate::args::stop::{Context, Result, Stop};
use crate::args::values;
use crate::changes::lv::erase::halves;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_opened, check_change};
use crate::changes::{forward, guest_md, ranges};
use crate::cluster::legs;
use crate::devices::{clear_on_disk, dm_uuid};

/// How long the command itself erases a new half. The domain's other commands wait meanwhile, if xen-domctl has run it.
const ERASE_TIME_LIMIT: Duration = Duration::from_secs(15);

/// Moves the parts on missing disks to `devices`, or to any disk of the group. Without a copy to resync
/// them from, calls an earlier rebuild off instead, see [`lost::call_off`].
///
/// # Errors
/// The volume is neither mirrored nor a half of a guest's mirror, no in-sync copy is left, or there is no free space.
pub fn repair(session: &Session, group: &str, volume: &str, devices: &[String]) -> Result<()> {
    let opened = Opened::lock_and_read(session, group, Purpose::Repair)?;
    let old = opened.vg();
    let name = format!("{group}/{volume}");
    let lv = clustered(&old, volume)?;
    let Some(mut opened) = lost::call_off(session, opened, lv)? else { return Ok(()) };
    let mirrored = Mirrored::of(&old, lv);
    if mirrored.is_some() {
        let Some(here) = forward::unless_here(session, opened, lv, devices)? else { return Ok(()) };
        opened = here;
    }
    let is_repaired = change_opened(session, opened, |opened| {
        let within = ranges::named(opened, devices)?;
        let hosts = hosts(opened);
        let places = Places { within: &within, hosts: &hosts };
        let new = match &mirrored {
            Some(mirrored) => legs(session, opened, (lv, mirrored), places)?,
            None => guest_md::repair(session, opened, lv, places)?,
        };
        let is_repaired = new.is_some();
        Ok((new.map_or(Change::Nothing, Change::Write), is_repaired))
    })?;
    if is_repaired {
        session.say.result(format_args!("Faulty devices in {name} successfully replaced."));
    } else {
        session.say.result(format_args!("{name} does not contain devices specified to replace."));
    }
    if is_repaired && mirrored.is_none() && !session.is_test {
        // The repair is written, so the command has succeeded in any case.
        match halves::erase(session, group, lv.id, Some(Instant::now() + ERASE_TIME_LIMIT)) {
            Ok(true) => {}
            Ok(false) => session.say.result(format_args!("vg-keeper erases {name} before its guest gets it.")),
            Err(stop) => session.say.warning(format_args!("vg-keeper tries again to erase {name}: {}", stop.message)),
        }
    }
    Ok(())
}

/// Returns the metadata in which the mirror's parts on failed disks have new extents. `None`: no part is missing.
fn legs(
    session: &Session,
    opened: &mut Opened,
    (lv, mirrored): (&Lv, &Mirrored<'_>),
    places: Places<'_>,
) -> Result<Option<Vg>> {
    let old = opened.vg();
    let alloc = values::alloc(&session.options, &session.conf)?;
    let name = format!("{}/{}", old.name, lv.name);
    let mut gone = lost::copies(opened, &old, lv)?;
    // A disk that can only be read keeps its leg as long as no other one has the data.
    let has_source = gone.iter().any(|leg| leg.copy.is_in_sync() && leg.is_writable(opened));
    let missing = if has_source { opened.group().failed() } else { opened.group().missing() };
    gone.retain(|leg| if has_source { !leg.is_writable(opened) } else { !leg.is_in_reach(opened) });
    let (vg, moved) =
        lost::repair_keeping(session, &old, &gone, |vg| repair_mirror(vg, &lv.name, &missing, places, &alloc))?;
    if moved.is_empty() {
        return Ok(None);
    }
    let vg = given_up::keep_former_legs(vg, &old, (lv, mirrored), &moved)?;
    opened.lock_alone(lv)?;
    warn_of_one_host(session, &vg, &lv.name, places.hosts);
    if session.is_test {
        return Ok(Some(vg));
    }
    check_change(session, opened, &vg)?;
    let mut homes = Vec::new();
    for part in moved.iter().filter_map(|part| vg.lv(part)) {
        if session.need_mapper()?.status(&dm_uuid(&vg, part)).at(&name)?.is_some() {
            return Err(Stop::failed(format_args!("{name} still uses {}, until vg-keeper drops that leg.", part.name)));
        }
        clear_on_disk(&opened.world, &vg, part)?;
        homes.push((vg.id_of(part), home_of(opened, places.hosts, &vg, part)));
    }
    legs::replace(&old, lv, mirrored, &homes)?;
    Ok(Some(vg))
}

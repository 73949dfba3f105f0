//! `lvchange --zero-unreadable`: writes the recorded bad sectors of a volume again, so that a resync or a move can end. This
//! is the only command that writes older bytes or zeros in place of data.

use lvm2_edit::disks;
use lvm2_format::Lv;
use lvm2_format::mirrored::Mirrored;
use md_format::Medium;
use md_format::superblock::Patch;
use nines_proto::records::unreadable::{PAGE, Searched, Unreadable};
use replica::sectors::works_beside;

use super::Others;
use super::older::{Older, log};
use crate::args::say::ask;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::{forward, guest_md};
use crate::cluster::legs::Record;
use crate::cluster::lock::Cluster;
use crate::disks::missing;

/// # Errors
/// The group is not clustered, the answer was no, or a disk cannot be written.
pub fn zero_unreadable(session: &Session, group: &str, volume: &str) -> Result<()> {
    session.refuse_test()?;
    let name = format!("{group}/{volume}");
    let mut opened = open(session, group)?;
    let mut pages = 0;
    let mut stale_legs = Vec::new();
    let mut unwritable = None;
    for (part, record) in recorded(&mut opened, volume)? {
        let vg = opened.vg();
        let older = older(session, &mut opened, &part)?;
        if disks(&vg, &part).iter().any(|pv| opened.group().unwritable.contains(&vg.pvs[*pv].id)) {
            older.check_in_reach()?;
            unwritable = Some(part);
        }
        pages += record.pages.len();
        stale_legs.extend(older.names().map(str::to_owned));
    }
    // Do not hold the group's lock while a person thinks.
    drop(opened);
    if pages == 0 {
        session.say.result(format_args!("No bad sector of {name} is recorded."));
        return Ok(());
    }
    let kib = pages as u64 * PAGE / 1024;
    let consequence = if stale_legs.is_empty() {
        "become zeros for good.".to_owned()
    } else {
        let stale_legs = stale_legs.join(", or ");
        format!(
            "get the bytes of {stale_legs}, which may lack later writes. What cannot be read there becomes zeros, as all does with --force."
        )
    };
    let which = if unwritable.is_some() { "All bad sectors".to_owned() } else { format!("Up to {kib} KiB") };
    if !session.options.has("yes") && !ask(format_args!("{which} of {name} {consequence} Go on?")) {
        return Err(Stop::failed(format_args!("Logical volume {name} not changed.")));
    }

    if let Some(part) = unwritable {
        let opened = open(session, group)?;
        note_bypass(session, &opened, &part)?;
        Unreadable::give_up(&mut Cluster::join()?.client, &opened.vg().id_of(&part)).at(&name)?;
        session.say.result(format_args!("{name}: its disk cannot be written, so that happens as it is copied."));
        return Ok(());
    }
    for count in 0..pages {
        // A bad sector can take seconds to read, so other commands get the group's lock after each page.
        let mut opened = open(session, group)?;
        let Some((part, record)) = recorded(&mut opened, volume)?.into_iter().next() else { break };
        let vg = opened.vg();
        let Some(mut opened) = forward::unless_here(session, opened, lvm2_edit::find(&vg, volume)?, &[])? else {
            break;
        };
        let Some(page) = record.pages.first().copied() else { break };
        write_again(session, &mut opened, &part, page)?;
        let searched = Searched { ranges: std::iter::once(page..page + PAGE).collect(), pages: [].into() };
        let id = opened.vg().id_of(&part);
        if let Some(cluster) = &mut opened.cluster {
            Unreadable::note(&mut cluster.client, (&id, &record.volume), &searched).at(&name)?;
        }
        if count + 1 == pages {
            guest_md::resync_again(&mut opened, &part)?;
        }
    }
    Ok(())
}

fn open(session: &Session, group: &str) -> Result<Opened> {
    Opened::lock_and_read(session, group, Purpose::Change)
}

fn older(session: &Session, opened: &mut Opened, part: &Lv) -> Result<Older> {
    if session.options.has("force") { Ok(Older::none(&opened.vg(), part)) } else { Older::of(opened, part) }
}

/// The volume and its parts, as far as they have recorded bad sectors.
fn recorded(opened: &mut Opened, volume: &str) -> Result<Vec<(Lv, Unreadable)>> {
    let vg = opened.vg();
    let lv = lvm2_edit::find(&vg, volume)?;
    let local =
        || Stop::failed(format_args!("Bad sectors are recorded only in clustered groups, and {} is local.", vg.name));
    let cluster = opened.cluster.as_mut().ok_or_else(local)?;
    let mut found = Vec::new();
    for part in [lv].into_iter().chain(vg.parts(lv)) {
        let (record, _) = Unreadable::get(&mut cluster.client, &vg.id_of(part)).at(&vg.name)?;
        if !record.pages.is_empty() {
            found.push((part.clone(), record));
        }
    }
    Ok(found)
}

/// Keeps the other legs from counting as equal to `part`, whose bad sectors are about to get other bytes.
fn note_bypass(session: &Session, opened: &Opened, part: &Lv) -> Result<()> {
    let vg = opened.vg();
    let Some((lv, mirrored)) = vg.whole(part).and_then(|lv| Some((lv, Mirrored::of(&vg, lv)?))) else { return Ok(()) };
    let images = || mirrored.legs.iter().map(|leg| leg.image);
    let Some(index) = images().position(|image| image.id == part.id) else { return Ok(()) };
    let in_reach: Vec<_> = images().map(|image| missing::check_volume(opened.group(), &vg, image).is_ok()).collect();
    let in_table = images().map(|image| Ok(session.is_active(&vg, image)?.is_some())).collect::<Result<Vec<_>>>()?;
    Record::update(&vg, lv, &mirrored, |record| record.note_bypass(index, &in_reach, &in_table))
}

/// Writes a page again if it is still unreadable. An active volume is suspended meanwhile, so that no write is lost.
fn write_again(session: &Session, opened: &mut Opened, part: &Lv, page: u64) -> Result<()> {
    let vg = opened.vg();
    let name = format!("{}/{}", vg.name, part.name);
    missing::check_volume(opened.group(), &vg, part)?;
    let own = opened.world.striped_extents(&vg, part).ok_or("has no extents of its own").at(&name)?;
    let others = Others::of(opened, part)?;
    let older = older(session, opened, part)?;
    let write = |opened: &Opened| {
        if own.read(page, PAGE).is_ok() {
            session.say.result(format_args!("{name}: byte {page} can be read again."));
            return Ok(());
        }
        if !works_beside(&own, page) {
            return Err(Stop::failed(format_args!(
                "{name}: its whole disk is unreadable now, so no sector is overwritten."
            )));
        }
        let mut collected = others.page(&own, page);
        if !collected.lost.is_empty() {
            older.check_in_reach()?;
            note_bypass(session, opened, part)?;
        }
        let lines = older.fill(page, &mut collected);
        own.write(&Patch { place: page, bytes: collected.bytes })
            .at(format_args!("{name}: cannot write byte {page}"))?;
        if lines.is_empty() {
            session
                .say
                .result(format_args!("{name}: the bad sector at byte {page} is written again from another copy."));
        }
        for line in &lines {
            session.say.result(line);
        }
        log(&lines);
        Ok(())
    };
    if !session.has_devices(&vg, part)? {
        return write(opened);
    }
    let activation = opened.activation(session)?;
    let held = match activation.extents_device(part)? {
        Some(uuid) => activation.hold(part, &uuid),
        None => Ok(()),
    };
    let written = held.and_then(|()| write(opened));
    opened.finish_devices(session).and(written)
}

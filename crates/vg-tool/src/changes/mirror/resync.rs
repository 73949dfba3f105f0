//! The options of lvchange that maintain a volume's data: scrubs (`--syncaction`), a full resync of one copy
//! (`--rebuild`), and the resync rate (`--maxrecoveryrate`). The other options in [`OPTIONS`] are passed on from here.

use std::io::Write;

use lvm2_edit::{disks, set_max_rate};
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};
use replica::host_raid::SyncAction;

use super::clustered;
use super::differences::repair_from;
use crate::args::options::{Opt, bad_value, opt};
use crate::args::size;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::lv::erase::erase_from;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::sectors::{mend_unreadable, zero_unreadable};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_opened};
use crate::changes::{forward, guest_md, ranges, unflushed};
use crate::cluster::legs::{self, Record};
use crate::devices::{legs_uuid, top};
use crate::disks::missing;

pub const OPTIONS: &[Opt] = &[
    opt("syncaction", None, Some("check|repair"), "scrub a raid1 volume: count the differences, or overwrite them"),
    opt(
        "repair-from",
        None,
        Some("LEG"),
        "overwrite what differs from this leg of a raid1; LEG:OFFSET+LENGTH: only there",
    ),
    opt("rebuild", None, Some("DEVICE"), "overwrite the leg or the half on this disk with the data of the others"),
    opt("zero-unreadable", None, None, "give bad sectors the bytes of a stale leg, or else zeros"),
    opt("mend-unreadable", None, None, "write the bad sectors of an inactive volume again from another copy in sync"),
    opt("clear-unflushed", None, None, "end the report that a failed flush may have cost this volume writes"),
    opt("maxrecoveryrate", None, Some("SIZE"), "limit resyncs of a raid1 volume to so many KiB a second; 0: no limit"),
    opt("erase-from", None, Some("BYTE"), "one step of an erasure for another host; prints the next byte"),
];

/// Carries out the one of [`OPTIONS`] that the command line has.
///
/// # Errors
/// The volume is of another kind, or its state does not allow that.
pub fn change(session: &Session, group: &str, volume: &str) -> Result<()> {
    if let Some(text) = session.options.value("erase-from") {
        let from = text.parse().map_err(|_| bad_value("erase-from", text))?;
        let next = erase_from(session, group, volume, from)?;
        return writeln!(nines_cli::stdout(), "{next}").at("stdout");
    }
    if let Some(leg) = session.options.value("repair-from") {
        return repair_from(session, group, volume, leg);
    }
    match (session.options.value("syncaction"), session.options.value("maxrecoveryrate")) {
        (Some(action @ ("check" | "repair")), _) => scrub(session, group, volume, action),
        (Some(other), _) => Err(bad_value("syncaction", other)),
        (None, Some(rate)) => limit(session, group, volume, rate),
        (None, None) if session.options.has("zero-unreadable") => zero_unreadable(session, group, volume),
        (None, None) if session.options.has("mend-unreadable") => mend_unreadable(session, group, volume),
        (None, None) if session.options.has("clear-unflushed") => unflushed::clear(session, group, volume),
        (None, None) => rebuild(session, group, volume),
    }
}

/// Begins a scrub, and does not wait for its end.
fn scrub(session: &Session, group: &str, volume: &str, action: &str) -> Result<()> {
    let opened = Opened::lock_and_read(session, group, Purpose::Activate)?;
    let vg = opened.vg();
    let name = format!("{group}/{volume}");
    let lv = clustered(&vg, volume)?;
    if lv.kind() != "raid1" {
        return Err(Stop::failed(format_args!("Command on LV {name} does not accept LV type {}.", lv.kind()))
            .then("For the halves of a guest's mirror: xen-domctl scrub DOMAIN"));
    }
    let Some(_opened) = forward::unless_here(session, opened, lv, &[])? else { return Ok(()) };
    let mapper = session.need_mapper()?;
    check_idle(session, &vg, lv, action)?;
    if let Some(mirrored) = Mirrored::of(&vg, lv) {
        Record::read(&vg, lv, &mirrored)?.check_whole("scrub")?;
    }
    if !session.is_test {
        mapper.message(&legs_uuid(&vg, lv), action).at(&name)?;
    }
    Ok(())
}

/// Checks that the kernel has all legs of a raid1 in sync, and neither scrubs nor resyncs them.
pub(super) fn check_idle(session: &Session, vg: &Vg, lv: &Lv, action: &str) -> Result<()> {
    let name = format!("{}/{}", vg.name, lv.name);
    let top = top(session.need_mapper()?, vg, lv)?.filter(|top| top.is_raid);
    let top = top.ok_or_else(|| Stop::failed(format_args!("{name} must be active to perform this operation.")))?;
    if top.action != SyncAction::Idle || top.whole_legs() < top.places {
        let state = if top.action == SyncAction::Idle { "degraded" } else { top.action.word() };
        return Err(Stop::failed(format_args!(
            "{name} state is currently \"{state}\". Unable to switch to \"{action}\"."
        )));
    }
    Ok(())
}

fn limit(session: &Session, group: &str, volume: &str, text: &str) -> Result<()> {
    // dm-raid takes at most `INT_MAX` (Linux, `drivers/md/dm-raid.c`, `parse_raid_params`).
    let rate = size::parse_default(text, 'k').map(|bytes| bytes.div_ceil(1024));
    let rate = rate.filter(|rate| i32::try_from(*rate).is_ok()).ok_or_else(|| bad_value("maxrecoveryrate", text))?;
    let opened = Opened::lock_and_read(session, group, Purpose::Change)?;
    let old = opened.vg();
    let lv = clustered(&old, volume)?;
    let vg = set_max_rate(&old, volume, rate)?;
    let Some(opened) = forward::unless_here(session, opened, lv, &[])? else { return Ok(()) };
    change_opened(session, opened, |_| Ok((if vg == *old { Change::Nothing } else { Change::Write(vg) }, ())))?;
    session.say.result(format_args!("Logical volume {group}/{volume} changed."));
    Ok(())
}

/// Records that a copy needs a full resync. vg-keeper on the volume's host starts it, now or at the next activation.
fn rebuild(session: &Session, group: &str, volume: &str) -> Result<()> {
    session.refuse_test()?;
    let mut opened = Opened::lock_and_read(session, group, Purpose::Change)?;
    let vg = opened.vg();
    let name = format!("{group}/{volume}");
    let lv = clustered(&vg, volume)?;
    let named =
        session.options.values("rebuild").map(|path| ranges::disk(&opened, path)).collect::<Result<Vec<_>>>()?;
    let mirrored = Mirrored::of(&vg, lv);
    let mut copies = mirrored.as_ref().map_or_else(|| vec![lv], |it| it.legs.iter().map(|leg| leg.image).collect());
    copies.retain(|copy| disks(&vg, copy).iter().any(|pv| named.contains(pv)));
    if copies.is_empty() {
        return Err(Stop::failed(format_args!("{name} does not contain devices specified to rebuild.")));
    }
    let question = format!("Do you really want to rebuild {} PVs of logical volume {name}", named.len());
    if !session.options.has("yes") && !crate::args::say::ask(question) {
        return Err(Stop::failed(format_args!("Logical volume {name} not rebuild.")));
    }
    match mirrored {
        Some(mirrored) => {
            let known = Record::read(&vg, lv, &mirrored)?.mirror().legs.clone();
            let sources = mirrored.legs.iter().zip(known).filter(|(_, known)| known.copy.is_in_sync());
            let sources = sources.map(|(leg, _)| leg.image).filter(|leg| copies.iter().all(|copy| copy.id != leg.id));
            // One source in reach is enough.
            let checks = sources.map(|leg| missing::check_volume(opened.group(), &vg, leg));
            if let Some(Err(stop)) = checks.reduce(Result::or) {
                return Err(stop);
            }
            legs::rebuild(&vg, lv, &mirrored, &copies.iter().map(|it| vg.id_of(it)).collect::<Vec<_>>())
        }
        None => guest_md::rebuild(&mut opened, lv),
    }
}

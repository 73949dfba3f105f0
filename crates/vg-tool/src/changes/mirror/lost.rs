//! Keeps the former extents of a mirror copy while it is rebuilt on another disk.
//!
//! The lost disk may return, and may then have the only complete data. So a hidden volume, the "holder", keeps these
//! extents until the rebuilt copy is in sync. If the rebuild cannot end, the copy gets them back. See
//! `lvm2_edit::Lost`.

use lvm2_edit::{Lost, Move, Refusal, call_off_move, is_given_up, keep_lost, remove_volumes, take_back};
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};
use nines_cli::now;
use nines_proto::records::copies::{Copy, State};

use super::{home_of, hosts};
use crate::args::host::Host;
use crate::args::stop::{Result, Stop};
use crate::changes::lv::create::new_volume;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_opened};
use crate::changes::{guest_md, in_use};
use crate::cluster::legs::Record;
use crate::disks::missing;

/// One copy of mirrored data: a half of a guest's mirror, or a leg of a mirrored volume.
pub struct Parts<'a> {
    /// The volume with the data, followed by the volume with the leg's RAID metadata if there is one.
    pub volumes: Vec<&'a Lv>,
    /// The cluster's record of this copy.
    pub copy: Copy,
}

/// All copies of a mirror. `lv` is a mirrored volume, a part of one, or a guest's half. Empty for any other volume.
///
/// # Errors
/// The cluster has no majority.
pub fn copies<'a>(opened: &mut Opened, vg: &'a Vg, lv: &'a Lv) -> Result<Vec<Parts<'a>>> {
    let whole = vg.whole(lv).unwrap_or(lv);
    let mirrored = if vg.is_clustered() { Mirrored::of(vg, whole) } else { None };
    let Some(mirrored) = mirrored else {
        let halves = guest_md::all_of(opened, vg, lv)?.into_iter();
        return Ok(halves.map(|(half, copy)| Parts { volumes: vec![half], copy }).collect());
    };
    let known = Record::read(vg, whole, &mirrored)?.mirror().legs.clone();
    let legs = mirrored.legs.iter().zip(known);
    Ok(legs
        .map(|(leg, known)| Parts { volumes: [leg.image].into_iter().chain(leg.meta).collect(), copy: known.copy })
        .collect())
}

impl<'a> Parts<'a> {
    /// The volume that has the copy's data.
    pub fn data(&self) -> &'a Lv {
        self.volumes[0]
    }

    pub fn is_in_reach(&self, opened: &Opened) -> bool {
        self.volumes.iter().all(|part| missing::check_volume(opened.group(), &opened.vg(), part).is_ok())
    }

    /// Whether the copy is in reach, and its disks take writes.
    pub fn is_writable(&self, opened: &Opened) -> bool {
        let vg = opened.vg();
        let failed = opened.group().failed();
        !self.volumes.iter().flat_map(|part| lvm2_edit::disks(&vg, part)).any(|pv| failed.contains(&pv))
    }

    /// Whether this copy is being rebuilt, and the disks of the one that it replaces are back.
    fn can_return(&self, opened: &Opened, vg: &Vg) -> bool {
        let is_back = |part: &&Lv| {
            let former = Lost::of(vg, part).map(|lost| if lost.has_returned { part } else { lost.holder });
            former.is_some_and(|former| missing::check_volume(opened.group(), vg, former).is_ok())
        };
        self.copy.state.is_incomplete() && self.volumes.iter().all(is_back)
    }
}

/// Calls `repair`, which gives the copies `lost` new extents, so that their former ones stay reserved. A move of such a
/// copy can never end, and is called off.
///
/// # Errors
/// `repair` fails.
pub fn repair_keeping<T>(
    session: &Session,
    old: &Vg,
    lost: &[Parts<'_>],
    repair: impl Fn(&Vg) -> std::result::Result<T, Refusal>,
) -> Result<T> {
    let is_lost = |lv: &Lv| lost.iter().flat_map(|parts| &parts.volumes).any(|part| part.id == lv.id);
    let mut moves = Move::all(old).filter(|going| going.volume.is_some_and(is_lost));
    let plain = moves.try_fold(old.clone(), |vg, going| call_off_move(vg, &going.reserve.name))?;
    // After a kill, a holder may still say that its volume has its former extents back. That ends now.
    let returned = Lost::all(old).filter(|it| it.has_returned && it.successor.is_some_and(is_lost));
    let plain = remove_volumes(plain, &returned.map(|it| it.holder.name.clone()).collect::<Vec<_>>())?;
    let mut keeping = plain.clone();
    let mut new = new_volume(session, "", 0)?;
    for Parts { volumes, copy } in lost.iter().filter(|parts| !parts.copy.state.is_incomplete()) {
        // A holder that is left from an earlier rebuild has older data than this copy.
        let earlier: Vec<_> =
            volumes.iter().filter_map(|part| Some(Lost::of(&plain, part)?.holder.name.clone())).collect();
        new.creation.0 = if copy.is_in_sync() { now() } else { copy.since };
        let ids = std::iter::from_fn(|| Host::new_id().ok());
        keeping = keep_lost(&remove_volumes(keeping, &earlier)?, volumes, &new, ids)?;
    }
    // A copy may also have extents on disks that work. The rebuild matters more if it needs these.
    Ok(repair(&keeping).or_else(|_| repair(&plain))?)
}

/// Calls off the rebuild of a copy of `lv`, if its source is out of reach and the copy that it replaces is back. That copy
/// is then stale, and `--accept-stale` can start from it. Returns `None` if it has done so, and otherwise the locked
/// group.
///
/// # Errors
/// The volume is active, or the group or the record cannot be changed. The same command then finishes the work.
pub fn call_off(session: &Session, mut opened: Opened, lv: &Lv) -> Result<Option<Opened>> {
    let old = opened.vg();
    let all = copies(&mut opened, &old, lv)?;
    let has_source = all.iter().any(|parts| parts.copy.is_in_sync() && parts.is_in_reach(&opened));
    if has_source {
        return Ok(Some(opened));
    }
    let is_meant = |parts: &&Parts<'_>| Mirrored::of(&old, lv).is_some() || parts.data().id == lv.id;
    let Some(parts) = all.iter().filter(is_meant).find(|parts| parts.can_return(&opened, &old)) else {
        return Ok(Some(opened));
    };
    let since =
        Lost::of(&old, parts.data()).and_then(|lost| lost.holder.creation.as_ref()).map_or(0, |(time, _)| *time);
    in_use::check_inactive(session, opened.cluster.as_mut(), &old, &[lv])?;
    // The extents come first. In the other order a kill would leave the unfinished ones recorded as merely stale.
    let vg = parts.volumes.iter().try_fold(Vg::clone(&old), |vg, part| take_back(&vg, &part.name))?;
    change_opened(session, opened, |_| Ok((if vg == *old { Change::Nothing } else { Change::Write(vg) }, ())))?;
    if session.is_test {
        return Ok(None);
    }

    let mut opened = Opened::lock_and_read(session, &old.name, Purpose::Repair)?;
    let vg = opened.vg();
    let has_returned = |part: &&Lv| Lost::of(&vg, part).is_some_and(|lost| lost.has_returned);
    let changed = || Stop::failed(format_args!("Another command has just changed {}.", parts.copy.volume));
    let lv = vg.lvs.with_id(lv.id).ok_or_else(changed)?;
    let data = vg.lvs.with_id(parts.data().id).filter(has_returned).ok_or_else(changed)?;
    let home = home_of(&opened, &hosts(&opened), &vg, data);
    let change = |copy: &mut Copy| {
        if copy.id == parts.copy.id && copy.state.is_incomplete() {
            copy.state = State::Stale;
            copy.since = since;
            copy.why = "its rebuild was called off".into();
            copy.home.clone_from(&home);
            copy.exports.clear();
            copy.fill = None;
        }
    };
    match Mirrored::of(&vg, lv) {
        Some(mirrored) => Record::update(&vg, lv, &mirrored, |record| record.change(|leg| change(&mut leg.copy)))?,
        None => guest_md::change_copy(&mut opened, lv, change)?,
    }
    session.say.result(format_args!(
        "The rebuild of {} is called off. It has its former extents back, with the data of {}.",
        parts.copy.volume,
        nines_proto::ctl::utc(since)
    ));
    Ok(None)
}

/// Frees the former extents of the copies whose successors are in sync.
///
/// # Errors
/// The group cannot be changed.
pub fn free(session: &Session, mut opened: Opened) -> Result<()> {
    if needless(&mut opened)?.is_empty() {
        return Ok(());
    }
    let name = opened.vg().name.clone();
    drop(opened);
    change_opened(session, Opened::lock_and_read(session, &name, Purpose::Repair)?, |opened| {
        let names = needless(opened)?;
        let vg = opened.with_missing(remove_volumes(Vg::clone(&opened.vg()), &names)?);
        Ok((if names.is_empty() { Change::Nothing } else { Change::Write(vg) }, ()))
    })
}

/// The names of the holders that can be removed, because their copy is no longer being rebuilt.
fn needless(opened: &mut Opened) -> Result<Vec<String>> {
    let vg = opened.vg();
    let mut names = Vec::new();
    for lost in Lost::all(&vg).filter(|lost| !is_given_up(lost.holder)) {
        let all = lost.successor.map(|part| copies(opened, &vg, part)).transpose()?.unwrap_or_default();
        let has_successor =
            |parts: &&Parts<'_>| lost.successor.is_some_and(|own| parts.volumes.iter().any(|it| it.id == own.id));
        if !all.iter().find(has_successor).is_some_and(|parts| parts.copy.state.is_incomplete()) {
            names.push(lost.holder.name.clone());
        }
    }
    Ok(names)
}

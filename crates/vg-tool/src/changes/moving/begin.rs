//! Records pvmove operations in a group's metadata, and aborts them.

use lvm2_edit::{Leaving, Move, Places, Run, advance_move, begin_move, call_off_move, extents_on};
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Id, Lv, Vg};

use crate::args::host::Host;
use crate::args::stop::{Result, Stop};
use crate::changes::forecast;
use crate::changes::lv::create::new_volume;
use crate::changes::mirror::{hosts, warn_of_last_host};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::ranges;
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_group, change_opened, separation};
use crate::devices::mappable;
use crate::disks::missing;

/// The arguments of a pvmove: which extents move, and to which devices.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub group: &'a str,
    /// The source, as `DEVICE[:EXTENTS]...`.
    pub from: &'a str,
    /// Only this volume and its parts move. `None`: all volumes.
    pub volume: Option<&'a str>,
    /// The devices that may get the data. Empty: all.
    pub to: &'a [String],
}

impl Request<'_> {
    /// The volumes that have extents in `from`, limited to the named volume and its parts if the request names one.
    pub fn volumes<'v>(&self, vg: &'v Vg, from: &[Run]) -> Vec<&'v Lv> {
        let is_meant = |lv: &&Lv| {
            self.volume.is_none_or(|name| lv.name == name || vg.whole(lv).is_some_and(|whole| whole.name == name))
        };
        vg.lvs.iter().filter(|lv| !extents_on(vg, lv, from).is_empty()).filter(is_meant).collect()
    }
}

/// Records the request's moves in the metadata, unless they are there already. Returns the group, and the id of each
/// move's reserve: the hidden volume that holds the destination extents.
///
/// # Errors
/// There is nothing to move, or no room for all of it. Then nothing moves.
pub fn begin(session: &Session, request: Request<'_>) -> Result<(Vg, Vec<Id>)> {
    change_group(session, request.group, |opened| {
        let old = opened.vg();
        let from = ranges::source(opened, request.from)?;
        if let Some(name) = request.volume.filter(|name| old.lv(name).is_none()) {
            return Err(Stop::failed(format_args!("Failed to find LV with name {name}"))
                .then(format_args!("Logical volume {name} not found.")));
        }
        let volumes = request.volumes(&old, &from);
        if volumes.is_empty() {
            return Err(Stop::failed(format_args!("No data to move for {}.", old.name)));
        }
        if volumes.iter().any(|lv| Move::of(&old, lv).is_some() || lvm2_edit::is_reserve(lv)) {
            super::check_none(&old)?;
        }
        let within = ranges::named(opened, request.to)?;
        let mut hosts = hosts(opened);
        // The host of a missing disk is unknown. Use the PV id instead, because an empty name means this host.
        for pv in opened.group().missing() {
            hosts[pv] = old.pvs[pv].id.to_string();
        }
        let new = new_volume(session, "", 0)?;
        let mut vg = Vg::clone(&old);
        let mut mirrors = Vec::new();
        for lv in &volumes {
            if is_leaving(&vg, lv, &from) {
                continue;
            }
            if !lv.name.ends_with("_pmspare") {
                mappable(&old, old.root(lv))?;
            }
            missing::check_volume(opened.group(), &old, lv)?;
            let (together, copies) = relatives(opened, &old, lv)?;
            if !copies.is_empty() {
                mirrors.push((old.root(lv), [&together[..], &copies].concat()));
            }
            let together: Vec<_> = together.into_iter().filter(|lv| volumes.iter().any(|it| it.id == lv.id)).collect();
            let leaving = Leaving { volumes: &together, from: &from, copies: &copies };
            let ids = std::iter::from_fn(|| Host::new_id().ok());
            vg = begin_move(vg, leaving, Places { within: &within, hosts: &hosts }, &new, ids)?;
        }

        // The checks and the warnings are about the group as it will be when all moves have ended.
        let at_end =
            Move::all(&vg).try_fold(vg.clone(), |now, pvmove| advance_move(&now, &pvmove.reserve.name, u32::MAX))?;
        separation::check(session, &old, &at_end)?;
        let has_warned = forecast::before_moving(session, opened, &at_end, &volumes);
        if !has_warned {
            for (lv, parts) in &mirrors {
                warn_of_last_host(session, opened, &at_end, &lv.name, parts);
            }
        }
        let is_meant = |pvmove: &Move<'_>| pvmove.volume.is_some_and(|lv| volumes.iter().any(|it| it.id == lv.id));
        let reserves = Move::all(&vg).filter(is_meant).map(|pvmove| pvmove.reserve.id).collect();
        Ok((if vg == *old { Change::Nothing } else { Change::Write(vg.clone()) }, (vg, reserves)))
    })
}

/// Whether the recorded moves already cover all extents that the volume has in `from`.
fn is_leaving(vg: &Vg, lv: &Lv, from: &[Run]) -> bool {
    let own: Vec<_> = Move::all(vg).filter(|pvmove| pvmove.volume.is_some_and(|it| it.id == lv.id)).collect();
    let moves = |extent: u32| own.iter().any(|pvmove| pvmove.left.contains(&extent));
    extents_on(vg, lv, from).into_iter().flatten().all(moves)
}

/// Returns the volumes that must stay on one host with `lv` (including `lv`), and the other copies of its data.
fn relatives<'v>(opened: &mut Opened, vg: &'v Vg, lv: &'v Lv) -> Result<(Vec<&'v Lv>, Vec<&'v Lv>)> {
    if let Some(mirrored) = vg.whole(lv).and_then(|whole| Mirrored::of(vg, whole))
        && let Some(own) = mirrored.legs.iter().find(|leg| leg.parts().any(|part| part.id == lv.id))
    {
        let others = mirrored.legs.iter().filter(|leg| leg.image.id != own.image.id);
        return Ok((own.parts().collect(), others.flat_map(|leg| leg.parts()).collect()));
    }
    let halves = opened.other_copies(lv)?;
    Ok((vec![lv], vg.lvs.iter().filter(|other| halves.contains(&vg.id_of(other))).collect()))
}

/// Aborts the group's moves from the device `from`, or all of them. Returns the group, and the moves' reserve volumes.
///
/// # Errors
/// The group cannot be changed.
pub fn call_off(session: &Session, group: &str, from: Option<&str>) -> Result<(Vg, Vec<Id>)> {
    change_opened(session, Opened::lock_and_read(session, group, Purpose::Repair)?, |opened| {
        let old = opened.vg();
        let from = from.map(|text| ranges::source(opened, text)).transpose()?;
        let is_meant = |pvmove: &Move<'_>| {
            let Some(from) = &from else { return true };
            pvmove.volume.is_none_or(|lv| !extents_on(&old, lv, from).is_empty())
        };
        let reserves: Vec<_> = Move::all(&old).filter(is_meant).map(|pvmove| pvmove.reserve).collect();
        let vg = reserves.iter().try_fold(Vg::clone(&old), |vg, reserve| call_off_move(vg, &reserve.name))?;
        let change = if vg == *old { Change::Nothing } else { Change::Write(opened.with_missing(vg.clone())) };
        Ok((change, (vg, reserves.iter().map(|reserve| reserve.id).collect())))
    })
}

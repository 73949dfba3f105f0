//! Erases the new extents of a half, which is one copy of a mirror that the guest keeps with md.
//!
//! A guest can read a half before md has resynced it, and would see another volume's old data there. So a half that
//! gets other extents, or a new disk, is not activated until it holds zeros.
//!
//! Other volumes get their extents only after the erasure (see the parent module). That would be too slow here, because
//! the command that rebuilds a half keeps its domain from migrating. So the half gets its extents at once, with a tag
//! that marks it as not erased. vg-keeper finishes the erasure if the command does not.
//!
//! A host of version 0.6.0 ignores the tag, and may have given the half to its guest. So the tag alone never allows an
//! erasure: the cluster's record must also say that the half has never had all data.

use std::time::Instant;

use lvm2_edit::{Lost, is_unerased, set_unerased};
use lvm2_format::{Id, Lv, Vg};
use md_format::Superblock;

use super::samples::Samples;
use super::{Hold, by_hosts, is_held};
use crate::args::stop::{Context, Result, Stop};
use crate::changes::mirror::hosts;
use crate::changes::mirror::lost::copies;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_opened};
use crate::cluster::lock::still_locked;

/// Whether a volume still has to be erased.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// It has no tag, or its tag is left over.
    Nothing,
    /// It is a half without data, and can be erased now.
    ZerosNow,
    /// Its disk fails, or no copy in sync is in reach. Then the rebuild may be called off, which an erasure would delay.
    ZerosLater,
}

pub(super) fn need(opened: &mut Opened, lv: &Lv) -> Result<Need> {
    let vg = opened.vg();
    if !is_unerased(lv) || Lost::of(&vg, lv).is_some_and(|lost| lost.has_returned) {
        return Ok(Need::Nothing);
    }
    let halves = copies(opened, &vg, lv)?;
    let own = halves.iter().find(|half| half.data().id == lv.id);
    let Some(own) = own.filter(|own| !own.copy.has_had_all()) else { return Ok(Need::Nothing) };
    // A copy in another group cannot be checked here.
    let has_source = halves.len() == 1 || halves.iter().any(|half| half.copy.is_in_sync() && half.is_in_reach(opened));
    Ok(if has_source && own.is_writable(opened) { Need::ZerosNow } else { Need::ZerosLater })
}

/// Checks that the activation of `lv` shows no other volume's data.
///
/// # Errors
/// The volume, or its origin, is a half that is not erased yet.
pub fn check_erased(opened: &mut Opened, lv: &Lv) -> Result<()> {
    let vg = opened.vg();
    let half = vg.snapshot(lv).map_or(lv, |snapshot| snapshot.origin);
    if need(opened, half)? == Need::Nothing {
        return Ok(());
    }
    Err(Stop::activation_refused(format_args!(
        "{}/{}: it may have another volume's data until vg-keeper has erased it.",
        vg.name, half.name
    )))
}

/// Erases each half of the group that waits for it.
///
/// # Errors
/// The first failure. The other halves were still tried.
pub fn erase_all(session: &Session, vg: &Vg) -> Result<()> {
    let mut outcome = Ok(());
    for half in vg.lvs.iter().filter(|lv| is_unerased(lv)) {
        let erased = erase(session, &vg.name, half.id, None);
        outcome = outcome.and(erased.map(drop));
    }
    outcome
}

/// Erases a half, and removes its tag. Returns whether the half can be activated now. It cannot if the `deadline` has
/// passed, if it is still active, or if another process erases it.
///
/// # Errors
/// The disk fails, or the group cannot be changed.
pub fn erase(session: &Session, group: &str, id: Id, deadline: Option<Instant>) -> Result<bool> {
    let mut opened = Opened::lock_and_read(session, group, Purpose::Repair)?;
    let vg = opened.vg();
    let Some(half) = vg.lvs.with_id(id).filter(|lv| is_unerased(lv)) else { return Ok(true) };
    match need(&mut opened, half)? {
        Need::Nothing => return remove_tag(session, opened, id).map(|()| true),
        Need::ZerosLater => return Ok(false),
        Need::ZerosNow => {}
    }
    let is_inactive = opened.cluster.as_mut().is_some_and(|cluster| cluster.check_unlocked(&vg, &[half], true).is_ok());
    if !is_inactive || is_held(session, &mut opened, half) {
        return Ok(false);
    }
    let hold = Hold::take(session, &vg, half)?;
    let samples = Samples::of(&opened, &vg, half)?;
    let extents = opened.world.striped_extents(&vg, half).ok_or("has lost a disk").at(&half.name)?;
    let hosts = hosts(&opened);
    drop(opened);

    still_locked(hold.cluster.as_ref(), group)?;
    // A host of 0.6.0 may have begun a resync, which must not go on after a part of it is erased.
    Superblock::erase_with(&extents, |patch| extents.write(patch)).at(&half.name)?;
    samples.mark()?;
    if !by_hosts::erase(session, &vg, half, &hosts, deadline)? {
        return Ok(false);
    }
    samples.check()?;

    let opened = Opened::lock_and_read(session, group, Purpose::Repair)?;
    hold.release(&vg, half);
    if opened.vg().lvs.with_id(id).is_none_or(|now| now.segments != half.segments) {
        return Ok(false);
    }
    remove_tag(session, opened, id).map(|()| true)
}

fn remove_tag(session: &Session, opened: Opened, id: Id) -> Result<()> {
    change_opened(session, opened, |opened| {
        let mut vg = Vg::clone(&opened.vg());
        set_unerased(&mut vg, id, false);
        Ok((Change::Write(vg), ()))
    })
}

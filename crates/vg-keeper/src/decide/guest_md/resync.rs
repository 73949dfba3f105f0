//! Tracks the guests' resyncs of stale copies, and limits how many run at a time.
//!
//! A guest's own md does the resync, so its progress is known only from md's superblocks. The cluster's record of a
//! copy keeps that progress in `fill`, and the highest progress so far in `furthest`.

use md_format::Superblock;
use nines_proto::records::copies::{Copy, CopyReason, DROPPED, Resync, State};

use super::{CopyFacts, Domain, is_open, is_whole, superblock};

/// The guests of one host resync at most this many copies at a time. More would slow down all guests on the same disks.
const MAX_RESYNCS: usize = 2;
/// A guest that re-adds disks automatically starts the resync within this many seconds after a copy is attached.
const START_SECONDS: u64 = 60;
/// A resync without progress for this many seconds no longer counts towards [`MAX_RESYNCS`].
const STUCK_SECONDS: u64 = 3600;
/// A copy must look in sync for this many seconds before that is recorded. Each superblock is read only once a second,
/// so a single check could compare a new superblock with one from before the resync began.
const CONFIRM_SECONDS: u64 = 2;

/// The domains that occupy a resync slot now. A guest keeps its slot only while it makes progress, and only a new
/// highest percentage is progress. A copy that the guest has dropped and added again by itself takes no slot.
pub fn busy<'a>(facts: &CopyFacts<'a>) -> Vec<&'a str> {
    let is_recent = |time: u64, limit| facts.now.abs_diff(time) < limit;
    let is_busy = |copy: Copy| {
        let is_at_work =
            copy.fill.is_some() || copy.attached.is_some_and(|attached| is_recent(attached, START_SECONDS));
        is_at_work
            && copy.state != State::Dropped
            && copy.furthest.is_none_or(|furthest| is_recent(furthest.noted, STUCK_SECONDS))
    };
    let has_slot =
        |domain: &&Domain| domain.entry.record.copies.iter().any(|copy| is_busy(follow(facts, domain, copy)));
    facts.domains.iter().filter(has_slot).map(|domain| domain.entry.domain.as_str()).collect()
}

/// Whether a stale copy may be attached to this domain. Each domain resyncs one copy at a time, so that a guest with
/// many disks leaves a slot for another guest.
pub fn has_room(busy: &[&str], domain: &Domain) -> bool {
    busy.len() < MAX_RESYNCS && !busy.contains(&domain.entry.domain.as_str())
}

/// Whether a stale copy can be listed as in sync again.
pub fn is_done(facts: &CopyFacts<'_>, domain: &Domain, copy: &Copy) -> bool {
    let is_steady = |fill: Resync| fill.percent == Some(100) && facts.now.abs_diff(fill.noted) >= CONFIRM_SECONDS;
    let is_over = if copy.state.is_settling() {
        // During md's resync after a crash, the members' superblocks are equal, but none is marked clean.
        let is_clean = |copy: &Copy| superblock(facts.gates, copy).is_some_and(Superblock::is_all_clean);
        let are_all_clean = is_clean(copy) && domain.entry.record.partners(copy).all(is_clean);
        let was_found_equal = facts.gates.get(&copy.id).is_some_and(|seen| seen.was_equal);
        are_all_clean || was_found_equal
    } else {
        copy.fill.is_some_and(is_steady)
    };
    is_over && is_whole(facts.gates, domain, copy)
}

/// Returns the record of `copy`, updated with the progress of its resync.
pub fn follow(facts: &CopyFacts<'_>, domain: &Domain, copy: &Copy) -> Copy {
    let CopyFacts { gates, vacated, now, .. } = *facts;
    let source = domain.entry.record.partners(copy).find_map(|partner| superblock(gates, partner));
    let own = superblock(gates, copy);
    let is_dropped = match (source, own) {
        (Some(source), Some(own)) => source.has_dropped(own),
        _ => false,
    };
    let was_failed = gates.get(&copy.id).is_some_and(|seen| !seen.gate.holds);
    if copy.state.is_settling() && (is_dropped || was_failed) {
        let (state, why) = if is_dropped {
            (State::Dropped, CopyReason::from(DROPPED))
        } else {
            (State::Stale, CopyReason::LetGoEarly)
        };
        return Copy { state, why, ..copy.clone() };
    }
    if !copy.state.is_stale() || !is_open(gates, copy) || vacated.contains(&copy.home) {
        let state = match gates.get(&copy.id) {
            Some(seen) if copy.is_in_sync() && seen.is_blank => State::Blank,
            Some(seen) if copy.is_in_sync() && seen.superblock.is_some() => State::InSync,
            _ => copy.state,
        };
        return Copy { state, attached: None, fill: None, furthest: None, ..copy.clone() };
    }

    let mut next = copy.clone();
    if let (Some(own), Some(source)) = (own, source) {
        let fill = |percent| Some(Resync::after(copy.fill, percent, now));
        next.fill = if is_whole(gates, domain, copy) {
            fill(Some(100))
        } else if own.is_unfinished() && !source.has_dropped(own) {
            fill(own.percent_of(source).map(|percent| percent.min(99)))
        } else {
            None
        };
    }
    if next.fill.is_some_and(|fill| copy.furthest.is_none_or(|furthest| furthest.percent < fill.percent)) {
        next.furthest = next.fill;
    }

    let attached = copy.attached.unwrap_or(now);
    next.attached = Some(attached);
    let is_late = now.abs_diff(attached) >= START_SECONDS;
    // Record whether the guest re-adds a newly attached disk automatically. Skip a copy that the guest has dropped by
    // itself: that disk was never detached, so it shows nothing about the guest's reaction to a new disk.
    if copy.state != State::Dropped && copy.fill.is_none() && (is_late || next.fill.is_some()) {
        next.taken_back = Some(!is_late);
    }
    // After resyncing one array of the volume, the guest gets [`START_SECONDS`] seconds again to start the next array.
    if copy.fill.is_some() && next.fill.is_none() && copy.taken_back == Some(true) {
        next.attached = Some(now);
    }
    next
}

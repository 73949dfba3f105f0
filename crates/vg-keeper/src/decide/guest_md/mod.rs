//! Keeps the cluster's record of a domain up to date, for a guest that mirrors its disks with its own md. From the
//! gates and from md's superblocks it finds out which copies have become stale, and which are in sync again.
//!
//! The "partners" of a copy are the other copies of the same data that the record lists as in sync.

pub mod pausing;
pub mod resync;

use std::collections::BTreeMap;

use md_format::Superblock;
use nines_proto::records::copies::{Copy, DROPPED, Record, SLOW, State, Wording};

use crate::decide::gates::{CopyFacts, Domain, Seen};

/// Returns the domain's updated record and the reason for the change. `None`: the present record is still correct.
pub fn change(facts: &CopyFacts<'_>, domain: &Domain) -> Option<(Record, String)> {
    let mut copies = domain.entry.record.copies.iter();
    copies
        .find_map(|copy| change_state(facts, domain, copy))
        .or_else(|| change_places(facts, domain))
        .or_else(|| change_progress(facts, domain))
}

/// As [`change`], if this copy has become stale, is in sync again, or is to be tried again.
fn change_state(facts: &CopyFacts<'_>, domain: &Domain, copy: &Copy) -> Option<(Record, String)> {
    let CopyFacts { gates, now, vacated, .. } = *facts;
    let record = &domain.entry.record;
    let volume = &copy.volume;
    if copy.is_slow_retry_due(now) {
        let mut record = record.clone();
        record.copies.iter_mut().filter(|own| own.id == copy.id).for_each(|own| own.end_slow_period(now));
        return Some((record, format!("tries {volume} again")));
    }

    let seen = gates.get(&copy.id)?;
    if !copy.is_in_sync() {
        let is_back = !vacated.contains(&copy.home) && !copy.state.is_slow() && resync::is_done(facts, domain, copy);
        return is_back.then(|| (record.with_in_sync(&copy.id, now), format!("{volume} is in sync again")));
    }

    let (state, why) = loss(facts, domain, copy, seen)?;
    if !has_working_partner(gates, domain, copy) {
        return None;
    }
    let record = record.without(&copy.id, state, now, why).ok()?;
    // md rewrites an erased superblock from memory, which hides the damage. So force a full resync.
    let record = if seen.is_blank { record.with_full_resync_due(&copy.id, now, why) } else { record };
    Some((record, format!("goes on without {volume}: {why}")))
}

/// The new state of a copy that is recorded as in sync, and the reason. `None`: it can stay in sync.
fn loss(facts: &CopyFacts<'_>, domain: &Domain, copy: &Copy, seen: &Seen) -> Option<(State, &'static str)> {
    let gates = facts.gates;
    // The gate may have failed a copy that the record lists as in sync. This happens if the answer to an earlier change of
    // the record was lost.
    if seen.gate.failed && (seen.tried || !seen.gate.holds) {
        Some((State::Stale, "its disk failed"))
    } else if is_lost(gates, domain, copy) || is_unreadable_and_dropped(gates, domain, copy) {
        Some((State::Dropped, DROPPED))
    } else if seen.is_blank {
        Some((State::Stale, "it has no md superblock"))
    } else if superblock(gates, copy).is_some_and(Superblock::lags) {
        Some((State::Stale, "the guest uses write-behind for it"))
    } else if facts.vacated.contains(&copy.home) {
        Some((State::Stale, "its host is in maintenance"))
    } else {
        let pause = seen.slow?;
        Some((State::Slow { until: facts.now.saturating_add(pause) }, SLOW))
    }
}

/// The guest has dropped an unreadable copy if the other copies' superblocks show that one copy is missing, and all of
/// those other copies are still active.
fn is_unreadable_and_dropped(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    superblock(gates, copy).is_none()
        && has_dropped_one(gates, domain, &copy.array) == Some(true)
        && !domain.entry.record.partners(copy).any(|partner| is_lost(gates, domain, partner))
}

/// As [`change`], if the domain has come to this host, or its volumes have other sizes, hosts or disks.
fn change_places(facts: &CopyFacts<'_>, domain: &Domain) -> Option<(Record, String)> {
    let record = &domain.entry.record;
    let mut next = Record { generation: domain.generation, ..record.clone() };
    let copies = next.copies.iter_mut().map(|copy| (&copy.id, &mut copy.home, &mut copy.exports, &mut copy.size));
    let singles = next.singles.iter_mut().map(|it| (&it.id, &mut it.home, &mut it.exports, &mut it.size));
    for (id, home, exports, size) in copies.chain(singles) {
        let Some(seen) = facts.gates.get(id) else { continue };
        *size = seen.gate.size;
        if let Some(seen) = &seen.home {
            home.clone_from(seen);
        }
        // A host sees no addresses for its local disks. In that case keep the recorded addresses.
        if !seen.exports.is_empty() {
            exports.clone_from(&seen.exports);
        }
    }

    // After a migration, writing the new generation also keeps the source host's vg-keeper from changing the record.
    let why = if next.generation == record.generation {
        "recorded which hosts have its copies"
    } else {
        "is on this host now"
    };
    (next != *record).then(|| (next, why.to_owned()))
}

/// As [`change`], if the resync of a copy has advanced.
fn change_progress(facts: &CopyFacts<'_>, domain: &Domain) -> Option<(Record, String)> {
    let record = &domain.entry.record;
    let mut next = record.clone();
    next.copies = record.copies.iter().map(|copy| resync::follow(facts, domain, copy)).collect();
    let changed = next.copies.iter().find(|copy| !record.copies.contains(copy))?;
    let without_progress = if changed.state == State::Blank {
        "without a superblock"
    } else if changed.is_in_sync() {
        "a member again"
    } else if changed.attached.is_some() {
        "attached"
    } else {
        "not being resynced"
    };
    let why = format!(
        "{} is {}",
        changed.volume,
        changed.progress_for(Wording::People).unwrap_or_else(|| without_progress.into())
    );
    Some((next, why))
}

/// The superblock that was last read from the copy. `None`: there is none, or the copy's gate is missing or has failed.
fn superblock<'a>(gates: &'a BTreeMap<String, Seen>, copy: &Copy) -> Option<&'a Superblock> {
    gates.get(&copy.id).filter(|seen| !seen.gate.failed)?.superblock.as_ref()
}

/// Whether requests of the guest reach this copy.
fn is_open(gates: &BTreeMap<String, Seen>, copy: &Copy) -> bool {
    gates.get(&copy.id).is_some_and(|seen| seen.gate.holds && !seen.gate.failed)
}

/// Whether the guest can write to another in-sync copy of the same data.
pub fn has_working_partner(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let holds = |partner: &Copy| gates.get(&partner.id).is_some_and(|seen| seen.gate.holds);
    domain.entry.record.partners(copy).any(|partner| holds(partner) && superblock(gates, partner).is_some())
}

/// Whether the guest's md uses fewer copies of this array than the record lists as in sync. md can drop a copy without
/// an I/O error, for instance when the guest boots while a disk is silent. `None`: unknown, because some copies are
/// unreadable now. md records a loss only on the remaining copies, and they may be the unreadable ones.
fn has_dropped_one(gates: &BTreeMap<String, Seen>, domain: &Domain, array: &str) -> Option<bool> {
    let copies = domain.entry.record.copies.iter();
    let current: Vec<_> = copies.filter(|copy| copy.is_in_sync() && copy.array == array).collect();
    if current.len() < 2 {
        return Some(false);
    }
    let members: Vec<_> = current.iter().filter_map(|copy| superblock(gates, copy)).collect();
    let has_dropped = members.iter().any(|member| member.active() < current.len())
        || current.iter().any(|copy| is_lost(gates, domain, copy));
    let are_all_readable = members.len() == current.len();
    if has_dropped || are_all_readable { Some(has_dropped) } else { None }
}

/// Whether the guest's md has dropped this copy or is still resyncing it, while another in-sync copy has all data.
fn is_lost(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let Some(own) = superblock(gates, copy) else { return false };
    let mut partners = domain.entry.record.partners(copy).filter_map(|partner| superblock(gates, partner));
    partners.any(|partner| {
        let is_behind = !partner.counts(own) || own.lacks_data_of(partner);
        let partner_has_all = own.counts(partner) && !partner.lacks_data_of(own);
        is_behind && partner_has_all
    })
}

/// Whether the superblocks of this copy and of all in-sync copies say that this copy has all data.
fn is_whole(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let holds = gates.get(&copy.id).is_some_and(|seen| seen.gate.holds);
    let Some(own) = superblock(gates, copy) else { return false };
    if !holds || own.lags() || copy.overwrite {
        return false;
    }
    let partners: Vec<_> = domain.entry.record.partners(copy).collect();
    let equals = |partner: &Superblock| partner.equals(own);
    !partners.is_empty() && partners.iter().all(|partner| superblock(gates, partner).is_some_and(equals))
}

/// Whether the copy is stale, and its disk has to be attached to the guest again before the guest can resync it.
pub fn is_away(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let attached = gates.get(&copy.id).is_some_and(|seen| seen.gate.holds);
    !copy.is_in_sync() && !attached && has_working_partner(gates, domain, copy)
}

//! Pauses a guest that writes without one of its in-sync copies, in cases where no gate can block the writes: the guest
//! has dropped the copy by itself, or has booted without it.

use std::collections::{BTreeMap, BTreeSet};

use md_format::Superblock;
use nines_proto::records::copies::{Copy, State};

use super::{has_dropped_one, is_open, superblock};
use crate::decide::gates::{CopyFacts, Domain, Seen, Step};

/// Decides which domains to pause, and which paused domains to resume.
pub fn pauses(facts: &CopyFacts<'_>) -> Vec<Step> {
    let known = || facts.domains.iter().chain(facts.unsure);
    let mut steps: Vec<_> = known().filter_map(|domain| step_for(facts, domain)).collect();
    if facts.quorate {
        // The other paused domains have left this host, or have no copies any more. Nothing has to keep them paused.
        let gone = facts.paused.keys().filter(|name| known().all(|domain| domain.entry.domain != **name));
        steps.extend(gone.map(|name| Step::Resume { domain: name.clone() }));
    }
    steps
}

/// The step that pauses or resumes this domain. `None`: the domain stays as it is.
fn step_for(facts: &CopyFacts<'_>, domain: &Domain) -> Option<Step> {
    let CopyFacts { gates, quorate, paused, .. } = *facts;
    let name = &domain.entry.domain;
    let copies = &domain.entry.record.copies;
    let arrays: BTreeSet<_> = copies.iter().map(|copy| &copy.array).collect();
    // For each array, whether the guest has dropped a copy. `None`: that is unknown.
    let dropped: Vec<_> = arrays.into_iter().map(|array| has_dropped_one(gates, domain, array)).collect();

    let why = if copies.iter().any(|copy| runs_on_stale_copy(gates, domain, copy)) {
        "the guest runs on a stale copy of its data alone; destroy it, and start it when the newest copy is back"
    } else if copies.iter().any(|copy| has_split_brain(gates, domain, copy)) {
        "split brain: each copy of its data has writes that another one lacks; destroy the guest, \
         and see xen-domctl create"
    } else if dropped.contains(&Some(true)) && !quorate {
        "the guest has dropped a copy, which cannot be recorded without quorum"
    } else {
        let may_resume = paused.contains_key(name)
            && dropped.iter().all(|dropped| *dropped == Some(false))
            && !copies.iter().any(|copy| is_stale_and_unread(gates, copy));
        return may_resume.then(|| Step::Resume { domain: name.clone() });
    };
    let is_paused = paused.get(name) == Some(&true);
    if is_paused { None } else { Some(Step::Pause { domain: name.clone(), why }) }
}

/// A stale copy's superblock may be the reason for a pause, so the guest is not resumed while it is unreadable. A copy that
/// the guest has dropped is exempt: it gets no requests, so its gate stays open even without a disk.
fn is_stale_and_unread(gates: &BTreeMap<String, Seen>, copy: &Copy) -> bool {
    let is_unread = |seen: &Seen| seen.superblock.is_none() && !seen.is_blank;
    !copy.is_in_sync() && copy.state != State::Dropped && is_open(gates, copy) && is_unread(&gates[&copy.id])
}

/// Whether the guest writes only to this stale copy. md may keep using a copy that has missed writes, and the guest may
/// boot from it when the newest copy is away. md may then even overwrite the newest copy with the stale one.
fn runs_on_stale_copy(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    if copy.is_in_sync() || !is_open(gates, copy) {
        return false;
    }
    let Some(own) = superblock(gates, copy) else { return false };
    let is_overwritten = |partner: &Copy| superblock(gates, partner).is_some_and(Superblock::is_unfinished);
    let is_active_member = own.counts(own);
    is_active_member
        && !own.is_unfinished()
        && (own.active() == 1 || domain.entry.record.partners(copy).all(is_overwritten))
}

/// Whether a guest that reboots now would find only this stale copy. Boot scripts wait 20 seconds or more for a silent
/// half, and then start the array without it. False for a copy with an unfinished resync, which md refuses. Also false
/// if the guest has booted from the copy already: that guest is paused instead.
pub fn could_boot_alone(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let has_failed = |partner: &Copy| gates.get(&partner.id).is_some_and(|seen| seen.gate.failed);
    domain.entry.record.partners(copy).all(has_failed)
        && superblock(gates, copy).is_some_and(|own| !own.is_unfinished())
        && !runs_on_stale_copy(gates, domain, copy)
}

/// Detects split brain: this in-sync copy and another have each marked the other as failed. That can happen if two md
/// arrays run on the same volumes.
fn has_split_brain(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    if !copy.is_in_sync() {
        return false;
    }
    let Some(own) = superblock(gates, copy) else { return false };
    let mut partners = domain.entry.record.partners(copy).filter_map(|partner| superblock(gates, partner));
    partners.any(|partner| partner.shares_array(own) && !partner.counts(own) && !own.counts(partner))
}

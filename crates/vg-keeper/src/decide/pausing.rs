//! Keeps guests from going on without a current copy where no gate can hold them: they have dropped the copy by themselves,
//! or have booted without it.

use std::collections::{BTreeMap, BTreeSet};

use md_format::Superblock;
use nines_proto::records::copies::Copy;

use super::{CopyFacts, DROPPED, Domain, Seen, Step, has_dropped_one, is_open, superblock};

/// Decides which domains must stand still, and which paused ones may go on.
pub fn pauses(facts: &CopyFacts<'_>) -> Vec<Step> {
    let CopyFacts { gates, domains, unsure, quorate, paused, .. } = facts;
    let known = || domains.iter().chain(*unsure);
    let decide = |domain: &Domain| {
        let name = &domain.entry.domain;
        let arrays: BTreeSet<_> = domain.entry.record.copies.iter().map(|copy| &copy.array).collect();
        let dropped: Vec<_> = arrays.into_iter().map(|array| has_dropped_one(gates, domain, array)).collect();
        let why = if domain.entry.record.copies.iter().any(|copy| is_old_and_alone(gates, domain, copy)) {
            "it goes on with an old copy of its data alone; destroy it, and start it when the newest copy is there"
        } else if domain.entry.record.copies.iter().any(|copy| has_parted(gates, domain, copy)) {
            "each copy of its data has writes that another one lacks; destroy it, and see xen-domctl create"
        } else if dropped.contains(&Some(true)) && !quorate {
            "it goes on without a copy, which cannot be recorded now"
        } else {
            let may_resume = dropped.iter().all(|dropped| *dropped == Some(false)) && paused.contains_key(name);
            // The guest may have been paused for what an old copy says. If it has dropped the copy, it sends no request
            // there, so the gate stays open although the disk may be gone.
            let is_unread = |seen: &Seen| seen.superblock.is_none() && !seen.is_blank;
            let is_unknown = |copy: &Copy| {
                !copy.current && copy.why != DROPPED && is_open(gates, copy) && is_unread(&gates[&copy.id])
            };
            let may_resume = may_resume && !domain.entry.record.copies.iter().any(is_unknown);
            return may_resume.then(|| Step::Resume { domain: name.clone() });
        };
        (paused.get(name) != Some(&true)).then(|| Step::Pause { domain: name.clone(), why })
    };
    let mut steps: Vec<_> = known().filter_map(decide).collect();
    // The other paused domains have left this host, or have no copies any more. Nothing has to keep them paused.
    let is_known = |name: &String| known().any(|domain| domain.entry.domain == *name);
    let gone = paused.keys().filter(|name| *quorate && !is_known(name));
    steps.extend(gone.map(|name| Step::Resume { domain: name.clone() }));
    steps
}

/// Whether the guest writes to this old copy and to no other. md may go on using a copy that has missed writes, and the
/// guest may boot from that copy when the newest one is away. It may then even begin to resync the newest copy from the
/// old one.
fn is_old_and_alone(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let Some(own) = superblock(gates, copy).filter(|_| !copy.current && is_open(gates, copy)) else { return false };
    let is_overwritten = |partner: &Copy| superblock(gates, partner).is_some_and(Superblock::is_unfinished);
    own.counts(own)
        && !own.is_unfinished()
        && (own.active() == 1 || domain.entry.record.partners(copy).all(is_overwritten))
}

/// Whether a guest that reboots now would find only this old copy. Boot scripts wait 20 seconds or more for a silent
/// half, and then go on with what they have. md refuses to run on a copy that it has not resynced. A guest that has
/// booted from the copy already keeps it, and is paused instead.
pub fn could_boot_alone(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let has_failed = |partner: &Copy| gates.get(&partner.id).is_some_and(|seen| seen.gate.failed);
    domain.entry.record.partners(copy).all(has_failed)
        && superblock(gates, copy).is_some_and(|own| !own.is_unfinished())
        && !is_old_and_alone(gates, domain, copy)
}

/// Whether this current copy and another one have dropped each other. Two arrays on the same volumes can do that.
fn has_parted(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let Some(own) = superblock(gates, copy).filter(|_| copy.current) else { return false };
    let mut partners = domain.entry.record.partners(copy).filter_map(|partner| superblock(gates, partner));
    partners.any(|partner| partner.shares_array(own) && !partner.counts(own) && !own.counts(partner))
}

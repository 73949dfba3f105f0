//! Decides what to do about this host's gates (dm-multipath devices that queue a volume's failed I/O) and the mirror
//! halves behind them.
//!
//! [`decide`] is a pure function from [`CopyFacts`] to a list of [`Step`]s. A copy is "stale" if it has missed writes.
//! The main rule is that a guest gets the errors of a copy only after the cluster has recorded that copy as stale.

use std::collections::{BTreeMap, BTreeSet};

use md_format::Superblock;
use nines_proto::records::copies::{Copy, Entry, Record};
use replica::gate::Gate;

use crate::decide::guest_md::pausing::{could_boot_alone, pauses};
use crate::decide::guest_md::{change, has_working_partner, is_away, resync};

/// A gate, and what is known about the copy behind it.
#[derive(Debug, Clone, Default)]
pub struct Seen {
    pub gate: Gate,
    /// What the copy's superblock says. `None`: it could not be read lately.
    pub superblock: Option<Superblock>,
    /// The copy is readable, but has no superblock.
    pub is_blank: bool,
    /// The disk has had its chance to come back, so the guest may run degraded. See [`crate::decide::rounds::Rounds::was_tried`].
    pub tried: bool,
    /// The gate is below a pool or snapshot, and no gate above it queues I/O any more. See [`Gate::needless`].
    pub is_needless: bool,
    /// For how many seconds the disk has been failing.
    pub failing: u64,
    /// The host that has the copy on its disks, if that is known.
    pub home: Option<String>,
    /// The addresses of the copy's disks, as far as this host reaches them over AoE.
    pub exports: BTreeSet<String>,
    /// Since the domain last started, a comparison has found all data of this copy equal to that of an in-sync copy.
    pub was_equal: bool,
    /// If the copy slows its guest down while another copy is fast: for how many seconds the mirror should run without
    /// it.
    pub slow: Option<u64>,
    /// The copy is the source of a resync that has stopped, and its bad sectors are known by now.
    pub is_searched: bool,
    /// A search for its bad sectors is under way, or its result is not recorded yet.
    pub is_searching: bool,
}

/// A domain of this host.
#[derive(Debug, Clone)]
pub struct Domain {
    pub entry: Entry,
    /// The generation (grant number) of this host's lock on the domain.
    pub generation: u64,
}

/// The input of [`decide`].
#[derive(Debug)]
pub struct CopyFacts<'a> {
    /// This host's gates, by the id of the volume.
    pub gates: &'a BTreeMap<String, Seen>,
    pub domains: &'a [Domain],
    /// Domains whose cached record may be out of date. The cluster's record may list fewer in-sync copies than the
    /// cached record, but never additional ones.
    pub unsure: &'a [Domain],
    /// Whether the cluster has quorum. Without quorum nothing can be recorded.
    pub quorate: bool,
    /// The domains that vg-keeper has paused, each with whether xl has confirmed the pause.
    pub paused: &'a BTreeMap<String, bool>,
    /// Hosts in maintenance that run no domain any more. Their disks are about to be switched off.
    pub vacated: &'a BTreeSet<String>,
    /// Seconds since 1970.
    pub now: u64,
}

/// An action for the main loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Write the domain's record. The steps that depend on the new record are decided after the write.
    Record { domain: String, record: Record, why: String },
    /// Let the guest see the errors of a copy that is recorded as stale, or of an unmirrored volume after its timeout.
    Fail { id: String },
    /// Try to reconnect the failed disks of these volumes. Their guests have seen no error yet.
    Revive { ids: Vec<String> },
    /// Attach the domain's stale copies to the guest again, so that it resyncs them.
    Heal { domain: String },
    /// Pause the domain, for this reason.
    Pause { domain: String, why: &'static str },
    /// Resume the paused domain.
    Resume { domain: String },
}

/// Decides the next steps. For each domain there is at most one new record, because the steps after it depend on
/// whether it could be written.
#[must_use]
pub fn decide(facts: &CopyFacts<'_>) -> Vec<Step> {
    let CopyFacts { gates, domains, quorate, .. } = facts;
    // Pauses come first, because a guest keeps writing until it is paused.
    let mut steps = pauses(facts);

    // The failed gates whose disks are to be reconnected. A copy that the guest can do without gets no step in this loop:
    // `change` records it as stale further down.
    let mut ids = Vec::new();
    for (id, seen) in gates.iter().filter(|(_, seen)| seen.gate.failed && seen.gate.holds) {
        match owner(domains, id) {
            Some((_, copy)) if !copy.is_in_sync() => steps.push(Step::Fail { id: id.clone() }),
            Some((domain, copy)) if *quorate && seen.tried && has_working_partner(gates, domain, copy) => {}
            None if seen.is_needless || has_timed_out(domains, seen) => steps.push(Step::Fail { id: id.clone() }),
            // Try to reconnect the disk, because the network may work again. There is no other choice if this is the
            // last in-sync copy, or if the copy's loss cannot be recorded now.
            _ => ids.push(id.clone()),
        }
    }
    let working = gates.iter().filter(|(_, seen)| seen.gate.holds && !seen.gate.failed);
    for (id, _) in working {
        if must_be_failed(facts, id) {
            steps.push(Step::Fail { id: id.clone() });
        }
    }
    if !ids.is_empty() {
        ids.sort();
        steps.push(Step::Revive { ids });
    }

    if *quorate {
        let busy = resync::busy(facts);
        for domain in *domains {
            let name = &domain.entry.domain;
            let can_return = |copy: &Copy| !is_set_aside(facts, copy) && is_away(gates, domain, copy);
            if let Some((record, why)) = change(facts, domain) {
                steps.push(Step::Record { domain: name.clone(), record, why });
            } else if resync::has_room(&busy, domain) && domain.entry.record.copies.iter().any(can_return) {
                steps.push(Step::Heal { domain: name.clone() });
            }
        }
    }
    steps
}

/// The copy with this id, and its domain.
fn owner<'a>(domains: &'a [Domain], id: &str) -> Option<(&'a Domain, &'a Copy)> {
    domains.iter().find_map(|domain| Some((domain, domain.entry.record.copy(id)?)))
}

/// Whether the copy is not to be used for now, although its disk may answer.
fn is_set_aside(facts: &CopyFacts<'_>, copy: &Copy) -> bool {
    facts.vacated.contains(&copy.home) || copy.state.is_slow()
}

/// Whether the copy behind a working gate is stale and must be failed. On a host in maintenance that happens before its
/// disks are switched off, so that the guest does not have to wait for a silent disk. It also happens to a stale copy that
/// is slow, needs a full resync, or could be booted from.
fn must_be_failed(facts: &CopyFacts<'_>, id: &str) -> bool {
    let Some((domain, copy)) = owner(facts.domains, id) else { return false };
    !copy.is_in_sync() && (is_set_aside(facts, copy) || copy.overwrite || could_boot_alone(facts.gates, domain, copy))
}

/// Whether this volume has no mirror, and its guest has waited as long as the domain file allows.
fn has_timed_out(domains: &[Domain], seen: &Seen) -> bool {
    let mut singles = domains.iter().flat_map(|domain| &domain.entry.record.singles);
    singles.any(|single| single.id == seen.gate.id && single.timeout.is_some_and(|timeout| seen.failing >= timeout))
}

#[cfg(test)]
mod tests;

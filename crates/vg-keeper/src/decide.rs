//! Decides what to do about this host's gates (dm-multipath devices that queue a volume's failed I/O) and the mirror
//! halves behind them. This file uses no clock, no disk and no connection, so that tests can try every case.

mod pausing;
mod resync;

use std::collections::{BTreeMap, BTreeSet};

use md_format::Superblock;
use nines_proto::records::copies::{Copy, DROPPED, Entry, Record, SLOW, State};
use replica::gate::Gate;

use pausing::{could_boot_alone, pauses};

/// A gate, and what is known about the copy behind it.
#[derive(Debug, Clone, Default)]
pub struct Seen {
    pub gate: Gate,
    /// What the copy's superblock says. `None`: it could not be read lately.
    pub superblock: Option<Superblock>,
    /// The copy is readable, but has no superblock.
    pub is_blank: bool,
    /// The disk has had its chance to come back, so the guest may run degraded. See [`crate::Rounds::was_tried`].
    pub tried: bool,
    /// The gate is below a pool or snapshot, and no gate above it queues I/O any more. See [`Gate::needless`].
    pub is_needless: bool,
    /// For how many seconds the disk has been failing.
    pub failing: u64,
    /// The host that has the copy on its disks, if that is known.
    pub home: Option<String>,
    /// The AoE addresses of the copy's disks, as far as this host reaches them over AoE.
    pub exports: BTreeSet<String>,
    /// Since the domain last started, a comparison has found all data of this copy equal to that of an in-sync copy.
    pub was_equal: bool,
    /// The copy slows its guest down, while another copy is fast: the seconds for which to do without it.
    pub slow: Option<u64>,
    /// The copy is the source of a resync that has stopped, and its bad sectors are known by now.
    pub is_searched: bool,
}

/// A domain of this host.
#[derive(Debug, Clone)]
pub struct Domain {
    pub entry: Entry,
    /// The generation (grant number) of this host's lock on the domain.
    pub generation: u64,
}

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
    let CopyFacts { gates, domains, quorate, vacated, .. } = facts;
    // Pauses come first, because a guest keeps writing until it is paused.
    let (mut steps, mut ids) = (pauses(facts), Vec::new());
    let owner = |id: &str| domains.iter().find_map(|domain| Some((domain, domain.entry.record.copy(id)?)));
    for (id, seen) in gates.iter().filter(|(_, seen)| seen.gate.failed && seen.gate.holds) {
        match owner(id) {
            Some((_, copy)) if !copy.is_in_sync() => steps.push(Step::Fail { id: id.clone() }),
            Some((domain, copy)) if *quorate && seen.tried && has_working_partner(gates, domain, copy) => {}
            None if seen.is_needless || has_timed_out(domains, seen) => steps.push(Step::Fail { id: id.clone() }),
            // Try to reconnect the disk, because the network may work again. There is no other choice if this is the
            // last in-sync copy, or if the copy's loss cannot be recorded now.
            _ => ids.push(id.clone()),
        }
    }
    // Fail stale copies on a host in maintenance before its disks are switched off, so that the guest does not have to
    // wait for a silent disk. Also fail a stale copy that is slow, needs a full resync, or could be booted from.
    let rests = |copy: &Copy| vacated.contains(&copy.home) || copy.state.is_slow();
    let goes = |id: &str| {
        let old = owner(id).filter(|(_, copy)| !copy.is_in_sync());
        old.is_some_and(|(domain, copy)| rests(copy) || copy.overwrite || could_boot_alone(gates, domain, copy))
    };
    let passing = gates.iter().filter(|(_, seen)| seen.gate.holds && !seen.gate.failed);
    steps.extend(passing.filter(|(id, _)| goes(id)).map(|(id, _)| Step::Fail { id: id.clone() }));
    if !ids.is_empty() {
        ids.sort();
        steps.push(Step::Revive { ids });
    }
    if *quorate {
        let busy = resync::busy(facts);
        for domain in *domains {
            let changed = change(facts, domain);
            let is_old = |copy: &Copy| !rests(copy) && is_away(gates, domain, copy);
            let has_old = || domain.entry.record.copies.iter().any(is_old);
            if let Some((record, why)) = changed {
                steps.push(Step::Record { domain: domain.entry.domain.clone(), record, why });
            } else if resync::has_room(&busy, domain) && has_old() {
                steps.push(Step::Heal { domain: domain.entry.domain.clone() });
            }
        }
    }
    steps
}

/// Returns the domain's updated record and the reason for the change. `None`: the present record is still correct.
fn change(facts: &CopyFacts<'_>, domain: &Domain) -> Option<(Record, String)> {
    let CopyFacts { gates, now, vacated, .. } = facts;
    let record = &domain.entry.record;
    // Whether the guest has dropped an unreadable copy. It has if the other copies' superblocks show that one copy is
    // missing, and all of those other copies are still active.
    let has_dropped = |copy: &Copy| {
        let is_other_lost = || record.partners(copy).any(|partner| is_lost(gates, domain, partner));
        has_dropped_one(gates, domain, &copy.array) == Some(true) && !is_other_lost()
    };
    for copy in &record.copies {
        let volume = &copy.volume;
        if copy.has_rested(*now) {
            let mut record = record.clone();
            record.copies.iter_mut().filter(|own| own.id == copy.id).for_each(|own| own.end_rest(*now));
            return Some((record, format!("tries {volume} again")));
        }
        let Some(seen) = gates.get(&copy.id) else { continue };
        if copy.is_in_sync() {
            // The gate may have failed a copy that the record lists as in sync. This happens if the answer to an
            // earlier change of the record was lost.
            let (state, why) = if seen.gate.failed && (seen.tried || !seen.gate.holds) {
                (State::Stale, "its disk failed")
            } else if is_lost(gates, domain, copy) || superblock(gates, copy).is_none() && has_dropped(copy) {
                (State::Dropped, DROPPED)
            } else if seen.is_blank {
                (State::Stale, "it has no md superblock")
            } else if superblock(gates, copy).is_some_and(Superblock::lags) {
                (State::Stale, "the guest uses write-behind for it")
            } else if vacated.contains(&copy.home) {
                (State::Stale, "its host is in maintenance")
            } else if let Some(pause) = seen.slow {
                (State::Slow { until: now.saturating_add(pause) }, SLOW)
            } else {
                continue;
            };
            if has_working_partner(gates, domain, copy)
                && let Ok(record) = record.without(&copy.id, state, *now, why)
            {
                // md rewrites an erased superblock from memory, which hides the damage. So force a full resync.
                let record = if seen.is_blank { record.with_spoiled(&copy.id, *now, why) } else { record };
                return Some((record, format!("goes on without {volume}: {why}")));
            }
        } else if !vacated.contains(&copy.home) && !copy.state.is_slow() && resync::is_done(facts, domain, copy) {
            return Some((record.with_whole(&copy.id, *now), format!("{volume} is a current copy again")));
        }
    }
    let mut now = Record { generation: domain.generation, ..record.clone() };
    let copies = now.copies.iter_mut().map(|copy| (&copy.id, &mut copy.home, &mut copy.exports, &mut copy.size));
    let singles = now.singles.iter_mut().map(|it| (&it.id, &mut it.home, &mut it.exports, &mut it.size));
    for (id, home, exports, size) in copies.chain(singles) {
        let Some(seen) = gates.get(id) else { continue };
        *size = seen.gate.size;
        if let Some(seen) = &seen.home {
            home.clone_from(seen);
        }
        // A host sees no AoE addresses for its local disks. In that case keep the recorded addresses.
        if !seen.exports.is_empty() {
            exports.clone_from(&seen.exports);
        }
    }
    // After a migration, writing the new generation also keeps the source host's vg-keeper from changing the record.
    let why = if now.generation == record.generation { "notes where its copies are" } else { "is on this host now" };
    if now != *record {
        return Some((now, why.to_owned()));
    }
    now.copies = record.copies.iter().map(|copy| resync::follow(facts, domain, copy)).collect();
    let changed = now.copies.iter().find(|copy| !record.copies.contains(copy))?;
    let idle = if changed.attached.is_some() { "attached" } else { "not being filled" };
    let idle = if changed.state == State::Blank {
        "without a superblock"
    } else if changed.is_in_sync() {
        "a member again"
    } else {
        idle
    };
    let why = format!("{} is {}", changed.volume, changed.progress().unwrap_or_else(|| idle.into()));
    Some((now, why))
}

fn superblock<'a>(gates: &'a BTreeMap<String, Seen>, copy: &Copy) -> Option<&'a Superblock> {
    gates.get(&copy.id).filter(|seen| !seen.gate.failed)?.superblock.as_ref()
}

/// Whether this volume has no mirror, and its guest has waited as long as the domain file allows.
fn has_timed_out(domains: &[Domain], seen: &Seen) -> bool {
    let mut singles = domains.iter().flat_map(|domain| &domain.entry.record.singles);
    singles.any(|single| single.id == seen.gate.id && single.timeout.is_some_and(|timeout| seen.failing >= timeout))
}

/// Whether requests of the guest reach this copy.
fn is_open(gates: &BTreeMap<String, Seen>, copy: &Copy) -> bool {
    gates.get(&copy.id).is_some_and(|seen| seen.gate.holds && !seen.gate.failed)
}

/// Whether the guest can write to another in-sync copy of the same data.
fn has_working_partner(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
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
    (has_dropped || members.len() == current.len()).then_some(has_dropped)
}

/// Whether the guest's md has dropped this copy or is still resyncing it, while another in-sync copy has all data.
fn is_lost(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let Some(own) = superblock(gates, copy) else { return false };
    let mut partners = domain.entry.record.partners(copy).filter_map(|partner| superblock(gates, partner));
    partners.any(|partner| {
        (!partner.counts(own) || own.lacks_data_of(partner)) && own.counts(partner) && !partner.lacks_data_of(own)
    })
}

/// Whether the superblocks of this copy and of all in-sync copies say that this copy has all data.
fn is_whole(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let holds = gates.get(&copy.id).is_some_and(|seen| seen.gate.holds);
    let Some(own) = superblock(gates, copy).filter(|own| holds && !own.lags() && !copy.overwrite) else { return false };
    let partners: Vec<_> = domain.entry.record.partners(copy).collect();
    let equals = |partner: &Superblock| partner.equals(own);
    !partners.is_empty() && partners.iter().all(|partner| superblock(gates, partner).is_some_and(equals))
}

/// Whether the copy is stale, and its disk has to be attached to the guest again before the guest can resync it.
fn is_away(gates: &BTreeMap<String, Seen>, domain: &Domain, copy: &Copy) -> bool {
    let attached = gates.get(&copy.id).is_some_and(|seen| seen.gate.holds);
    !copy.is_in_sync() && !attached && has_working_partner(gates, domain, copy)
}

#[cfg(test)]
mod tests;

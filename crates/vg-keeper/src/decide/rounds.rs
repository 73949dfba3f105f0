//! The state that vg-keeper keeps from one round (pass of the main loop) to the next, and the steps that are due.
//!
//! This module adds time to the decisions of [`crate::decide::gates`]: how long a guest waits for a failed disk before
//! it runs degraded, and when an attempt is repeated. All times of the type `Duration` count from the start of
//! vg-keeper.
//!
//! A "gate" is a device in front of a copy, which holds failed requests back until vg-keeper has decided about the disk.
//! To "heal" a domain is to attach its stale copies to the guest again, with `xen-domctl heal`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_proto::records::mirrors::Leg;
use replica::gate::Gate;

use crate::decide::cluster_view::{Known, View};
use crate::decide::gates::{CopyFacts, Seen, Step, decide};
use crate::decide::legs::Table;
use crate::decide::slow_copies::{IoHistories, Load};

/// The cluster's keys and locks are read at least this often, and always before something is done.
const READ_INTERVAL: Duration = Duration::from_secs(30);
/// How often keys and locks are read while a copy is stale, because the copy's host may return.
const DEGRADED_READ_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two attempts to reconnect a failed disk.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(3);
/// Time between two runs of `xen-domctl heal` for a domain. It doubles after each failure, up to 64 seconds.
const HEAL_RETRY_DELAY: Duration = Duration::from_secs(2);
/// After quorum returns, silent disks get this much time to come back before a guest continues without them.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// After a long loss of quorum they get half its length, up to this time: the ports of a switch come up one by one.
const MAX_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// Extra time for the disks of all other hosts to come back if they fail together. With the driver's own timeout,
/// that makes 30 seconds. Dropping these disks would leave every mirror of this host with one disk.
const CUT_OFF_GRACE_PERIOD: Duration = Duration::from_secs(21);
/// Failures of a disk within this time count as one outage. A bad sector fails a gate again each time the gate opens.
const RELAPSE_WINDOW: Duration = Duration::from_secs(10);
/// If a disk fails again within this time after an attempt to reconnect it, the guest runs degraded at once.
const FLAPPING_WINDOW: Duration = Duration::from_secs(60);

/// The gates of this host, by the id of the volume.
pub type Gates = BTreeMap<String, Seen>;

/// vg-keeper's memory between two rounds.
#[derive(Debug, Default)]
pub struct Rounds {
    pub view: View,
    /// The end of the grace period after a network outage. Until then no guest runs degraded because of a silent disk,
    /// since the disk may come back too.
    grace_end: Duration,
    /// The end of the same grace period for the disks of a lost host. This period is short if quorum was lost only
    /// briefly, as in an election.
    grace_end_for_lost: Duration,
    /// For each host whose disk has appeared within the grace period: until when its gates may take to open.
    returning: BTreeMap<String, Duration>,
    /// When quorum was lost. `None`: the cluster has quorum.
    quorum_lost: Option<Duration>,
    /// Whether the disks of all other hosts were down in the last round.
    is_cut_off: bool,
    /// The closed gates whose disks were out of reach during a network outage.
    unreached: BTreeSet<String>,
    /// When the cluster was last asked. `None`: it has to be asked in the next round.
    last_read: Option<Duration>,
    /// When the keys and locks were last found to be as they were at `last_read`.
    unchanged: Duration,
    /// A disk has appeared since the last attempt to reconnect one.
    has_new_disk: bool,
    /// When vg-keeper last tried to reconnect a disk (by the id of its volume) or to heal a domain (by its name).
    tried: BTreeMap<String, Duration>,
    /// The present outage of each failing disk, by the id of its volume.
    failing: BTreeMap<String, Outage>,
    /// The domain for which `xen-domctl heal` is running.
    healing: Option<String>,
    /// The last error of each domain whose healing has failed, by the domain's name.
    heal_failures: BTreeMap<String, HealFailure>,
    /// The legs whose I/O stays blocked until the loss of another leg is recorded, see [`Rounds::hold`].
    held: BTreeSet<String>,
    io_histories: IoHistories,
}

#[derive(Debug, Default)]
struct HealFailure {
    error: String,
    /// The number of failures since a host last returned.
    failures: u32,
}

/// When a disk was first and last seen to have failed.
#[derive(Debug)]
struct Outage {
    first: Duration,
    last: Duration,
}

impl Rounds {
    /// Whether the guest may stop waiting for the disk behind this gate, and run degraded (see [`Seen::tried`]). `home`
    /// is the disk's host. If that host is fenced, this is true at once, because the host serves no disks until it has
    /// booted. Otherwise two things are needed: the grace period after a network outage is over, also for a disk that has
    /// just used it to come back, and either the host is lost or vg-keeper has recently tried to reconnect the disk.
    pub fn was_tried(&mut self, now: Duration, gate: &Gate, home: Option<&str>) -> bool {
        if !gate.failed && self.tried.get(&gate.id).is_some_and(|tried| now >= *tried + FLAPPING_WINDOW) {
            self.tried.remove(&gate.id);
        }
        let known = &self.view.known;
        let home = home.unwrap_or_default();
        if known.fenced.contains(home) {
            return true;
        }
        let has_lost_host = known.lost.contains(home) && now >= self.grace_end_for_lost;
        let was_retried = self.tried.contains_key(&gate.id) && now >= self.grace_end;
        let is_returning = self.returning.get(home).is_some_and(|until| now < *until);
        (has_lost_host || was_retried) && !is_returning
    }

    /// For how many seconds the disk behind this gate has been failing.
    pub fn failing(&mut self, now: Duration, gate: &Gate) -> u64 {
        if gate.failed {
            let Outage { first, last } =
                self.failing.entry(gate.id.clone()).or_insert(Outage { first: now, last: now });
            // While this keeper was held up, nobody has tried whether the disk is back.
            *first += now.saturating_sub(*last).saturating_sub(RELAPSE_WINDOW);
            *last = now;
        } else {
            self.unreached.remove(&gate.id);
            if self.failing.get(&gate.id).is_some_and(|outage| now >= outage.last + RELAPSE_WINDOW) {
                self.failing.remove(&gate.id);
            }
        }
        self.failing.get(&gate.id).map_or(0, |outage| outage.last.saturating_sub(outage.first).as_secs())
    }

    /// Notes that a bad sector explains the failure of this gate, so its next failure is a new one.
    pub fn note_bad_sector(&mut self, id: &str) {
        self.tried.remove(id);
        self.failing.remove(id);
    }

    /// Notes that an attempt has not found the disk behind this gate.
    pub fn note_unreachable(&mut self, id: &str) {
        if !self.view.quorate || self.is_cut_off {
            self.unreached.insert(id.to_owned());
        }
    }

    /// Whether a network outage explains the failure of this gate, whose disk is back. Its guest then need not wait for a
    /// search for bad sectors. This is true only once, because a bad sector fails the gate again. That failure is a new
    /// one, so the sector is searched for before the copy may be dropped.
    pub fn blames_outage(&mut self, id: &str) -> bool {
        let is_blamed = self.unreached.remove(id);
        if is_blamed {
            self.tried.remove(id);
        }
        is_blamed
    }

    /// Notes the counters of the gates, and finds the copies that are too slow, see [`Seen::slow`]. `writes` reads the counters
    /// of a mirrored volume, by its id.
    pub fn find_slow_copies(
        &mut self,
        now: Duration,
        gates: &mut Gates,
        load: impl Fn(&Gate) -> Option<Load>,
        writes: impl Fn(&str) -> Option<Load>,
    ) {
        let known = &self.view.known;
        let mirrors = gates.keys().flat_map(|id| known.mirrors_with(id));
        let mirrors: BTreeSet<_> = mirrors.map(|stored| stored.id.as_str()).collect();
        self.io_histories.retain(now, |id| gates.contains_key(id) || mirrors.contains(id));
        for id in mirrors {
            if self.io_histories.is_due(now, id) {
                self.io_histories.note(now, id, writes(id), false);
            }
        }

        for (id, Seen { gate, .. }) in gates.iter() {
            let leg = leg_with(known, id);
            let copy = leg.map(|leg| &leg.copy).or_else(|| known.copy(id));
            if copy.is_some_and(|copy| copy.state.is_slow()) || leg.is_some_and(|leg| leg.rest.is_some()) {
                self.io_histories.dropped(now, id);
            }
            if gate.failed || self.io_histories.is_due(now, id) {
                let is_copying = copy.is_some_and(|copy| known.is_copying(copy));
                let counters = if gate.failed { None } else { load(gate) };
                self.io_histories.note(now, id, counters, is_copying);
            }
        }

        for (id, seen) in gates {
            seen.slow = self.pause_of_slow_copy(id);
        }
    }

    /// If the copy `id` is too slow: the seconds for which to do without it.
    fn pause_of_slow_copy(&self, id: &str) -> Option<u64> {
        let known = &self.view.known;
        let is_held_up = known.mirrors_with(id).any(|stored| self.io_histories.is_held_up(&stored.id));
        let is_stale = known.copy(id).is_some_and(|copy| copy.state.is_stale());
        let compare = |own: &str, others: Vec<&str>| {
            if !is_stale {
                self.io_histories.pause(own, others.into_iter(), is_held_up)
            } else if is_held_up {
                self.io_histories.pause_of_resync(own, others.into_iter())
            } else {
                None
            }
        };

        let partners = || known.partners(id).map(|partner| partner.id.as_str());
        let by_data = compare(id, partners().collect());
        if by_data.is_some() || !is_held_up {
            return by_data;
        }
        // On a slow disk a write can spend most of its time on md's superblock and bitmap, while the leg's data rests.
        let meta = |id: &str| leg_with(known, id)?.meta.as_deref();
        compare(meta(id)?, partners().filter_map(meta).collect())
    }

    /// Whether the disk behind this gate is so slow that the guest of its mirror can hardly write.
    #[must_use]
    pub fn holds_up(&self, now: Duration, id: &str) -> bool {
        self.view.known.mirrors_with(id).any(|stored| self.io_histories.holds_up(now, id, &stored.id))
    }

    /// For how long the disk behind this open gate has not finished any of its requests.
    #[must_use]
    pub fn stands_still(&self, id: &str) -> Duration {
        self.io_histories.stands_still(id)
    }

    /// Whether this open gate had requests when it was first seen, and has not finished any since.
    #[must_use]
    pub fn has_ended_nothing(&self, id: &str) -> bool {
        self.io_histories.has_ended_nothing(id)
    }

    /// Whether the gate must stay closed until the loss of another leg is recorded.
    #[must_use]
    pub fn is_held(&self, id: &str) -> bool {
        self.held.contains(id)
    }

    /// Whether a gate whose disk is dead should be closed although no request has failed in it. From then on the copy is
    /// dropped like one that a guest writes to. Without another copy that would gain nothing.
    #[must_use]
    pub fn can_do_without(&self, id: &str) -> bool {
        let known = &self.view.known;
        known.copy(id).is_some_and(|copy| copy.is_in_sync()) && known.partners(id).next().is_some()
    }

    /// Notes whether the disks of all other hosts are down, see [`crate::decide::silent_disks::is_cut_off`].
    pub fn note_cut_off(&mut self, now: Duration, is_cut_off: bool) {
        if is_cut_off && !self.is_cut_off {
            self.grace_end = self.grace_end.max(now + CUT_OFF_GRACE_PERIOD);
        }
        self.is_cut_off = is_cut_off;
    }

    /// Notes which gates must block I/O until the loss of a leg is recorded (see [`Table::waiting`]), and returns those
    /// that are still open. `tables` are the mirrored volumes of this host, with their ids.
    pub fn hold<'a>(&mut self, tables: impl Iterator<Item = (&'a str, &'a Table)>, gates: &Gates) -> Vec<String> {
        // Skip a volume that has no record in the cluster: no leg is listed as in sync, so there is no loss to record.
        let is_known = self.last_read.is_some() && self.view.quorate;
        let has_no_record = |id: &str| is_known && self.view.known.mirrors.iter().all(|stored| stored.id != id);
        let mut held = BTreeSet::new();
        for (id, table) in tables {
            let waiting = table.waiting(gates, &self.view.known);
            if !waiting.is_empty() && !has_no_record(id) {
                held.extend(waiting.into_iter().cloned());
            }
        }
        self.held = held;
        self.held.iter().filter(|id| gates.get(*id).is_some_and(|seen| !seen.gate.failed)).cloned().collect()
    }

    /// Whether this round can end here: nothing is due, and the cluster was asked not long ago. Otherwise the cluster
    /// is asked before anything is done.
    #[must_use]
    pub fn can_rest(&self, now: Duration, unix: u64, gates: &Gates, paused: &BTreeMap<String, bool>) -> bool {
        // Poll the cluster in every round while a domain is paused or has I/O queued in a gate: it may be waiting for
        // quorum. Also poll while a gate belongs to no known domain: in an incoming migration, xen-domctl makes the
        // gates before this host has the domain's lock.
        let known = &self.view.known;
        let has_owner = |id: &String| {
            gates[id].gate.is_below()
                || known.mirrors_with(id).next().is_some()
                || known.domains.iter().any(|of| of.entry.record.has(id))
        };
        let is_waiting = |seen: &Seen| seen.gate.is_waiting();
        let is_idle = paused.is_empty() && gates.keys().all(has_owner) && !gates.values().any(is_waiting);
        let is_fresh = |read: Duration| {
            now < read + READ_INTERVAL
                && (now < read.max(self.unchanged) + DEGRADED_READ_INTERVAL || !self.is_degraded(gates))
        };
        is_idle && self.last_read.is_some_and(is_fresh) && self.steps(now, unix, gates, paused).is_empty()
    }

    /// Whether a copy of this host's volumes is stale.
    #[must_use]
    pub fn is_degraded(&self, gates: &Gates) -> bool {
        let known = &self.view.known;
        let here = known.mirrors.iter().filter(|stored| stored.mirror.parts().any(|id| gates.contains_key(id)));
        let legs = here.flat_map(|stored| &stored.mirror.legs).map(|leg| &leg.copy);
        let copies = known.domains.iter().flat_map(|domain| &domain.entry.record.copies);
        copies.chain(legs).any(|copy| !copy.is_in_sync())
    }

    /// Notes that no key and no member has changed since the cluster was last asked.
    pub fn note_unchanged(&mut self, now: Duration) {
        self.unchanged = now;
    }

    /// Notes that a disk of this `owner` has appeared, so that guests need not wait for the next regular attempt to
    /// reconnect it.
    pub fn note_new_disk(&mut self, now: Duration, owner: Option<&str>) {
        self.has_new_disk = true;
        if now < self.grace_end
            && let Some(host) = owner.and_then(|owner| self.view.known.owners.get(owner))
        {
            self.returning.insert(host.clone(), now + GRACE_PERIOD);
        }
    }

    /// Makes the next round ask the cluster again, because the cached state may be out of date.
    pub fn forget_news(&mut self) {
        self.last_read = None;
    }

    /// Stores the cluster's state, and whether the cluster has quorum. `None`: cluster-join did not answer.
    pub fn learn(&mut self, now: Duration, news: Option<(Known, bool)>) {
        match news {
            Some((known, quorate)) => {
                let before = &self.view.known;
                let has_returned = before.lost.union(&before.fenced).any(|host| !known.is_away(host));
                if quorate && has_returned {
                    self.heal_failures.values_mut().for_each(|failure| failure.failures = 0);
                }
                self.view.learn(known, quorate);
            }
            None => self.view.quorate = false,
        }
        self.last_read = Some(now);

        self.quorum_lost = if self.view.quorate { None } else { Some(self.quorum_lost.unwrap_or(now)) };
        if let Some(since) = self.quorum_lost {
            self.grace_end_for_lost = now + MAX_GRACE_PERIOD.min(now.saturating_sub(since) / 2);
            self.grace_end = self.grace_end.max(now + GRACE_PERIOD).max(self.grace_end_for_lost);
        }
    }

    /// The steps that are due now. `unix` is in seconds since 1970.
    #[must_use]
    pub fn steps(&self, now: Duration, unix: u64, gates: &Gates, paused: &BTreeMap<String, bool>) -> Vec<Step> {
        let View { known: Known { domains, vacated, .. }, unsure, quorate } = &self.view;
        let mut steps = decide(&CopyFacts { gates, domains, unsure, quorate: *quorate, paused, vacated, now: unix });
        let is_due = |name: &str, pause| self.tried.get(name).is_none_or(|tried| now >= *tried + pause);
        steps.retain_mut(|step| match step {
            Step::Heal { .. } if self.healing.is_some() => false,
            Step::Heal { domain } => {
                let failures = self.heal_failures.get(domain).map_or(0, |failure| failure.failures);
                is_due(domain, HEAL_RETRY_DELAY * (1 << failures.min(5))) && self.is_worth_healing(domain, gates)
            }
            Step::Revive { ids } => {
                ids.retain(|id| !self.held.contains(id));
                // The first attempt may find a disk that is back, but whose label is not read yet.
                let until = |id: &String| self.returning.get(gates[id].home.as_ref()?);
                let is_back = |id: &String| self.unreached.contains(id) && until(id).is_some_and(|until| now < *until);
                ids.iter().any(|id| self.has_new_disk || is_back(id) || is_due(id, RECONNECT_INTERVAL))
            }
            Step::Record { .. } | Step::Fail { .. } | Step::Pause { .. } | Step::Resume { .. } => true,
        });

        // Only the first `Heal` step of this list runs, and a guest can make it take long. For fairness, the domain
        // that has waited longest comes first.
        steps.sort_by_key(|step| if let Step::Heal { domain } = step { Some(self.tried.get(domain)) } else { None });
        steps
    }

    /// Whether a stale copy of the domain may be reachable again, or still has a gate. Healing detaches a copy with a
    /// gate from the guest, and only then can the driver use its disk again.
    fn is_worth_healing(&self, domain: &str, gates: &Gates) -> bool {
        let mut copies = self.view.entry(domain).into_iter().flat_map(|entry| &entry.record.copies);
        copies.any(|copy| !copy.is_in_sync() && (gates.contains_key(&copy.id) || !self.view.known.is_away(&copy.home)))
    }

    /// Notes that vg-keeper has just tried to reconnect the disks of these volumes.
    pub fn revived(&mut self, now: Duration, ids: &[String]) {
        self.has_new_disk = false;
        self.tried.extend(ids.iter().map(|id| (id.clone(), now)));
    }

    /// Notes that `xen-domctl heal` starts for the domain. Returns false if one is running already: only one may run.
    pub fn heals(&mut self, now: Duration, domain: &str) -> bool {
        if self.healing.is_some() {
            return false;
        }
        self.tried.insert(domain.to_owned(), now);
        self.healing = Some(domain.to_owned());
        true
    }

    /// Notes that `xen-domctl heal` has ended, with the error `failure` if it failed. Returns whether the error is new.
    pub fn healed(&mut self, failure: Option<&str>) -> bool {
        self.last_read = None;
        let Some(domain) = self.healing.take() else { return false };
        let Some(error) = failure else {
            self.heal_failures.remove(&domain);
            return false;
        };
        let failure = self.heal_failures.entry(domain).or_default();
        let is_new = failure.error != error;
        failure.error = error.to_owned();
        failure.failures = failure.failures.saturating_add(1);
        is_new
    }
}

/// The leg that has the part `id`.
fn leg_with<'a>(known: &'a Known, id: &str) -> Option<&'a Leg> {
    let mut legs = known.mirrors_with(id).flat_map(|stored| &stored.mirror.legs);
    legs.find(|leg| leg.parts().any(|part| part == id))
}

#[cfg(test)]
mod tests;

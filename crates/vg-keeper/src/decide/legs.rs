//! Decides the next step for one volume that this host mirrors: which legs to record as stale or as in sync, which
//! gates to fail, and when to load a new table. It compares the cluster's record of the volume with the kernel's table
//! and gates.
//!
//! A "part" is a sub-volume of the mirror: a leg's data, a leg's metadata, or the log. A leg "rests" while it is left
//! out on purpose, because it is too slow or its host is in maintenance.

use std::collections::BTreeMap;

use nines_proto::records::copies::{Copy, CopyReason, REPLACED, Resync, SLOW, State, Wording};
use nines_proto::records::mirrors::{Leg, Mirror};
use replica::host_raid::Health;

use crate::decide::cluster_view::Known;
use crate::decide::gates::Seen;
use crate::decide::rounds::Gates;

const FAILED: &str = "its disk failed";
/// A failover ends within this many seconds.
const FAILOVER_SECONDS: u64 = 180;

/// The state of a mirrored volume, as device-mapper reports it.
#[derive(Debug, Clone, Default)]
pub struct Table {
    /// The health of each sub-volume in the table, by id.
    pub parts: BTreeMap<String, Health>,
    /// The volume has the type `raid1`.
    pub is_raid: bool,
    /// vg-tool is changing the table, or was killed during the change.
    pub is_changing: bool,
    /// The kernel neither resyncs nor scrubs this `raid1` volume now.
    pub is_idle: bool,
    /// The resync has ended, but the bitmap may keep dirty bits until the table is replaced, see
    /// [`replica::host_raid::WHOLE`].
    pub keeps_bits: bool,
    /// A resync in this table has met a bad sector of its source. Its targets lack data, whatever the kernel says of them.
    pub has_gap: bool,
    /// How far a resync or a scrub has come, in the kernel's unit.
    pub position: u64,
}

impl Table {
    #[must_use]
    pub fn is_resyncing(&self) -> bool {
        self.parts.values().any(|health| matches!(health, Health::Resyncing(_)))
    }

    /// Whether the kernel has given a resync up. It does so when it cannot read the source, and never tries again.
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        self.is_idle && !self.is_changing && self.is_resyncing() && self.parts.values().any(|it| *it == Health::Whole)
    }

    /// Whether the kernel keeps writing without this leg. A medium error passes the gate, so the kernel can drop a leg
    /// before the loss is recorded.
    fn has_dropped(&self, id: &str) -> bool {
        self.is_raid && self.parts.get(id) == Some(&Health::Dead)
    }

    /// The ids of the parts that the kernel has not dropped.
    fn survivors(&self) -> impl Iterator<Item = &String> {
        self.parts.keys().filter(|id| !self.has_dropped(id))
    }

    /// The legs whose gates must block I/O, because the kernel has dropped another leg and that is not recorded yet.
    /// The gates show this without the cluster, because vg-keeper fails a dropped leg's gate only after the loss is
    /// recorded. But `xen-domctl destroy` fails it without a record.
    pub fn waiting(&self, gates: &Gates, known: &Known) -> Vec<&String> {
        let counts = |id: &str, seen: &Seen| seen.gate.holds || known.copy(id).is_some_and(Copy::is_in_sync);
        let is_unrecorded = |id: &String| self.has_dropped(id) && gates.get(id).is_some_and(|seen| counts(id, seen));
        let must_wait = self.parts.keys().any(is_unrecorded);
        if must_wait { self.survivors().collect() } else { Vec::new() }
    }
}

/// A mirrored volume that is active on this host.
#[derive(Debug)]
pub struct LegFacts<'a> {
    pub mirror: &'a Mirror,
    pub gates: &'a Gates,
    pub table: &'a Table,
    pub known: &'a Known,
    /// Seconds since 1970.
    pub now: u64,
}

/// An action for the main loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Write this record of the volume to the cluster, and log the reason.
    Record(Mirror, String),
    /// Write this record, which has one more in-sync leg, if the step is still due a moment later. When a resync is
    /// interrupted, the kernel briefly reports all legs as in sync.
    Confirm(Mirror, String),
    /// Fail the gates of these sub-volumes, so that the kernel sees their I/O errors.
    Fail(Vec<String>),
    /// Have vg-tool load a table without the parts that were failed. Type `mirror` holds all writes until then.
    Reload,
    /// Have vg-tool put stale legs into the table again, or replace a table that keeps the bits of its resync.
    Heal,
}

/// The next step. `None`: nothing is to be done. The record must have been read before the table.
#[must_use]
pub fn decide(facts: &LegFacts<'_>, quorate: bool) -> Option<Step> {
    let LegFacts { mirror, gates, table, .. } = facts;
    // Without quorum, do nothing: the cached record may be out of date.
    if !quorate {
        return None;
    }
    if let Some(step) = facts.note_failed_resync().or_else(|| facts.note_slow_resync()) {
        return Some(step);
    }
    let to_fail = facts.parts_to_fail();
    if !to_fail.is_empty() {
        return Some(Step::Fail(to_fail));
    }
    if let Some(step) = facts.follow_drop().or_else(|| facts.drop_leg()) {
        return Some(step);
    }
    let has_failed_part = mirror.parts().any(|id| gates.get(id).is_some_and(|seen| !seen.gate.holds));
    if table.is_changing || has_failed_part {
        let can_reload = facts.has_working_source() || facts.has_kept_wrong_leg();
        return can_reload.then_some(Step::Reload);
    }
    if let Some(step) = facts.restart().or_else(|| facts.take_leg()).or_else(|| facts.follow()) {
        return Some(step);
    }
    facts.can_heal().then_some(Step::Heal)
}

impl LegFacts<'_> {
    /// The gates that still queue requests for a lost leg that is recorded as stale, or for a broken log.
    fn parts_to_fail(&self) -> Vec<String> {
        let is_lost = |leg: &&Leg| {
            self.table.has_dropped(&leg.copy.id)
                || self.has_gap(leg)
                || self.loss(leg).is_some() && self.has_working_source()
        };
        let stale = self.mirror.legs.iter().filter(|leg| !leg.copy.is_in_sync());
        let log = self.mirror.log.iter().filter(|log| self.is_broken(log));
        let parts = stale.filter(is_lost).flat_map(Leg::parts).chain(log);
        parts.filter(|id| self.gates.get(*id).is_some_and(|seen| seen.gate.holds)).cloned().collect()
    }

    /// Whether a new table could bring a stale leg back, or let the bits of a finished resync expire.
    fn can_heal(&self) -> bool {
        let legs = &self.mirror.legs;
        let is_resynced = self.table.keeps_bits && legs.iter().all(|leg| leg.copy.is_in_sync() && self.works(leg));
        // A leg outside the table may still have gates, if vg-tool was killed after it had created them.
        let can_return =
            |leg: &Leg| self.may_be_back(leg) && !(leg.rebuild && (self.has_bad_source() || self.is_searching()));
        is_resynced || self.has_working_source() && legs.iter().any(can_return)
    }

    /// Whether the volume serves its requests although its table has failed parts.
    #[must_use]
    pub fn goes_on_degraded(&self) -> bool {
        self.table.is_raid && !self.table.is_changing && self.has_working_source()
    }

    /// Whether all stale legs have gone away with their hosts so lately that the failover may not have ended.
    #[must_use]
    pub fn has_just_lost_host(&self) -> bool {
        let mut stale = self.mirror.legs.iter().map(|leg| &leg.copy).filter(|copy| !copy.is_in_sync());
        stale.all(|copy| self.known.is_away(&copy.home) && self.now.abs_diff(copy.since) < FAILOVER_SECONDS)
    }

    #[must_use]
    pub fn needs_full_resync(&self) -> bool {
        !self.table.is_raid && self.mirror.log_is_old || self.mirror.legs.iter().any(|leg| leg.rebuild)
    }

    /// Whether a leg stays out of the table because its full resync could only end at a bad sector of the source.
    #[must_use]
    pub fn awaits_source(&self) -> bool {
        self.has_bad_source() && self.mirror.legs.iter().any(|leg| leg.rebuild && self.may_be_back(leg))
    }

    /// Whether every leg in sync has recorded bad sectors.
    fn has_bad_source(&self) -> bool {
        let mut sources = self.mirror.legs.iter().filter(|leg| leg.copy.is_in_sync());
        self.mirror.has_current() && sources.all(|leg| self.known.unreadable.contains_key(&leg.copy.id))
    }

    fn is_searching(&self) -> bool {
        self.mirror.legs.iter().any(|leg| self.gates.get(&leg.copy.id).is_some_and(|seen| seen.is_searching))
    }

    /// Whether this leg is outside the table, and nothing is known that would keep it out.
    fn may_be_back(&self, leg: &Leg) -> bool {
        !leg.rests && !self.table.parts.contains_key(&leg.copy.id) && !self.known.is_away(&leg.copy.home)
    }

    /// Whether this leg's resync has left a gap, and it has yet to be marked for a full resync, or to be failed.
    #[must_use]
    pub fn has_gap(&self, leg: &Leg) -> bool {
        let is_due = !leg.rebuild || self.gates.get(&leg.copy.id).is_some_and(|seen| seen.gate.holds);
        self.table.has_gap && !leg.copy.is_in_sync() && self.table.parts.contains_key(&leg.copy.id) && is_due
    }

    /// A leg whose resync has met a bad sector of the source begins at zero. Linux 7.3 leaves no gap then, but drops the sound
    /// leg (`raid1.c`, `fix_sync_read_error`). It would do so again and again.
    fn note_failed_resync(&self) -> Option<Step> {
        // A leg whose own disk has failed may come back with the sector's bytes.
        let is_dropped =
            |leg: &Leg| !leg.copy.is_in_sync() && self.table.has_dropped(&leg.copy.id) && self.is_open(leg);
        let has_failed = |leg: &Leg| !leg.rebuild && (self.has_gap(leg) || is_dropped(leg) && self.has_bad_source());
        let index = self.mirror.legs.iter().position(has_failed)?;
        let mut next = self.mirror.clone();
        next.legs[index].rebuild = true;
        let why = format!("the resync of {} has met a bad sector of its source", next.legs[index].copy.volume);
        Some(Step::Record(next, why))
    }

    /// Lets a stale leg rest if the guest waits behind its slow resync.
    fn note_slow_resync(&self) -> Option<Step> {
        let mut legs = self.mirror.legs.iter().enumerate();
        let (index, pause) = legs.find_map(|(index, leg)| {
            let pause = self.gates.get(&leg.copy.id)?.slow?;
            let is_due = leg.copy.state.is_stale() && !leg.rests && self.has_working_source();
            is_due.then_some((index, pause))
        })?;
        let mut next = self.mirror.clone();
        let leg = &mut next.legs[index];
        leg.rests = true;
        leg.rest = Some(self.now..self.now.saturating_add(pause));
        let why = format!("postpones the resync of {} for {pause} s: {SLOW}", leg.copy.volume);
        Some(Step::Record(next, why))
    }

    fn health(&self, id: &str) -> Option<Health> {
        if self.table.is_changing { None } else { self.table.parts.get(id).copied() }
    }

    /// Whether this part has failed for good, so that requests should not wait for it any longer.
    fn is_broken(&self, id: &str) -> bool {
        let has_failed = |seen: &Seen| !seen.gate.holds || seen.gate.failed && seen.tried;
        self.gates.get(id).is_some_and(has_failed)
            || self.health(id) == Some(Health::Dead)
            || self.table.has_dropped(id)
    }

    /// The reason why the volume must run without this leg. `None`: the leg can stay.
    fn loss(&self, leg: &Leg) -> Option<&'static str> {
        if leg.parts().any(|id| self.is_broken(id)) {
            return Some(FAILED);
        }
        if leg.copy.state == State::Replaced {
            return Some(REPLACED);
        }
        if leg.copy.state.is_slow() || leg.rest.is_some() {
            return Some(SLOW);
        }
        self.known.vacated.contains(&leg.copy.home).then_some("its host is in maintenance")
    }

    fn is_open(&self, leg: &Leg) -> bool {
        leg.parts().all(|id| self.gates.get(id).is_some_and(|seen| seen.gate.holds && !seen.gate.failed))
    }

    /// Whether requests reach the leg.
    fn works(&self, leg: &Leg) -> bool {
        self.is_open(leg) && !self.is_broken(&leg.copy.id)
    }

    /// Whether an in-sync leg works.
    fn has_working_source(&self) -> bool {
        self.mirror.legs.iter().any(|leg| leg.copy.is_in_sync() && self.works(leg))
    }

    /// Whether the kernel has only legs left that are stale and failed. md drops a leg with a bad sector if it cannot read
    /// that from the other one either, which happens just when the other one fails (Linux, `raid1.c`, `fix_read_error`).
    fn has_kept_wrong_leg(&self) -> bool {
        let holds = |leg: &Leg| self.gates.get(&leg.copy.id).is_some_and(|seen| seen.gate.holds);
        let fits = |leg: &Leg| {
            if leg.copy.is_in_sync() { holds(leg) && self.table.has_dropped(&leg.copy.id) } else { !holds(leg) }
        };
        self.mirror.has_current() && self.mirror.legs.iter().all(fits)
    }

    fn rests(&self, copy: &Copy) -> bool {
        !copy.is_in_sync() && (copy.state.is_slow() || self.known.vacated.contains(&copy.home))
    }

    /// The volume's record, with the leg `index` in a new state.
    fn changed(&self, index: usize, state: State, why: impl Into<CopyReason>) -> Mirror {
        let mut next = self.mirror.clone();
        let leg = &mut next.legs[index];
        leg.copy.mark(state, self.now, why);
        leg.rebuild &= !state.is_in_sync();
        leg.rests = self.rests(&leg.copy);
        next
    }

    /// Records a leg that the kernel has dropped as stale. The leg misses writes even if the other legs are down now.
    fn follow_drop(&self) -> Option<Step> {
        let Self { mirror, table, gates, .. } = self;
        let index = mirror.legs.iter().position(|leg| leg.copy.is_in_sync() && table.has_dropped(&leg.copy.id))?;
        let mut next = self.changed(index, State::Stale, FAILED);
        if !next.legs.iter().any(|leg| leg.copy.is_in_sync() && !table.has_dropped(&leg.copy.id)) {
            // The kernel never drops its last in-sync leg. So it must have just finished the resync of another leg.
            let is_whole = |id: &&String| table.parts[*id] == Health::Whole || table.survivors().count() == 1;
            let is_queueing = |id: &&String| gates.get(*id).is_some_and(|seen| seen.gate.holds);
            let resynced_id = table.survivors().filter(is_whole).find(is_queueing)?;
            let resynced = next.legs.iter_mut().find(|leg| leg.copy.id == *resynced_id)?;
            resynced.mark(true, self.now, "");
        }
        Some(Step::Record(next, format!("goes on without {}: {FAILED}", mirror.legs[index].copy.volume)))
    }

    /// Records an in-sync leg as stale if it is lost. The last in-sync leg is never dropped: requests wait for it.
    fn drop_leg(&self) -> Option<Step> {
        let current = || self.mirror.legs.iter().enumerate().filter(|(_, leg)| leg.copy.is_in_sync());
        current().find_map(|(index, leg)| {
            // The kernel decides by a leg's superblock, so it may resync a leg that the record lists as in sync.
            let has_source = || current().any(|(_, other)| self.health(&other.copy.id) == Some(Health::Whole));
            let is_behind = matches!(self.health(&leg.copy.id), Some(Health::Resyncing(_))) && has_source();
            let (state, why) = if let Some(why) = self.loss(leg) {
                (State::Stale, CopyReason::from(why))
            } else if is_behind {
                (State::Stale, CopyReason::KernelResyncs)
            } else {
                let pause = self.gates.get(&leg.copy.id)?.slow?;
                (State::Slow { until: self.now.saturating_add(pause) }, CopyReason::from(SLOW))
            };
            let has_working_partner = current().any(|(other, partner)| other != index && self.works(partner));
            if !has_working_partner {
                return None;
            }
            let message = format!("goes on without {}: {}", leg.copy.volume, why.describe(Wording::People));
            Some(Step::Record(self.changed(index, state, why), message))
        })
    }

    /// Begins a stopped resync again, once its source has no known bad sector. The kernel needs a new table for that, so
    /// the stale legs leave the table and come back. They have missed writes meanwhile, which no bitmap is sure to have.
    fn restart(&self) -> Option<Step> {
        let Self { mirror, gates, table, known, .. } = self;
        let is_clear =
            |id: &String| gates.get(id).is_some_and(|it| it.is_searched) && !known.unreadable.contains_key(id);
        let has_source = mirror.legs.iter().any(|leg| leg.copy.is_in_sync() && is_clear(&leg.copy.id));
        let is_behind = |leg: &Leg| !leg.copy.is_in_sync() && table.parts.contains_key(&leg.copy.id);
        if !table.has_stopped() || !has_source {
            return None;
        }

        let index = mirror.legs.iter().position(is_behind)?;
        let leg = &mirror.legs[index];
        if leg.rebuild {
            return Some(Step::Fail(leg.parts().filter(|id| gates.contains_key(*id)).cloned().collect()));
        }
        let mut next = (*mirror).clone();
        next.legs[index].rebuild = true;
        Some(Step::Record(next, format!("the resync of {} has stopped, and begins again", leg.copy.volume)))
    }

    /// Records a stale leg as in sync when the kernel has finished its resync.
    fn take_leg(&self) -> Option<Step> {
        let is_whole = |leg: &Leg| self.health(&leg.copy.id) == Some(Health::Whole) && self.works(leg);
        let mut legs = self.mirror.legs.iter().enumerate();
        let (index, leg) = legs.find(|(_, leg)| !leg.copy.is_in_sync() && is_whole(leg) && self.loss(leg).is_none())?;
        Some(Step::Confirm(self.changed(index, State::InSync, ""), format!("{} is in sync", leg.copy.volume)))
    }

    /// Records the hosts of the legs, and the resync progress of the stale legs.
    fn follow(&self) -> Option<Step> {
        let mut next = self.mirror.clone();
        let mut why = "recorded which hosts have its legs".to_owned();
        for (Leg { copy, rests, rest, .. }, leg) in next.legs.iter_mut().zip(&self.mirror.legs) {
            if let Some(seen) = self.gates.get(&copy.id) {
                copy.size = seen.gate.size;
                if let Some(home) = &seen.home {
                    copy.home.clone_from(home);
                }
                // A host sees no addresses for its local disks. In that case keep the recorded addresses.
                if !seen.exports.is_empty() {
                    copy.exports.clone_from(&seen.exports);
                }
            }
            if copy.is_slow_retry_due(self.now) {
                copy.end_slow_period(self.now);
                why = format!("tries {} again", copy.volume);
            }
            // A clock that was set back ends the rest too, and so does a new host whose clock is behind.
            if rest.as_ref().is_some_and(|rest| !rest.contains(&self.now)) {
                *rest = None;
                why = format!("tries {} again", copy.volume);
            }
            *rests = self.rests(copy) || rest.is_some();

            // The kernel shows a stopped resync as finished. The record keeps how far it has come.
            if self.table.has_stopped() {
                continue;
            }
            let former = copy.fill.take();
            if !copy.is_in_sync()
                && let Some(Health::Resyncing(percent)) = self.health(&copy.id)
                && (former.is_some() || self.works(leg))
            {
                copy.fill = Some(Resync::after(former, Some(percent), self.now));
            }
            if let Some(fill) = copy.fill.filter(|fill| Some(*fill) != former) {
                why = format!("{} is {}", copy.volume, fill.describe(Wording::People));
            }
        }
        (next != *self.mirror).then_some(Step::Record(next, why))
    }
}

#[cfg(test)]
mod tests;

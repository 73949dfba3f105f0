//! Simulates three years of a cluster's storage. Hosts and disks die for good, and are replaced, added and evacuated.
//!
//! The planner and the records are the real ones. Time passes in minutes and days, so the consensus is not simulated,
//! and is assumed to work. The other kinds of histories test it, also with hosts that stay off.

mod check;
mod events;

use std::collections::BTreeMap;

use nines_proto::ctl::MemberState;
use nines_proto::records::copies::{Copy, Record, Resync, State};
use nines_proto::records::groups::{Group, Space};
use nines_proto::records::{Enrolment, Keyed};
use xen_plan::{Holder, Outlook, Situation};

use crate::check::{Verdict, Violation};
use crate::count::Counts;
use crate::random::Random;

const GROUP: &str = "gggggggggggggggggggggggggggggggg";
const MINUTE: u64 = 60;
const DAY: u64 = 86_400;
/// The simulation's time step while a resync or rebuild is pending.
const STEP: u64 = 10 * MINUTE;
/// After this time without an event, all rebuilds have ended.
const SETTLED: u64 = DAY;

#[derive(Debug, Clone)]
struct Host {
    /// The size of the host's disk in bytes.
    disk: u64,
    disk_works: bool,
    /// When the crashed host comes back. `None`: the host runs, or is gone for good.
    returns: Option<u64>,
}

#[derive(Debug)]
struct Guest {
    record: Record,
    /// How many writes were acknowledged to the guest, and how many of them each copy has. `None`: the copy is destroyed.
    written: u64,
    has: Vec<Option<u64>>,
}

/// One simulated history of three years.
#[derive(Debug)]
pub struct Years {
    random: Random,
    now: u64,
    /// What the cluster's keys and locks say.
    situation: Situation,
    hosts: BTreeMap<String, Host>,
    guests: BTreeMap<String, Guest>,
    pub counts: Counts,
    pub trace: Vec<String>,
}

impl Years {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let (hosts, guests, counts, trace) = Default::default();
        let mut years =
            Self { random: Random::new(seed), now: DAY, situation: Situation::default(), hosts, guests, counts, trace };
        for _ in 0..years.random.between(3, 6) {
            years.add_host();
        }
        for number in 0..years.random.between(1, 8) {
            years.add_guest(&format!("d{number}"));
        }
        years
    }

    /// # Errors
    /// The first promise that was broken.
    pub fn run(&mut self) -> Result<(), Violation> {
        self.counts.increment("histories");
        while self.now < 3 * 365 * DAY {
            self.look()?;
            self.event()?;
            // Failures often come together.
            let pause =
                if self.random.one_in(3) { self.random.below(3 * 60) * MINUTE } else { self.random.below(90) * DAY };
            let began = self.now;
            let until = self.now + pause;
            let end = until.min(began + SETTLED);
            while let Some(next) = self.look()?.filter(|_| self.now < end) {
                self.now += (next.min(end) - self.now).next_multiple_of(STEP).max(STEP);
            }
            if pause >= SETTLED {
                self.y4_copies_are_restored()?;
            }
            self.now = self.now.max(until);
        }
        Ok(())
    }

    fn note(&mut self, what: &'static str, of: &str) {
        self.counts.increment(what);
        self.trace.push(format!("day {} minute {}: {what}: {of}", self.now / DAY, self.now % DAY / MINUTE));
    }

    fn add_guest(&mut self, name: &str) {
        let size = self.random.between(1, 10) << 30;
        let mut homes: Vec<_> = self.hosts.keys().cloned().collect();
        let mut copies = Vec::new();
        homes.retain(|host| self.free(host) >= size);
        for number in 0..self.random.pick(&[2, 2, 3]).min(homes.len()) {
            let home = homes.remove(self.random.index(homes.len()));
            let id = format!("{GROUP}{name}-{number}");
            copies.push(Copy { volume: id.clone(), id, state: State::InSync, home, size, ..Copy::default() });
        }
        let rebuild_after = self.random.pick(&[None, None, Some(0), Some(600)]);
        let enrolment = Enrolment { rebuild_after, ..Enrolment::default() };
        self.situation.domains.insert(name.into(), Keyed { revision: 1, value: enrolment });
        let has = vec![Some(0); copies.len()];
        self.guests.insert(name.into(), Guest { record: Record { copies, ..Record::default() }, written: 0, has });
    }

    fn is_member(&self, host: &str) -> bool {
        self.situation.nodes.get(host).is_some_and(|node| node.state == MemberState::Member)
    }

    fn reaches(&self, host: &str) -> bool {
        self.is_member(host) && self.hosts[host].disk_works
    }

    fn used(&self, host: &str) -> u64 {
        let copies = self.guests.values().flat_map(|guest| &guest.record.copies);
        copies.filter(|copy| copy.home == host).map(|copy| copy.size).sum()
    }

    fn free(&self, host: &str) -> u64 {
        self.hosts[host].disk.saturating_sub(self.used(host))
    }

    /// Writes the records of copies and of the group.
    fn publish(&mut self) {
        let space = |host: &String| (host.clone(), Space { size: self.hosts[host].disk, free: self.free(host) });
        let hosts = self.hosts.keys().filter(|host| self.reaches(host)).map(space).collect();
        self.situation.groups.insert(GROUP.into(), Group { hosts, ..Group::default() });
        for (name, guest) in &self.guests {
            if self.situation.copies.get(name) != Some(&guest.record.copies) {
                self.situation.copies.insert(name.clone(), guest.record.copies.clone());
            }
        }
    }

    /// Runs one round of the keepers. Returns the next time at which they have work even without a new event.
    fn look(&mut self) -> Result<Option<u64>, Violation> {
        let due = self.hosts.iter().filter(|(_, host)| host.returns.is_some_and(|time| time <= self.now));
        for host in due.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.join(&host);
        }
        let mut times: Vec<_> = self.hosts.values().filter_map(|host| host.returns).collect();
        for name in self.guests.keys().cloned().collect::<Vec<_>>() {
            times.extend(self.keep(&name)?.then_some(self.now));
        }
        self.publish();
        for rebuild in self.situation.rebuilds(self.now, None) {
            match rebuild.outlook {
                Outlook::Due(_) | Outlook::Queued => times.push(self.now),
                Outlook::Waits(seconds) => times.push(self.now + seconds),
                _ => {}
            }
            match (&rebuild.outlook, &rebuild.lost) {
                (Outlook::Due(to), Some(lost)) => self.rebuild(&rebuild.domain, lost, to)?,
                (Outlook::Queued, _) => self.counts.increment("rebuilds queued"),
                (Outlook::NoRoom, _) => self.counts.increment("rebuilds without room"),
                _ => {}
            }
        }
        self.y2_copies_are_apart_and_fit()?;
        Ok(times.into_iter().min())
    }

    /// Starts a domain, lets its guest write, and fails and resyncs its copies. Returns whether a resync is under way.
    fn keep(&mut self, name: &str) -> Result<bool, Violation> {
        let now = self.now;
        let copies = &self.guests[name].record.copies;
        let reached: Vec<_> = copies.iter().map(|copy| self.reaches(&copy.home)).collect();
        let Some(source) = (0..copies.len()).find(|at| copies[*at].is_in_sync() && reached[*at]) else {
            return Ok(false);
        };
        let host = || Holder { node: copies[source].home.clone(), since: now, moving: false };
        self.situation.held.entry(name.into()).or_insert_with(host);
        self.y1_current_copies_have_every_write(name, &reached)?;
        let Some(guest) = self.guests.get_mut(name) else { return Ok(false) };
        guest.written += 1;
        for (at, is_reached) in reached.into_iter().enumerate() {
            let copy = &guest.record.copies[at];
            // A resync takes five minutes for each GiB.
            let is_resynced = copy.fill.is_some_and(|fill| now >= fill.began + (copy.size >> 30) * 5 * MINUTE);
            if !is_reached {
                if let Ok(record) = guest.record.without(&copy.id, State::Stale, now, "its disk failed") {
                    guest.record = record;
                }
                guest.record.copies[at].fill = None;
            } else if copy.is_in_sync() {
                guest.has[at] = Some(guest.written);
            } else if is_resynced {
                self.counts.increment("copies resynced");
                (guest.record, guest.has[at]) = (guest.record.with_in_sync(&copy.id, now), Some(guest.written));
            } else {
                guest.record.copies[at].fill.get_or_insert(Resync::after(None, Some(0), now));
            }
        }
        // The planner waits a while for the resync of a copy that has just got its extents.
        Ok(guest.record.copies.iter().any(|copy| copy.fill.is_some() || !copy.is_in_sync() && now <= copy.since + STEP))
    }

    /// Simulates `xen-domctl heal --rebuild`, which needs a missing disk and free space. The command's other checks are
    /// left out, so that they cannot hide a wrong plan.
    fn rebuild(&mut self, name: &str, lost: &str, to: &str) -> Verdict {
        let copies = &self.guests[name].record.copies;
        let at = copies.iter().position(|copy| copy.id == lost && !self.reaches(&copy.home));
        let at = at.filter(|at| self.free(to) >= copies[*at].size);
        let host = self.situation.held.get(name).and_then(|holder| self.situation.nodes.get_mut(&holder.node));
        if let Some(Keyed { value: report, .. }) = host.and_then(|host| host.report.as_mut()) {
            report.not_rebuilt.retain(|domain| domain != name);
            report.not_rebuilt.extend(at.is_none().then(|| name.to_owned()));
        }
        let Some(at) = at else { return Ok(()) };
        self.note("rebuilds", &format!("{name} on {to}"));
        self.y3_no_newest_data_is_given_up(name, at)?;
        if let Some(guest) = self.guests.get_mut(name) {
            guest.record = guest.record.with_full_resync_due(lost, self.now, "");
            guest.record.copies[at].rebuild_on(to, self.now);
            guest.has[at] = None;
        }
        Ok(())
    }
}

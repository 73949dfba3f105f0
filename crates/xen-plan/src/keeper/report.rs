//! Publishes this host's *report*: the key from which the other keepers learn its memory, what it lacks, and what goes wrong
//! here. Each report is an entry in the cluster's log, so small changes of the free memory are not published.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_proto::records::{Need, Report};

use super::clocks::Clocks;
use super::{Change, Decision, Found, View};

/// A change of a host's room (its memory for enrolled domains) is published only if it is at least this many MiB.
const MIN_CHANGE: u64 = 64;
/// On a large host, the smallest published change is the host's room divided by this number.
const MIN_CHANGE_DIVISOR: u64 = 50;
/// How long a change of the memory for domains must last before it is published. While a domain is being built, its
/// memory is neither free nor counted as the domain's.
const SETTLE_TIME: Duration = Duration::from_secs(20);
/// Size limit of the report's list of needs that this host lacks, in bytes, because the size of a key is limited.
const MAX_LACKS_LENGTH: usize = 6 << 10;
/// A report lists at most this many domains that are not enrolled, and as many that run smaller than they are enrolled,
/// because the size of a key is limited.
const MAX_LISTED: usize = 32;

#[derive(Debug, Clone, Default)]
pub struct Reporting {
    /// Since when the measured room has differed from the published room.
    differs: Option<Duration>,
    /// Whether this host is waiting for other hosts to boot after a cold start.
    waits: bool,
    clocks: Clocks,
}

impl Reporting {
    pub fn has_running_timer(&self) -> bool {
        self.differs.is_some() || self.waits
    }

    pub fn is_measuring_memory(&self) -> bool {
        self.differs.is_some()
    }

    /// `troubles` has the fields that other parts of the keeper supply.
    pub fn decide(&mut self, view: View<'_>, troubles: Report) -> Option<Decision> {
        let situation = view.situation;
        self.clocks.compare(view);
        let former = situation.nodes.get(&situation.node)?.report.as_ref();
        let measured = room(view);
        let changed = match former {
            None => Some(measured?),
            Some(former) => {
                // A command under way changes the free memory only for a while.
                let reliable = if view.work.commands.is_empty() { measured } else { None };
                self.settled_room(view.now, former.value.room, reliable)
            }
        };
        let revision = former.map_or(0, |former| former.revision);
        let former = former.map(|former| &former.value);
        let (room, strangers, short) = match (changed, former) {
            // These three belong together, so they change only when the room does.
            (None, Some(former)) => (former.room, former.strangers.clone(), former.short.clone()),
            _ => (changed?, unenrolled(view), undersized(view)),
        };

        let off = view.here.last_alive.map(|from| (from, view.here.time));
        let boot = situation.next_boot(view.now.as_secs(), off);
        self.waits = boot.as_ref().is_some_and(|boot| boot.waits_until.is_some());

        let is_needed =
            |name: &&String| situation.domains.values().any(|of| of.value.bridges().any(|bridge| bridge == *name));
        let report = Report {
            room,
            strangers,
            short,
            macs: view.here.macs.clone(),
            missing: view.here.missing.clone(),
            lacks: lacks_that_fit(&view.here.lacks),
            checked: view.here.checked,
            unplugged: view.here.unplugged.iter().filter(is_needed).cloned().collect(),
            cpu: view.here.cpu.clone(),
            tied: situation.tied(&view.here.guest_cpus),
            boot,
            time: former.and_then(|former| former.time),
            clocks: self.clocks.ahead(),
            failing_disks: view.here.failing_disks.clone(),
            defects: view.here.defects.iter().chain(&troubles.defects).cloned().collect(),
            found: former.and_then(|former| former.found),
            unknown: former.map(|former| former.unknown.clone()).unwrap_or_default(),
            ..troubles
        };

        // The plan lists this host as silent, so it gets no domains until its keeper reports again.
        let missed = situation.plan.value.silent.get(&situation.node) == Some(&revision);
        let is_due = former != Some(&report) || missed || self.clocks.is_due(view, &report);
        let report = report.at(view.here.time);
        is_due.then(|| Decision::Write { change: Change::Report(Box::new(report)), revision })
    }

    /// The measured room, if it has differed enough from the published room for at least [`SETTLE_TIME`].
    fn settled_room(&mut self, now: Duration, published: u64, measured: Option<u64>) -> Option<u64> {
        let measured = measured.unwrap_or(published);
        if measured.abs_diff(published) < MIN_CHANGE.max(published / MIN_CHANGE_DIVISOR) {
            self.differs = None;
            return None;
        }
        let since = *self.differs.get_or_insert(now);
        (now.saturating_sub(since) >= SETTLE_TIME).then_some(measured)
    }
}

/// As many of `lacks` as fit into a report.
fn lacks_that_fit(lacks: &[Need]) -> Vec<Need> {
    let mut fitting = Vec::new();
    let mut length = 0;
    for need in lacks {
        length += need.kind.len() + need.what.len() + need.name.len() + 40;
        if length > MAX_LACKS_LENGTH {
            break;
        }
        fitting.push(need.clone());
    }
    fitting
}

/// The domains that run here and are not enrolled.
fn unenrolled(view: View<'_>) -> BTreeSet<String> {
    let running = view.here.domains.keys().filter(|domain| view.runs_here(domain));
    running.filter(|domain| !view.situation.domains.contains_key(*domain)).take(MAX_LISTED).cloned().collect()
}

/// The domains that run with less memory than they are enrolled with, and by how many MiB: see [`Report::short`].
fn undersized(view: View<'_>) -> BTreeMap<String, u64> {
    let lacks = |(domain, found): (&String, &Found)| {
        let Found::Running { memory } = *found else { return None };
        // xl lists no memory for a domain that it is still building.
        if memory == 0 {
            return None;
        }
        let enrolled = view.situation.domains.get(domain)?;
        let missing = enrolled.value.memory.checked_sub(memory)?;
        Some((domain.clone(), missing))
    };
    view.here.domains.iter().filter_map(lacks).filter(|(_, lacks)| *lacks >= MIN_CHANGE).take(MAX_LISTED).collect()
}

/// This host's room: the free memory plus that of the enrolled domains here. `None`: xl does not report free memory.
fn room(view: View<'_>) -> Option<u64> {
    let is_here = |domain: &str| view.runs_here(domain) || view.situation.has_twin_on(domain, &view.situation.node);
    let running = view.situation.domains.iter().filter(|(domain, _)| is_here(domain));
    let free = view.here.free?;
    Some(running.fold(free, |sum, (_, enrolled)| sum.saturating_add(enrolled.value.takes())))
}

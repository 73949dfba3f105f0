//! Records the outages of enrolled domains, and their reasons, in each domain's *ledger*. The availability that
//! `cluster-stat` shows is computed from the ledgers.
//!
//! The keeper of the domain's host writes the ledger. If that host is lost, or no host holds the domain's lock, the keeper
//! that writes the plan does.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::time::Duration;

use nines_proto::ctl::MemberState;
use nines_proto::records::outages::{CLOCKS, Hang, Ledger, Open, Place, Stall, Why};
use nines_proto::records::{Enrolment, Reason, Wanted, keys};

use super::hangs::Hangs;
use super::signs;
use super::{Cause, Change, Decision, Found, View};
use crate::place::Board;
use crate::situation::Situation;

/// Limit of ledger writes per look. A lost host causes many such writes, and the failovers are more urgent.
const MAX_WRITES: usize = 20;
/// A ledger write that was refused is retried after this time.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// What a keeper knows of a domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    /// The domain runs. Its host has had its lock since this time, in seconds since 1970.
    Up(u64),
    /// The domain has not run since this time, in seconds since 1970, and for this reason.
    Down(u64, Why),
    /// The domain should run, and nobody is going to start it. That is not planned, even if its end was.
    Stuck,
    /// The guest has been stuck in its boot since this time, in seconds since 1970.
    InBoot(u64),
}

/// The loss of a host.
#[derive(Debug, Clone)]
struct Loss {
    /// The id of the boot in which the host was lost.
    boot: String,
    /// In seconds since 1970.
    since: u64,
}

/// An attempt to write a ledger.
#[derive(Debug, Clone, Copy)]
struct Attempt {
    /// The revision that the write should replace.
    revision: u64,
    at: Duration,
}

#[derive(Debug, Clone, Default)]
pub struct Counting {
    /// For each domain, the host that held its lock at the last look.
    holders: BTreeMap<String, Place>,
    /// The hosts that were lost.
    lost: BTreeMap<String, Loss>,
    /// The last attempt to write each domain's ledger.
    tried: BTreeMap<String, Attempt>,
    /// Whether a ledger still has to be written, so that the keeper must look again soon.
    waits: bool,
}

impl Counting {
    pub fn has_running_timer(&self) -> bool {
        self.waits
    }

    /// Remembers which hosts are lost. Call this without quorum too: when quorum returns, a lost host may be back
    /// already.
    pub fn note_lost(&mut self, situation: &Situation) {
        for (name, node) in &situation.nodes {
            let is_known = self.lost.get(name).is_some_and(|loss| loss.boot == node.boot);
            let is_member = node.state == MemberState::Member;
            if is_member && is_known {
                self.lost.remove(name);
            } else if !is_member
                && !is_known
                && let Some(since) = node.since
            {
                self.lost.insert(name.clone(), Loss { boot: node.boot.clone(), since });
            }
        }
    }

    /// The writes that bring the ledgers up to date.
    pub fn decide(&mut self, view: View<'_>, hangs: &Hangs) -> Vec<Decision> {
        let situation = view.situation;
        self.holders.retain(|domain, _| situation.domains.contains_key(domain));
        self.tried.retain(|domain, _| situation.domains.contains_key(domain));
        let is_first_planner = situation.is_first_planner();
        let board = LazyCell::new(|| Board::new(situation));
        // The state of a waiting domain for which the plan has found no host.
        let hindered = |domain: &str, enrolment: &Enrolment| match situation.plan.value.starts.get(domain) {
            None if board.lacks_room(domain, enrolment) => Some(Seen::Down(view.here.time, Why::NoRoom)),
            None if is_planned(situation, domain) && board.choose(domain, enrolment).is_none() => Some(Seen::Stuck),
            _ => None,
        };
        let published = hangs.published(view.now);

        let mut decisions = Vec::new();
        self.waits = false;
        for domain in situation.domains.keys().filter(|domain| !situation.is_unreadable(&keys::outages(domain))) {
            let ledger = situation.ledgers.get(domain);
            let revision = ledger.map_or(0, |ledger| ledger.revision);
            let ledger = ledger.map(|ledger| &ledger.value);
            self.waits |= ledger.is_some_and(|ledger| ledger.open.is_some()) && view.is_here(domain);
            let mut seen = hung(view, hangs, domain);
            if seen.is_none()
                && let Some(hang) = published.get(domain)
            {
                seen = stalled_start(view, *hang, domain);
            }
            if seen.is_none() {
                seen = self.see(view, domain, is_first_planner, hindered);
            }
            if let Some(now) = seen.and_then(|seen| next_ledger(view, domain, ledger, seen)) {
                let tried = self.tried.get(domain);
                let was_refused = tried.is_some_and(|it| it.revision == revision && view.now < it.at + RETRY_DELAY);
                if decisions.len() == MAX_WRITES || was_refused {
                    self.waits = true;
                    continue;
                }
                self.tried.insert(domain.clone(), Attempt { revision, at: view.now });
                let now = Box::new(now);
                decisions.push(Decision::Write { change: Change::Ledger { domain: domain.clone(), now }, revision });
            }
            if let Some(holder) = situation.held.get(domain) {
                let boot = situation.nodes.get(&holder.node).map(|node| node.boot.clone()).unwrap_or_default();
                self.holders.insert(domain.clone(), Place { host: holder.node.clone(), boot });
            }
        }
        decisions
    }

    /// The domain's state as this keeper sees it. `None`: another keeper is responsible, or the state is not known yet.
    fn see(
        &self,
        view: View<'_>,
        domain: &str,
        is_first_planner: bool,
        hindered: impl Fn(&str, &Enrolment) -> Option<Seen>,
    ) -> Option<Seen> {
        let situation = view.situation;
        let time = view.here.time;
        let left = || self.lost_with_former_host(situation, domain).unwrap_or(Seen::Down(time, Why::Unknown));
        match situation.held.get(domain) {
            Some(holder) if situation.stays_saved(domain).is_some() => {
                (holder.node == situation.node).then_some(Seen::Down(time, Why::Planned))
            }
            // The domain was down until this start. Record the outage here, in case the responsible keeper missed it.
            Some(holder) if holder.node == situation.node && view.work.is_starting(domain) => Some(left()),
            Some(holder) if holder.node == situation.node => match view.here.domains.get(domain)? {
                Found::Running { .. } if view.here.booting.contains(domain) => None,
                Found::Running { .. } => Some(Seen::Up(holder.since)),
                Found::Ended(cause) => {
                    let ledger = situation.ledgers.get(domain).map(|ledger| &ledger.value);
                    Some(Seen::Down(view.signs(domain).end_began(ledger, time), why(*cause)))
                }
            },
            _ if !is_first_planner => None,
            Some(holder) => self.lost_with(situation, &holder.node, None),
            None => Some(match situation.domains.get(domain).map(|enrolled| &enrolled.value)? {
                // Record the original cause before `NoRoom`, because only that cause has the start time of the outage.
                enrolment @ Enrolment { state: Wanted::Up, .. } => {
                    let is_noted = situation.ledgers.get(domain).is_some_and(|ledger| ledger.value.open.is_some());
                    let hindrance = if is_noted { hindered(domain, enrolment) } else { None };
                    hindrance.unwrap_or_else(left)
                }
                // `xen-domctl enroll` has set this state only temporarily. The outage keeps its recorded reason.
                Enrolment { why: Reason::BeingEnrolled, .. } => return None,
                Enrolment { state: Wanted::Stopped, .. } => Seen::Down(time, Why::Planned),
                Enrolment { state: Wanted::GivenUp, .. } if is_planned(situation, domain) => Seen::Stuck,
                // `Unknown` does not replace a reason that was recorded when the domain ended.
                Enrolment { state: Wanted::GivenUp, .. } => Seen::Down(time, Why::Unknown),
            }),
        }
    }

    /// The outage of a domain that was on `host`, if that host was lost. `boot` is the boot in which it had the domain.
    fn lost_with(&self, situation: &Situation, host: &str, boot: Option<&String>) -> Option<Seen> {
        let loss = self.lost.get(host)?;
        // If the host is back in another boot, only domains of the former boot were lost.
        let is_affected = !situation.is_member(host) || boot == Some(&loss.boot);
        is_affected.then_some(Seen::Down(loss.since, Why::Host))
    }

    fn lost_with_former_host(&self, situation: &Situation, domain: &str) -> Option<Seen> {
        let former = self.holders.get(domain)?;
        self.lost_with(situation, &former.host, Some(&former.boot))
    }
}

/// Whether the domain's present outage counts as planned.
fn is_planned(situation: &Situation, domain: &str) -> bool {
    situation.ledgers.get(domain).and_then(|ledger| ledger.value.open).is_some_and(|open| open.why == Why::Planned)
}

/// The outage of a domain that hangs on this host.
fn hung(view: View<'_>, hangs: &Hangs, domain: &str) -> Option<Seen> {
    let (hang, age) = hangs.of(domain, view.now)?;
    let from = view.here.time.saturating_sub(age.as_secs());
    match hang {
        Hang::Suspended => Some(Seen::Down(from, Why::Crash)),
        Hang::Boot => Some(Seen::InBoot(view.signs(domain).down_since.unwrap_or(from))),
        Hang::ShutDown | Hang::Unseen | Hang::Offline | Hang::Paused | Hang::Other => {
            Some(Seen::Down(from, Why::Unknown))
        }
        // A failed probe and a loop are counted as stalls, and the others as a domain that has ended.
        Hang::Silent | Hang::Loops | Hang::Deaf | Hang::Dying | Hang::Starting => None,
    }
}

/// The outage of a domain whose `start` or `restart` stands still. That is not planned, even if its end was.
fn stalled_start(view: View<'_>, hang: Hang, domain: &str) -> Option<Seen> {
    let situation = view.situation;
    let is_due =
        view.work.is_starting(domain) || (situation.wanted(domain).is_some() && situation.is_asked_to_end(domain));
    let seen = if is_planned(situation, domain) { Seen::Stuck } else { Seen::Down(view.here.time, Why::Unknown) };
    (is_due && matches!(hang, Hang::Starting | Hang::Dying)).then_some(seen)
}

fn why(cause: Cause) -> Why {
    match cause {
        Cause::PoweredOff | Cause::Destroyed => Why::Planned,
        Cause::Crashed => Why::Crash,
        Cause::Rebooted | Cause::Unknown => Why::Unknown,
    }
}

/// The new ledger, if what the keeper has seen changes it. A ledger begins with the domain's first run.
fn next_ledger(view: View<'_>, domain: &str, ledger: Option<&Ledger>, seen: Seen) -> Option<Ledger> {
    match seen {
        Seen::Up(since) => {
            let host = view.situation.node.clone();
            let place = Some(Place { boot: view.situation.nodes.get(&host)?.boot.clone(), host });
            let now =
                ledger.map_or_else(|| Ledger::begin(view.here.time), |ledger| running(view, domain, ledger, since));
            let now = now.with_one_copy(view.situation.on_one_copy_since(domain), view.here.time);
            let now = Ledger { boot: view.signs(domain).boot(now.boot), ..now };
            let now = Ledger { place, failover: view.situation.failover(domain), ..now };
            (Some(&now) != ledger).then_some(now)
        }
        // End the planned outage, and begin one that is not planned.
        Seen::Stuck => {
            let ended = ledger?.up(view.here.time);
            Some(ended.down(view.here.time, Why::Unknown))
        }
        Seen::InBoot(from) => {
            let ledger = ledger?;
            let now = signs::stuck(ledger, from);
            if now == *ledger { None } else { Some(now) }
        }
        Seen::Down(from, why) => {
            // There may be no ledger yet: the guest or its host can fail during the first boot.
            let first = matches!(why, Why::Host | Why::Crash).then(|| Ledger::begin(from));
            let ledger = ledger.or(first.as_ref())?;
            match ledger.open {
                Some(open) if why == open.why || why == Why::Unknown => None,
                // When `NoRoom` ends, the earlier loss of the host is seen again. Do not record it twice.
                Some(open) if open.why == Why::NoRoom && from < open.from => None,
                Some(open) if open.why != Why::Unknown || open.from < from => Some(ledger.up(from).down(from, why)),
                _ => Some(ledger.down(from, why)),
            }
        }
    }
}

/// The updated ledger of a domain that runs here. `since` is when this host got the domain's lock.
fn running(view: View<'_>, domain: &str, ledger: &Ledger, since: u64) -> Ledger {
    let time = view.here.time;
    let stalls = view.here.stalls.get(domain).map_or(&[][..], Vec::as_slice);
    let is_part = |stall: &Stall, open: Open| stall.why == open.why && stall.until.is_none_or(|end| end > open.from);
    let may_be_host = ledger.open.is_none_or(|open| matches!(open.why, Why::Host | Why::Unknown));
    let end_of = |from: u64| view.signs(domain).booted.filter(|booted| (from..time).contains(booted)).unwrap_or(time);
    let all_off_since = if may_be_host { view.situation.all_off_since(ledger) } else { None };

    let ledger = match (ledger.open, all_off_since) {
        // All hosts were off, so no keeper could record the beginning of this outage.
        (open, Some(off)) => ledger.down(open.map_or(off, |open| open.from.min(off)), Why::Host).up(end_of(off)),
        // The host already had the lock before the outage. So the host was only silent, and the domain went on running.
        (Some(open), _) if open.why == Why::Host && since.saturating_add(CLOCKS) < open.from => ledger.cancelled(),
        (Some(open), _) if stalls.iter().any(|stall| is_part(stall, open)) => ledger.clone(),
        (Some(open), _) => ledger.up(end_of(open.from)),
        (None, _) => ledger.corrected(time).unwrap_or_else(|| ledger.clone()),
    };
    ledger.stalled(stalls)
}

//! The seal that closes by itself: filters on this host's NICs that drop the frames of guests and disks after a deadline.
//! While the log has them in place, the others wait only for the short bound. `mod.rs` has the proof.
//!
//! The order of the steps keeps it true:
//!
//! * The host records the short bound only after an inspection has put the filters in place, and the deadline is set.
//! * It withdraws the record before it asks for a lock or key whose use no filter stops, and before its daemon ends.
//! * It opens the filters only when the log has applied the withdrawal, or the join of a new run, which has that effect.
//!
//! The watchdog and the seal of `seal.rs` know nothing of this. So the long bound holds for such a host too.

use cluster_conf::bound::DECIDE_TIME;
use cluster_conf::{Bound, NodeId};
use nines_proto::ctl::KeyOwner;
use nines_proto::records::locks;

use super::arming::DeviceState;
use super::seal::{Holding, is_report, visit_holdings};
use super::{Leases, Reset};
use crate::engine::{Action, Now, View};
use crate::ms;
use crate::state::fence::cut;
use crate::state::{HostBound, MemberRecord, Op};

pub(crate) const HAS_FOREIGN_LOCK: &str = "it uses a lock or key that is not of a guest or a volume";

const INSPECTION_INTERVAL_MS: u64 = 5000;
/// An inspection that takes longer hangs, for example at the system disk. The daemon ends its hook much sooner.
const INSPECTION_TIMEOUT_MS: u64 = 60_000;
/// With fewer voters, no majority is left to count a lost host as fenced.
const FEWEST_VOTERS: usize = 3;

/// An order to the daemon about the filters. It carries them out in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deadline {
    /// The filters of this run close at this time of the engine's clock.
    Set { until_ms: u64 },
    /// They never close. Remove them, and those of earlier runs.
    Open,
    /// Put the filters of this run in place, or mend them. The answer is [`crate::engine::Event::Inspected`].
    Inspect(Inspection),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    /// `HOST:PORT` for each address of a node.
    pub addresses: Vec<String>,
    /// The hook's lines for the locks and keys of this host that are not those of our programs.
    pub foreign: Vec<String>,
    /// The lease has ended, so an old answer of the hook will not do.
    pub is_urgent: bool,
    /// Only take over from an earlier run. A host without filters has the long bound, and may be one of a pair, whose fence
    /// agents they would cut off. A host with filters may have the short bound, so a new NIC needs them too.
    pub is_inherited: bool,
}

/// Why a host cannot have the short bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilterFault {
    /// Closed filters would do harm, or nothing is known. Those that were in place still work.
    Unfit(String),
    /// Something could leave this host past the deadline.
    Leaks(String),
}

/// What the log may say of this host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Record {
    /// What an earlier run has recorded. Its filters may be there.
    #[default]
    Inherited,
    /// The long bound, for certain. The filters are open.
    Long,
    /// The call for the short bound is made. `runs` is [`View::sum_of_runs`] at that time.
    Short { runs: u64 },
    /// The call that withdraws it is made.
    Withdrawn,
}

#[derive(Debug, Clone, Copy)]
struct RunningInspection {
    began: u64,
    /// The filters have been opened since, so its result says nothing.
    is_outdated: bool,
}

#[derive(Debug, Default)]
pub(super) struct Filters {
    record: Record,
    /// The number of this run's last call about its bound.
    last_call: u64,
    /// The deadline, if this run has set one.
    until: Option<u64>,
    /// The others may be using the short bound, and the filters have closed, or cannot be trusted to.
    is_overdue: bool,
    inspection: Option<RunningInspection>,
    next_inspection_at: u64,
    /// The deadline for which the last urgent inspection was made.
    inspected_for: Option<u64>,
    /// The leak that the last inspection has found.
    leak: Option<String>,
}

impl Filters {
    /// The call `seq` takes the short bound away, if this host has it.
    pub fn note_withdrawal(&mut self, seq: u64) {
        self.last_call = seq;
        if self.is_short() {
            self.record = Record::Withdrawn;
        }
    }

    pub fn inspect_soon(&mut self) {
        self.next_inspection_at = 0;
    }

    /// Opens this run's filters, because nobody waits for this host any more.
    pub fn give_up(&mut self) -> Option<Action> {
        if self.is_relied_on() { Some(self.open()) } else { None }
    }

    fn is_short(&self) -> bool {
        matches!(self.record, Record::Short { .. })
    }

    fn is_relied_on(&self) -> bool {
        self.is_short() || self.record == Record::Withdrawn
    }

    /// Whether the log has applied all calls about the bound.
    fn is_settled(&self, view: &View) -> bool {
        view.gets_decisions() && view.member(view.me()).is_some_and(|member| member.next_seq > self.last_call)
    }

    fn open(&mut self) -> Action {
        self.record = Record::Long;
        self.until = None;
        self.is_overdue = false;
        self.leak = None;
        if let Some(inspection) = &mut self.inspection {
            inspection.is_outdated = true;
        }
        Action::Deadline(Deadline::Open)
    }
}

/// Whether this call may give a lock or key to a program that uses it in a way that no filter stops.
pub(crate) fn escapes_filters(op: &Op) -> bool {
    match op {
        Op::Lock { resource, .. } | Op::Accept { resource, .. } => !locks::is_ours(resource),
        Op::Put { key, owner, .. } => *owner != KeyOwner::Cluster && !is_report(key),
        _ => false,
    }
}

impl View {
    pub(crate) fn has_short_bound(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(MemberRecord::has_short_bound)
    }

    /// A number that changes when the daemon of any node has restarted.
    fn sum_of_runs(&self) -> u64 {
        self.state.members.values().fold(0, |sum, member| sum.wrapping_add(member.incarnation.0))
    }

    /// The node of a pair needs its NICs past the grace, to fence the other one.
    fn has_votes_for_short_bound(&self) -> bool {
        self.voters().len() >= FEWEST_VOTERS && self.peer_of_pair().is_none()
    }

    fn foreign_holdings(&self) -> Vec<String> {
        let mut lines = Vec::new();
        visit_holdings(self, |holding| {
            if !matches!(holding, Holding::Lock(name) if locks::is_ours(name)) {
                lines.push(holding.fact());
            }
        });
        lines
    }
}

impl Leases {
    /// Whether this host may be running past the time at which the others count it as fenced.
    pub fn may_count_as_fenced(&self) -> bool {
        self.is_sealed() || self.filters.is_overdue
    }

    /// Whether this run has asked for the short bound, and has not withdrawn that.
    pub fn claims_short_bound(&self) -> bool {
        self.filters.is_short()
    }

    /// Whether the filters would still close, because the log has not applied the withdrawal of the short bound.
    pub fn withdraws_short_bound(&self) -> bool {
        self.filters.record == Record::Withdrawn
    }

    /// Why this host must withdraw the short bound now, if it must.
    pub fn short_bound_lapses(&self, now: Now, view: &View) -> Option<&'static str> {
        if !self.filters.is_short() {
            None
        } else if !view.has_votes_for_short_bound() {
            Some("the cluster has fewer than three votes")
        } else if self.filters.inspection.is_some_and(|running| now.ms >= running.began + INSPECTION_TIMEOUT_MS) {
            Some("the inspection of its filters hangs")
        } else {
            None
        }
    }

    /// The call `seq` records `bound`.
    pub fn note_bound_call(&mut self, view: &View, seq: u64, bound: &HostBound) {
        match bound {
            HostBound::Short => {
                self.filters.last_call = seq;
                self.filters.record = Record::Short { runs: view.sum_of_runs() };
            }
            HostBound::Long { .. } => self.filters.note_withdrawal(seq),
        }
    }

    /// Runs with every tick: moves the deadline or opens the filters, and has them inspected.
    pub fn watch_deadline(&mut self, now: Now, view: &View) -> Vec<Action> {
        let mut actions = Vec::new();
        let is_logged = view.has_short_bound(view.me());
        let awaits_log = matches!(self.filters.record, Record::Inherited | Record::Withdrawn);
        if awaits_log && self.filters.is_settled(view) && !is_logged {
            actions.push(self.filters.open());
        }
        if self.filters.record != Record::Long {
            actions.extend(self.extend_deadline(now, view));
        }

        let is_relied_on = self.filters.is_relied_on() || is_logged;
        let deadline = if is_relied_on { self.filters.until } else { None };
        self.filters.is_overdue = deadline.is_some_and(|until| now.ms >= until);
        // The reset takes a moment, and must have happened by the short bound.
        let is_near = deadline.is_some_and(|until| now.ms + ms(DECIDE_TIME) >= until);
        if is_near
            && !self.has_lease(now, view)
            && !self.is_sealed()
            && let Some(leak) = self.filters.leak.take()
        {
            self.filters.is_overdue = true;
            let why = format!("no lease, and its filters do not cut it off: {leak}");
            actions.push(self.announce(Reset { by: now.unix + 1, why: why.clone() }));
            actions.push(Action::Exit(why));
            return actions;
        }
        actions.extend(self.inspect(now, view));
        actions
    }

    fn extend_deadline(&mut self, now: Now, view: &View) -> Option<Action> {
        let bound = Bound { grace: view.own_grace(), ..Bound::of(&view.conf)? };
        let until_ms = self.proven_until(now, view)? + ms(bound.until_filters_close());
        if self.filters.until >= Some(until_ms) || self.seal.is_stuck(now) {
            return None;
        }
        self.filters.until = Some(until_ms);
        Some(Action::Deadline(Deadline::Set { until_ms }))
    }

    /// Whether this run may record the short bound, if its filters allow that.
    fn may_claim_short_bound(&self, view: &View) -> bool {
        // The watchdog's settings are part of the deadline, and cannot change once the log has it as armed.
        let is_armed = self.device == DeviceState::Armed && !self.outdated && view.is_armed(view.me());
        is_armed && !view.stopping && !view.is_leaving() && view.has_votes_for_short_bound()
    }

    fn inspect(&mut self, now: Now, view: &View) -> Option<Action> {
        let is_urgent = self.filters.inspected_for != self.filters.until
            && self.filters.until.is_some()
            && !self.has_lease(now, view);
        let is_due = is_urgent || now.ms >= self.filters.next_inspection_at;
        if self.filters.inspection.is_some() || !is_due {
            return None;
        }
        let is_wanted = match self.filters.record {
            // The filters of the former run go by a deadline that this run cannot move, so it replaces them.
            Record::Inherited => self.filters.until.is_some(),
            Record::Long => self.may_claim_short_bound(view),
            Record::Short { .. } | Record::Withdrawn => true,
        };
        if !is_wanted {
            return None;
        }
        if is_urgent {
            self.filters.inspected_for = self.filters.until;
        }
        self.filters.inspection = Some(RunningInspection { began: now.ms, is_outdated: false });
        let addresses = view.addresses.values().flatten().cloned().collect();
        let is_inherited = self.filters.record == Record::Inherited;
        let inspection = Inspection { addresses, foreign: view.foreign_holdings(), is_urgent, is_inherited };
        Some(Action::Deadline(Deadline::Inspect(inspection)))
    }

    /// Handles the result of an inspection. Returns the bound to record, if the log needs a call. `actions` must be
    /// carried out before that call is proposed. `has_escaping_call`: see [`escapes_filters`].
    pub fn inspected(
        &mut self,
        now: Now,
        view: &View,
        result: Result<(), FilterFault>,
        has_escaping_call: bool,
        actions: &mut Vec<Action>,
    ) -> Option<HostBound> {
        let inspection = self.filters.inspection.take()?;
        if inspection.is_outdated {
            return None;
        }
        self.filters.next_inspection_at = now.ms + INSPECTION_INTERVAL_MS;
        self.filters.leak = if let Err(FilterFault::Leaks(why)) = &result { Some(why.clone()) } else { None };
        let found = match result {
            Err(FilterFault::Unfit(why) | FilterFault::Leaks(why)) => HostBound::Long { why: cut(&why) },
            Ok(()) if has_escaping_call || !view.foreign_holdings().is_empty() => {
                HostBound::Long { why: HAS_FOREIGN_LOCK.into() }
            }
            Ok(()) => HostBound::Short,
        };

        let logged = view.member(view.me()).and_then(|member| member.bound.as_ref());
        let is_missing_in_log = self.filters.is_settled(view) && logged != Some(&found);
        let is_needed = match (self.filters.record, &found) {
            (Record::Inherited | Record::Withdrawn, _) => false,
            (Record::Short { .. }, HostBound::Long { .. }) => true,
            // A node that has restarted may have been upgraded from 0.6.0, whose snapshots lack the record.
            (Record::Short { runs }, HostBound::Short) => is_missing_in_log || runs != view.sum_of_runs(),
            (Record::Long, HostBound::Short)
                if self.may_claim_short_bound(view) && self.is_proven_member(now, view) =>
            {
                actions.extend(self.extend_deadline(now, view));
                self.filters.until.is_some()
            }
            (Record::Long, HostBound::Short) => {
                actions.push(self.filters.open());
                false
            }
            (Record::Long, HostBound::Long { .. }) => {
                actions.push(self.filters.open());
                is_missing_in_log && self.may_claim_short_bound(view)
            }
        };
        if is_needed { Some(found) } else { None }
    }
}

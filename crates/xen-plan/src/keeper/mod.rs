//! Decides what the keeper of one host does next, from the cluster's [`Situation`] and the state of its own host, [`Here`].
//! Each call of [`Keeper::decide`] is a *look*. Between looks, the keeper remembers only timers and what it has tried.
//!
//! Each submodule handles one concern, such as starts, hangs or maintenance, and keeps its own timers.

mod backoff;
mod cables;
mod clocks;
mod counting;
mod crash_loops;
mod departed;
mod ended;
mod fault;
mod hangs;
mod moves;
mod order;
mod planning;
mod rebuilds;
mod refusals;
mod report;
mod saved;
mod signs;
mod starts;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_proto::records::outages::{Hang, Ledger, Stall};
use nines_proto::records::processor::{GuestCpu, HostCpu};
use nines_proto::records::{Enrolment, Maintenance, Need, Part, Plan, Reason, Report, Wanted, keys};

use crate::situation::Situation;
use cables::Cables;
use counting::Counting;
use crash_loops::CrashLoops;
use departed::Departed;
use ended::Ended;
use fault::Fault;
use hangs::Hangs;
pub use hangs::Symptom;
use moves::Moves;
use order::Order;
use planning::Planning;
use rebuilds::Rebuilds;
use refusals::Refusals;
use report::Reporting;
pub use signs::Signs;

/// Longest reason that is written to a key, in characters.
const MAX_REASON: usize = 200;
/// After a command has failed or was refused, no command is run for that domain for this time.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A domain whose lock has been on offer for longer than this no longer counts as migrating.
const OFFER_LIFETIME: Duration = Duration::from_secs(3600);
/// Longest pause between two tries.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// What a keeper sees on its own host.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Here {
    /// Memory available for a new domain, in MiB. `None`: xl does not report it.
    pub free: Option<u64>,
    /// The domains whose locks this host has.
    pub domains: BTreeMap<String, Found>,
    /// What enrolled domains need and this host lacks.
    pub lacks: Vec<Need>,
    /// What a failover to this host needs, and does not run or exist here.
    pub missing: BTreeSet<Part>,
    /// The value of [`Situation::needs_hash`] at the time when `lacks` was computed.
    pub checked: u32,
    /// The Ethernet addresses of this host's NICs, as in [`Report`].
    pub macs: BTreeSet<String>,
    /// The bridges that should lead to the network, and do not.
    pub unplugged: BTreeSet<String>,
    /// The CPU features that this host offers to guests. `None`: Xen does not report them.
    pub cpu: Option<HostCpu>,
    /// The CPU features that each running domain has booted with.
    pub guest_cpus: BTreeMap<String, GuestCpu>,
    /// Domains that run, but whose guests have neither written nor sent anything yet, or have not answered their probe.
    pub booting: BTreeSet<String>,
    /// What the guests' disk requests and frames show.
    pub signs: BTreeMap<String, Signs>,
    /// The latest periods in which each running guest was stalled, the newest last.
    pub stalls: BTreeMap<String, Vec<Stall>>,
    /// The domains that may hang.
    pub symptoms: BTreeMap<String, Symptom>,
    /// xl does not list this host's domains.
    pub xl_fails: bool,
    /// When the previous keeper of this host last worked, in seconds since 1970.
    pub last_alive: Option<u64>,
    /// The disks that SMART reports as failing.
    pub failing_disks: Vec<String>,
    /// As in [`Report`].
    pub defects: Vec<nines_proto::records::Defect>,
    /// This host's clock, in seconds since 1970. Only the recorded outages and the start of rebuilds depend on it.
    pub time: u64,
}

/// The state of a domain whose lock this host holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// The domain is running or rebooting. `memory` is in MiB, 0 if it is not known.
    Running {
        memory: u64,
    },
    Ended(Cause),
}

/// Why a domain has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The guest has powered itself off.
    PoweredOff,
    /// The guest wanted to reboot, and nobody has started it again.
    Rebooted,
    Crashed,
    /// A person has ended the domain with xl, or saved it to a file.
    Destroyed,
    Unknown,
}

/// Something that a keeper does.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Write a key of the cluster, if it still has this revision. Otherwise the next look shows the new value.
    Write { change: Change, revision: u64 },
    /// Start the domain on this host. For this and all decisions below, report the outcome to [`Keeper::ended`].
    Start { domain: String },
    /// Release an ended domain: write its new `state`, unless that is `Up`, and give back its lock and its volumes.
    Release { domain: String, state: Wanted, why: String },
    /// Destroy a hung domain, if it still has this id in xl's table. It keeps its lock, and counts as crashed.
    End { domain: String, hang: Hang, id: u32 },
    /// Move a running domain to another host.
    Move { domain: String, to: String },
    /// Begin the rebuilds that are due for a running domain.
    Rebuild { domain: String },
}

impl Decision {
    /// The domain that a command is run for.
    fn domain(&self) -> Option<&String> {
        match self {
            Self::Write { .. } => None,
            Self::Start { domain }
            | Self::Release { domain, .. }
            | Self::End { domain, .. }
            | Self::Move { domain, .. }
            | Self::Rebuild { domain } => Some(domain),
        }
    }
}

/// The new value of a key. It is in the field `now`, where a variant has one.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    Plan(Plan),
    Report(Box<Report>),
    Maintenance {
        node: String,
        now: Maintenance,
    },
    Enrolment {
        domain: String,
        now: Box<Enrolment>,
    },
    Ledger {
        domain: String,
        now: Box<Ledger>,
    },
    /// Delete this key. Its node is not in cluster.conf any more, or its domain is not enrolled.
    Forget(String),
}

impl Change {
    /// The key, and its value unless it is to be deleted. `node` is this host.
    #[must_use]
    pub fn entry(&self, node: &str) -> (String, Option<String>) {
        let json = |value: serde_json::Result<String>| value.ok();
        match self {
            Self::Plan(plan) if plan.starts.is_empty() && plan.silent.is_empty() => (keys::PLAN.to_owned(), None),
            Self::Plan(plan) => (keys::PLAN.to_owned(), json(serde_json::to_string(plan))),
            Self::Report(report) => (keys::host(node), json(serde_json::to_string(report))),
            Self::Maintenance { node, now } if !now.on && now.moves.is_empty() => (keys::maintenance(node), None),
            Self::Maintenance { node, now } => (keys::maintenance(node), json(serde_json::to_string(now))),
            Self::Enrolment { domain, now } => (keys::domain(domain), json(serde_json::to_string(now))),
            Self::Ledger { domain, now } => (keys::outages(domain), json(serde_json::to_string(now))),
            Self::Forget(key) => (key.clone(), None),
        }
    }
}

/// How a command for a domain has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The command was refused before it changed anything, for this reason.
    Refused(String),
    Failed(String),
}

impl Outcome {
    fn shortened(self) -> Self {
        let short = |why: String| why.chars().take(MAX_REASON).collect();
        match self {
            Self::Done => Self::Done,
            Self::Refused(why) => Self::Refused(short(why)),
            Self::Failed(why) => Self::Failed(short(why)),
        }
    }
}

/// The commands, migrations and pauses that are in progress for this host's domains.
#[derive(Debug, Clone, Default)]
struct Work {
    /// The command that is under way for each domain.
    commands: BTreeMap<String, Decision>,
    /// For each domain whose lock is offered to another host, when this keeper first saw the offer.
    offered: BTreeMap<String, Duration>,
    /// For each domain, the time before which no command for it begins.
    paused_until: BTreeMap<String, Duration>,
}

impl Work {
    fn begin(&mut self, decisions: &[Decision]) {
        for decision in decisions {
            if let Some(domain) = decision.domain() {
                self.commands.insert(domain.clone(), decision.clone());
            }
        }
    }

    /// Forgets the pauses that are over, and follows the offers of locks.
    fn update(&mut self, now: Duration, situation: &Situation) {
        self.paused_until.retain(|_, until| *until > now);
        let is_offered = |domain: &String| situation.held.get(domain).is_some_and(|holder| holder.moving);
        self.offered.retain(|domain, _| is_offered(domain));
        for domain in situation.held.keys().filter(|domain| is_offered(domain)) {
            self.offered.entry(domain.clone()).or_insert(now);
        }
    }

    /// Whether a command is under way for the domain.
    fn is_on(&self, domain: &str) -> bool {
        self.commands.contains_key(domain)
    }

    /// Whether a command for the domain may begin now.
    fn is_free(&self, domain: &str, now: Duration) -> bool {
        !self.is_on(domain) && self.paused_until.get(domain).is_none_or(|until| *until <= now)
    }

    fn is_starting(&self, domain: &str) -> bool {
        matches!(self.commands.get(domain), Some(Decision::Start { .. }))
    }

    fn is_ending(&self, domain: &str) -> bool {
        matches!(self.commands.get(domain), Some(Decision::End { .. }))
    }

    fn starts(&self) -> usize {
        self.commands.values().filter(|command| matches!(command, Decision::Start { .. })).count()
    }

    fn rebuilds(&self) -> usize {
        self.commands.values().filter(|command| matches!(command, Decision::Rebuild { .. })).count()
    }

    fn moves(&self) -> usize {
        self.commands.values().filter(|command| matches!(command, Decision::Move { .. })).count()
    }
}

/// The inputs of one look. `now` is the time since this host's boot: it never jumps, and differs between hosts.
#[derive(Debug, Clone, Copy)]
struct View<'a> {
    now: Duration,
    situation: &'a Situation,
    here: &'a Here,
    work: &'a Work,
}

impl View<'_> {
    /// Whether this host has the domain's lock.
    fn is_here(&self, domain: &str) -> bool {
        self.situation.is_on(domain, &self.situation.node)
    }

    /// Whether the domain runs on this host. A domain that is still being started does not count, although xl lists it.
    fn runs_here(&self, domain: &str) -> bool {
        matches!(self.here.domains.get(domain), Some(Found::Running { .. }))
            && !self.work.is_starting(domain)
            && self.situation.stays_saved(domain).is_none()
    }

    /// Whether another host has started the domain.
    fn runs_elsewhere(&self, domain: &str) -> bool {
        self.situation.is_started(domain) && !self.is_here(domain)
    }

    /// Whether the domain has ended on this host although nobody wanted that, and nothing has been done about it yet.
    fn has_crashed(&self, domain: &str) -> bool {
        matches!(self.here.domains.get(domain), Some(Found::Ended(Cause::Crashed | Cause::Unknown)))
            && self.is_here(domain)
            && !self.work.is_on(domain)
            && !self.is_moving(domain)
            && !self.situation.is_asked_to_end(domain)
    }

    /// Whether the domain is being migrated. An old lock offer does not count, because a killed migration leaves its
    /// offer open. This is safe: while a migration still runs, xen-domctl refuses other commands for the domain.
    fn is_moving(&self, domain: &str) -> bool {
        self.work.offered.get(domain).is_some_and(|since| self.now < *since + OFFER_LIFETIME)
    }

    fn signs(&self, domain: &str) -> Signs {
        self.here.signs.get(domain).copied().unwrap_or_default()
    }

    fn is_in_maintenance(&self) -> bool {
        self.situation.is_in_maintenance(&self.situation.node)
    }
}

/// The keeper of one host.
#[derive(Debug, Clone, Default)]
pub struct Keeper {
    work: Work,
    order: Order,
    planning: Planning,
    refusals: Refusals,
    fault: Fault,
    departed: Departed,
    ended: Ended,
    hangs: Hangs,
    crash_loops: CrashLoops,
    reporting: Reporting,
    moves: Moves,
    cables: Cables,
    rebuilds: Rebuilds,
    counting: Counting,
}

impl Keeper {
    /// `restarts` carries over the result of [`Self::restarts`] from the previous keeper in this boot of the host.
    #[must_use]
    pub fn new(restarts: BTreeMap<String, Vec<Duration>>) -> Self {
        Self { ended: Ended::new(restarts), ..Self::default() }
    }

    /// For each crashed domain, the times at which it was restarted.
    #[must_use]
    pub fn restarts(&self) -> &BTreeMap<String, Vec<Duration>> {
        self.ended.restarts()
    }

    /// Decides what to do now. Without a majority there is nothing to do, because no lock could be taken.
    pub fn decide(&mut self, now: Duration, situation: &Situation, here: &Here) -> Vec<Decision> {
        self.counting.note_lost(situation);
        if !situation.quorate || !situation.is_member(&situation.node) {
            // Restart the timers, because a link or a guest may come back unnoticed while there is no quorum.
            self.cables = Cables::default();
            self.hangs = Hangs::default();
            return Vec::new();
        }
        self.work.update(now, situation);

        // These commands are recorded at once, so that no migration of a hung domain begins below.
        let mut decisions = self.hangs.decide(View { now, situation, here, work: &self.work }, &self.ended);
        self.work.begin(&decisions);

        let view = View { now, situation, here, work: &self.work };
        self.crash_loops.update(view, &self.ended);
        self.order.update(view);
        self.refusals.update(view);
        let is_mended = self.fault.update(view, self.refusals.failed());
        if is_mended {
            self.refusals.forget_failures();
        }

        decisions.extend(self.departed.decide(view));
        let troubles = self.troubles(now);
        decisions.extend(self.reporting.decide(view, troubles));
        decisions.extend(self.planning.decide(view, &self.order, &self.departed));

        let is_refused = |domain: &str| self.refusals.refuses(domain) || self.crash_loops.refuses(domain);
        decisions.extend(self.ended.decide(view, is_refused));
        decisions.extend(saved::decide(view));
        decisions.extend(starts::decide(view, &self.order, is_refused, &self.departed));

        let for_maintenance = self.moves.decide(view);
        let may_move = for_maintenance.is_none();
        decisions.extend(self.cables.decide(view, may_move));
        decisions.extend(for_maintenance);
        // Begin a rebuild only while no start or other new command is pending, because those are more urgent.
        if decisions.iter().all(|decision| decision.domain().is_none()) && self.work.starts() == 0 {
            decisions.extend(self.rebuilds.decide(view));
        }

        decisions.extend(forget_stray(situation));
        // Outages are recorded last, because no other action depends on them.
        decisions.extend(self.counting.decide(view, &self.hangs));
        self.work.begin(&decisions);
        self.hangs.note_starts(View { now, situation, here, work: &self.work });
        decisions
    }

    /// The part of this host's report that says what goes wrong here.
    fn troubles(&self, now: Duration) -> Report {
        Report {
            refused: self.refusals.refusals().chain(self.crash_loops.refusals()).collect(),
            retries: self.refusals.retries().chain(self.crash_loops.retries()).collect(),
            no_starts: self.fault.why().to_owned(),
            still_runs: self.fault.still_runs(),
            not_rebuilt: self.rebuilds.failed(),
            hung: self.hangs.published(now),
            xl_fails: self.hangs.xl_fails(now),
            defects: self.hangs.defect().into_iter().collect(),
            crash_loops: self.crash_loops.published(),
            ..Report::default()
        }
    }

    /// Whether a timer is running, so that the keeper must look again soon. Otherwise it can wait for the next event.
    #[must_use]
    pub fn has_running_timer(&self) -> bool {
        !self.work.paused_until.is_empty()
            || self.order.has_running_timer()
            || self.planning.has_running_timer()
            || self.refusals.has_running_timer()
            || self.crash_loops.has_running_timer()
            || self.ended.has_running_timer()
            || self.hangs.has_running_timer()
            || self.reporting.has_running_timer()
            || self.cables.has_running_timer()
            || self.counting.has_running_timer()
    }

    /// Whether a command of this keeper is under way for the domain.
    #[must_use]
    pub fn works_on(&self, domain: &str) -> bool {
        self.work.is_on(domain)
    }

    /// Whether a start of this keeper is under way.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.work.starts() > 0
    }

    /// Whether the free memory has changed, and the keeper is waiting to see if the change is permanent.
    #[must_use]
    pub fn is_measuring_memory(&self) -> bool {
        self.reporting.is_measuring_memory()
    }

    /// Records the outcome of the command for `domain`.
    pub fn ended(&mut self, now: Duration, domain: &str, outcome: Outcome) {
        let Some(command) = self.work.commands.remove(domain) else { return };
        let outcome = outcome.shortened();
        if outcome != Outcome::Done {
            let is_stuck = matches!(command, Decision::Release { .. });
            let rest = if is_stuck { self.ended.not_released(domain) } else { RETRY_DELAY };
            self.work.paused_until.insert(domain.to_owned(), now + rest);
        }
        match command {
            Decision::Start { .. } => {
                self.ended.restarted(now, domain, &outcome);
                if outcome == Outcome::Done {
                    self.crash_loops.started(now, domain);
                }
                self.refusals.ended(now, domain, outcome);
            }
            Decision::Move { to, .. } => self.moves.ended(domain, to, outcome),
            Decision::Rebuild { .. } => self.rebuilds.ended(now, domain, &outcome),
            Decision::End { .. } | Decision::Release { .. } | Decision::Write { .. } => {}
        }
    }
}

/// The pause after failed try `number`, counted from 0. Each pause is twice as long as the one before.
fn growing_pause(first: Duration, number: u32) -> Duration {
    (first * 2u32.pow(number.min(10))).min(LONGEST_PAUSE)
}

/// Marks a domain as given up for the reason `why`. `None`: the domain is not to run anyway.
fn give_up(situation: &Situation, domain: &str, why: Reason) -> Option<Decision> {
    let enrolled = situation.domains.get(domain)?;
    if enrolled.value.state != Wanted::Up {
        return None;
    }
    let now = Box::new(Enrolment { state: Wanted::GivenUp, why, ..enrolled.value.clone() });
    Some(Decision::Write { change: Change::Enrolment { domain: domain.to_owned(), now }, revision: enrolled.revision })
}

/// Deletes one stale key: that of a node which has left cluster.conf, or of a domain which is not enrolled. Only the
/// keeper that writes the plan does this.
fn forget_stray(situation: &Situation) -> Option<Decision> {
    let (key, revision) = situation.strays.first()?;
    situation.is_first_planner().then(|| Decision::Write { change: Change::Forget(key.clone()), revision: *revision })
}

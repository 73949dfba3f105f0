//! What the leader does about lost nodes: it requests their fencing through the log, runs the agents, and reports the
//! results through the log.

mod attempts;
mod delays;
mod jobs;
mod report;
mod unfence;

use std::collections::{BTreeMap, BTreeSet};

use cluster_conf::NodeId;
use cluster_conf::job::{self, Job};
use nines_proto::ctl::ErrorKind;

use super::calls::Refused;
use super::lease::Leases;
use super::{Action, Caller, Now, View};
use crate::ms;
use crate::state::Command;
use crate::state::fence::{Ended, Operation, OperationId, cut};
use attempts::Attempts;
pub(super) use attempts::{RetryDelays, Target};
use unfence::Unfence;

/// The largest number of fence jobs at the same time. At this limit, calls of clients start no further job.
const MAX_JOBS: usize = 16;

/// Why a job of fence agents was started. That decides what happens with its result.
#[derive(Debug, Clone)]
pub(super) enum Purpose {
    Fence {
        target: Target,
        /// The agents only ask the devices for the node's state.
        is_query: bool,
    },
    /// A client's test of the node's devices. `connection` and `id` identify the call that gets the result.
    Test {
        node: NodeId,
        /// The node is power-cycled. Otherwise its devices are only asked for its state.
        really: bool,
        connection: u64,
        id: u64,
    },
    /// A client's request to unfence the boot `boot` of a node. `after` was the newest fencing when the agents started.
    Unfence { node: NodeId, boot: String, after: OperationId, caller: Caller, id: u64 },
    /// Unfence this host itself, after it has joined.
    UnfenceSelf,
}

/// This node's fencing state. It is only in memory, and is lost when the daemon ends.
#[derive(Debug, Default)]
pub struct Fencer {
    /// The number of the job that was started last.
    last_job: u64,
    /// The jobs that are running, by number.
    jobs: BTreeMap<u64, Purpose>,
    /// What this host has tried, by operation.
    attempts: BTreeMap<OperationId, Attempts>,
    /// Since when this node has been in contact with a majority, without interruption.
    quorate_at: Option<u64>,
    /// When this node last lost the contact with a majority.
    inquorate_at: Option<u64>,
    /// After a long outage, lost nodes are not fenced before this time, so that they can return.
    postponed_until: u64,
    /// When the log recorded each lost node as lost, on this node's clock.
    lost_at: BTreeMap<NodeId, u64>,
    /// Lost nodes that hold a lock for which a client waits. These nodes are fenced sooner.
    awaited: BTreeSet<NodeId>,
    /// When this node last proposed a command about the fencing of each node.
    proposed: BTreeMap<NodeId, u64>,
    /// The results of this node's agents that the log does not have yet.
    results: Vec<Command>,
    /// When `results` were last proposed.
    results_sent: Option<u64>,
    /// When this node last tried to hand over the leadership, because it must be fenced itself or cannot fence another
    /// node.
    handed_over: Option<u64>,
    unfence: Unfence,
    /// This boot of the host was fenced, and the engine has returned [`Action::Exit`] for that.
    fenced_out: bool,
}

impl Fencer {
    fn begin(&mut self, purpose: Purpose) -> u64 {
        self.last_job += 1;
        self.jobs.insert(self.last_job, purpose);
        self.last_job
    }

    /// Starts a job of fence agents that a client asked for.
    pub fn start_job(&mut self, node: String, purpose: Purpose, action: job::Action) -> Result<Action, Refused> {
        if self.jobs.len() >= MAX_JOBS {
            return Err((ErrorKind::Busy, format!("{node}: cannot start a fence agent: {MAX_JOBS} jobs run already")));
        }
        let number = self.begin(purpose);
        Ok(Action::Fence(Job { number, node, action }))
    }

    /// The agents of the job `number` have ended. Returns what the job was for.
    pub fn take_job(&mut self, number: u64) -> Option<Purpose> {
        self.jobs.remove(&number)
    }

    /// Whether agents may be switching off `node` at this moment.
    fn is_switching_off(&self, node: NodeId) -> bool {
        self.jobs.values().any(|purpose| match purpose {
            Purpose::Fence { target, is_query } => !is_query && target.node == node,
            _ => false,
        })
    }

    /// Runs with every tick. Records when the majority began, when each node was lost, and which lost nodes hold locks
    /// that others wait for.
    pub fn watch(&mut self, now: Now, view: &View) {
        // Whether there is a leader does not matter. If one of three nodes fails, the other two have been a majority
        // all the time, even while they elect a leader.
        let majority = view.votes_present(now) >= view.votes_needed();
        self.note_majority(now, majority);
        let members = &view.state.members;
        self.lost_at.retain(|node, _| members.get(node).is_some_and(|member| !member.is_present()));
        for node in members.iter().filter(|(_, member)| !member.is_present()).map(|(node, _)| *node) {
            self.lost_at.entry(node).or_insert(now.ms);
        }
        self.awaited = view.lost_lock_holders();
    }

    /// The commands that a leader has to propose now about the fencing of nodes, each with the node.
    pub fn changes(&self, now: Now, view: &View, leases: &Leases) -> Vec<(NodeId, Command)> {
        let is_due = |node: &NodeId| self.proposed.get(node).is_none_or(|at| now.ms >= at + view.token_ms);
        let mut changes = Vec::new();
        for node in view.conf.nodes.iter().map(|node| node.id).filter(is_due) {
            if let Some(command) = self.change(now, view, leases, node) {
                changes.push((node, command));
            }
        }
        changes
    }

    /// Records that a command about the fencing of `node` is being proposed.
    pub fn proposed(&mut self, now: Now, node: NodeId) {
        self.proposed.insert(node, now.ms);
    }

    fn change(&self, now: Now, view: &View, leases: &Leases, node: NodeId) -> Option<Command> {
        if node == view.me() {
            // Leftovers, such as running domains, keep even the leader from joining.
            return if view.is_member(node) { None } else { view.held_back(now, node) };
        }
        let pending = view.state.fencing.pending(node);
        if let Some(pending) = pending
            && !self.postpones(now, pending)
            && let Some(end) = self.end_by_bound(now, view, leases, pending)
        {
            return Some(end);
        }
        if view.present(now, node) {
            return view.held_back(now, node);
        }
        // If another node still hears the silent node, that node is alive: only its path to the leader is broken.
        if pending.is_some() || now.ms < self.postponed_until || view.reached_by(now, node).is_some() {
            return None;
        }
        let (incarnation, why) = self.to_be_fenced(now, view, leases, node)?;
        let name = view.conf.name_of(node);
        let who = format!("leader {}", view.name());
        Some(Command::FenceAsked { node, name, incarnation, who, why, time: now.unix })
    }

    /// Clears this node's attempts and proposals for the fencing of `node`, which has ended.
    pub fn fencing_ended(&mut self, node: NodeId, operation: OperationId) {
        self.forget(operation);
        self.proposed.remove(&node);
    }

    /// Whether the leader allows `node` to join. `node` is the leader itself, or a node that the leader hears.
    pub fn lets_in(&self, view: &View, node: NodeId) -> bool {
        !self.is_switching_off(node)
            && view.boot_of(node).is_some_and(|boot| !view.state.is_fenced_boot(node, boot))
            && !view.state.is_held_firmly(node)
            && view.leftovers_of(node).is_none()
    }

    /// Ends the daemon when the log says that this boot of the host has been fenced.
    pub fn end_if_fenced(&mut self, view: &View) -> Option<Action> {
        if self.fenced_out || !view.state.is_fenced_boot(view.me(), &view.boot) {
            return None;
        }
        self.fenced_out = true;
        let why = "this boot of this host has been fenced, and other hosts may have what it held: reboot it";
        Some(Action::Exit(why.into()))
    }

    /// The command that ends a fencing, if so much time has passed that the node is certainly cut off or reset.
    fn end_by_bound(&self, now: Now, view: &View, leases: &Leases, pending: &Operation) -> Option<Command> {
        let member = view.member(pending.node)?;
        if !member.armed || member.is_present() {
            return None;
        }
        let wait = self.fenced_by(now, view, leases, pending.node)?;
        if now.ms < wait.until {
            return None;
        }
        Some(Command::FenceDone {
            operation: pending.number,
            incarnation: pending.incarnation,
            end: Ended::Watchdog { bound_ms: ms(wait.bound) },
            time: now.unix,
        })
    }
}

impl View {
    /// The boot id of the host of `node`, as far as this node knows.
    pub(super) fn boot_of(&self, node: NodeId) -> Option<&str> {
        if node == self.me() { Some(&self.boot) } else { Some(&self.peers.hello(node)?.boot) }
    }

    /// The leftovers, such as running domains, that keep `node` from joining. They date from before the node joined in
    /// this boot, so no lock protects them.
    fn leftovers_of(&self, node: NodeId) -> Option<String> {
        let leftovers = if node == self.me() { &self.leftovers } else { &self.peers.hello(node)?.leftovers };
        let excused = self.state.may_have_leftovers(node, self.boot_of(node)?);
        if excused || leftovers.is_empty() {
            return None;
        }
        Some(cut(&format!("it has {}", leftovers.join(", "))))
    }

    /// The command that records why `node` may not join, if its leftovers are the reason.
    fn held_back(&self, now: Now, node: NodeId) -> Option<Command> {
        let why = self.leftovers_of(node)?;
        let known = self.member(node).and_then(|member| member.held.as_ref());
        if known.is_some_and(|hold| hold.firm || hold.why == why) {
            return None;
        }
        Some(Command::Held { node, name: self.conf.name_of(node), why, time: now.unix })
    }

    /// The lost nodes that hold locks which others wait for.
    fn lost_lock_holders(&self) -> BTreeSet<NodeId> {
        let lost = |node: &NodeId| self.member(*node).is_some_and(|member| !member.is_present());
        if !self.state.members.keys().any(|node| lost(node) && self.state.holds_anything(*node)) {
            return BTreeSet::new();
        }
        let awaited = self.state.locks.list().filter(|(_, _, waiting)| !waiting.is_empty());
        let holders = awaited.flat_map(|(_, granted, _)| granted.into_iter().map(|holder| holder.owner.node));
        holders.filter(lost).collect()
    }
}

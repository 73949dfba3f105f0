//! A pair is a cluster with two voters. When one of them fails, the other has no majority, and cannot record a fencing
//! in the log. So each node of a pair watches the other one, and fences it outside the log when it is silent.
//!
//! The node with the lower id fences at once. The other node waits a few seconds, so that they do not fence each other.
//! `engine/forced.rs` describes how the survivor then goes on alone.

mod lost_majority;
mod newest;
mod other;
mod report;
mod way_out;

use std::collections::BTreeMap;

use cluster_conf::NodeId;
use cluster_conf::job::End;
use nines_proto::ctl::{ErrorKind, FenceEnd, Value};

use super::calls::{Refused, Reply};
use super::fence_calls::Acknowledgement;
use super::fencing::{Fencer, Target};
use super::{Action, Caller, Now, View};
use crate::Incarnation;
use crate::log::Forced;
use crate::ms;
use crate::state::Command;
use crate::state::fence::OperationId;
use lost_majority::LostVoter;

/// The first number for fencing operations that a pair runs outside the log. Operations in the log never get this high,
/// and JSON readers that use doubles can still represent the number exactly.
pub(super) const OPERATIONS: OperationId = OperationId(1 << 52);

/// The state with which a node of a pair watches and fences its peer.
#[derive(Debug, Default)]
pub struct Pair {
    /// The other node and its run, if that run was a member at the same time as the present run of this node.
    met: Option<(NodeId, Incarnation)>,
    fencing: Option<PeerFencing>,
    /// This node has decided to go on alone. It does so in the next turn.
    decision: Option<Forced>,
    /// This node has just gone on alone, and starts an election in the next turn to become the leader.
    campaign: bool,
    /// The log that the previous run left on disk has been applied.
    started: bool,
    /// The calls that are answered when this node has gone on alone, each as connection and id.
    acknowledged: Vec<(u64, u64)>,
    /// When this node last proposed the log entry that says that it went on alone.
    proposed: Option<u64>,
    /// The voters that an administrator has just declared permanently lost, and when. See `lost_majority.rs`.
    gone: BTreeMap<NodeId, u64>,
    /// Those lost voters that the log does not record as fenced yet.
    unconfirmed: Vec<LostVoter>,
}

/// The fencing of the other node while it is silent.
#[derive(Debug)]
pub struct PeerFencing {
    peer: NodeId,
    /// When the fencing was decided, in seconds since 1970.
    asked: u64,
    /// The earliest time for the first attempt, in milliseconds.
    begin_at: u64,
    /// How many attempts have failed.
    attempts: u32,
    last_error: String,
}

impl Pair {
    /// Runs after every tick: watches the other node, and starts fence agents if that node is silent. `calls_wait` says
    /// whether calls of this host wait.
    pub fn due(&mut self, now: Now, view: &View, fencer: &mut Fencer, calls_wait: bool) -> Vec<Action> {
        let mut actions = Vec::new();
        let peer = view.peer_of_pair();
        if self.fencing.as_ref().is_some_and(|fencing| Some(fencing.peer) != peer) {
            self.fencing = None;
            return actions;
        }
        let Some(peer) = peer else { return actions };
        let incarnation = view.committed_run(peer);
        let operation = view.pair_operation();
        if view.present(now, peer) {
            if view.is_member(peer) && view.admitted() && view.leader().is_some() {
                self.met = Some((peer, incarnation));
            }
            if !fencer.runs(operation) {
                self.fencing = None;
            }
            return actions;
        }
        let met = self.met == Some((peer, incarnation));
        if !met || view.is_leaving() || view.stopping || self.decision.is_some() || view.may_be_outvoted() {
            return actions;
        }
        let heard = view.peers.heard_ms(now, peer).unwrap_or(now.ms);
        if self.fencing.is_none() {
            let delay = view.head_start(peer) + view.wait_before_fencing_peer(peer);
            let begin_at = (heard + view.token_ms).max(now.ms).saturating_add(delay);
            let name = view.conf.name_of(peer);
            let seconds = delay / 1000;
            actions.push(Action::Log(format!(
                "{name} is silent: it is fenced in {seconds} s, then this node goes on alone"
            )));
            fencer.forget(operation);
            self.fencing =
                Some(PeerFencing { peer, asked: now.unix, begin_at, attempts: 0, last_error: String::new() });
        }

        if view.is_armed(peer)
            && let Some(bound) = view.bound_of(peer)
        {
            // The other node gets its lease only from this node's answers to its pings. So the time until its watchdog
            // resets it counts from its last message.
            let bound = ms(bound.after_election());
            if now.ms >= heard.saturating_add(bound) {
                let how = format!("its watchdog has reset it: {bound} ms have passed since it was last heard");
                self.go_alone(view, peer, FenceEnd::Watchdog, how, view.name());
                return actions;
            }
        }
        // An armed host does not wait for the other node to boot, because its own watchdog would reset it first. Nor
        // does a host with waiting calls: without a majority they cannot reach the log.
        if !view.is_armed(view.me()) && !calls_wait && fencer.boots_until(now, view, peer).is_some() {
            return actions;
        }
        let methods = view.conf.node(peer).map(|node| node.methods.clone()).unwrap_or_default();
        if let Some(fencing) = &self.fencing
            && now.ms >= fencing.begin_at
            && fencer.is_due(now, operation)
            && !methods.is_empty()
        {
            let target = Target { operation, node: peer, incarnation, attempts: fencing.attempts };
            actions.push(fencer.attempt(target, view.conf.name_of(peer), methods));
        }
        actions
    }

    /// Whether this node runs agents against the other one, or is going to.
    pub fn wants_to_fence(&self, view: &View) -> bool {
        let Some(fencing) = &self.fencing else { return false };
        view.conf.node(fencing.peer).is_some_and(|peer| !peer.methods.is_empty())
    }

    /// Puts this node where it is after a reboot: it does not know what the other node has done, and waits for it.
    pub fn forget_peer(&mut self) {
        self.met = None;
        self.fencing = None;
    }

    /// Handles the end of an attempt to fence the other node. `end` is `None` if only a status query was answered.
    pub fn fenced(&mut self, now: Now, view: &View, target: Target, end: Option<End>) -> Option<Action> {
        let Target { operation, node: peer, incarnation, .. } = target;
        let fencing = self.fencing.as_mut()?;
        if fencing.peer != peer || operation != view.pair_operation() {
            return None;
        }
        let name = view.conf.name_of(peer);
        let back = view.present(now, peer)
            || view.committed_run(peer) != incarnation
            || view.peer_of_pair() != Some(peer)
            || view.may_be_outvoted();
        if back {
            self.fencing = None;
            return Some(Action::Log(format!("{name} is back: this node does not go on alone")));
        }
        match end? {
            End::Done { method, what } => {
                let by = view.name();
                let how = format!("method {method}, run by {by}: {what}");
                self.go_alone(view, peer, FenceEnd::Agent { method, by: by.clone() }, how, by);
                None
            }
            End::Failed { what } => {
                fencing.attempts += 1;
                fencing.last_error.clone_from(&what);
                let attempts = fencing.attempts;
                let line = format!("{name} is not fenced (attempt {attempts}): {what}");
                if attempts.is_power_of_two() { Some(Action::Log(line)) } else { None }
            }
        }
    }

    /// Handles an administrator's statement that the other node is off, while the cluster has no quorum without that
    /// node. Returns `None` if `node` is not the other node of a pair.
    pub fn acknowledge(
        &mut self,
        now: Now,
        view: &View,
        caller: &Caller,
        id: u64,
        node: NodeId,
        said: Acknowledgement,
    ) -> Option<Result<Reply, Refused>> {
        let Acknowledgement { operation, incarnation, newest } = said;
        let peer = view.other_of_pair().filter(|peer| *peer == node)?;
        if newest && view.present(now, peer) && view.is_reinstalled(peer) {
            // Its log is gone for good. `give_up` checks that it runs nothing any more.
            return None;
        }
        let name = view.conf.name_of(peer);
        let known = view.committed_run(peer);
        let may_be_behind = self.met != Some((peer, known)) || view.may_be_outvoted();
        let refusal = if view.present(now, peer) {
            Some((ErrorKind::Busy, format!("{name} is not off: this host still hears it")))
        } else if let Some(by) = view.heard_by(now, peer) {
            Some((ErrorKind::Busy, format!("{name} is not off: {by} still hears it")))
        } else if view.identity.catching_up || view.applied() == 0 || !view.state.members.contains_key(&view.me()) {
            Some((ErrorKind::Invalid, format!("this node's log is empty: only {name} has what the cluster decided")))
        } else if incarnation != known {
            let message = format!("the last known incarnation of {name} is {known}, not {incarnation}");
            Some((ErrorKind::Changed, message))
        } else if operation != view.pair_operation() && !newest {
            Some((ErrorKind::Unknown, format!("{name}: no fencing operation {operation} is pending")))
        } else if may_be_behind && newest {
            view.refuse_as_newest(now)
        } else if may_be_behind {
            let message = format!(
                "{name} was not a member beside this run of cluster-join, and may have gone on without this node: \
                 if it did not, and is certainly off, say so with --i-am-the-newest"
            );
            Some((ErrorKind::Invalid, message))
        } else {
            None
        };

        if let Some(refusal) = refusal {
            return Some(Err(refusal));
        }
        let who = view.who(caller);
        let how = if newest { "acknowledged, with this log as the newest" } else { "acknowledged" };
        self.acknowledged.push((caller.connection, id));
        self.go_alone(view, peer, FenceEnd::Acknowledged { who: who.clone() }, how.into(), who);
        Some(Ok(Reply::Later))
    }

    /// Decides that this node goes on alone, because the last run of `peer` in the log is over.
    fn go_alone(&mut self, view: &View, peer: NodeId, end: FenceEnd, how: String, who: String) {
        let epoch = view.identity.forced.epoch.max(view.state.forced_epoch()) + 1;
        let incarnation = view.committed_run(peer);
        self.fencing = None;
        self.decision = Some(Forced { epoch, node: view.me(), peer, incarnation, end: Some(end), how, who });
    }

    /// Returns a new decision to go on alone. A decision that an earlier run did not complete is returned too, as soon
    /// as the log has been applied.
    pub fn take_decision(&mut self, view: &View) -> Option<Forced> {
        if !self.started && view.applied() > 0 && view.applied() >= view.raw.raft.raft_log.committed {
            self.started = true;
            let forced = &view.identity.forced;
            let alone = view.voters() == [view.me()];
            // If the record names no peer, it only says that this node once went on alone. Nothing is left to do.
            let decided = forced.node == view.me() && forced.peer != NodeId::NONE;
            if forced.epoch > view.state.forced_epoch() && decided && !alone {
                self.decision = Some(forced.clone());
            }
        }
        self.decision.take()
    }

    /// Records that this node is now the only voter, so that the next turn starts an election.
    pub fn went_alone(&mut self) {
        self.campaign = true;
    }

    /// Whether to start an election. Returns true only once.
    pub fn take_campaign(&mut self) -> bool {
        std::mem::take(&mut self.campaign)
    }

    /// The first command that a leader has to commit after it went on alone.
    pub fn command(&mut self, now: Now, view: &View) -> Option<Command> {
        let forced = &view.identity.forced;
        let is_due = self.proposed.is_none_or(|at| now.ms >= at + view.token_ms);
        let is_logged = forced.epoch <= view.state.forced_epoch();
        let is_own_decision = forced.node == view.me() && forced.peer != NodeId::NONE;
        if is_logged || !is_own_decision || !is_due {
            return None;
        }
        self.proposed = Some(now.ms);
        Some(Command::Forced { forced: Box::new(forced.clone()), time: now.unix })
    }

    /// Answers the clients that acknowledged that the other node is off.
    pub fn answer_acknowledged(&mut self) -> Vec<Action> {
        let clients = std::mem::take(&mut self.acknowledged).into_iter();
        clients.map(|(connection, id)| Action::answer(connection, id, Ok(Value::Done {}))).collect()
    }
}

//! The life cycle of a fencing: how it begins, how it ends, and which locks and keys are freed then.

use cluster_conf::NodeId;
use nines_proto::ctl::{ErrorKind, FenceEnd, Value};

use super::fence::{Ended, HOLD_WINDOW_SECS, Hold, News, Operation, OperationId, Results, cut};
use super::{Effect, MemberRecord, Over, Standing, State};
use crate::Incarnation;
use crate::lock::{CallId, Decided, Refusal};

/// Tells the local engine and the waiting callers that the fenced run is over.
fn announce_fenced(operation: &Operation, boot: String, how: String, results: &mut Results<'_>) {
    let Operation { node, number, waiting, .. } = operation;
    results.news(News::Fenced { node: *node, operation: *number, boot, how });
    results.answer(waiting, &Ok(Value::Fenced { operation: number.0 }));
}

/// A request to fence the run `incarnation` of a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub node: NodeId,
    pub name: &'a str,
    /// 0 for a node that never joined.
    pub incarnation: Incarnation,
    pub who: &'a str,
    pub why: &'a str,
    pub time: u64,
}

impl State {
    /// Begins to fence a lost node that holds something, or a node that never joined, if that is still needed.
    pub(super) fn fence_asked(&mut self, asked: Wanted<'_>, results: &mut Results<'_>) {
        let Wanted { node, incarnation, .. } = asked;
        let is_needed = match self.members.get(&node) {
            Some(member) if member.incarnation != incarnation => false,
            Some(member) => match member.standing {
                Standing::Absent => true,
                Standing::Lost => self.protected(node),
                Standing::Member | Standing::Left | Standing::Fenced => false,
            },
            None => incarnation == Incarnation::NONE,
        };
        if is_needed && self.fencing.pending(node).is_none() && !self.configured.lacks(node) {
            self.begin_fence(asked, Vec::new(), results);
        }
    }

    /// Begins an operation and returns its number. The calls in `waiting` are answered when it ends.
    pub(super) fn begin_fence(
        &mut self,
        asked: Wanted<'_>,
        waiting: Vec<CallId>,
        results: &mut Results<'_>,
    ) -> OperationId {
        let Wanted { node, name, incarnation, who, why, time } = asked;
        let who = cut(who);
        let why = cut(why);
        let name = name.to_owned();
        self.audit.record(time, "fence-asked", &name, &who, &why);
        // The agents may take away the node's restored access to storage, however the operation ends.
        if let Some(member) = self.members.get_mut(&node) {
            member.unfenced = None;
        }
        let operation = self.fencing.begin(Operation {
            number: OperationId::default(),
            node,
            name,
            incarnation,
            who,
            why: why.clone(),
            asked: time,
            attempts: 0,
            state: String::new(),
            ended: None,
            end: None,
            waiting,
        });
        results.news(News::Asked { node, operation, why });
        operation
    }

    /// Applies the result of an attempt to fence a node.
    pub(super) fn fence_done(
        &mut self,
        operation: OperationId,
        incarnation: Incarnation,
        end: Ended,
        time: u64,
        results: &mut Results<'_>,
    ) {
        let of_it = |pending: &&mut Operation| pending.number == operation && pending.incarnation == incarnation;
        let Some(pending) = self.fencing.pending.values_mut().find(of_it) else { return };
        let node = pending.node;
        let name = pending.name.clone();
        let member = self.members.get(&node);
        match end {
            Ended::Failed { attempt, what } => {
                if attempt != pending.attempts {
                    return;
                }
                pending.attempts += 1;
                pending.state = cut(&what);
                let attempts = pending.attempts;
                if attempts.is_power_of_two() {
                    let why = format!("operation {operation}, attempt {attempts}: {what}");
                    self.audit.record(time, "fence-failed", &name, "leader", &why);
                }
                results.news(News::Failed { node, operation, attempts, what: what.clone() });
                // An administrator asked to fence a live member, and the attempt failed. That is not retried.
                if member.is_some_and(|member| member.is_present()) {
                    let why = format!("it is a member and could not be fenced: {what}");
                    self.cancel_fencing(node, &why, time, results);
                }
            }
            Ended::Agent { method, by, what } => {
                let how = format!("method {method}, run by {by}: {what}");
                self.confirm(node, FenceEnd::Agent { method, by: by.clone() }, &by, &how, time, results);
            }
            Ended::Watchdog { bound_ms } => {
                // The watchdog can have reset the node only if it was armed when the node was last a member.
                if member.is_some_and(|member| member.armed && !member.is_present()) {
                    let how = format!(
                        "it is sealed or its watchdog has reset it: {bound_ms} ms have passed since its last lease"
                    );
                    self.confirm(node, FenceEnd::Watchdog, "leader", &how, time, results);
                }
            }
        }
    }

    /// Confirms that the fenced run of `node` is over. Marks the node as fenced and frees its locks and keys in one
    /// step.
    pub(super) fn confirm(
        &mut self,
        node: NodeId,
        end: FenceEnd,
        who: &str,
        how: &str,
        time: u64,
        results: &mut Results<'_>,
    ) {
        let by_agent = matches!(end, FenceEnd::Agent { .. });
        let Some(operation) = self.fencing.close(node, end, time) else { return };
        let name = operation.name.clone();
        let number = operation.number;
        let member = self.members.entry(node).or_insert_with(|| MemberRecord::unknown(time));
        member.standing = Standing::Fenced;
        member.since = time;
        member.armed = false;
        member.unfenced = None;
        let boot = member.boot.clone();
        self.audit.record(time, "fenced", &name, who, &format!("operation {number}: {how}"));
        let freed = self.clean_up(node, Over::Boot, time, results.decided);
        if freed > 0 {
            let why = format!("{freed} locks and keys are free after operation {number}");
            self.audit.record(time, "recovered", &name, who, &why);
        }
        announce_fenced(&operation, boot, how.to_owned(), results);
        if by_agent && self.fencing.recent(node, time) >= 2 {
            self.hold(node, &name, &format!("fenced twice within {HOLD_WINDOW_SECS} seconds"), true, time, results);
        }
    }

    /// As [`Self::confirm`], for a fencing that was decided outside the log. The survivor of a pair fences its peer
    /// before it can commit anything.
    #[allow(clippy::too_many_arguments)] // the fields of one operation
    pub fn confirmed_outside(
        &mut self,
        node: NodeId,
        name: &str,
        incarnation: Incarnation,
        end: FenceEnd,
        who: &str,
        how: &str,
        time: u64,
        decided: &mut Vec<Decided>,
        effects: &mut Vec<Effect>,
    ) {
        let results = &mut Results { decided, effects };
        let former = self.members.get(&node).map_or(Incarnation::NONE, |member| member.incarnation);
        if former != incarnation || self.members.get(&node).is_some_and(|member| member.is_fenced()) {
            return;
        }
        if self.fencing.pending(node).is_none() {
            self.begin_fence(Wanted { node, name, incarnation, who, why: how, time }, Vec::new(), results);
        }
        self.confirm(node, end, who, how, time, results);
    }

    /// Cancels the pending operation on `node`, if there is one, because it is no longer needed.
    pub(super) fn cancel_fencing(&mut self, node: NodeId, why: &str, time: u64, results: &mut Results<'_>) {
        let Some(operation) = self.fencing.close(node, FenceEnd::Void, time) else { return };
        let number = operation.number;
        self.audit.record(time, "fence-void", &operation.name, "leader", &format!("operation {number}: {why}"));
        results.news(News::Void { node, operation: number, why: why.to_owned() });
        let message = format!("{}: not fenced: {why}", operation.name);
        results.answer(&operation.waiting, &Err(Refusal::new(ErrorKind::Changed, message)));
    }

    /// Whether a node may join. Also ends a pending fencing of it: if the node is in another boot, the boot that was to
    /// be fenced is over. If it is in the same boot, the fencing is not needed any more.
    ///
    /// An administrator's permission lets a node with leftovers join once. The leader checks the permission before it
    /// proposes the join, but an earlier proposal may have used it up. So the final check is here.
    pub(super) fn admit(
        &mut self,
        node: NodeId,
        boot: &str,
        unclean: bool,
        time: u64,
        results: &mut Results<'_>,
    ) -> bool {
        if unclean && !self.may_have_leftovers(node, boot) {
            return false;
        }
        let Some(member) = self.members.get(&node) else {
            self.cancel_fencing(node, "it has joined", time, results);
            return true;
        };
        let is_fenced_boot = member.is_fenced() && member.boot == boot;
        if is_fenced_boot || self.is_held_firmly(node) {
            return false;
        }
        if member.incarnation == Incarnation::NONE || member.boot == boot {
            self.cancel_fencing(node, "it came back before it was fenced", time, results);
        } else if let Some(operation) = self.fencing.close(node, FenceEnd::Returned, time) {
            let number = operation.number;
            let how = "its host has booted anew".to_owned();
            self.audit.record(time, "fenced", &operation.name, "leader", &format!("operation {number}: {how}"));
            let boot = member.boot.clone();
            announce_fenced(&operation, boot, how, results);
        }
        true
    }

    /// Keeps a node out of the cluster. If `firm` is set, only an administrator can let the node in.
    pub(super) fn hold(
        &mut self,
        node: NodeId,
        name: &str,
        why: &str,
        firm: bool,
        time: u64,
        results: &mut Results<'_>,
    ) {
        if self.configured.lacks(node) {
            return;
        }
        let member = self.members.entry(node).or_insert_with(|| MemberRecord::unknown(time));
        if member.is_present() || member.held.as_ref().is_some_and(|hold| hold.firm || hold.why == why) {
            return;
        }
        member.held = Some(Hold { why: cut(why), since: time, firm });
        self.audit.record(time, "held", name, "leader", why);
        results.news(News::Held { node, why: why.to_owned() });
    }
}

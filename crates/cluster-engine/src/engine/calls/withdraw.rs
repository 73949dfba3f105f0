//! Calls that end before they are decided: at their deadline, or because the caller cancels them.
//!
//! Most of these calls are answered at once and withdrawn afterwards: a lock that was granted in the meantime is
//! released. A conversion (the change of a held lock's mode) that gives up rights is different, because it cannot be
//! undone once it is granted. Such a conversion can be waiting: from the mode PR to CW, or back, it may have to wait
//! for other holders. So it is withdrawn first, and then its caller is told what the log has decided.

use nines_proto::ctl::{ErrorKind, Failure, Mode};

use super::answers::failure;
use super::{Calls, Refused, Waiting};
use crate::engine::{Action, Now, View};
use crate::state::Op;

/// After this time without progress, the calls are proposed again.
const RESEND_DELAY_MS: u64 = 250;

/// Whether a call can time out or be cancelled before the log has decided it.
fn can_end(op: &Op) -> bool {
    matches!(op, Op::Lock { .. } | Op::Convert { .. } | Op::Get { .. } | Op::Keys { .. })
}

/// Whether the caller wants to be refused, rather than wait, while the cluster cannot decide calls.
fn refuses_to_wait(op: &Op) -> bool {
    match op {
        Op::Lock { now_or_never, .. } | Op::Convert { now_or_never, .. } => *now_or_never,
        Op::Get { .. } | Op::Keys { .. } => true,
        _ => false,
    }
}

impl Calls {
    /// Runs with every tick: proposes lost calls again, and ends the calls whose deadline has passed. `blocked` says
    /// why no call can be decided now. If it is set, the calls that do not want to wait end too.
    pub fn due(&mut self, now: Now, view: &View, blocked: Option<&str>) -> Vec<Action> {
        if !self.unapplied.is_empty() && now.ms >= self.progress_at + RESEND_DELAY_MS.max(view.token_ms / 4) {
            self.new_leader();
            self.progress_at = now.ms;
        }
        let mut ended = Vec::new();
        for (seq, call) in &self.waiting {
            let is_late = call.deadline.is_some_and(|deadline| now.ms >= deadline);
            let cannot_wait = blocked.is_some() && refuses_to_wait(&call.op);
            if (is_late || cannot_wait) && call.given_up.is_none() {
                ended.push((*seq, view.timeout_failure(call, blocked)));
            }
        }

        let mut answers = Vec::new();
        for (seq, failure) in ended {
            answers.extend(self.give_up(now, view, seq, failure));
        }
        answers
    }

    /// Ends the call `seq`, and answers it with `failure`. A call that cannot be undone is withdrawn first. Its answer
    /// is a success if the log granted it before the withdrawal. Returns the answer, if it is given at once.
    fn give_up(&mut self, now: Now, view: &View, seq: u64, failure: Failure) -> Option<Action> {
        if let Some(call) = self.waiting.get_mut(&seq).filter(|call| call.given_up.is_some()) {
            call.given_up = Some(failure);
            return None;
        }
        let call = self.waiting.remove(&seq)?;
        let can_be_undone = view.can_be_undone(&call.op);
        if let Op::Lock { resource, .. } | Op::Convert { resource, .. } = &call.op {
            let withdrawal = self.submit(now, Op::Withdraw { resource: resource.clone(), call: seq });
            if !can_be_undone {
                self.waiting.insert(withdrawal, Waiting { deadline: None, given_up: Some(failure), ..call });
                return None;
            }
        }
        Some(Action::answer(call.connection, call.id, Err(failure)))
    }

    /// Withdraws the waiting lock requests before this daemon ends. Otherwise this host could be granted a sticky lock
    /// that no client knows about.
    pub fn withdraw_requests(&mut self, now: Now) {
        let asked = self.waiting.iter().filter_map(|(seq, call)| match &call.op {
            Op::Lock { resource, .. } | Op::Convert { resource, .. } => Some((*seq, resource.clone())),
            _ => None,
        });
        for (call, resource) in asked.collect::<Vec<_>>() {
            self.submit(now, Op::Withdraw { resource, call });
        }
    }

    /// Refuses all calls that wait for a lock, or for a conversion to a stronger mode.
    pub fn give_up_grants(&mut self, now: Now, view: &View, kind: ErrorKind, reason: &str) -> Vec<Action> {
        let gains = |op: &Op| match op {
            Op::Lock { .. } => true,
            Op::Convert { .. } => view.can_be_undone(op),
            _ => false,
        };
        let waiting = self.waiting.iter().filter(|(_, call)| call.given_up.is_none() && gains(&call.op));
        let seqs: Vec<u64> = waiting.map(|(seq, _)| *seq).collect();
        let mut answers = Vec::new();
        for seq in seqs {
            answers.extend(self.give_up(now, view, seq, failure(kind, reason)));
        }
        answers
    }

    /// Withdraws the call `id` of `connection`. Returns its answer, if it is answered at once.
    pub fn cancel(&mut self, now: Now, view: &View, connection: u64, id: u64) -> Result<Option<Action>, Refused> {
        let cancelled = failure(ErrorKind::Cancelled, "cancelled by the caller");
        let asked = |call: &Waiting| call.connection == connection && call.id == id;
        if let Some((seq, call)) = self.waiting.iter().find(|(_, call)| asked(call)) {
            if !can_end(&call.op) {
                let message = format!("call {id} cannot be withdrawn: it is answered when it is decided");
                return Err((ErrorKind::Invalid, message));
            }
            let seq = *seq;
            return Ok(self.give_up(now, view, seq, cancelled));
        }
        let mut was_waiting = self.early.cancel(connection, id);
        if !was_waiting {
            was_waiting = self.watches.cancel(connection, id);
        }
        if was_waiting {
            return Ok(Some(Action::answer(connection, id, Err(cancelled))));
        }
        Err((ErrorKind::Unknown, format!("cannot cancel call {id}: no such call waits on this connection")))
    }
}

impl View {
    /// The error for a call whose deadline has passed, or that cannot be decided.
    fn timeout_failure(&self, call: &Waiting, blocked: Option<&str>) -> Failure {
        let (Op::Lock { resource, connection, session, mode, .. }
        | Op::Convert { resource, connection, session, mode, .. }) = &call.op
        else {
            return failure(ErrorKind::Inquorate, blocked.unwrap_or_default());
        };
        if let (Some(reason), None) = (blocked, call.deadline) {
            return failure(ErrorKind::Inquorate, format!("{resource}: {reason}"));
        }
        let owner = self.owner(*connection, session.as_deref());
        let holders = self.state.locks.in_the_way(resource, &owner, *mode);
        let why = blocked.map_or_else(|| self.held_by(&holders), |reason| format!(", {reason}"));
        let message = format!("{resource}: the time to wait has passed{why}");
        Failure { kind: ErrorKind::Timeout, message, holders: self.named(&holders) }
    }

    /// Whether the call can be undone, so that its caller may be told of a failure before the log has decided. A call
    /// that gives up rights cannot be undone.
    pub(crate) fn can_be_undone(&self, op: &Op) -> bool {
        match op {
            Op::Lock { .. } | Op::Get { .. } | Op::Keys { .. } => true,
            Op::Convert { mode, .. } => self.converts_from(op).is_some_and(|held| mode.is_down_conversion_to(held)),
            _ => false,
        }
    }

    /// The mode that the caller of a conversion holds now, as far as this node knows.
    pub(crate) fn converts_from(&self, op: &Op) -> Option<Mode> {
        let Op::Convert { resource, connection, session, .. } = op else { return None };
        self.state.locks.held(resource, &self.owner(*connection, session.as_deref()))
    }
}

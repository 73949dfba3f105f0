//! Keeps track of calls, the requests of this node's clients, until they are answered. A call that changes something,
//! such as a request for a lock, is decided by the replicated log.
//!
//! The node numbers its calls and proposes them in order. When the leader changes, or when no call gets into the log
//! for a while, the node proposes again all calls that the log lacks. The replicated state applies each number once,
//! and in order.
//!
//! A call is answered when this node applies it and so knows the decision, when its deadline passes, or when nothing
//! can be decided without a majority. If the caller of a lock request has gone or was refused, a further call
//! withdraws the request. Calls take effect in order, so the lock is freed even if it was granted in the meantime.
//! How the callers are answered is in `answers.rs`.

mod admission;
mod answers;
mod early;
mod holders;
mod keys;
mod outcome;
mod request;
mod withdraw;

use std::collections::{BTreeMap, VecDeque};

use nines_proto::ctl::{ErrorKind, Failure, Value};

use super::Now;
use crate::state::Op;
pub(super) use admission::permitted;
use early::Early;
pub(super) use early::may_grant;
use keys::Watches;
pub(super) use request::{about, invalid};

/// The largest number of calls that are proposed but not applied, and of calls in one log entry.
const MAX_IN_FLIGHT: u64 = 1024;
const MAX_PER_ENTRY: usize = 256;

/// A call whose client waits for the answer.
#[derive(Debug, Clone)]
pub(crate) struct Waiting {
    pub connection: u64,
    /// The client's own number for the call, which the answer repeats.
    pub id: u64,
    pub op: Op,
    /// When the call times out, in milliseconds.
    pub deadline: Option<u64>,
    /// Set while the call is being withdrawn: the error that the caller gets, unless the call was granted first.
    /// `Calls::waiting` then lists the call under the number of the withdrawing operation.
    pub given_up: Option<Failure>,
}

/// A call that may not be in the log yet.
#[derive(Debug, Clone)]
pub struct Submitted {
    /// The node's number for the call.
    pub seq: u64,
    /// Seconds since 1970.
    pub time: u64,
    pub op: Op,
}

#[derive(Debug, Default)]
pub struct Calls {
    last_seq: u64,
    /// The calls that the log has not applied yet, in the order of their numbers.
    unapplied: VecDeque<Submitted>,
    unapplied_bytes: usize,
    /// The number of the last call proposed to the present leader.
    sent: u64,
    /// When a call was last proposed, or taken by the log.
    progress_at: u64,
    /// The calls that are not answered yet, by number.
    waiting: BTreeMap<u64, Waiting>,
    early: Early,
    watches: Watches,
}

/// The bytes of an operation's value or text. Names are not counted.
fn payload_bytes(op: &Op) -> usize {
    match op {
        Op::Put { value, .. } => value.len(),
        Op::Configure { conf } => conf.text.len(),
        _ => 0,
    }
}

impl Calls {
    /// Submits a call to the log, and returns its number. No client waits for the log's decision.
    pub fn submit(&mut self, now: Now, op: Op) -> u64 {
        self.last_seq += 1;
        if self.unapplied.is_empty() {
            self.progress_at = now.ms;
        }
        self.unapplied_bytes += payload_bytes(&op);
        self.unapplied.push_back(Submitted { seq: self.last_seq, time: now.unix, op });
        self.last_seq
    }

    /// Submits `op` to the log, and answers the call `id` with the log's decision.
    pub fn submit_call(&mut self, now: Now, connection: u64, id: u64, op: Op) -> Reply {
        self.submit_until(now, connection, id, op, None)
    }

    /// As [`Self::submit_call`], but the call ends without a decision at the time `deadline`.
    pub fn submit_until(&mut self, now: Now, connection: u64, id: u64, op: Op, deadline: Option<u64>) -> Reply {
        let seq = self.submit(now, op.clone());
        self.waiting.insert(seq, Waiting { connection, id, op, deadline, given_up: None });
        Reply::Later
    }

    /// Records that the log has all calls up to `seq`, so that they are not proposed again.
    pub fn taken(&mut self, now: Now, seq: u64) {
        let count = self.unapplied.partition_point(|call| call.seq <= seq);
        for call in self.unapplied.drain(..count) {
            self.unapplied_bytes -= payload_bytes(&call.op);
        }
        self.sent = self.sent.max(seq);
        self.progress_at = now.ms;
    }

    /// The log lacks call `wanted`: sends it and all later ones again.
    pub fn resend(&mut self, now: Now, wanted: u64) {
        // Every command after the missing call reports the same gap. Only the first report causes a resend.
        if self.sent >= wanted && now.ms > self.progress_at {
            self.sent = wanted - 1;
            self.progress_at = now.ms;
        }
    }

    /// Marks all calls that the log lacks as unsent, so that they are proposed again.
    pub fn new_leader(&mut self) {
        self.sent = self.unapplied.front().map_or(self.last_seq, |first| first.seq - 1);
    }

    /// Removes the call `seq` from the waiting calls, because the log has decided it.
    pub fn take(&mut self, seq: u64) -> Option<Waiting> {
        self.waiting.remove(&seq)
    }

    /// Submits a waiting call once more, because the log has dropped it.
    pub fn submit_again(&mut self, now: Now, call: Waiting) {
        let seq = self.submit(now, call.op.clone());
        self.waiting.insert(seq, call);
    }

    /// The waiting calls whose number is lower than `next`.
    pub fn waiting_before(&self, next: u64) -> Vec<(u64, Op)> {
        self.waiting.range(..next).map(|(seq, call)| (*seq, call.op.clone())).collect()
    }

    /// The calls to propose now.
    pub fn unsent(&self) -> VecDeque<Submitted> {
        let Some(first) = self.unapplied.front() else { return VecDeque::new() };
        let until = first.seq + MAX_IN_FLIGHT;
        let fresh = self.unapplied.iter().filter(|call| call.seq > self.sent && call.seq < until);
        fresh.take(MAX_PER_ENTRY).cloned().collect()
    }

    /// Whether the log has yet to apply or to decide a call of this kind.
    pub fn has_undecided(&self, is_of_kind: fn(&Op) -> bool) -> bool {
        self.unapplied.iter().any(|call| is_of_kind(&call.op)) || self.waiting.values().any(|call| is_of_kind(&call.op))
    }

    /// Whether a client waits for this node to leave.
    pub fn leave_waits(&self) -> bool {
        self.waiting.values().any(|call| matches!(call.op, Op::Leave(_)))
    }

    /// Records that the calls up to `seq` have been proposed.
    pub fn sent(&mut self, now: Now, seq: u64) {
        if self.sent < seq {
            self.sent = seq;
            self.progress_at = now.ms;
        }
    }

    /// Whether no call waits for an answer, and no early call is queued.
    pub fn is_empty(&self) -> bool {
        self.is_idle() && self.early.is_empty()
    }

    /// Whether all calls are decided.
    pub fn is_idle(&self) -> bool {
        self.unapplied.is_empty() && self.waiting.is_empty()
    }
}

/// Whether a call is answered at once or later.
#[derive(Debug)]
pub(crate) enum Reply {
    Now(Value),
    /// The call is answered later: it waits for the log, for fence agents or for a change.
    Later,
}

/// Why a call is refused: the kind and the message.
pub(crate) type Refused = (ErrorKind, String);

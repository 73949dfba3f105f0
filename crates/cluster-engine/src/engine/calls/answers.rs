//! Builds the answers to the calls of clients. Also cleans up the calls that will get no decision: those of a closed
//! connection, and all calls when the daemon stops.

use nines_proto::ctl::{Answer, ErrorKind, Failure, KeyOwner, Value};

use super::{Calls, Refused, Reply, Waiting};
use crate::engine::{Action, Now, View};
use crate::lock::Owner;
use crate::state::{Op, keys};

/// A refusal that names no holders of a lock.
pub(super) fn failure(kind: ErrorKind, message: impl Into<String>) -> Failure {
    Failure { kind, message: message.into(), holders: Vec::new() }
}

impl Action {
    /// Answers the call `id` of a client.
    pub(crate) fn answer(connection: u64, id: u64, result: Result<Value, Failure>) -> Self {
        Self::Answer { connection, answer: Answer { id, outcome: result.into() } }
    }

    pub(crate) fn refuse(connection: u64, id: u64, kind: ErrorKind, message: impl Into<String>) -> Self {
        Self::answer(connection, id, Err(failure(kind, message)))
    }

    /// Answers the call `id` of a client, unless it is answered later.
    pub(crate) fn reply(connection: u64, id: u64, reply: Result<Reply, Refused>) -> Option<Self> {
        match reply {
            Ok(Reply::Now(value)) => Some(Self::answer(connection, id, Ok(value))),
            Ok(Reply::Later) => None,
            Err((kind, message)) => Some(Self::refuse(connection, id, kind, message)),
        }
    }
}

impl Calls {
    /// Removes the waiting calls for which `ends` is true, and returns each with its number.
    fn take_waiting(&mut self, ends: impl Fn(&Waiting) -> bool) -> Vec<(u64, Waiting)> {
        let seqs: Vec<u64> = self.waiting.iter().filter(|(_, call)| ends(call)).map(|(seq, _)| *seq).collect();
        let mut taken = Vec::new();
        for seq in seqs {
            if let Some(call) = self.waiting.remove(&seq) {
                taken.push((seq, call));
            }
        }
        taken
    }

    /// Tells the clients that asked this node to leave that it has left.
    pub fn answer_leave(&mut self) -> Vec<Action> {
        let leaves = self.take_waiting(|call| matches!(call.op, Op::Leave(_)));
        leaves.iter().map(|(_, call)| Action::answer(call.connection, call.id, Ok(Value::Done {}))).collect()
    }

    /// A client has closed its connection. Its calls are withdrawn, and the log frees what it holds.
    pub fn close(&mut self, now: Now, view: &View, connection: u64) {
        self.early.close(connection);
        self.watches.close(connection);
        let mut has_asked_for_lock = false;
        for (seq, call) in self.take_waiting(|call| call.connection == connection) {
            if let Op::Lock { resource, .. } | Op::Convert { resource, .. } = call.op {
                has_asked_for_lock = true;
                self.submit(now, Op::Withdraw { resource, call: seq });
            }
        }
        if has_asked_for_lock || self.may_hold(view, connection) {
            self.submit(now, Op::Close { connection });
        }
    }

    /// Whether the client of this connection holds a lock or a key, or has an undecided call that may give it one.
    pub fn may_hold(&self, view: &View, connection: u64) -> bool {
        let node = view.me();
        let asks = |op: &Op| match op {
            Op::Lock { connection: of, .. } => *of == Some(connection),
            Op::Put { connection: of, owner: KeyOwner::Connection, .. } => *of == connection,
            _ => false,
        };
        self.unapplied.iter().any(|call| asks(&call.op))
            || self.waiting.values().any(|call| asks(&call.op))
            || self.early.is_of(connection)
            || view.state.locks.owns(&Owner::connection(node, connection))
            || view.state.keys.owns(keys::Owner { node, connection: Some(connection) })
    }

    /// Refuses all calls that wait, with the reason `why`. The daemon stops or is no longer a member, so nothing will
    /// decide them here.
    pub fn refuse_all(&mut self, why: &str) -> Vec<Action> {
        let waiting = std::mem::take(&mut self.waiting).into_values().map(|call| (call.connection, call.id));
        let calls = waiting.chain(self.watches.take());
        let mut actions: Vec<Action> =
            calls.map(|(connection, id)| Action::refuse(connection, id, ErrorKind::Stopping, why)).collect();
        actions.extend(self.refuse_early(ErrorKind::Stopping, why));
        actions
    }
}

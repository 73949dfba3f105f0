//! Handles the calls of clients, which are their requests on the control socket. A call is answered at once from what
//! this node knows, or is submitted to the log. The `match` in [`Engine::handle`] lists every request.

use nines_proto::ctl::{Call, ErrorKind, Request, Value};

use super::calls::{Refused, Reply, about, invalid, may_grant, permitted};
use super::fence_calls::Acknowledgement;
use super::lease::{HAS_FOREIGN_LOCK, escapes_filters};
use super::{Action, Caller, Engine, Now};
use crate::Incarnation;
use crate::state::Op;
use crate::state::fence::OperationId;

impl Engine {
    pub(super) fn call(&mut self, now: Now, caller: &Caller, call: Call) {
        let id = call.id;
        let reply = self.take(now, caller, call);
        self.out.extend(Action::reply(caller.connection, id, reply));
    }

    /// Checks a call and handles it, or queues it until this host may hold locks.
    fn take(&mut self, now: Now, caller: &Caller, call: Call) -> Result<Reply, Refused> {
        permitted(caller, &call.request)?;
        if let Some(message) = invalid(&call.request) {
            return Err((ErrorKind::Invalid, message));
        }
        if may_grant(&call.request) && !self.may_hold_more(now) {
            let reply = self.calls.keep_early(now, &self.view, caller, call)?;
            self.watch_early(now);
            return Ok(reply);
        }
        self.handle(now, caller, call.id, call.request)
    }

    fn handle(&mut self, now: Now, caller: &Caller, id: u64, request: Request) -> Result<Reply, Refused> {
        let connection = caller.connection;
        // The locks of a session belong to the host, so they outlive the connection.
        let owner =
            |sticky: bool, session: &Option<String>| if sticky || session.is_some() { None } else { Some(connection) };
        // The operation for the log, and how long it may wait: `None` is for ever, and 0 is not at all.
        let (op, wait_ms) = match request {
            Request::Status => return Ok(Reply::Now(Value::Status(Box::new(self.status(now))))),
            Request::Locks => return Ok(Reply::Now(Value::Locks(self.view.locks()))),
            Request::Fences => return Ok(Reply::Now(Value::Fences(self.fences(now)))),
            Request::Cancel { call } => {
                let answer = self.calls.cancel(now, &self.view, connection, call)?;
                self.out.extend(answer);
                return Ok(Reply::Now(Value::Done {}));
            }
            Request::Lock { resource, mode, wait_ms, sticky, session, note } => {
                let connection = owner(sticky, &session);
                let now_or_never = wait_ms == Some(0);
                (Op::Lock { resource, connection, session, mode, now_or_never, note }, wait_ms)
            }
            Request::Convert { resource, mode, wait_ms, sticky, session, value } => {
                let connection = owner(sticky, &session);
                let now_or_never = wait_ms == Some(0);
                let value = value.map(|value| value.to_ascii_lowercase());
                (Op::Convert { resource, connection, session, mode, now_or_never, value }, wait_ms)
            }
            Request::Unlock { resource, sticky, session, value } => {
                let value = value.map(|value| value.to_ascii_lowercase());
                (Op::Unlock { resource, connection: owner(sticky, &session), session, value }, Some(0))
            }
            Request::Offer { resource, to } => {
                let Some(node) = self.view.conf.nodes.iter().find(|node| node.name == to) else {
                    return Err((ErrorKind::Invalid, format!("{resource}: `{to}' is not a node of this cluster")));
                };
                (Op::Offer { resource, to: node.id }, Some(0))
            }
            Request::Accept { resource, offer } => (Op::Accept { resource, offer }, Some(0)),
            Request::Retract { resource, offer } => (Op::Retract { resource, offer }, Some(0)),
            Request::Put { key, value, if_revision, owner } => {
                (Op::Put { key, value, if_revision, owner, connection }, Some(0))
            }
            Request::Delete { key, if_revision } => (Op::Delete { key, if_revision }, Some(0)),
            Request::Get { key, stale: false } => (Op::Get { key }, Some(0)),
            Request::Get { key, stale: true } => return Ok(Reply::Now(self.view.key(&key))),
            Request::Keys { prefix, stale: false } => (Op::Keys { prefix }, Some(0)),
            Request::Keys { prefix, stale: true } => return self.view.keys(&prefix).map(Reply::Now),
            Request::Watch { prefix, after } => {
                return self.calls.watch_keys(&self.view, connection, id, prefix, after);
            }
            Request::Log { after, wait } => return self.calls.read_log(&self.view, connection, id, after, wait),
            Request::Fence { node, why } => (self.check_fence(caller, &node, why)?, Some(0)),
            Request::FenceAck { node, operation, incarnation, newest } => {
                let said = Acknowledgement {
                    operation: OperationId(operation),
                    incarnation: Incarnation(incarnation),
                    newest,
                };
                return self.acknowledge_fence(now, caller, id, &node, said);
            }
            Request::FenceTest { node, really } => return self.test_fence(now, caller, id, &node, really),
            Request::Unfence { node } => return self.ask_unfence(now, caller, id, &node),
            Request::Conf { version } => return self.view.read_conf(caller, version).map(Reply::Now),
            Request::ConfHistory => return Ok(Reply::Now(self.view.conf_history())),
            Request::ConfUpdate { text } => (self.view.check_update(caller, &text, self.why_blocked(now))?, Some(0)),
            Request::Leave { remove, force } => {
                (self.view.check_leave(caller, remove, force, self.why_blocked(now))?, Some(0))
            }
        };
        self.enter(now, connection, id, op, wait_ms)
    }

    /// Submits a call to the log, or refuses it if the log cannot accept it now.
    fn enter(&mut self, now: Now, connection: u64, id: u64, op: Op, wait_ms: Option<u64>) -> Result<Reply, Refused> {
        let name = about(&op);
        self.calls.has_room(&self.view, connection, name)?;
        let converts = matches!(op, Op::Convert { .. });
        if wait_ms == Some(0) {
            self.can_decide(now, name)?;
        } else if !converts {
            self.calls.may_wait(connection, name)?;
        }
        if converts
            && self.view.can_be_undone(&op)
            && let Some(reason) = self.view.contested_reason(now)
        {
            return Err((ErrorKind::Inquorate, format!("{name}: {reason}")));
        }
        if escapes_filters(&op) {
            self.withdraw_short_bound(now, HAS_FOREIGN_LOCK);
        }
        // With a wait of zero the call does not wait for a lock. But the decision itself takes time, so it gets no
        // deadline.
        let deadline = match wait_ms {
            None | Some(0) => None,
            Some(wait) => Some(now.ms.saturating_add(wait)),
        };
        Ok(self.calls.submit_until(now, connection, id, op, deadline))
    }
}

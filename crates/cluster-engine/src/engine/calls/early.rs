//! Early calls: calls that arrive before this host may hold locks or keys. The host must first regain its access to
//! storage (`fencing/unfence.rs`) and arm its watchdog (`lease/arming.rs`). The calls wait here in order, until
//! `holding.rs` handles them. A caller that does not want to wait is refused with the reason.

use nines_proto::ctl::{Call, ErrorKind, KeyOwner, Request};

use super::request::subject;
use super::{Calls, Refused, Reply};
use crate::engine::{Action, Caller, Now, View};

/// The largest number of calls that wait here.
const MAX_EARLY: usize = 1024;

/// The calls in their order of arrival.
#[derive(Debug, Default)]
pub struct Early {
    queue: Vec<EarlyCall>,
}

#[derive(Debug)]
struct EarlyCall {
    caller: Caller,
    call: Call,
    /// When the caller's time to wait ends, in milliseconds. `None`: the call has no such limit.
    deadline: Option<u64>,
}

/// Whether the request can give this host a lock or a key.
pub(crate) fn may_grant(request: &Request) -> bool {
    match request {
        Request::Lock { .. } | Request::Accept { .. } => true,
        Request::Put { owner, .. } => *owner != KeyOwner::Cluster,
        _ => false,
    }
}

/// Whether the caller prefers an immediate refusal to waiting.
fn refuses_to_wait(request: &Request) -> bool {
    match request {
        Request::Lock { wait_ms, .. } => *wait_ms == Some(0),
        _ => true,
    }
}

impl Early {
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether this queue has a call of `connection`.
    pub fn is_of(&self, connection: u64) -> bool {
        self.queue.iter().any(|early| early.caller.connection == connection)
    }

    pub fn close(&mut self, connection: u64) {
        self.queue.retain(|early| early.caller.connection != connection);
    }

    /// Removes a call from the queue. Returns whether it was queued.
    pub fn cancel(&mut self, connection: u64, id: u64) -> bool {
        let before = self.queue.len();
        self.queue.retain(|early| early.caller.connection != connection || early.call.id != id);
        self.queue.len() < before
    }
}

impl Calls {
    /// Queues a call until this host may hold locks and keys.
    pub fn keep_early(&mut self, now: Now, view: &View, caller: &Caller, call: Call) -> Result<Reply, Refused> {
        let name = subject(&call.request).unwrap_or_default();
        self.has_room(view, caller.connection, name)?;
        if self.early.queue.len() >= MAX_EARLY {
            return Err((
                ErrorKind::Busy,
                format!("{name}: too many requests: {MAX_EARLY} are already waiting on this host"),
            ));
        }
        let deadline = match &call.request {
            Request::Lock { wait_ms: Some(wait), .. } => Some(now.ms.saturating_add(*wait)),
            _ => None,
        };
        self.early.queue.push(EarlyCall { caller: caller.clone(), call, deadline });
        Ok(Reply::Later)
    }

    /// Whether calls are queued until this host may hold locks and keys.
    pub fn has_early(&self) -> bool {
        !self.early.is_empty()
    }

    /// Refuses the early calls whose deadline has passed. `reason` is set if the delay may be long: then the calls that
    /// do not want to wait are refused too.
    pub fn check_early(&mut self, now: Now, reason: Option<&Refused>) -> Vec<Action> {
        let mut actions = Vec::new();
        for EarlyCall { caller, call, deadline } in std::mem::take(&mut self.early.queue) {
            let name = subject(&call.request).map(|subject| format!("{subject}: ")).unwrap_or_default();
            match (reason, deadline) {
                (Some((kind, reason)), _) if refuses_to_wait(&call.request) => {
                    actions.push(Action::refuse(caller.connection, call.id, *kind, format!("{name}{reason}")));
                }
                (_, Some(deadline)) if now.ms >= deadline && !refuses_to_wait(&call.request) => {
                    let reason = reason.map(|(_, reason)| format!(", {reason}")).unwrap_or_default();
                    let message = format!("{name}the time to wait has passed{reason}");
                    actions.push(Action::refuse(caller.connection, call.id, ErrorKind::Timeout, message));
                }
                _ => self.early.queue.push(EarlyCall { caller, call, deadline }),
            }
        }
        actions
    }

    /// Removes and returns the early calls, which can be handled now. Each keeps the rest of its timeout.
    pub fn take_early(&mut self, now: Now) -> Vec<(Caller, Call)> {
        let mut calls = Vec::new();
        for EarlyCall { caller, mut call, deadline } in std::mem::take(&mut self.early.queue) {
            if let Request::Lock { wait_ms: Some(wait), .. } = &mut call.request
                && let Some(deadline) = deadline
                && *wait > 0
            {
                *wait = deadline.saturating_sub(now.ms).max(1);
            }
            calls.push((caller, call));
        }
        calls
    }

    /// Refuses all early calls, because nothing else can answer them any more.
    pub fn refuse_early(&mut self, kind: ErrorKind, message: &str) -> Vec<Action> {
        let calls = std::mem::take(&mut self.early.queue).into_iter();
        calls.map(|early| Action::refuse(early.caller.connection, early.call.id, kind, message)).collect()
    }
}

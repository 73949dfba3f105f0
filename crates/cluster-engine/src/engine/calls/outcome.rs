//! Reads the result of this node's calls from the replicated state. This is needed when the node did not see the
//! decision itself, because it has loaded a snapshot instead of the log entries, or when it has withdrawn the call.

use nines_proto::ctl::{ErrorKind, FenceEnd, Value};

use crate::engine::View;
use crate::lock::{CallId, Outcome, Owner};
use crate::state::Op;

impl View {
    /// What the replicated state says about the call `seq` of this node, which asks for `op`.
    pub(crate) fn outcome(&self, seq: u64, op: &Op) -> Outcome {
        let locks = &self.state.locks;
        let host = &Owner::host(self.me());
        match op {
            Op::Lock { resource, connection, session, mode, .. }
            | Op::Convert { resource, connection, session, mode, .. } => {
                locks.outcome(resource, &self.owner(*connection, session.as_deref()), *mode, seq)
            }
            Op::Unlock { resource, connection, session, .. } => {
                match locks.held(resource, &self.owner(*connection, session.as_deref())) {
                    None => Outcome::Is(Value::Done {}),
                    Some(_) => Outcome::Isnt,
                }
            }
            Op::Offer { resource, to } => locks.open_offer(resource, host, *to),
            Op::Accept { resource, offer } => locks.accepted(resource, host, *offer),
            Op::Retract { resource, .. } => match locks.held(resource, host) {
                Some(_) => Outcome::Is(Value::Done {}),
                None => Outcome::Isnt,
            },
            Op::Put { .. } | Op::Delete { .. } => match self.state.keys.result(self.me(), seq) {
                Some(Ok(revision)) => Outcome::Is(Value::Revision { revision }),
                Some(Err(kind)) => Outcome::Refused(kind),
                None => Outcome::Refused(ErrorKind::Gone),
            },
            Op::Fence { .. } | Op::FenceAck { .. } => self.fence_outcome(seq),
            Op::FenceTested { tested, .. } => Outcome::Is(Value::Tested(tested.clone())),
            Op::Unfence { .. } | Op::Armed { .. } | Op::Restarts { .. } | Op::ConfirmsGrace { .. } => {
                Outcome::Is(Value::Done {})
            }
            Op::Configure { conf } => {
                let mut history = self.state.configured.history();
                match history.find(|kept| kept.version == conf.version && kept.text == conf.text) {
                    Some(kept) => Outcome::Is(Value::Updated { version: kept.version, nodes: Vec::new() }),
                    None => Outcome::Isnt,
                }
            }
            // These calls count as failed, so the client may retry. A repeated test only power-cycles the host again.
            Op::Leave(_) | Op::FenceTest { .. } => Outcome::Isnt,
            Op::Stored(_) | Op::Withdraw { .. } | Op::Close { .. } | Op::Get { .. } | Op::Keys { .. } => {
                Outcome::Is(Value::Done {})
            }
        }
    }

    /// The result of the fencing that the call `seq` asked for.
    fn fence_outcome(&self, seq: u64) -> Outcome {
        match self.state.fencing.outcome(CallId { node: self.me(), seq }) {
            Some(operation) => match &operation.end {
                None => Outcome::Waits,
                Some(FenceEnd::Void) => Outcome::Isnt,
                Some(_) => Outcome::Is(Value::Fenced { operation: operation.number.0 }),
            },
            None => Outcome::Isnt,
        }
    }
}

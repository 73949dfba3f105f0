//! Fencing in the replicated state: which runs must be confirmed as over before their locks are freed, and how each
//! fencing ended.
//!
//! An operation belongs to one run of one node. It ends when the agents succeed, when the node's watchdog has certainly
//! reset it, when an administrator confirms that it is off, or when the node returns. A report about another operation
//! or run changes nothing. The command that confirms a fencing also frees the locks, in the same step.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use cluster_conf::NodeId;
use nines_proto::ctl::{FenceEnd, FenceTested, Value};
use serde::{Deserialize, Serialize};

use super::{Effect, State};
use crate::Incarnation;
use crate::lock::{CallId, Decided, Refusal};

/// The number of ended operations that are kept for the history.
const MAX_HISTORY: usize = 64;
/// A node that agents fenced twice within this many seconds is kept out until an administrator lets it in.
pub(super) const HOLD_WINDOW_SECS: u64 = 600;
/// The longest text of an agent that is kept, in bytes.
const MAX_TEXT: usize = 512;

/// How an attempt ended, as the leader reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "how", rename_all = "kebab-case")]
pub enum Ended {
    /// The agents of a method succeeded. The node `by` ran them.
    Agent { method: String, by: String, what: String },
    /// So much time has passed since the node's last lease that it is certainly sealed or reset.
    Watchdog { bound_ms: u64 },
    /// An attempt failed. `attempt` is the number of attempts that had failed before it.
    Failed { attempt: u32, what: String },
}

/// Why a running node is kept out of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    pub why: String,
    /// Seconds since 1970.
    pub since: u64,
    /// Whether only an administrator can end this hold. Otherwise the hold ends when its cause is gone.
    pub firm: bool,
}

/// The number of an [`Operation`]. In JSON and in text it is the plain number.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OperationId(pub u64);

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// One fencing of one run of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub number: OperationId,
    pub node: NodeId,
    pub name: String,
    /// The run that is fenced. 0 for a node that never joined.
    pub incarnation: Incarnation,
    /// Who asked for the fencing, and why.
    pub who: String,
    pub why: String,
    /// When the fencing was asked for, in seconds since 1970.
    pub asked: u64,
    /// How many attempts have failed.
    pub attempts: u32,
    /// The last event of the operation, such as the error of a failed attempt.
    pub state: String,
    /// When and how the operation ended. Both are `None` while it is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<FenceEnd>,
    /// The calls that are answered when the operation ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<CallId>,
}

/// The fencing records: pending and past operations, and the last test of each node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fencing {
    last: OperationId,
    /// The operations that have not ended, at most one for each node.
    pub(super) pending: BTreeMap<NodeId, Operation>,
    /// The operations that have ended, oldest first.
    history: VecDeque<Operation>,
    pub(super) tested: BTreeMap<NodeId, FenceTested>,
}

/// A change made by a fencing command. Each node's engine logs it, and acts on it if it concerns that node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum News {
    Asked {
        node: NodeId,
        operation: OperationId,
        why: String,
    },
    Failed {
        node: NodeId,
        operation: OperationId,
        attempts: u32,
        what: String,
    },
    /// The node is certainly off, and its locks and keys are free.
    Fenced {
        node: NodeId,
        operation: OperationId,
        boot: String,
        how: String,
    },
    /// The fencing is not needed any more.
    Void {
        node: NodeId,
        operation: OperationId,
        why: String,
    },
    Held {
        node: NodeId,
        why: String,
    },
    Released {
        node: NodeId,
    },
    /// The node's unfence devices have restored the access that a fencing took away.
    Unfenced {
        node: NodeId,
        who: String,
    },
    Armed {
        node: NodeId,
        armed: bool,
    },
}

impl Fencing {
    /// The pending fencing operation for `node`, if there is one.
    #[must_use]
    pub fn pending(&self, node: NodeId) -> Option<&Operation> {
        self.pending.get(&node)
    }

    /// The operations that have not ended, by node.
    pub fn all_pending(&self) -> impl Iterator<Item = &Operation> {
        self.pending.values()
    }

    /// The operations that have ended, oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Operation> {
        self.history.iter()
    }

    /// The number of the newest operation, whether it is pending or has ended.
    #[must_use]
    pub fn last(&self) -> OperationId {
        self.last
    }

    /// The last test of a node's devices.
    #[must_use]
    pub fn tested(&self, node: NodeId) -> Option<&FenceTested> {
        self.tested.get(&node)
    }

    /// The operation that the call `call` waits for, or waited for.
    #[must_use]
    pub fn outcome(&self, call: CallId) -> Option<&Operation> {
        self.pending.values().chain(&self.history).find(|operation| operation.waiting.contains(&call))
    }

    /// Whether a fencing of `node` began after operation `after`. It may have closed a port that unfencing had opened.
    pub fn fenced_since(&self, node: NodeId, after: OperationId) -> bool {
        self.pending.values().chain(&self.history).any(|operation| operation.node == node && operation.number > after)
    }

    /// Whether the last operation on `node` ended because it was not needed any more. Its agents may have done a part
    /// of their work.
    #[must_use]
    pub fn last_was_cancelled(&self, node: NodeId) -> bool {
        let last = self.history.iter().rev().find(|operation| operation.node == node);
        last.is_some_and(|operation| operation.end == Some(FenceEnd::Void))
    }

    /// Forgets the calls of the former run of `node`. No client waits for them, and the new run numbers from 1 again.
    pub(super) fn forget_calls(&mut self, node: NodeId) {
        for operation in self.pending.values_mut().chain(&mut self.history) {
            operation.waiting.retain(|call| call.node != node);
        }
    }

    pub(super) fn begin(&mut self, operation: Operation) -> OperationId {
        self.last = OperationId(self.last.0 + 1);
        let number = self.last;
        self.pending.insert(operation.node, Operation { number, ..operation });
        number
    }

    pub(super) fn close(&mut self, node: NodeId, end: FenceEnd, time: u64) -> Option<Operation> {
        let mut operation = self.pending.remove(&node)?;
        operation.ended = Some(time);
        operation.end = Some(end);
        self.history.push_back(operation.clone());
        if self.history.len() > MAX_HISTORY {
            self.history.pop_front();
        }
        Some(operation)
    }

    /// How often agents fenced `node` within [`HOLD_WINDOW_SECS`] seconds of `time`.
    pub(super) fn recent(&self, node: NodeId, time: u64) -> usize {
        let recent = |operation: &&Operation| {
            operation.node == node
                && matches!(operation.end, Some(FenceEnd::Agent { .. }))
                && operation.ended.is_some_and(|ended| ended.abs_diff(time) <= HOLD_WINDOW_SECS)
        };
        self.history.iter().filter(recent).count()
    }
}

/// Shortens a text to the length that is kept in the state.
pub(crate) fn cut(text: &str) -> String {
    nines_proto::ctl::cut(text, MAX_TEXT).to_owned()
}

/// Where a command about fencing puts its results.
pub(super) struct Results<'a> {
    pub decided: &'a mut Vec<Decided>,
    pub effects: &'a mut Vec<Effect>,
}

impl Results<'_> {
    pub(super) fn news(&mut self, news: News) {
        self.effects.push(Effect::Fence(news));
    }

    pub(super) fn answer(&mut self, calls: &[CallId], result: &Result<Value, Refusal>) {
        self.decided.extend(calls.iter().map(|call| Decided { call: *call, result: result.clone() }));
    }
}

impl State {
    /// Whether `node` holds locks or keys, or is armed and may be about to get some. Other nodes must not get them
    /// while `node` may be alive.
    #[must_use]
    pub fn protected(&self, node: NodeId) -> bool {
        self.holds_anything(node) || self.members.get(&node).is_some_and(|member| member.armed)
    }

    /// Whether `node` holds a lock or a key, or waits for a lock.
    #[must_use]
    pub fn holds_anything(&self, node: NodeId) -> bool {
        self.locks.owns_any(node) || self.keys.owned_by(node) > 0
    }

    /// Whether this boot of `node` is confirmed as fenced.
    #[must_use]
    pub fn is_fenced_boot(&self, node: NodeId, boot: &str) -> bool {
        self.members.get(&node).is_some_and(|member| member.is_fenced() && member.boot == boot)
    }

    /// Whether `node` is kept out until an administrator lets it in. False if no member is left on which the
    /// administrator could give that command.
    #[must_use]
    pub fn is_held_firmly(&self, node: NodeId) -> bool {
        let held = self.members.get(&node).and_then(|member| member.held.as_ref());
        held.is_some_and(|hold| hold.firm) && self.members.values().any(|member| member.is_present())
    }

    /// Whether `node` may join although it has leftovers, such as running domains: an administrator allowed it, or they
    /// are from a boot in which the node was a member.
    #[must_use]
    pub fn may_have_leftovers(&self, node: NodeId, boot: &str) -> bool {
        self.members.get(&node).is_some_and(|member| member.waived || member.boot == boot)
    }
}

//! Applies calls about fencing: administrators' requests and acknowledgements, and nodes' reports about themselves.

use cluster_conf::NodeId;
use nines_proto::ctl::{ErrorKind, FenceEnd, FenceTested, Value};

use super::fence::{News, OperationId, Results, cut};
use super::fence_course::Wanted;
use super::{Op, State};
use crate::Incarnation;
use crate::lock::{CallId, Refusal};

/// The largest number of calls that wait for one operation.
const MAX_WAITING: usize = 16;

impl State {
    /// Applies a call about fencing, and returns `Ok`. Any other call is handed back unchanged in `Err`, for the caller
    /// to apply.
    pub(super) fn fence_op(&mut self, id: CallId, time: u64, op: Op, results: &mut Results<'_>) -> Result<(), Op> {
        let result = match op {
            Op::Fence { node, name, who, why } => {
                self.fence_requested(id, node, &name, &who, &why, time, results);
                return Ok(());
            }
            Op::FenceAck { node, name, operation, incarnation, who } => {
                self.fence_acknowledged(node, &name, operation, incarnation, &who, time, results)
            }
            Op::FenceTest { node, name, who } => self.fence_test(node, &name, &who, time),
            Op::FenceTested { node, tested } => Ok(self.fence_tested(node, tested)),
            Op::Unfence { node, name, after: Some(after), .. } if self.fencing.fenced_since(node, after) => {
                let message =
                    format!("{name}: a fencing began during the unfencing: see cluster-fence list, and try again");
                Err(Refusal::new(ErrorKind::Changed, message))
            }
            Op::Unfence { node, name, devices: Some(boot), .. }
                if self.members.get(&node).is_some_and(|member| member.is_present() && member.boot != boot) =>
            {
                let message = format!("{name}: the node has rebooted during the unfencing: try again");
                Err(Refusal::new(ErrorKind::Changed, message))
            }
            Op::Unfence { node, name, who, devices, .. } => {
                if let Some(boot) = devices {
                    if let Some(member) = self.members.get_mut(&node) {
                        member.unfenced = Some(boot);
                    }
                    self.audit.record(time, "unfenced", &name, &who, "its unfence devices say so");
                    results.news(News::Unfenced { node, who: who.clone() });
                }
                Ok(self.release_hold(node, &name, &who, time, results))
            }
            Op::Armed { name, armed, bound } => {
                // Even a call that is refused withdraws the short bound.
                if let Some(member) = self.members.get_mut(&id.node) {
                    member.bound = bound;
                }
                self.armed(id.node, &name, armed, time, results)
            }
            Op::Restarts { name, is_long } => {
                if let Some(member) = self.members.get_mut(&id.node) {
                    member.restarts = true;
                    member.restarts_long |= is_long;
                }
                self.audit.record(time, "stopping", &name, &name, "its daemon ends, and is expected back");
                Ok(Value::Done {})
            }
            other => return Err(other),
        };
        results.answer(&[id], &result);
        Ok(())
    }

    /// Applies an administrator's request to fence a node.
    #[allow(clippy::too_many_arguments)] // the fields of one call
    pub(super) fn fence_requested(
        &mut self,
        call: CallId,
        node: NodeId,
        name: &str,
        who: &str,
        why: &str,
        time: u64,
        results: &mut Results<'_>,
    ) {
        let refuse = |kind, message: String| Err(Refusal::new(kind, format!("{name}: {message}")));
        let record = self.members.get(&node);
        let has_other_members = self.members.iter().any(|(other, member)| *other != node && member.is_present());
        let refusal = if self.configured.lacks(node) {
            // The node was removed after the call was made. It has no fence devices any more, and no name that an
            // administrator could use to acknowledge the fencing.
            refuse(ErrorKind::Unknown, "the node is no longer in cluster.conf".into())
        } else if node == call.node || !has_other_members {
            refuse(ErrorKind::Invalid, "a host does not fence itself: ask on another member".into())
        } else if record.is_some_and(|member| member.is_fenced()) {
            refuse(ErrorKind::Invalid, "the node is already fenced, and has not come back since".into())
        } else if let Some(pending) = self.fencing.pending.get_mut(&node) {
            if pending.waiting.len() < MAX_WAITING {
                pending.waiting.push(call);
                return;
            }
            refuse(
                ErrorKind::Busy,
                format!("too many requests: {MAX_WAITING} already wait for fencing operation {}", pending.number),
            )
        } else {
            let incarnation = record.map_or(Incarnation::NONE, |member| member.incarnation);
            self.begin_fence(Wanted { node, name, incarnation, who, why, time }, vec![call], results);
            return;
        };
        results.answer(&[call], &refusal);
    }

    /// Applies an administrator's confirmation that a run of a node has ended.
    ///
    /// # Errors
    /// No such operation waits, or it is about another run.
    #[allow(clippy::too_many_arguments)] // the fields of one call
    pub(super) fn fence_acknowledged(
        &mut self,
        node: NodeId,
        name: &str,
        operation: OperationId,
        incarnation: Incarnation,
        who: &str,
        time: u64,
        results: &mut Results<'_>,
    ) -> Result<Value, Refusal> {
        let unknown = |message: String| Err(Refusal::new(ErrorKind::Unknown, format!("{name}: {message}")));
        let Some(pending) = self.fencing.pending(node) else {
            return unknown("no fencing of this node is pending".into());
        };
        if pending.number != operation || pending.incarnation != incarnation {
            let number = pending.number;
            let run = pending.incarnation;
            return unknown(format!(
                "the pending fencing is operation {number} for incarnation {run}, not {operation} for {incarnation}"
            ));
        }
        if self.members.get(&node).is_some_and(|member| member.is_present()) {
            return Err(Refusal::new(ErrorKind::Invalid, format!("{name} is not off: it is a member of the cluster")));
        }
        let end = FenceEnd::Acknowledged { who: who.to_owned() };
        self.confirm(node, end, who, &format!("{who} says that it is off"), time, results);
        Ok(Value::Fenced { operation: operation.0 })
    }

    /// Records that a node is about to be switched off and on, to test its devices.
    ///
    /// # Errors
    /// The node holds something, or waits to be fenced.
    fn fence_test(&mut self, node: NodeId, name: &str, who: &str, time: u64) -> Result<Value, Refusal> {
        let refuse = |kind, why: &str| Err(Refusal::new(kind, format!("{name}: {why}")));
        if self.configured.lacks(node) {
            return refuse(ErrorKind::Unknown, "the node is no longer in cluster.conf");
        }
        if self.fencing.pending(node).is_some() {
            return refuse(ErrorKind::Busy, "the node waits to be fenced");
        }
        if self.protected(node) {
            return refuse(ErrorKind::Invalid, "the node holds locks: stop what runs there before it is power-cycled");
        }
        self.audit.record(time, "fence-test", name, who, "it is switched off and on to see that its devices do it");
        Ok(Value::Done {})
    }

    /// Stores the result of a test of a node's fence devices.
    pub(super) fn fence_tested(&mut self, node: NodeId, mut tested: FenceTested) -> Value {
        tested.what = cut(&tested.what);
        self.fencing.tested.insert(node, tested.clone());
        Value::Tested(tested)
    }

    /// Ends the hold on a node that was kept out of the cluster, so that it may join.
    pub(super) fn release_hold(
        &mut self,
        node: NodeId,
        name: &str,
        who: &str,
        time: u64,
        results: &mut Results<'_>,
    ) -> Value {
        if let Some(member) = self.members.get_mut(&node)
            && let Some(hold) = member.held.take()
        {
            // Ending a firm hold does not permit leftovers, because the administrator was not shown them.
            member.waived = !hold.firm;
            self.audit.record(time, "released", name, who, &format!("it was held: {}", hold.why));
            results.news(News::Released { node });
        }
        Value::Done {}
    }

    /// Records whether a node's watchdog is armed. It must stay armed while the node holds locks or keys.
    ///
    /// # Errors
    /// The node holds something, and would not be reset if it failed.
    pub(super) fn armed(
        &mut self,
        node: NodeId,
        name: &str,
        armed: bool,
        time: u64,
        results: &mut Results<'_>,
    ) -> Result<Value, Refusal> {
        if !armed && self.holds_anything(node) {
            return Err(Refusal::new(
                ErrorKind::Busy,
                format!("{name}: the node holds locks or keys, so its watchdog stays armed"),
            ));
        }
        let Some(member) = self.members.get_mut(&node) else { return Ok(Value::Done {}) };
        // A daemon that has announced its end may be using the longer grace already.
        member.restarts_long &= armed && member.restarts;
        if member.armed != armed {
            member.armed = armed;
            let why = if armed { "its watchdog runs before it is granted anything" } else { "it holds nothing" };
            self.audit.record(time, "armed", name, if armed { "armed" } else { "disarmed" }, why);
            results.news(News::Armed { node, armed });
        }
        Ok(Value::Done {})
    }
}

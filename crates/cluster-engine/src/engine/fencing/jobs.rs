//! Decides when the leader runs the fence agents for the operations that are pending in the log, and reports their
//! results to the log. Only the leader runs them. If it cannot, it hands the leadership to another node.

use cluster_conf::NodeId;
use cluster_conf::job::End;

use super::{Fencer, Target};
use crate::engine::lease::Leases;
use crate::engine::{Action, Now, View};
use crate::state::Command;
use crate::state::fence::{Ended, Operation};

impl Fencer {
    /// Starts the agents of every pending operation. Returns their jobs and, if another node has to run the agents, the
    /// node that should become the leader.
    ///
    /// A new leader runs the agents again. That is harmless: the run that is being fenced has ended after the first
    /// power-off, and another power-off does not change that.
    pub fn start_agents(&mut self, now: Now, view: &View, leases: &Leases) -> (Vec<Action>, Option<NodeId>) {
        let mut jobs = Vec::new();
        let mut next_leader = None;
        // A seal would cut the agents off.
        if leases.is_sealed() {
            return (jobs, next_leader);
        }
        for operation in view.state.fencing.all_pending() {
            let Operation { number, node, name, incarnation, attempts, waiting, .. } = operation;
            let number = *number;
            let node = *node;
            let finished = self
                .results
                .iter()
                .any(|command| matches!(command, Command::FenceDone { operation, .. } if *operation == number));
            if node == view.me() && view.voters().iter().all(|voter| *voter == node) {
                if !finished {
                    let what =
                        "it has the only vote, and a host does not switch itself off: give another node a vote".into();
                    let end = Ended::Failed { attempt: *attempts, what };
                    let incarnation = *incarnation;
                    let time = now.unix;
                    self.results.push(Command::FenceDone { operation: number, incarnation, end, time });
                }
                continue;
            }
            // A node does not switch itself off. It hands the leadership to another node, which then fences it.
            if node == view.me() {
                self.hand_over(now, view, &mut next_leader);
                continue;
            }
            let Some(methods) = view.conf.node(node).map(|node| node.methods.clone()) else { continue };
            // A lost node that is heard again will join soon, or is held until an administrator has looked at it.
            let is_heard = view.present(now, node);
            // A node that another node hears is not fenced, because only a network path is broken. The exception is a
            // fencing that a client has requested and waits for.
            let is_heard_elsewhere = !is_heard && waiting.is_empty() && view.reached_by(now, node).is_some();
            let is_back = !view.is_member(node) && (is_heard || is_heard_elsewhere);
            if methods.is_empty() || is_back || finished {
                continue;
            }
            if self.postpones(now, operation) || !self.is_due(now, number) {
                continue;
            }
            if self.end_by_bound(now, view, leases, operation).is_some() {
                // The node is cut off or reset, so no agent is needed.
                continue;
            }
            // A new leader would wait for the node's watchdog from the beginning.
            let awaits_reset = !view.is_member(node) && view.is_armed(node);
            if self.should_hand_over(number) && !awaits_reset {
                let is_handed_over = self.hand_over(now, view, &mut next_leader);
                if is_handed_over {
                    self.note_hand_over(number);
                    continue;
                }
            }
            let target = Target { operation: number, node, incarnation: *incarnation, attempts: *attempts };
            jobs.push(self.attempt(target, name.clone(), methods));
        }
        (jobs, next_leader)
    }

    /// Sets `next_leader` to another node that can run the agents. Returns whether a transfer of the leadership is
    /// under way, begun by this call or an earlier one.
    fn hand_over(&mut self, now: Now, view: &View, next_leader: &mut Option<NodeId>) -> bool {
        if self.handed_over.is_some_and(|at| now.ms < at + view.token_ms) {
            return true;
        }
        // A node that is to be fenced itself is no choice.
        *next_leader = view.best_next_leader().filter(|node| view.state.fencing.pending(*node).is_none());
        if next_leader.is_some() {
            self.handed_over = Some(now.ms);
        }
        next_leader.is_some()
    }

    /// Queues the result of a fencing attempt, to be proposed to the log.
    pub fn report(&mut self, now: Now, view: &View, target: Target, end: End) {
        let end = match end {
            End::Done { method, what } => Ended::Agent { method, by: view.name(), what },
            End::Failed { what } => Ended::Failed { attempt: target.attempts, what },
        };
        let operation = target.operation;
        let incarnation = target.incarnation;
        self.results.push(Command::FenceDone { operation, incarnation, end, time: now.unix });
        self.results_sent = None;
    }

    /// The results of this node's agents to propose now, because the log does not have them yet.
    pub fn results(&mut self, now: Now, view: &View) -> Vec<Command> {
        let fencing = &view.state.fencing;
        self.results.retain(|command| match command {
            Command::FenceDone { operation, end, .. } => fencing.all_pending().any(|pending| {
                let is_new = !matches!(end, Ended::Failed { attempt, .. } if *attempt < pending.attempts);
                pending.number == *operation && is_new
            }),
            _ => false,
        });
        let is_due = self.results_sent.is_none_or(|at| now.ms >= at + view.token_ms);
        if !is_due || view.leader().is_none() || self.results.is_empty() {
            return Vec::new();
        }
        self.results_sent = Some(now.ms);
        self.results.clone()
    }
}

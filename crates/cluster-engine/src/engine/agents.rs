//! Connects the fencing part (`fencing/`) with the rest of the engine: starts this host's fence agents, passes each
//! result to whoever waits for it, and proposes the log entries about fencing.

use cluster_conf::job::End;
use nines_proto::ctl::{ErrorKind, FenceTested, Value};

use super::fencing::{Purpose, RetryDelays};
use super::{Action, Engine, Now, pair};
use crate::ms;
use crate::state::{Command, Op};

impl Engine {
    /// Runs the agents of every pending fencing, or hands the leadership to a node that can run them.
    pub(super) fn start_agents(&mut self, now: Now) {
        if !self.view.leads() || self.why_blocked(now).is_some() {
            return;
        }
        // During a pause of this process the others may have elected a new leader, and let the lost node in again.
        if !self.view.has_fresh_majority(now) {
            return;
        }
        let (jobs, next_leader) = self.fencer.start_agents(now, &self.view, &self.leases);
        self.out.extend(jobs);
        if let Some(next_leader) = next_leader {
            self.transfer_leader(next_leader);
        }
    }

    /// Acts on the result of a job whose agents have ended.
    pub(super) fn fence_ended(&mut self, now: Now, number: u64, end: End) {
        let Some(purpose) = self.fencer.take_job(number) else { return };
        match purpose {
            Purpose::Fence { target, is_query } => {
                let delays = RetryDelays {
                    after_status_ms: self.view.token_ms,
                    after_failure_ms: ms(self.view.conf.fence_daemon.override_time) + self.view.pair_pause(target),
                };
                let end = self.fencer.attempted(now, target.operation, is_query, end, delays);
                let is_outside_log = target.operation >= pair::OPERATIONS;
                if is_outside_log {
                    self.out.extend(self.pair.fenced(now, &self.view, target, end));
                } else if let Some(end) = end {
                    self.fencer.report(now, &self.view, target, end);
                }
            }
            Purpose::Test { node, really, connection, id } => {
                let (good, what) = match end {
                    End::Done { method, what } => (true, format!("method {method}: {what}")),
                    End::Failed { what } => (false, what),
                };
                let tested = FenceTested { time: now.unix, good, really, what };
                // If the result cannot be recorded now, the client gets it all the same.
                if self.why_blocked(now).is_some() {
                    return self.out.push(Action::answer(connection, id, Ok(Value::Tested(tested))));
                }
                self.calls.submit_call(now, connection, id, Op::FenceTested { node, tested });
            }
            Purpose::UnfenceSelf => self.own_unfence_ended(now, end),
            Purpose::Unfence { node, boot, after, caller, id } => match end {
                End::Done { .. } => {
                    let name = self.view.conf.name_of(node);
                    let who = self.view.who(&caller);
                    let op = Op::Unfence { node, name, who, devices: Some(boot), after: Some(after) };
                    self.calls.submit_call(now, caller.connection, id, op);
                }
                End::Failed { what } => {
                    let message = format!("{}: not unfenced: {what}", self.view.conf.name_of(node));
                    self.out.push(Action::refuse(caller.connection, id, ErrorKind::Invalid, message));
                }
            },
        }
    }

    /// The commands about fencing to propose now. Every node reports the results of its agents. Only the leader
    /// proposes other commands.
    pub(super) fn fence_changes(&mut self, now: Now) -> Vec<Command> {
        let mut commands = self.fencer.results(now, &self.view);
        if !self.view.leads() {
            return commands;
        }
        let changes = self.fencer.changes(now, &self.view, &self.leases);
        if changes.is_empty() || self.why_blocked(now).is_some() {
            return commands;
        }
        for (node, command) in changes {
            self.fencer.proposed(now, node);
            commands.push(command);
        }
        commands
    }
}

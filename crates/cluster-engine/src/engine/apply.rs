//! Applies committed log entries to the replicated state. Each command returns its [`Effect`]s, such as a granted lock
//! or a lost node. This file carries them out on this node: it answers clients and logs messages.

use nines_proto::ctl::{ErrorKind, Value};
use raft::eraftpb::{Entry, EntryType};

use super::calls::Reply;
use super::{Action, Engine, Now};
use crate::Incarnation;
use crate::lock::{Outcome, Refusal};
use crate::state::fence::News;
use crate::state::{Command, Effect, Op};

impl Engine {
    pub(super) fn apply(&mut self, now: Now, entries: Vec<Entry>) {
        for entry in entries {
            self.view.state_at = entry.index;
            if entry.get_entry_type() == EntryType::EntryConfChangeV2 {
                self.leases.stop_taking_reports(now, &self.view);
                self.change_voters(now, &entry);
                continue;
            }
            if entry.data.is_empty() {
                continue;
            }
            let commands: Vec<Command> = match serde_json::from_slice(&entry.data) {
                Ok(commands) => commands,
                Err(error) => {
                    // Every other node skips this entry too, so the states stay equal.
                    let line = format!(
                        "entry {} of the cluster's log is unknown to this version of fivenines: {error}",
                        entry.index
                    );
                    self.log(line);
                    continue;
                }
            };
            let mut effects = Vec::new();
            for command in commands {
                self.view.state.apply(command, &mut effects);
                for effect in effects.drain(..) {
                    self.effect(now, effect);
                }
            }
        }

        self.old_copies.applied(self.view.state_at);
        // The daemon ends before the next tick, and its restart may just have got more time.
        if self.view.stopping {
            self.out.extend(self.leases.due(now, &self.view, None));
            self.out.extend(self.leases.watch_deadline(now, &self.view));
        }
        self.out.extend(self.fencer.end_if_fenced(&self.view));
    }

    fn effect(&mut self, now: Now, effect: Effect) {
        match effect {
            Effect::Joined { node, incarnation, restarted } => {
                let name = self.view.conf.name_of(node);
                let how = if restarted { "joined" } else { "is back" };
                // At its start this node reads the old log again. Joins from that time are not reported.
                let is_this_run = node == self.view.me() && incarnation == self.view.run();
                if self.view.admitted() || is_this_run {
                    self.log(format!("node {name} {how} (incarnation {incarnation})"));
                }
                if node == self.view.me() {
                    self.joined_myself(now, incarnation);
                }
            }
            Effect::Lost { node } => {
                if self.view.admitted() {
                    let name = self.view.conf.name_of(node);
                    let until = if self.view.state.protected(node) {
                        "; what it holds stays its own until it is fenced"
                    } else {
                        ""
                    };
                    self.log(format!("node {name} is lost{until}"));
                }
            }
            Effect::Left { node } => {
                if node == self.view.me() && self.view.was_admitted {
                    self.left_now(now);
                } else if self.view.admitted() {
                    let name = self.view.conf.name_of(node);
                    self.log(format!("node {name} left"));
                }
            }
            Effect::Forced => self.forced_applied(),
            Effect::Configured { version } => {
                // Until it has joined, this node ignores configurations that are older than its own cluster.conf. They
                // do not help it to find the other nodes.
                if version >= self.view.conf.version || self.view.was_admitted {
                    self.adopt_current(now);
                }
            }
            Effect::Taken { node, seq } if node == self.view.me() && self.view.gets_decisions() => {
                self.calls.taken(now, seq);
            }
            Effect::Gap { node, wanted } if node == self.view.me() && self.view.gets_decisions() => {
                self.calls.resend(now, wanted);
            }
            Effect::Decided(decided) if decided.call.node == self.view.me() && self.view.gets_decisions() => {
                self.decided(now, decided.call.seq, decided.result);
            }
            Effect::Fence(news) => self.fence_news(now, &news),
            Effect::Taken { .. } | Effect::Gap { .. } | Effect::Decided(_) => {}
        }
    }

    /// Handles the log's record that the run `incarnation` of this node has joined. That may be another run than this.
    pub(super) fn joined_myself(&mut self, now: Now, incarnation: Incarnation) {
        if !self.view.admitted() && incarnation >= self.view.run() {
            let store = self.view.member(self.view.me()).map(|member| member.store.clone());
            self.handle_known_run(incarnation, &store.unwrap_or_default());
        } else if self.view.admitted() {
            self.view.was_admitted = true;
            self.adopt_current(now);
            // The log has ignored the calls that were proposed before the join.
            self.calls.new_leader();
            self.writes.note_own_join();
        }
    }

    /// Answers the client whose call `seq` the log has decided, unless the call needs a further step first.
    pub(super) fn decided(&mut self, now: Now, seq: u64, result: Result<Value, Refusal>) {
        if let Some(actions) = self.leases.decided(seq, result.is_ok()) {
            self.out.extend(actions);
            return self.take_early(now);
        }
        let Some(mut call) = self.calls.take(seq) else { return };
        let connection = call.connection;
        let id = call.id;
        if let Some(failure) = call.given_up.take() {
            let result = match self.view.outcome(seq, &call.op) {
                Outcome::Is(value) => Ok(value),
                _ => Err(failure),
            };
            return self.out.push(Action::answer(connection, id, result));
        }

        let value = match result {
            Ok(value) => value,
            // The cluster dropped this request while this node was lost. The client still waits, so ask again.
            Err(Refusal { kind: ErrorKind::Inquorate, .. }) => return self.calls.submit_again(now, call),
            Err(refusal) => {
                // The keys are full. That is logged, because many clients mistake the refusal for a lost race.
                if matches!(call.op, Op::Put { .. }) && refusal.kind == ErrorKind::Busy {
                    self.overflows += 1;
                    if self.overflows.is_power_of_two() {
                        self.log(refusal.message.clone());
                    }
                }
                return self.out.push(Action::answer(connection, id, Err(self.view.failure(refusal))));
            }
        };

        let reply = match (&call.op, value) {
            (Op::Get { key }, _) => Ok(Reply::Now(self.view.key(key))),
            (Op::Keys { prefix }, _) => self.view.keys(prefix).map(Reply::Now),
            (Op::FenceTest { node, name, .. }, _) => self.test_devices(&call, *node, name),
            (_, Value::Updated { version, .. }) => {
                Ok(self.membership.update_committed(now, &self.view, connection, id, version))
            }
            (_, value) => Ok(Reply::Now(value)),
        };
        self.out.extend(Action::reply(connection, id, reply));
    }

    /// Acts on a change of the fencing records in the replicated state.
    fn fence_news(&mut self, now: Now, news: &News) {
        let me = self.view.me();
        // Only the watchdog of this very run is worth a message.
        if let News::Armed { node, .. } = news
            && (*node != me || self.view.acts_as_former_run())
        {
            return;
        }
        // Failed attempts are logged less and less often.
        let is_worth_a_line = match news {
            News::Failed { attempts, .. } => attempts.is_power_of_two(),
            _ => true,
        };
        if self.view.admitted() && is_worth_a_line {
            self.log(self.view.news_line(news));
        }
        match news {
            News::Asked { node, .. } => {
                if *node == me {
                    self.fencer.unfence_again();
                }
                // Makes the next tick due at once. The agents start after that tick, unless the node is heard by then.
                self.time.hurry(now.ms.saturating_sub(self.view.tick_ms()));
            }
            News::Void { node, operation, .. } | News::Fenced { node, operation, .. } => {
                self.fencer.fencing_ended(*node, *operation);
            }
            // Another node may have unfenced this host. If this run of the daemon has joined, the host then need not
            // run its own unfence agents.
            News::Unfenced { node, .. } if *node == me && self.view.admitted() => self.watch_unfence(now),
            _ => {}
        }
    }
}

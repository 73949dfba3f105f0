//! Replays every committed command on a separate copy of the state. So the invariants are checked after each command,
//! and not only at the moments when a node is inspected.

use cluster_conf::NodeId;
use cluster_engine::engine::Engine;
use cluster_engine::lock::Holder;
use cluster_engine::state::{Command, Effect, Op, State};
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType};

use super::{Check, Fencing, Verdict, must};
use crate::count::Counts;

/// A resource, its holders, and the requests that wait, the next one first.
pub type Lock = (String, Vec<Holder>, Vec<Holder>);

/// The cluster state after the last replayed entry, and its locks as a list.
#[derive(Debug, Default)]
pub struct Replay {
    pub state: State,
    pub locks: Vec<Lock>,
    at: u64,
}

/// A replayed command of the log, with its effects and the state after it.
#[derive(Debug)]
pub struct Step<'a> {
    pub command: &'a Command,
    pub effects: &'a [Effect],
    pub state: &'a State,
    /// The locks before the command and after it.
    pub before: &'a [Lock],
    pub after: &'a [Lock],
}

/// Facts about the hosts. They come from the simulation, and do not depend on what the cluster believes.
pub struct Truth<'a> {
    /// Whether the node's host still runs in the given boot, and so can write to the storage.
    pub alive: &'a dyn Fn(NodeId, u64) -> bool,
    /// Whether the node's host, in the given boot, has no leftovers (such as domains) of an earlier boot.
    pub clean: &'a dyn Fn(NodeId, &str) -> bool,
    /// Whether the configuration has a watchdog.
    pub watchdogs: bool,
}

impl std::fmt::Debug for Truth<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Truth").field("watchdogs", &self.watchdogs).finish_non_exhaustive()
    }
}

impl Step<'_> {
    /// If the command is a client's call: the calling node, the call's sequence number, and the operation.
    pub fn call(&self) -> Option<(NodeId, u64, &Op)> {
        match self.command {
            Command::Call { node, seq, call, .. } => Some((*node, *seq, call)),
            _ => None,
        }
    }
}

/// The commands in an entry of the log, as the engine reads them.
fn commands(entry: &Entry) -> Vec<Command> {
    if entry.get_entry_type() == EntryType::EntryConfChangeV2 {
        let change = ConfChangeV2::parse_from_bytes(&entry.data).unwrap_or_default();
        let command = serde_json::from_slice::<Command>(&change.context).ok();
        return command.filter(|command| matches!(command, Command::Voters { .. })).into_iter().collect();
    }
    serde_json::from_slice(&entry.data).unwrap_or_default()
}

fn list(state: &State) -> Vec<Lock> {
    state.locks.list().map(|(resource, granted, waiting)| (resource.to_owned(), granted, waiting)).collect()
}

/// Whether a command cannot change any lock.
fn spares_locks(command: &Command) -> bool {
    let Command::Call { call, .. } = command else { return false };
    matches!(call, Op::Put { .. } | Op::Delete { .. } | Op::Get { .. } | Op::Keys { .. } | Op::Armed { .. })
}

/// Whether a command cannot change any member or fencing.
fn spares_members(command: &Command) -> bool {
    let Command::Call { call, .. } = command else { return false };
    !matches!(call, Op::Fence { .. } | Op::FenceAck { .. } | Op::Unfence { .. } | Op::Leave(_) | Op::Configure { .. })
}

impl Check {
    /// Follows the log to the last entry that `engine` has applied, and checks the state after every command.
    ///
    /// # Errors
    /// A promise is broken after one of the commands.
    pub fn follow<'a>(
        &mut self,
        engine: &'a Engine,
        others: impl Iterator<Item = &'a Engine>,
        truth: &Truth<'_>,
        counts: &mut Counts,
    ) -> Verdict {
        let applied = engine.probe().applied;
        // This node may have removed old entries from its log. Another node may still have them.
        let whole = |engine: &'a Engine| engine.entries(self.replay.at + 1, applied);
        let same = |entries: &&[Entry]| entries.iter().all(|entry| self.consensus.has(entry.index, entry.term));
        let Some(entries) = whole(engine).or_else(|| others.filter_map(whole).find(same)) else {
            // No node has these entries any more. So they are skipped, and the replay goes on from the node's present
            // state.
            counts.add("entries not replayed", applied - self.replay.at);
            self.storage.set_last_generation(engine.state().locks.generation());
            self.replay = Replay { state: engine.state().clone(), locks: list(engine.state()), at: applied };
            self.values.skip_entries();
            self.keys.skip_entries(&self.replay.state.keys);
            return self.check_state(None, truth, counts);
        };
        let mut effects = Vec::new();
        for command in entries.iter().flat_map(commands) {
            effects.clear();
            self.replay.state.apply(command.clone(), &mut effects);
            counts.add("nodes lost", effects.iter().filter(|it| matches!(it, Effect::Lost { .. })).count() as u64);
            let before = if spares_locks(&command) {
                None
            } else {
                let now = list(&self.replay.state);
                Some(std::mem::replace(&mut self.replay.locks, now))
            };
            self.check_step(&command, &effects, before.as_deref())?;
            self.check_state(Some(&command), truth, counts)?;
        }
        self.replay.at = applied;
        self.storage.set_last_generation(self.replay.state.locks.generation());
        must("c6_same_state", !applied.is_multiple_of(8) || self.replay.state == *engine.state(), || {
            format!("entry {applied} makes another state than a node has that applied it")
        })
    }

    /// Checks what a command did to queues, values and keys.
    fn check_step(&mut self, command: &Command, effects: &[Effect], before: Option<&[Lock]>) -> Verdict {
        let Replay { state, locks: after, .. } = &self.replay;
        let step = Step { command, effects, state, before: before.unwrap_or(after), after };
        Fencing::m3_only_this_run(&step)?;
        if before.is_some() {
            super::queues::l5_in_turn(&step)?;
            super::queues::l5_no_needless_wait(&step)?;
            super::queues::l6_no_deadlock(&step)?;
        }
        self.values.follow(&step)?;
        self.keys.follow(&step)
    }

    /// Checks the present state, after `command`.
    fn check_state(&mut self, command: Option<&Command>, truth: &Truth<'_>, counts: &mut Counts) -> Verdict {
        let Replay { state, locks, .. } = &self.replay;
        super::Storage::l1_granted_go_together(locks)?;
        if truth.watchdogs {
            Fencing::f8_holders_are_armed(state, locks)?;
        }
        if command.is_some_and(spares_members) {
            return Ok(());
        }
        self.membership.m3_one_incarnation(state)?;
        for node in self.fencing.f1_confirmed_is_dead(state, truth.alive, counts)? {
            self.storage.mark_falsely_off(node.0);
        }
        Fencing::m4_fenced_has_nothing(state)?;
        self.fencing.f3_fenced_boot_stays_out(state)?;
        self.fencing.f9_clean_when_let_in(state, truth.clean)
    }
}

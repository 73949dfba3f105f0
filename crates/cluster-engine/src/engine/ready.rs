//! Writes and sends what the raft library asks for. The library hands out its work in batches, which it calls `Ready`:
//! entries to store, messages to send, and committed entries to apply. A vote or an acknowledgement is sent only after
//! it is durable.

use cluster_conf::NodeId;
use raft::eraftpb::{Entry, EntryType, Message, MessageType, Snapshot};

use super::{Action, Engine, Now};
use crate::log::{Identity, Write, encode_batch, encode_snapshot, header};
use crate::peer::Peer;
use crate::state::State;

/// The state of this node's writes to its disk.
#[derive(Debug)]
pub(super) struct Writes {
    /// Number of the last batch in the log file.
    batch: u64,
    in_flight: Option<InFlight>,
    /// How many changes of the identity are not durable yet.
    identities: usize,
    /// This run's join has been applied, and is on the disk when the write under way has ended.
    has_own_join: bool,
}

/// A write that is under way. [`Engine::written`] reports its end.
#[derive(Debug)]
enum InFlight {
    /// The raft library's batch `number`. `messages` may be sent when it is durable.
    Ready { number: u64, messages: Vec<Message>, has_new_term: bool },
    /// The log is being replaced by an empty one.
    Emptied,
    /// Nothing follows from the end of this write.
    Plain,
}

impl Writes {
    /// Starts with no write under way. `batch` is the last batch in the log file.
    pub(super) fn new(batch: u64) -> Self {
        Self { batch, in_flight: None, identities: 0, has_own_join: false }
    }

    pub(super) fn batch(&self) -> u64 {
        self.batch
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether the term in the raft library's store is on the disk.
    pub(super) fn has_term(&self) -> bool {
        !matches!(self.in_flight, Some(InFlight::Ready { has_new_term: true, .. }))
    }

    /// Whether the present identity is on the disk.
    pub(super) fn has_identity(&self) -> bool {
        self.identities == 0
    }

    pub(super) fn note_own_join(&mut self) {
        self.has_own_join = true;
    }

    /// Starts again after the log was replaced: the file ends with `batch`, and a write under way promises nothing.
    pub(super) fn restart(&mut self, batch: u64) {
        self.batch = batch;
        self.has_own_join = false;
        if self.in_flight.is_some() {
            self.in_flight = Some(InFlight::Plain);
        }
    }
}

fn changes_voters(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| entry.get_entry_type() == EntryType::EntryConfChangeV2)
}

impl Engine {
    /// Returns the next write to the log, or `None` when there is nothing left to do until the next event, or until the
    /// write under way has ended. Actions that do not depend on the write are in [`Engine::take_actions`] before it.
    ///
    /// # Errors
    /// The state cannot be encoded.
    pub fn turn(&mut self, now: Now) -> anyhow::Result<Option<Write>> {
        if self.writes.is_under_way() {
            self.send_during_stall(now)?;
            return Ok(None);
        }
        let write = self.next_write(now)?;
        self.note_wait(now.ms);
        Ok(write)
    }

    fn next_write(&mut self, now: Now) -> anyhow::Result<Option<Write>> {
        // Fencing starts only after all waiting messages are read, because one of them may be from the silent node.
        if self.time.take_tick() {
            self.start_agents(now);
            self.out.extend(self.pair.due(now, &self.view, &mut self.fencer, !self.calls.is_empty()));
        }
        loop {
            if self.old_copies.take_own() {
                let has_begun = self.restart_with_empty_log(now);
                if !has_begun {
                    let why = "this node's log is outdated, and cannot be replaced with an empty one";
                    self.out.push(Action::Exit(why.into()));
                }
            }
            if self.view.identity.start_over {
                self.writes.batch = 0;
                self.writes.in_flight = Some(InFlight::Emptied);
                return Ok(Some(Write::StartOver { log: header() }));
            }
            if let Some(write) = self.forced_write()? {
                self.writes.in_flight = Some(InFlight::Plain);
                return Ok(Some(write));
            }
            self.propose(now);
            if let Some(write) = self.shorten()? {
                self.writes.in_flight = Some(InFlight::Plain);
                return Ok(Some(write));
            }
            if !self.view.raw.has_ready() {
                self.provide(now)?;
                return Ok(None);
            }
            if let Some(write) = self.take_ready(now)? {
                return Ok(Some(write));
            }
            self.finish_write(now)?;
        }
    }

    /// Takes the raft library's next batch: sends what may go at once, stores and applies the entries, and keeps the
    /// other messages for [`Self::finish_write`]. Returns the write that must be durable before that, if there is one.
    fn take_ready(&mut self, now: Now) -> anyhow::Result<Option<Write>> {
        let mut ready = self.view.raw.ready();
        // The raft library lets a leader send before its own write is durable, because its term became durable when
        // it asked for votes. That is not true for a single voter, which becomes leader without asking.
        let term = self.view.raw.store().hard_state().term;
        let has_new_term = ready.hs().is_some_and(|hard_state| hard_state.term != term);
        // A change of the voters must be durable before other nodes hear of it, because a node that has lost its
        // vote then exits. If this node restarted without the change, it would wait for that vote for ever.
        let changes = changes_voters(ready.committed_entries());
        let mut messages = ready.take_messages();
        if !has_new_term && !changes {
            self.send(std::mem::take(&mut messages))?;
        }

        if let Some(hard_state) = ready.hs() {
            self.view.raw.mut_store().set_hard_state(hard_state.clone());
        }
        let has_snapshot = ready.snapshot().get_metadata().index > 0;
        let snapshot = if has_snapshot { Some(ready.snapshot().clone()) } else { None };
        if let Some(snapshot) = &snapshot {
            self.view.state = State::decode(snapshot.get_data())?;
            self.view.state_at = snapshot.get_metadata().index;
            self.view.raw.mut_store().restore(snapshot);
            self.restored(now);
            self.out.extend(self.fencer.end_if_fenced(&self.view));
        }
        self.view.raw.mut_store().append(ready.entries());
        self.old_copies.note(ready.entries());
        if has_snapshot || !ready.entries().is_empty() {
            self.has_empty_log = false;
        }

        let write = match snapshot {
            Some(snapshot) => Some(self.replace(&snapshot, ready.entries())?),
            None if ready.must_sync() || changes => Some(self.append(ready.entries())?),
            None => None,
        };
        self.apply(now, ready.take_committed_entries());
        messages.extend(ready.take_persisted_messages());
        self.writes.in_flight = Some(InFlight::Ready { number: ready.number(), messages, has_new_term });
        self.view.raw.advance_append_async(ready);
        Ok(write)
    }

    /// Hands the state out: to followers that need a snapshot, to watches, and as cluster.conf. No write is under way.
    fn provide(&mut self, now: Now) -> anyhow::Result<()> {
        self.provide_snapshot()?;
        self.out.extend(self.calls.serve_watches(&self.view.state));
        self.provide_configuration(now);
        Ok(())
    }

    /// Tells the engine that the write which [`Engine::turn`] returned is durable.
    ///
    /// # Errors
    /// A message cannot be encoded.
    pub fn written(&mut self, now: Now) -> anyhow::Result<()> {
        let has_applied = matches!(self.writes.in_flight, Some(InFlight::Ready { .. }));
        self.finish_write(now)?;
        self.note_progress(now);
        // On a busy node the next write is due already, and would always come first.
        if has_applied && self.view.raw.has_ready() {
            self.provide(now)?;
        }
        Ok(())
    }

    /// Changes this node's identity, and has it written to the disk. Nothing else may change `identity`.
    pub(super) fn change_identity(&mut self, change: impl FnOnce(&mut Identity)) {
        change(&mut self.view.identity);
        self.out.push(Action::Identity(self.view.identity.clone()));
        self.writes.identities += 1;
        self.note_wait(self.view.peers.last_ms());
    }

    /// Tells the engine that the oldest [`Action::Identity`] is durable.
    pub fn identity_written(&mut self, now: Now) {
        self.writes.identities = self.writes.identities.saturating_sub(1);
        self.note_progress(now);
    }

    /// Whether the disk has everything that [`Engine::hello`] says.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        !self.writes.is_under_way() && self.writes.has_identity()
    }

    fn finish_write(&mut self, now: Now) -> anyhow::Result<()> {
        let (number, messages) = match self.writes.in_flight.take() {
            Some(InFlight::Ready { number, messages, .. }) => (number, messages),
            Some(InFlight::Emptied) => {
                self.change_identity(|identity| identity.start_over = false);
                return Ok(());
            }
            Some(InFlight::Plain) | None => return Ok(()),
        };
        self.send(messages)?;
        self.view.raw.on_persist_ready(number);
        self.view.raw.advance_apply();
        if self.writes.has_own_join {
            self.writes.has_own_join = false;
            self.end_catching_up();
        }
        self.watch_leader(now);
        self.ask_after_entries(now);
        self.spread_elections();
        Ok(())
    }

    /// Gives a node that had lost its log its vote back. That must not reach the disk before the log does, or the node
    /// would vote with a part of the log after a crash.
    fn end_catching_up(&mut self) {
        let identity = &self.view.identity;
        if identity.catching_up && !identity.start_over && self.view.admitted() {
            self.change_identity(|identity| identity.catching_up = false);
            self.log("caught up with the cluster's log: this node votes again");
        }
    }

    pub(super) fn send(&mut self, messages: Vec<Message>) -> anyhow::Result<()> {
        if self.old_copies.is_own() {
            // Drop the messages: their votes and acknowledgements depend on a log that is about to be dropped.
            return Ok(());
        }
        for message in messages {
            let to = NodeId(message.to);
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.view.peers.snapshot_sent(to);
            }
            let bytes = Peer::Raft(Box::new(message)).encode()?;
            self.out.push(Action::Send { to, bytes });
        }
        Ok(())
    }

    fn append(&mut self, entries: &[Entry]) -> anyhow::Result<Write> {
        self.writes.batch += 1;
        let mut bytes = Vec::new();
        encode_batch(self.writes.batch, self.view.raw.store().hard_state(), entries, &mut bytes)?;
        Ok(Write::Append(bytes))
    }

    /// The write that replaces the log file with a new log that begins at `snapshot`.
    pub(super) fn replace(&mut self, snapshot: &Snapshot, entries: &[Entry]) -> anyhow::Result<Write> {
        self.writes.batch = 1;
        let mut log = header();
        encode_batch(self.writes.batch, self.view.raw.store().hard_state(), entries, &mut log)?;
        Ok(Write::Replace { index: snapshot.get_metadata().index, snapshot: encode_snapshot(snapshot)?, log })
    }
}

//! The engine's entry point, [`Engine::step`]. It handles events (passing time, messages and calls), and this node then
//! proposes the changes that it wants in the log. Time passes in ticks, twenty in each token timeout.

use std::collections::VecDeque;

use cluster_conf::NodeId;
use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{Message, MessageType};

use super::calls::Submitted;
use super::peers::LogReport;
use super::start::TICKS_PER_TOKEN;
use super::{Engine, Event, Now, mix};
use crate::peer::Peer;
use crate::state::{Command, State};

/// The engine's timer.
#[derive(Debug)]
pub(super) struct Time {
    next_tick: u64,
    /// Time has passed since the last turn.
    ticked: bool,
    /// This process has just continued after a pause, and may not have read yet what other nodes sent meanwhile.
    unread: bool,
}

impl Time {
    pub(super) fn new(now: Now) -> Self {
        Self { next_tick: now.ms, ticked: false, unread: false }
    }

    pub(super) fn next_tick(&self) -> u64 {
        self.next_tick
    }

    /// Moves the next tick forward to `at`, unless it is due earlier.
    pub(super) fn hurry(&mut self, at: u64) {
        self.next_tick = self.next_tick.min(at);
    }

    /// Whether a tick has happened since the last call of this function, and all waiting messages have been read.
    pub(super) fn take_tick(&mut self) -> bool {
        let has_ticked = std::mem::take(&mut self.ticked);
        has_ticked && !self.unread
    }
}

impl Engine {
    /// Handles an event. [`Engine::turn`] then returns what has to be written.
    pub fn step(&mut self, now: Now, event: Event) {
        self.pass_time(now);
        match event {
            Event::Tick => {}
            Event::PeerUp { link, ring, hello } => {
                self.peer_up(now, link, ring, hello);
                // A leader sends entries to a node that was away only after it has answered a heartbeat.
                self.view.raw.ping();
            }
            Event::PeerDown { link, node } => {
                let was_last = self.view.peers.down(now, node, link, self.view.token_ms);
                if was_last {
                    self.view.raw.report_unreachable(node.0);
                }
            }
            Event::Message { link, node, bytes } => {
                let is_current = self.view.peers.heard(now, node, link);
                if is_current {
                    self.message(now, node, &bytes);
                }
            }
            Event::Refused(hello) => self.refused_peer(now, &hello),
            Event::Dropped { version, applied } => self.membership.dropped(&self.view, version, applied),
            Event::Call { caller, call } => self.call(now, &caller, call),
            Event::Closed { connection } => self.calls.close(now, &self.view, connection),
            Event::Fenced { number, end } => self.fence_ended(now, number, end),
            Event::Armed(result) => self.watchdog_opened(now, result),
            Event::Sealed(result) => self.hook_ended(now, result),
            Event::Inspected(result) => self.filters_inspected(now, result),
            Event::Stored { version, result } => self.conf_stored(now, version, result),
            Event::Departs => self.announce_departure(now),
            Event::Stop => self.stop(now),
        }
        self.spread_elections();
        self.hasten_election(now);
    }

    fn pass_time(&mut self, now: Now) {
        let mut ticks = 0;
        let late = now.ms.saturating_sub(self.time.next_tick);
        let was_paused = late > 2 * self.view.tick_ms();
        if was_paused {
            self.view.peers.note_pause(now, late, self.view.token_ms);
        }
        while now.ms >= self.time.next_tick {
            // After a pause of the whole process, skip the missed ticks: they do not mean that other nodes were silent.
            if ticks == 4 {
                self.time.next_tick = now.ms;
            }
            ticks += 1;
            self.time.next_tick += self.view.tick_ms();
            // Ticks drive the election timeout of the raft library. A node that is catching up gets no ticks: it must
            // not start an election, and needs them for nothing else. Nor must a node that waits for its disk, but a
            // leader needs them for its heartbeats.
            let gets_ticks = (self.view.leads() || !self.writes.is_under_way()) && !self.view.identity.catching_up;
            if gets_ticks {
                let has_acted = self.view.raw.tick();
                if has_acted && !self.view.leads() {
                    self.lead.count_election();
                }
            }
            self.spread_elections();
        }

        if ticks > 0 {
            // After a pause, the receiving threads may need a moment too. So decisions that depend on a node's silence
            // wait for the next tick. If every tick is late, they are delayed only at every second tick.
            self.time.unread = was_paused && !self.time.unread;
            self.time.ticked = true;
            self.watch_peers(now);
            self.fencer.watch(now, &self.view);
            self.watch_stalls(now);
            if !self.is_silent() {
                self.watch_lease(now);
            }
            self.watch_unfence(now);
            self.watch_early(now);
            let blocked = self.why_undecidable(now);
            self.out.extend(self.calls.due(now, &self.view, blocked.as_deref()));
            self.watch_membership(now);
        }
    }

    /// Sets the election timeout. The raft library would choose it at random, and then a simulated history could not be
    /// repeated.
    pub(super) fn spread_elections(&mut self) {
        let raft = &mut self.view.raw.raft;
        let hash = mix(self.seed ^ (raft.id << 48) ^ (raft.term << 16) ^ self.lead.elections());
        let ticks = TICKS_PER_TOKEN as usize;
        let spread = usize::try_from(hash % (ticks as u64 / 2)).unwrap_or_default();
        raft.set_randomized_election_timeout(ticks + spread);
    }

    fn message(&mut self, now: Now, from: NodeId, bytes: &[u8]) {
        let message = match Peer::decode(bytes, from, self.view.me()) {
            Ok(Peer::Ping { incarnation, stamp, hears }) => {
                self.view.peers.note_hears(now, from, (incarnation, stamp), hears);
                self.out.extend(self.leases.answer_ping(now, &self.view, from, incarnation, stamp));
                if self.view.leader() == Some(from) {
                    self.ask_for_lease(now);
                    if self.is_durable() {
                        self.out.extend(self.leases.report_last_support(now, &self.view, from));
                    }
                }
                return;
            }
            Ok(Peer::Pong { incarnation, stamp, lease }) => {
                let had_lease = self.leases.has_lease(now, &self.view);
                self.leases.take_pong(now, &self.view, from, incarnation, stamp, lease);
                if !had_lease && self.leases.has_lease(now, &self.view) {
                    self.lease_began(now);
                }
                return;
            }
            Ok(Peer::Configuration(text)) => return self.learn(now, from, &text),
            Ok(Peer::Stalled { ms }) => return self.view.peers.note_stall(now, from, ms),
            Ok(Peer::LastSupport { term, ago_ms }) => {
                return self.leases.take_last_support(now, &self.view, from, term, ago_ms);
            }
            Ok(Peer::LogQuery) => return self.out.extend(self.view.tell_log(from)),
            Ok(Peer::Log { end, has_leader }) => {
                return self.view.peers.note_log(now, from, LogReport { end, has_leader });
            }
            // The sender does not know yet that a node of a pair went on alone. It still has to drop its old log.
            Ok(Peer::Raft(_)) if self.view.peers.epoch(from) < self.view.identity.forced.epoch => return,
            Ok(Peer::Raft(message)) if !self.can_take(now, &message) => return,
            Ok(Peer::Raft(_)) if self.uses_old_copy(from) => return,
            Ok(Peer::Raft(message)) if self.contradicts(&message) => return self.report_contradiction(now, from),
            Ok(Peer::Raft(message)) => *message,
            Err(error) => {
                self.malformed += 1;
                // Logs the first malformed messages, and later ones less and less often.
                if self.malformed.is_power_of_two() {
                    let line = format!("node {}: {error:#}", self.view.conf.name_of(from));
                    self.log(line);
                }
                return;
            }
        };

        if let Some(message) = self.acceptable(now, message) {
            // The raft library refuses answers that it does not expect and messages of an old term. That is normal.
            let _ = self.view.raw.step(message);
        }
    }

    /// Drops or corrects messages that the raft library cannot handle, and keeps a node that has lost its log out of
    /// the elections.
    fn acceptable(&mut self, now: Now, mut message: Message) -> Option<Message> {
        self.view.peers.note_election(&message);
        let last = self.view.raw.raft.raft_log.last_index();
        // In the raft library, a voter refuses a candidate of a lower priority unless the candidate's log is longer.
        // There are two exceptions here. A candidate whose last entry has a later term may be the only node with all
        // committed entries, so refusing it could leave no leader. And a candidate that was handed the leadership must
        // win.
        let handed = message.context.as_ref() == CAMPAIGN_TRANSFER;
        if handed || message.log_term > self.view.raw.raft.raft_log.last_term() {
            message.priority = message.priority.max(self.view.raw.raft.priority);
        }
        match message.get_msg_type() {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
                if self.view.identity.catching_up && !self.view.trusts_log_of(now, NodeId(message.from)) =>
            {
                return None;
            }
            // The only other voter asks for votes, so there is no leader. The raft library has to be told that: it
            // forgets a leader only by its timer, which stands still while this node catches up.
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote if self.view.identity.catching_up => {
                let raft = &mut self.view.raw.raft;
                raft.leader_id = raft::INVALID_ID;
                // A leader sends entries before they are on its own disk, so after a crash this log may be the longer
                // one. The extra entries were never committed. This node cannot lead, so it ignores them to vote.
                let log = &raft.raft_log;
                if message.index >= log.committed && !log.is_up_to_date(message.index, message.log_term) {
                    message.index = last;
                    message.log_term = log.last_term();
                    message.priority = message.priority.max(raft.priority);
                }
            }
            // A refusal carries this node's term. In a new cluster that is 0, which the raft library does not allow.
            // Not answering refuses the vote too.
            MessageType::MsgRequestPreVote
                if self.view.raw.raft.term == 0 && message.get_priority() < self.view.raw.raft.priority =>
            {
                return None;
            }
            MessageType::MsgTimeoutNow if self.view.identity.catching_up => return None,
            // The leader may still count entries that this node's log had before it was emptied.
            MessageType::MsgHeartbeat => message.commit = message.commit.min(last),
            MessageType::MsgAppendResponse if !message.reject && message.index > last => return None,
            MessageType::MsgSnapshot => {
                let snapshot = message.get_snapshot();
                if State::decode(snapshot.get_data()).is_err() {
                    let line = format!(
                        "node {}: its snapshot of the cluster's log cannot be read, and is ignored",
                        self.view.conf.name_of(NodeId(message.from))
                    );
                    self.log(line);
                    return None;
                }
            }
            _ => {}
        }
        Some(message)
    }

    /// Proposes the waiting commands, packed into one entry.
    pub(super) fn propose(&mut self, now: Now) {
        let mut commands: Vec<Command> = Vec::new();
        if self.view.leads() {
            commands.extend(self.pair.command(now, &self.view));
            commands.extend(self.membership.joins_and_losses(now, &self.view, &self.fencer));
            if !self.pair.stays_alone()
                && let Some(change) = self.voters_change(now)
            {
                // raft refuses this while another change of voters is under way. A later turn proposes it again.
                let _ = self.view.raw.propose_conf_change(Vec::new(), change);
            }
        }

        commands.extend(self.fence_changes(now));
        // The log ignores the calls of a lost node, so the node proposes them only when it is a member again.
        let may_propose_calls = self.view.leader().is_some()
            && self.view.admitted()
            && self.view.is_member(self.view.me())
            && !self.leases.is_outdated(&self.view)
            && !self.view.acts_as_former_run();
        let calls = if may_propose_calls { self.calls.unsent() } else { VecDeque::new() };
        let last = calls.back().map(|call| call.seq);
        let node = self.view.me();
        let incarnation = self.view.identity.incarnation;
        for Submitted { seq, time, op } in calls {
            commands.push(Command::Call { node, incarnation, seq, time, call: op });
        }
        if commands.is_empty() {
            return;
        }

        // Encoding a command as JSON cannot fail. If it did, the commands would count as lost in transit.
        let Ok(data) = serde_json::to_vec(&commands) else { return };
        let is_proposed = self.view.raw.propose(Vec::new(), data).is_ok();
        if is_proposed && let Some(last) = last {
            self.calls.sent(now, last);
        }
    }
}

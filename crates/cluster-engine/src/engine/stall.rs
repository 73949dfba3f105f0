//! What a node does during a stall, which is a write to its disk that takes long. The node keeps its lease, and so its
//! guests. But it sends nothing that relies on the unfinished write.
//!
//! The engine goes on with events while a write is under way. The safety of the log and of the leases rests on what
//! other nodes hear meanwhile:
//!
//! * Votes, requests for votes and acknowledgements wait for the write that has them (`ready.rs`).
//! * After a change of the identity, all messages, greetings and answers wait for it, except pings and their answers.
//! * Pings and their answers never wait. `lease/mod.rs` shows that they need nothing on the disk.
//! * The answer to a heartbeat does not wait. It only keeps the leader from stepping down.
//! * A leader whose term is durable goes on sending heartbeats and entries, as the raft library allows. They name only
//!   commits that it has applied, so a change of the voters is on its own disk before anybody hears of it.
//!
//! Such a leader can apply nothing, so it hands the leadership over if the others are a majority without it. If they
//! are not, it stays: an election would need its vote, and all leases would end.
//!
//! A node whose write takes longer than [`LONGEST_STALL`] falls silent, and neither feeds its watchdog nor seals itself.
//! That costs its guests their host, so it does so only while another host could take them over.

use std::collections::BTreeSet;

use cluster_conf::NodeId;
use cluster_conf::bound::{LONGEST_STALL, longest_silence};
use nines_proto::ctl::{Note, NoteKind};
use raft::eraftpb::{Message, MessageType};

use super::{Action, Engine, Now};
use crate::ms;
use crate::peer::{Peer, is_sign_of_life};

/// People are told of a stall that has lasted this long. Shorter ones happen on any busy hard disk.
const REPORT_AFTER_MS: u64 = 5000;
/// While this many messages or bytes of entries wait for the disk, the raft library gets only heartbeats.
const MAX_BACKLOG_MESSAGES: usize = 1024;
const MAX_BACKLOG_BYTES: usize = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct Stall {
    /// Set while a write is under way.
    wait: Option<Wait>,
    /// The nodes whose stall has been logged.
    logged: BTreeSet<NodeId>,
}

/// The time that this node has waited for its disk.
#[derive(Debug, Clone, Copy)]
struct Wait {
    /// When the write began.
    since: u64,
    /// When the disk last answered, even if only that it is full.
    answered: u64,
    /// The node has given the disk up. That lasts until the disk answers, although the node no longer hears the others.
    is_silent: bool,
}

impl Engine {
    /// Starts the clock of a stall at `at`, if a write has just begun.
    pub(super) fn note_wait(&mut self, at: u64) {
        if self.is_durable() {
            self.stall.wait = None;
        } else if self.stall.wait.is_none() {
            self.stall.wait = Some(Wait { since: at, answered: at, is_silent: false });
        }
    }

    /// A write has ended. The clock starts again for the next one.
    pub(super) fn note_progress(&mut self, now: Now) {
        self.stall.wait = None;
        self.note_wait(now.ms);
    }

    /// Tells the engine that the disk is full, and that the write under way is tried again. Returns whether the cluster
    /// can bear that for long: a leader with a majority still answers this node. A pair commits nothing meanwhile,
    /// which is acceptable only if the other node cannot take over.
    pub fn write_refused(&mut self, now: Now) -> bool {
        if let Some(wait) = &mut self.stall.wait {
            wait.answered = now.ms;
            wait.is_silent = false;
        }
        let peer_takes_over = self.view.peer_of_pair().is_some() && self.can_be_replaced(now);
        self.leases.has_lease(now, &self.view) && !peer_takes_over
    }

    fn waited_ms(&self, now: Now) -> u64 {
        self.stall.wait.map_or(0, |wait| now.ms.saturating_sub(wait.since))
    }

    /// Whether a write takes longer than the time between two heartbeats.
    #[must_use]
    pub fn is_stalled(&self, now: Now) -> bool {
        self.waited_ms(now) >= self.view.token_ms / 4
    }

    fn stall_timeout_ms(&self) -> u64 {
        let is_fenced_by_peer = self.view.peer_of_pair().is_some() && self.has_fence_device();
        ms(if is_fenced_by_peer { longest_silence(&self.view.conf) } else { LONGEST_STALL })
    }

    fn has_fence_device(&self) -> bool {
        self.view.conf.node(self.view.me()).is_some_and(|node| !node.methods.is_empty())
    }

    /// Whether another host would get this node's locks without a person's help, if this node fell silent.
    fn can_be_replaced(&self, now: Now) -> bool {
        let view = &self.view;
        let is_working_host = |node: NodeId| {
            let is_host = view.conf.node(node).is_some_and(|node| !node.witness);
            is_host && view.present(now, node) && view.can_write(now, node)
        };
        let is_armed = view.is_armed(view.me());
        if let Some(peer) = view.peer_of_pair() {
            // A peer with an armed watchdog loses its own lease, and is sealed or reset before this host is.
            let watchdog_suffices = is_armed && !view.is_armed(peer);
            return is_working_host(peer) && (self.has_fence_device() || watchdog_suffices);
        }
        let frees_its_locks = is_armed || self.has_fence_device() || !view.state.holds_anything(view.me());
        frees_its_locks && view.peers.nodes().any(is_working_host) && self.is_dispensable(now)
    }

    /// Whether this node has given its disk up, and lets the others take it for dead.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.stall.wait.is_some_and(|wait| wait.is_silent)
    }

    /// The actions to carry out now, in this order. Those that depend on a write come when it has ended.
    pub fn take_actions(&mut self) -> Vec<Action> {
        if self.is_durable() {
            return std::mem::take(&mut self.out);
        }
        let is_silent = self.is_silent();
        let has_identity = self.writes.has_identity();
        // A node that has not joined may be changing the incarnation that its pings name.
        let may_ping = !is_silent && (has_identity || self.view.admitted());
        self.out.retain(|action| match action {
            Action::Send { bytes, .. } if is_sign_of_life(bytes) => may_ping,
            Action::Send { .. } => !is_silent,
            _ => true,
        });
        let is_free = |action: &mut Action| match action {
            Action::Deadline(_) => true,
            Action::Identity(_) | Action::Log(_) | Action::Watchdog(_) | Action::Seal(_) | Action::Reset(_) => true,
            Action::Send { bytes, .. } if is_sign_of_life(bytes) => true,
            Action::Reconnect => false,
            _ => has_identity,
        };
        self.out.extract_if(.., is_free).collect()
    }

    /// Whether the raft library gets this message, although the disk may be slow.
    pub(super) fn can_take(&self, now: Now, message: &Message) -> bool {
        let raft = &self.view.raw.raft;
        let is_behind =
            raft.msgs.len() >= MAX_BACKLOG_MESSAGES || raft.raft_log.unstable.entries_size >= MAX_BACKLOG_BYTES;
        match message.get_msg_type() {
            MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse => true,
            // This node would leave the leader's term, and could not ask for votes.
            MessageType::MsgTimeoutNow => !self.is_stalled(now),
            _ => !is_behind || !self.writes.is_under_way(),
        }
    }

    /// Sends those messages of the raft library that need not wait for a slow write.
    pub(super) fn send_during_stall(&mut self, now: Now) -> anyhow::Result<()> {
        if !self.is_stalled(now) {
            return Ok(());
        }
        let durable_term = if self.writes.has_term() { Some(self.view.raw.store().hard_state().term) } else { None };
        let is_free = |message: &mut Message| match message.get_msg_type() {
            MessageType::MsgHeartbeatResponse => true,
            MessageType::MsgHeartbeat | MessageType::MsgAppend | MessageType::MsgTimeoutNow => {
                Some(message.term) == durable_term
            }
            _ => false,
        };
        let mut messages: Vec<Message> = self.view.raw.raft.msgs.extract_if(.., is_free).collect();
        for message in &mut messages {
            message.commit = message.commit.min(self.view.applied());
        }
        self.send(messages)
    }

    /// Goes with each ping: tells the other nodes of a stall, so that they do not make this node the leader.
    pub(super) fn tell_stall(&mut self, now: Now) {
        if self.is_stalled(now)
            && let Ok(bytes) = (Peer::Stalled { ms: self.waited_ms(now) }).encode()
        {
            self.out.extend(self.view.peers.nodes().map(|to| Action::Send { to, bytes: bytes.clone() }));
        }
    }

    /// Runs with every tick: hands the leadership over during a stall, and logs the stalls of all nodes.
    pub(super) fn watch_stalls(&mut self, now: Now) {
        if self.view.leads()
            && self.waited_ms(now) >= self.view.token_ms
            && self.view.raw.raft.lead_transferee.is_none()
            && self.is_dispensable(now)
            && let Some(next_leader) = self.view.best_next_leader()
        {
            self.transfer_leader(next_leader);
        }

        let stalled = self.long_stalls(now);
        for node in &stalled {
            if !self.stall.logged.contains(node) {
                self.log(self.stall_text(*node));
            }
        }
        self.stall.logged = stalled;

        if let Some(wait) = self.stall.wait
            && !wait.is_silent
            && now.ms >= wait.answered + self.stall_timeout_ms()
            && self.can_be_replaced(now)
        {
            self.stall.wait = Some(Wait { is_silent: true, ..wait });
            let seconds = self.stall_timeout_ms() / 1000;
            self.log(format!(
                "no write to the system disk has completed for {seconds} s: this node falls silent, so that the \
                 others fence it"
            ));
        }
    }

    /// Whether the other voters can elect a leader without this node.
    fn is_dispensable(&self, now: Now) -> bool {
        let view = &self.view;
        // A node that is back votes if it has kept its log. It cannot join first, because this leader proposes nothing.
        let has_log = |node| match (view.member(node), view.peers.hello(node)) {
            (Some(member), Some(hello)) => member.store == hello.store,
            _ => false,
        };
        let can_vote = |node: &NodeId| {
            view.peers.present(now, *node, view.token_ms / 2) && view.can_write(now, *node) && has_log(*node)
        };
        view.raw.raft.prs().has_quorum(&view.peers.nodes().filter(can_vote).map(|node| node.0).collect())
    }

    /// The nodes, this one included, whose stall has lasted long enough to be reported.
    fn long_stalls(&self, now: Now) -> BTreeSet<NodeId> {
        let view = &self.view;
        let is_long = |waited_ms: u64| waited_ms >= REPORT_AFTER_MS;
        let others = view.peers.nodes().filter(|node| view.peers.stall(now, *node, view.token_ms).is_some_and(is_long));
        let mut stalled: BTreeSet<NodeId> = others.collect();
        if is_long(self.waited_ms(now)) {
            stalled.insert(view.me());
        }
        stalled
    }

    fn stall_text(&self, node: NodeId) -> String {
        let name = self.view.conf.name_of(node);
        let seconds = REPORT_AFTER_MS / 1000;
        format!(
            "{name} has waited for its system disk for more than {seconds} s: it keeps its locks, but does not vote"
        )
    }

    pub(super) fn stall_notes(&self, now: Now) -> Vec<Note> {
        let note = |node: NodeId| {
            let name = self.view.conf.name_of(node);
            Note::new(NoteKind::Disk, self.stall_text(node)).with(format!("on {name}: dmesg | tail")).about(name)
        };
        self.long_stalls(now).into_iter().map(note).collect()
    }
}

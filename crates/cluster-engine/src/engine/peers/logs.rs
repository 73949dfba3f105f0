//! Remembers what the other nodes have said about their logs. Before a node without a majority goes on alone, it must
//! know that no other node has a newer log. `pair/newest.rs` makes that check.

use cluster_conf::NodeId;
use raft::eraftpb::{Message, MessageType};

use super::Peers;
use crate::engine::Now;
use crate::peer::LogEnd;

/// What is known about another node's log since its last greeting.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// Its last answer to a query, and when that arrived, on the clock of [`Peers::unpaused_ms`].
    told: Option<(u64, LogReport)>,
    /// Its log is at least this new, according to its messages in elections.
    shown: LogEnd,
    /// The version of its configuration, if that lacks this node.
    removed_by: Option<u32>,
}

/// A node's answer to a query about its log.
#[derive(Debug, Clone, Copy)]
pub struct LogReport {
    pub end: LogEnd,
    pub has_leader: bool,
}

impl Peers {
    pub fn note_log(&mut self, now: Now, node: NodeId, told: LogReport) {
        let at = self.unpaused_ms(now);
        if let Some(peer) = self.others.get_mut(&node) {
            peer.log.told = Some((at, told));
        }
    }

    /// The answer that `node` has given within the last `token_ms`.
    pub fn reported_log(&self, now: Now, node: NodeId, token_ms: u64) -> Option<LogReport> {
        let (at, told) = self.others.get(&node)?.log.told?;
        if self.unpaused_ms(now) < at + token_ms { Some(told) } else { None }
    }

    /// Notes what a message of the raft library shows about its sender's log.
    pub fn note_election(&mut self, message: &Message) {
        let end = match message.get_msg_type() {
            MessageType::MsgRequestPreVote => LogEnd { term: message.log_term, index: message.index },
            MessageType::MsgRequestPreVoteResponse => LogEnd { term: message.commit_term, index: message.commit },
            _ => return,
        };
        if let Some(peer) = self.others.get_mut(&NodeId(message.from)) {
            peer.log.shown = peer.log.shown.max(end);
        }
    }

    /// How new the log of `node` is at least. This is known without a query.
    pub fn shown_log(&self, node: NodeId) -> LogEnd {
        self.others.get(&node).map(|peer| peer.log.shown).unwrap_or_default()
    }

    /// Notes that `node` refuses sessions, because its configuration `version` lacks this node.
    pub fn note_removal(&mut self, node: NodeId, version: u32) {
        if let Some(peer) = self.others.get_mut(&node) {
            peer.log.removed_by = Some(version);
        }
    }

    /// A node whose configuration is newer than `version` and lacks this node.
    pub fn removed_by(&self, version: u32) -> Option<NodeId> {
        self.others.iter().find(|(_, peer)| peer.log.removed_by > Some(version)).map(|(node, _)| *node)
    }
}

//! Checks an administrator's statement that this node's log is the newest, as far as the other nodes can tell.
//!
//! A node that goes on alone makes all other nodes drop their logs. If one of those logs is newer, the cluster forgets
//! locks that are in use, and which mirror copies are stale. Every node that is heard counts, whether it votes or not:
//! an old log is wrong about the voters too.

use cluster_conf::NodeId;
use nines_proto::ctl::{ErrorKind, Note, NoteKind};

use crate::engine::calls::Refused;
use crate::engine::{Action, Now, View};
use crate::peer::{LogEnd, Peer};

/// Why this node must not go on from its own log. Each names the node that gives the reason.
#[derive(Debug, Clone, Copy)]
pub(super) enum Objection {
    /// The node has a newer cluster.conf, which lacks this node.
    Removed(NodeId),
    /// The node has a newer log.
    Newer(NodeId),
    /// The node leads, or follows a leader.
    HasLeader(NodeId),
    /// The node has not answered the query about its log.
    NoAnswer(NodeId),
    /// The node has lost its log, and guests or volumes may still be active on it. They would be started a second time.
    Unclean(NodeId),
}

impl Objection {
    pub fn reason(self, view: &View) -> String {
        let (node, what) = match self {
            Self::Removed(node) => (node, "has a newer cluster.conf, from which this host was removed"),
            Self::Newer(node) => (node, "has a newer log than this host"),
            Self::HasLeader(node) => (node, "still has a leader, so the cluster may work without this host"),
            Self::NoAnswer(node) => (node, "is heard, but has not said yet how new its log is"),
            Self::Unclean(node) => {
                let leftovers = view.peers.hello(node).map(|hello| hello.leftovers.join(", ")).unwrap_or_default();
                return format!("{} has lost its log, but still has {leftovers}", view.conf.name_of(node));
            }
        };
        format!("{} {what}", view.conf.name_of(node))
    }

    /// The note that takes the place of the advice to go on alone.
    pub fn note(self, view: &View) -> Note {
        let (Self::Removed(node)
        | Self::Newer(node)
        | Self::HasLeader(node)
        | Self::NoAnswer(node)
        | Self::Unclean(node)) = self;
        let name = view.conf.name_of(node);
        Note::new(NoteKind::Lost, self.reason(view)).with(format!("on {name}: cluster-stat"))
    }

    fn refusal(self, view: &View) -> Refused {
        let (kind, advice) = match self {
            Self::Removed(_) => (ErrorKind::Invalid, "cluster-join(8) says how to take a host back"),
            Self::Newer(_) => (ErrorKind::Invalid, "type this command there"),
            Self::HasLeader(_) | Self::NoAnswer(_) => (ErrorKind::Busy, "type cluster-stat there, or try again"),
            Self::Unclean(_) => (ErrorKind::Busy, "stop that there, or reboot that host, and try again"),
        };
        (kind, format!("{}: {advice}", self.reason(view)))
    }
}

impl View {
    /// Whether this node leads, or follows a leader. A node that starts no elections cannot tell, because the raft
    /// library lets it keep a dead leader for ever.
    pub(super) fn has_leader(&self) -> bool {
        self.leader().is_some() && self.raw.raft.promotable() && !self.identity.catching_up
    }

    fn log_end(&self) -> LogEnd {
        let log = &self.raw.raft.raft_log;
        LogEnd { term: log.last_term(), index: log.last_index() }
    }

    /// The nodes that are heard, except those that are about to drop their logs anyway.
    fn nodes_to_compare(&self, now: Now) -> impl Iterator<Item = NodeId> {
        let counts = move |node: &NodeId| self.peers.epoch(*node) >= self.identity.forced.epoch;
        self.peers.nodes().filter(move |node| self.present(now, *node)).filter(counts)
    }

    /// Asks the other nodes about their logs, as long as an administrator could let this node go on alone.
    pub(crate) fn query_logs(&self, now: Now) -> Vec<Action> {
        if self.missed_voters(now).is_empty() && self.other_of_pair().is_none_or(|peer| self.present(now, peer)) {
            return Vec::new();
        }
        let Ok(query) = Peer::LogQuery.encode() else { return Vec::new() };
        self.nodes_to_compare(now).map(|to| Action::Send { to, bytes: query.clone() }).collect()
    }

    /// The answer to another node's query about this node's log.
    pub(crate) fn tell_log(&self, to: NodeId) -> Option<Action> {
        let bytes = Peer::Log { end: self.log_end(), has_leader: self.has_leader() }.encode().ok()?;
        Some(Action::Send { to, bytes })
    }

    /// The node with the newest log, if that is newer than this node's.
    pub(super) fn newer_node(&self, now: Now) -> Option<NodeId> {
        let own = self.log_end();
        let end_of = |node: NodeId| match self.peers.reported_log(now, node, self.token_ms) {
            Some(told) => told.end,
            None => {
                // A greeting has no term. But a log with a committed entry beyond the end of this log is newer.
                let index = self.peers.hello(node).map_or(0, |hello| hello.commit);
                self.peers.shown_log(node).max(LogEnd { index, ..own })
            }
        };
        let (end, node) = self.nodes_to_compare(now).map(|node| (end_of(node), node)).max()?;
        if end > own { Some(node) } else { None }
    }

    pub(super) fn objection(&self, now: Now) -> Option<Objection> {
        let from_its_answer = |node: NodeId| match self.peers.reported_log(now, node, self.token_ms) {
            Some(told) if told.has_leader => Some(Objection::HasLeader(node)),
            Some(_) => None,
            None => Some(Objection::NoAnswer(node)),
        };
        let is_unclean = |node: &NodeId| {
            let has_leftovers = self.peers.hello(*node).is_some_and(|hello| !hello.leftovers.is_empty());
            has_leftovers && self.is_reinstalled(*node) && self.heard_by(now, *node).is_some()
        };
        if let Some(node) = self.peers.removed_by(self.conf.version) {
            return Some(Objection::Removed(node));
        }
        if let Some(node) = self.peers.nodes().find(is_unclean) {
            return Some(Objection::Unclean(node));
        }
        if let Some(objection) = self.nodes_to_compare(now).find_map(from_its_answer) {
            return Some(objection);
        }
        self.newer_node(now).map(Objection::Newer)
    }

    /// Why the statement that this node's log is the newest is refused, if it is.
    pub(super) fn refuse_as_newest(&self, now: Now) -> Option<Refused> {
        if let Some(objection) = self.objection(now) {
            return Some(objection.refusal(self));
        }
        let may_yet_answer = |node: &NodeId| !self.present(now, *node) && !self.peers.silent(now, *node, self.token_ms);
        let node = self.peers.nodes().find(may_yet_answer)?;
        let name = self.conf.name_of(node);
        Some((ErrorKind::Busy, format!("cluster-join has just started, and may yet hear {name}: try again")))
    }
}

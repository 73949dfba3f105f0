//! Risks of split brain: two clusters, or two histories of one cluster, that may grant the same lock to two hosts.
//!
//! A node that notices this danger reports it before everything else. The node also stops granting locks if its side
//! has no majority of the configured nodes, while the other side decides without this node. In that case neither side
//! can know that it is the right one. A single node that contradicts a majority does not stop grants.

use cluster_conf::NodeId;
use nines_proto::ctl::{FenceEnd, Note, NoteKind};

use crate::engine::peers::Peers;
use crate::engine::{Now, View};

/// A risk of split brain, from a conflict between this node and another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Danger {
    /// The conflict and the way to end it, for the administrator.
    pub what: String,
    pub command: String,
    /// The other node may grant locks without asking this node.
    pub may_grant_locks: bool,
}

impl Peers {
    /// Notes a danger that involves `node`. Returns whether it is new.
    pub fn note_danger(&mut self, node: NodeId, danger: Danger) -> bool {
        let before = self.dangers.insert(node, danger.clone());
        before != Some(danger)
    }

    /// Clears the danger from `node`. Returns whether there was one.
    pub fn clear_danger(&mut self, node: NodeId) -> bool {
        self.dangers.remove(&node).is_some()
    }
}

impl View {
    /// Whether another side may grant the same locks as this side, and this side has no majority of the configured
    /// nodes.
    pub(crate) fn is_contested(&self, now: Now) -> bool {
        let is_configured = |node: &NodeId| self.conf.node(*node).is_some();
        if !self.peers.dangers.iter().any(|(node, danger)| danger.may_grant_locks && is_configured(node)) {
            return false;
        }
        let is_on_our_side =
            |node: NodeId| node == self.me() || (!self.peers.dangers.contains_key(&node) && self.present(now, node));
        let our_side = self.conf.nodes.iter().filter(|node| is_on_our_side(node.id)).count();
        2 * our_side <= self.conf.nodes.len()
    }

    /// Why no lock is granted, if [`Self::is_contested`] is true.
    pub(crate) fn contested_reason(&self, now: Now) -> Option<String> {
        let danger = self.peers.dangers.values().find(|danger| danger.may_grant_locks)?;
        if self.is_contested(now) { Some(format!("{}; what is held stays held", danger.what)) } else { None }
    }

    /// The notes about risks of split brain. The status shows them first.
    pub(crate) fn danger_notes(&self, now: Now) -> Vec<Note> {
        let note = |(node, danger): (&NodeId, &Danger)| {
            Note::new(NoteKind::Danger, &danger.what).about(self.conf.name_of(*node)).with(&danger.command)
        };
        let mut notes: Vec<Note> = self.peers.dangers.iter().map(note).collect();
        for (node, peer) in &self.peers.others {
            // Only an acknowledged fencing counts here. An agent may have closed the node's switch port instead of
            // cutting its power: such a node runs on, but harms nobody.
            let acknowledged = || {
                let last =
                    self.state.fencing.history().filter(|past| past.node == *node).max_by_key(|past| past.number);
                last.is_some_and(|past| matches!(past.end, Some(FenceEnd::Acknowledged { .. })))
            };
            let boot = peer.hello.as_ref().map_or("", |hello| &hello.boot);
            if self.present(now, *node) && self.state.is_fenced_boot(*node, boot) && acknowledged() {
                let name = self.conf.name_of(*node);
                let what = format!("{name} was acknowledged to be off, but it runs: other hosts may have what it held");
                let command = format!("on {name}: reboot -f");
                notes.push(Note::new(NoteKind::Danger, what).about(name).with(command));
            }
        }
        notes
    }
}

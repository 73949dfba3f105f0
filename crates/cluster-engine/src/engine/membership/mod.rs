//! Keeps these in line with the configuration in force: cluster.conf on this node's disk, the sessions, the members and
//! the voters. Also decides whether this node still belongs to the cluster.

mod calls;
mod departure;
mod file;
mod handover;
mod joining;
mod voters;

use std::collections::BTreeMap;

use cluster_conf::{Conf, NodeId, hash};
use nines_proto::ctl::{Note, NoteKind};

use super::{Action, Now, View};
use calls::PendingUpdate;
pub(super) use departure::{departure_key, departure_value};

/// What this node knows about the configuration and about its own place in it.
#[derive(Debug)]
pub struct Membership {
    /// Version and hash of the cluster.conf on this node's disk.
    file_version: u32,
    file_hash: String,
    /// The version that is being written to the disk.
    writing: Option<u32>,
    /// When the last attempt to write a version failed.
    failed: Option<u64>,
    /// The last version for which this node has reported to the log whether the file is on its disk.
    reported_version: u32,
    /// The version in force, if another node has sent it and this node's log has not reached it yet. Otherwise 0.
    learned: u32,
    /// The clients' updates of the configuration that are committed, but not answered yet.
    updates: Vec<PendingUpdate>,
    /// The version of the configuration that removed this node.
    removed: Option<u32>,
    /// The other nodes have ended their sessions with this node, so they do not need its vote any more.
    dropped: bool,
    /// The nodes that this node has sessions with, or tries to open them to.
    session_nodes: Vec<NodeId>,
    /// When this node last proposed the first configuration of the cluster.
    proposed: Option<u64>,
    /// When this node last proposed that a node joined or is lost, by node.
    changes: BTreeMap<NodeId, u64>,
    /// The nodes that still vote although they should not, each with the reason.
    kept: Vec<(NodeId, String)>,
}

impl Membership {
    pub fn new(conf: &Conf) -> Self {
        Self {
            file_version: conf.version,
            file_hash: hash(&conf.text),
            writing: None,
            failed: None,
            reported_version: 0,
            learned: 0,
            updates: Vec::new(),
            removed: None,
            dropped: false,
            session_nodes: Vec::new(),
            proposed: None,
            changes: BTreeMap::new(),
            kept: Vec::new(),
        }
    }

    /// The nodes that this node has sessions with, or tries to open them to.
    pub fn session_nodes(&self) -> &[NodeId] {
        &self.session_nodes
    }

    /// The nodes to have sessions with, or `None` if they have not changed. They are all configured nodes, and removed
    /// nodes that are still voters or learners.
    pub fn update_sessions(&mut self, view: &View) -> Option<Vec<NodeId>> {
        let mut nodes: Vec<NodeId> = view.conf.nodes.iter().map(|node| node.id).collect();
        nodes.extend(view.voters_and_outgoing());
        nodes.extend(view.learners());
        nodes.retain(|node| *node != view.me());
        nodes.sort_unstable();
        nodes.dedup();
        if nodes == self.session_nodes {
            return None;
        }
        self.session_nodes.clone_from(&nodes);
        Some(nodes)
    }

    /// Handles a new greeting of `node`. Earlier proposals about that node may be out of date now.
    pub fn greeted(&mut self, node: NodeId) {
        self.changes.remove(&node);
    }

    /// The version of the cluster.conf on this node's disk.
    pub fn file_version(&self) -> u32 {
        self.file_version
    }

    /// The version in force that another node has sent, or 0 if this node's log has reached it.
    pub fn learned(&self) -> u32 {
        self.learned
    }

    /// Records the version in force that another node has sent, and that this node's log has not reached yet.
    pub fn learn(&mut self, version: u32) {
        self.learned = version;
    }

    /// Records that this node's log has reached this version of the configuration.
    pub fn reached(&mut self, version: u32) {
        if version >= self.learned {
            self.learned = 0;
        }
    }

    /// Records whether the configuration `version`, which is now in force here, has removed this node.
    pub fn adopted(&mut self, view: &View, version: u32) {
        self.removed = match view.conf.node(view.me()) {
            Some(_) => None,
            None => self.removed.or(Some(version)),
        };
        self.dropped &= self.removed.is_some();
    }

    /// Whether the other nodes may still need this node's vote, at least to commit its removal. This node may never see
    /// that commit in its own log, because the others end their sessions with it as soon as they can.
    fn is_needed(&self, view: &View) -> bool {
        // Until a change of the voters is complete, a majority of the old voters has to agree as well.
        !self.dropped && view.voters_and_outgoing().contains(&view.me())
    }

    /// Another node has ended its sessions with this node. It has configuration `version`, and has applied its log up
    /// to entry `applied`. This proves that this node no longer votes only if the other node's log is ahead. A node
    /// whose log is new, or not read yet, has decided by the configuration alone.
    pub fn dropped(&mut self, view: &View, version: u32, applied: u64) {
        let is_log_ahead = applied > view.raw.raft.raft_log.committed;
        if is_log_ahead && self.removed.is_some_and(|removed| version >= removed) {
            self.dropped = true;
        }
    }

    /// Whether this node was a member until a configuration removed it.
    pub fn is_expelled(&self, view: &View) -> bool {
        self.removed.is_some() && view.was_admitted && view.member(view.me()).is_none()
    }

    /// Ends the daemon when this node has left the cluster or was removed, and the others do not need it any more.
    pub fn end_daemon(&self, now: Now, view: &View) -> Option<Action> {
        if view.stopping {
            return None;
        }
        let needed = self.is_needed(view);
        let Some(version) = self.removed else {
            let until = view.leaving?;
            let others_suffice = !view.leads() && view.voters().len() > 2 && !view.must_hand_over(now);
            return if now.ms >= until || !needed || others_suffice { Some(Action::Stop) } else { None };
        };
        if self.file_version < version || needed {
            return None;
        }
        if view.is_leaving() {
            return Some(Action::Stop);
        }
        if !self.updates.is_empty() {
            return None;
        }
        Some(Action::Exit(format!("this node is not in configuration {version}: it was removed from the cluster")))
    }

    /// Notes about problems with the configuration and the voters.
    pub fn notes(&self, now: Now, view: &View) -> Vec<Note> {
        let mut notes = Vec::new();
        let note = |what: String| Note::new(NoteKind::Configuration, what);
        if let Some(current) = view.state.configured.current() {
            let version = self.file_version;
            let is_current = version == current.version && self.file_hash == current.hash;
            if version > current.version {
                let what = format!("cluster.conf here has version {version}, {} is in force", current.version);
                notes.push(note(what).with("cluster-conf update /etc/cluster/cluster.conf"));
            } else if !is_current && self.failed.is_some() {
                notes.push(note(format!("cluster.conf here cannot be brought to version {}", current.version)));
            }
            for node in &view.conf.nodes {
                let stored = view.state.configured.stored(node.id);
                if let Some(stored) = stored.filter(|stored| !stored.why.is_empty()) {
                    let what = format!("{}: configuration {}: {}", node.name, stored.version, stored.why);
                    notes.push(note(what).about(&node.name));
                }
            }
        }

        if let Some(version) = self.removed {
            notes.push(note(format!("this node is not in configuration {version}")));
        }
        for (node, why) in &self.kept {
            let name = view.conf.name_of(*node);
            notes.push(note(format!("{name} still votes: {why}")).about(name));
        }
        for (node, store) in view.peers.stores(now, view.token_ms) {
            if let Some(removed) = view.state.configured.removed(store)
                && view.conf.node(node).is_some()
            {
                let name = view.conf.name_of(node);
                let what = format!(
                    "{name} is kept out: its log belongs to a node that configuration {} removed",
                    removed.version
                );
                let command = format!("on {name}: stop cluster-join, rm -r /var/lib/cluster, and start it again");
                notes.push(note(what).about(name).with(command));
            }
        }
        notes
    }
}

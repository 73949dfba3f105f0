//! Which nodes hear each other. Each node says in its pings which nodes it hears, so every node also knows the paths
//! between the others. If the leader has a broken path, the leadership moves to a node with more good paths before any
//! node is fenced because of it.
//!
//! A path is good when both ends hear each other. If this node does not hear a node, it relies on what the other nodes
//! report about that node.

use std::collections::BTreeMap;

use cluster_conf::NodeId;
use nines_proto::ctl::{Note, NoteKind};

use crate::engine::peers::Peers;
use crate::engine::{Now, View};
use crate::state::fence::Operation;

/// How many token times a path must be broken before it is reported, and before the leadership moves because a node
/// does not hear the leader. A node that has just started may need this long to open its sessions.
const TOKENS_UNTIL_SETTLED: u64 = 3;
/// The largest number of attempts in a row to move the leadership. The pause grows after each one.
const MAX_ATTEMPTS: u32 = 5;

/// One attempt, or several in a row, to move the leadership to a node with better paths.
#[derive(Debug, Clone, Copy, Default)]
struct Moves {
    /// The time of the last attempt.
    at: u64,
    attempts: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Paths {
    /// The broken paths between running nodes. The key is the receiver and the sender that it does not hear. The value
    /// is when the path broke.
    broken_paths: BTreeMap<(NodeId, NodeId), u64>,
    /// This leader's attempts to hand the leadership over because of these paths.
    moved: Option<Moves>,
}

impl Peers {
    /// Whether `node` recently reported that it hears `other`. `None` if `node` is silent, or has no recent report.
    fn says(&self, now: Now, node: NodeId, other: NodeId, token_ms: u64) -> Option<bool> {
        let hears = self.others.get(&node)?.hears.as_ref()?;
        let is_recent = self.present(now, node, token_ms) && now.ms < hears.at + token_ms;
        if is_recent { Some(hears.nodes.contains(&other)) } else { None }
    }

    /// Whether a node that reported at the time `at` that it hears `other` must have heard `other` later than this
    /// node did. A report just after a failure of `other` proves nothing: it may be based on an earlier message.
    fn is_later(&self, now: Now, at: u64, other: NodeId, token_ms: u64) -> bool {
        self.heard_ms(now, other).is_none_or(|heard| at > heard + Self::listing_time_ms(token_ms) + token_ms / 20)
    }

    /// The third node that last reported hearing `node`, if the report is recent and proves that `node` was alive after
    /// this node last heard it.
    fn heard_later_by(&self, now: Now, node: NodeId, token_ms: u64) -> Option<NodeId> {
        let third_party = self.others.get(&node)?.third_party?;
        let is_recent = now.ms < third_party.at + token_ms && self.present(now, third_party.by, token_ms);
        if is_recent && self.is_later(now, third_party.at, node, token_ms) { Some(third_party.by) } else { None }
    }
}

impl Paths {
    /// Runs with every tick: finds the broken paths. Returns the node that is to lead from now on, if it has better
    /// paths than this leader.
    pub fn due(&mut self, now: Now, view: &View) -> Option<NodeId> {
        self.broken_paths = self.find_broken_paths(now, view);
        if view.leads() {
            return self.better_leader(now, view);
        }
        self.moved = None;
        None
    }

    fn find_broken_paths(&self, now: Now, view: &View) -> BTreeMap<(NodeId, NodeId), u64> {
        let is_running =
            |node: &NodeId| *node == view.me() || view.present(now, *node) || view.reached_by(now, *node).is_some();
        let running: Vec<NodeId> = view.conf.nodes.iter().map(|node| node.id).filter(is_running).collect();
        let mut broken_paths = BTreeMap::new();
        for listener in &running {
            for speaker in running.iter().filter(|speaker| *speaker != listener) {
                if view.hears(now, *listener, *speaker) == Some(false) {
                    let path = (*listener, *speaker);
                    broken_paths.insert(path, self.broken_paths.get(&path).copied().unwrap_or(now.ms));
                }
            }
        }
        broken_paths
    }

    /// A node with more good paths than this leader, if this leader does not hear a node that others hear, or if a node
    /// does not hear this leader.
    fn better_leader(&mut self, now: Now, view: &View) -> Option<NodeId> {
        let me = view.me();
        let concerns_leader = |((listener, speaker), since): (&(NodeId, NodeId), &u64)| {
            if *listener == me {
                // Do not wait here: the node that this leader does not hear would soon be lost, and then fenced.
                view.peers.heard_later_by(now, *speaker, view.token_ms).is_some()
            } else {
                *speaker == me && view.is_settled(now, *since)
            }
        };

        if !self.broken_paths.iter().any(concerns_leader) {
            self.moved = None;
            return None;
        }
        let Moves { at, attempts } = self.moved.unwrap_or_default();
        let is_too_early = attempts > 0 && now.ms < at + (view.token_ms << attempts);
        let is_handing_over = view.raw.raft.lead_transferee.is_some();
        if is_too_early || attempts >= MAX_ATTEMPTS || is_handing_over {
            return None;
        }

        // After several failed attempts to fence a node, this node may be the leader because the agents of the other
        // hosts do not work. Then it keeps the leadership.
        let keeps_failing = |operation: &Operation| operation.node != me && operation.attempts >= 3;
        if view.state.fencing.all_pending().any(keeps_failing) {
            return None;
        }

        // The new leader must have strictly more paths. Otherwise the leadership would circle among nodes that each
        // miss a path.
        let next_leader = view.best_next_leader()?;
        if view.leader_score(now, next_leader) <= view.leader_score(now, me) {
            return None;
        }
        self.moved = Some(Moves { at: now.ms, attempts: attempts + 1 });
        Some(next_leader)
    }

    /// Notes about broken paths between running nodes.
    pub fn notes(&self, now: Now, view: &View) -> Vec<Note> {
        let settled = self.broken_paths.iter().filter(|(_, since)| view.is_settled(now, **since));
        let notes = settled.filter_map(|((listener, speaker), _)| {
            let both = self.broken_paths.contains_key(&(*speaker, *listener));
            if both && listener > speaker {
                return None;
            }
            let to = view.conf.name_of(*listener);
            let from = view.conf.name_of(*speaker);
            let broken = if both {
                format!("{to} and {from} do not hear each other, and others hear both")
            } else {
                format!("{to} does not hear {from}, which hears it")
            };
            let address = view.link_address(*listener, 0);
            let on = if *speaker == view.me() { String::new() } else { format!("on {from}: ") };
            let what = format!("{broken}: look at the cable, the switch and the firewalls between them");
            let note = Note::new(NoteKind::Network, what).about(to);
            Some(match address.rsplit_once(':') {
                Some((host, port)) => note.with(format!("{on}nc -vz {} {port}", host.trim_matches(['[', ']']))),
                None => note,
            })
        });
        notes.collect()
    }
}

impl View {
    /// Whether `node` hears `other`. `None` if this node does not know.
    fn hears(&self, now: Now, node: NodeId, other: NodeId) -> Option<bool> {
        if node == self.me() {
            return Some(self.present(now, other));
        }
        self.peers.says(now, node, other, self.token_ms)
    }

    /// Whether the path between two nodes is good: at least one direction is known to work, and none to be broken.
    fn linked(&self, now: Now, one: NodeId, other: NodeId) -> bool {
        match (self.hears(now, one, other), self.hears(now, other, one)) {
            (None, None) => false,
            (there, back) => there != Some(false) && back != Some(false),
        }
    }

    /// The number of nodes that `node` has a good path to.
    fn reach(&self, now: Now, node: NodeId) -> usize {
        self.conf.nodes.iter().filter(|other| other.id != node && self.linked(now, node, other.id)).count()
    }

    /// How good a leader `node` would be: the number of nodes that it has a good path to. 0 if this node has no good
    /// path to it, and so cannot hand the leadership over.
    pub(crate) fn leader_score(&self, now: Now, node: NodeId) -> usize {
        if node == self.me() || self.linked(now, self.me(), node) { self.reach(now, node) } else { 0 }
    }

    /// A node that still hears `node` although this node does not, which proves that `node` is not off. A node that is
    /// about to join or to leave counts too.
    pub(crate) fn reached_by(&self, now: Now, node: NodeId) -> Option<NodeId> {
        let member =
            |other: &NodeId| self.member(*other).is_some_and(|member| member.is_present() || member.has_left());
        let counts = |other: &NodeId| member(other) || self.voters().contains(other);
        let mut others = self.peers.others.keys().copied().filter(|other| *other != node);
        let names = |other: &NodeId| self.peers.says(now, *other, node, self.token_ms) == Some(true);
        others
            .find(|other| counts(other) && names(other))
            .or(self.peers.heard_later_by(now, node, self.token_ms).filter(counts))
    }

    fn is_settled(&self, now: Now, since: u64) -> bool {
        now.ms >= since + TOKENS_UNTIL_SETTLED * self.token_ms
    }
}

//! Records the sessions with other nodes: when they open and end, and when a message last arrived over each.
//!
//! The daemon numbers its sessions, and `link` is such a number. `ring` is the index of the session's network.

use cluster_conf::NodeId;

use super::logs::Log;
use super::{Heard, Peer, Peers};
use crate::engine::Now;
use crate::peer::Hello;

/// The largest number of sessions with nodes that are not in this node's configuration yet.
const MAX_STRANGERS: usize = 64;

impl Peers {
    /// Keeps a session with a node that is not in this node's configuration yet.
    pub fn keep_stranger(&mut self, link: u64, ring: usize, hello: Hello) {
        if self.strangers.len() < MAX_STRANGERS {
            self.strangers.insert((hello.node, ring), (link, hello));
        }
    }

    /// Notes a new session and its greeting. Returns false if the greeting says nothing new.
    pub fn greeted(&mut self, now: Now, link: u64, ring: usize, hello: &Hello) -> bool {
        let ms = self.unpaused_ms(now);
        let Some(peer) = self.others.get_mut(&hello.node) else { return false };
        let same_run =
            peer.hello.as_ref().filter(|known| known.incarnation == hello.incarnation && known.store == hello.store);

        // Two threads report two sessions, perhaps not in the order in which the sessions opened. So an older
        // greeting may come after a newer one.
        if same_run.is_some_and(|known| known.greeting > hello.greeting) {
            return false;
        }
        let is_same_greeting = same_run.is_some_and(|known| known.greeting == hello.greeting);
        if !is_same_greeting {
            peer.links.iter_mut().for_each(|link| link.sessions.clear());
            peer.hears = None;
            peer.log = Log::default();
        }
        let is_further_session = is_same_greeting && peer.links.iter().any(|link| !link.sessions.is_empty());
        let Some(slot) = peer.links.get_mut(ring) else { return false };
        slot.sessions.insert(link);
        slot.heard = Some(ms);
        peer.heard = Some(Heard { ms, at: now.ms, unix: now.unix });
        if is_further_session {
            // This session only repeats the greeting of an earlier session, and this node has newer information by now.
            return false;
        }
        peer.snapshot_sent = None;
        peer.told_conf = Some(now.ms);
        peer.hello = Some(hello.clone());
        true
    }

    /// Notes a message of `node` over the session `link`. Returns false if that session has been replaced.
    pub fn heard(&mut self, now: Now, node: NodeId, link: u64) -> bool {
        let ms = self.unpaused_ms(now);
        let Some(peer) = self.others.get_mut(&node) else { return false };
        let Some(ring) = peer.links.iter_mut().find(|ring| ring.sessions.contains(&link)) else { return false };
        ring.heard = Some(ms);
        peer.heard = Some(Heard { ms, at: now.ms, unix: now.unix });
        true
    }

    /// Notes the end of the session `link`. Returns true if it was the last one with `node`, and false if others remain
    /// or it had been replaced before.
    pub fn down(&mut self, now: Now, node: NodeId, link: u64, token_ms: u64) -> bool {
        self.strangers.retain(|_, (known, _)| *known != link);
        let present = self.present(now, node, token_ms);
        let Some(peer) = self.others.get_mut(&node) else { return false };
        let Some(ring) = peer.links.iter_mut().find(|ring| ring.sessions.contains(&link)) else { return false };
        ring.sessions.remove(&link);
        let last = peer.links.iter().all(|ring| ring.sessions.is_empty());
        peer.closed = if last && present { peer.heard.map(|heard| heard.ms) } else { None };
        last
    }

    /// Whether `node` closed its last session, and has not been heard since. A host that loses its power or its network
    /// closes no session. So a closed session means that only the daemon has ended, and init will restart it.
    pub fn has_closed(&self, node: NodeId) -> bool {
        let peer = self.others.get(&node);
        peer.is_some_and(|peer| peer.closed.is_some() && peer.closed == peer.heard.map(|heard| heard.ms))
    }

    /// Keeps records of exactly these nodes from now on. Returns the sessions of nodes that had no record before, each
    /// as its number, its network and its greeting. The oldest comes first, because it may belong to a former run.
    pub fn follow(&mut self, nodes: &[NodeId], now: Now) -> Vec<(u64, usize, Hello)> {
        let since = self.unpaused_ms(now);
        self.others.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.others.entry(*node).or_insert_with(|| Peer { since, ..Peer::default() });
        }
        let mut sessions = Vec::new();
        for ((node, ring), (link, hello)) in std::mem::take(&mut self.strangers) {
            if nodes.contains(&node) {
                sessions.push((link, ring, hello));
            } else {
                self.strangers.insert((node, ring), (link, hello));
            }
        }
        sessions.sort_unstable_by_key(|(link, _, _)| *link);
        sessions
    }
}

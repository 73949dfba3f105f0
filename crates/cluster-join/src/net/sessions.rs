//! The table of open sessions, both incoming and outgoing, and the detection of duplicate messages.

use std::collections::BTreeMap;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;

use anyhow::ensure;
use cluster_conf::NodeId;
use cluster_engine::Incarnation;
use cluster_engine::peer::RINGS;
use nines_proto::session::{Key, Keyring};
use nines_sys::tcp::is_unanswered;

use super::queue::Queue;
use super::window::Window;

/// Identifies a session with a node. At most one open session has a given `Slot`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    pub node: NodeId,
    /// The network: 0 or 1.
    pub ring: usize,
    /// This node opened the session.
    pub ours: bool,
}

/// An open session, as far as the main loop needs it to send messages and to end it.
#[derive(Debug)]
pub struct Session {
    /// The session's number. It tells this session from an earlier or later one in the same slot.
    pub link: u64,
    /// The run of the other node's daemon.
    pub incarnation: Incarnation,
    pub key: Key,
    pub stream: TcpStream,
    pub queue: Queue,
}

#[derive(Debug, Default)]
pub struct Sessions {
    open: BTreeMap<Slot, Session>,
    /// The messages that have arrived from each node.
    windows: BTreeMap<NodeId, Window>,
    /// Counts how often sessions were closed because this node's state or key changed. A session whose handshake began
    /// before the last increment is out of date too, and is refused.
    resets: u64,
}

/// The result of sending a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sent {
    Queued,
    /// No session with the node can send the message.
    Unreachable,
    /// The send queues of all sessions are full.
    Full,
}

impl Session {
    fn end(&self) {
        // If this fails, the stream is closed already.
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    /// Whether the kernel at the other end acknowledges what is sent over the session.
    fn is_acknowledged(&self) -> bool {
        !is_unanswered(&self.stream).unwrap_or(true)
    }
}

impl Sessions {
    /// Adds a session. It replaces an earlier session with the same `slot`, and all sessions with earlier runs of the
    /// node. `keys` are the keys in force now. `began` is what [`Self::began`] returned before the greetings of this
    /// session.
    ///
    /// # Errors
    /// A later run of the node is connected, or the key or the greetings of the session are out of date.
    pub fn opened(&mut self, slot: Slot, new: Session, keys: &Keyring, began: u64) -> anyhow::Result<()> {
        ensure!(keys.keys().contains(&new.key), "refused: the key of this session has just been removed");
        ensure!(began == self.resets, "this node's state or key has changed during the handshake: connecting again");
        let later = self.with(slot.node).find(|(_, other)| other.incarnation > new.incarnation);
        if let Some((_, later)) = later {
            anyhow::bail!("refused: a newer incarnation of that node ({}) is already connected", later.incarnation);
        }
        self.open.retain(|other, session| {
            let is_of_earlier_run = other.node == slot.node && session.incarnation < new.incarnation;
            let is_replaced = *other == slot || is_of_earlier_run;
            if is_replaced {
                session.end();
            }
            !is_replaced
        });
        self.open.insert(slot, new);
        Ok(())
    }

    fn with(&self, node: NodeId) -> impl Iterator<Item = (&Slot, &Session)> {
        self.open.iter().filter(move |(slot, _)| slot.node == node)
    }

    /// Whether the message with this `number` arrives for the first time. Also false if another session has replaced
    /// the session `link` over which it came.
    pub fn record_if_new(&mut self, slot: Slot, link: u64, run: u64, number: u64) -> bool {
        let current = self.open.get(&slot).is_some_and(|session| session.link == link);
        if !current {
            return false;
        }
        self.windows.entry(slot.node).or_default().record_if_new(run, number)
    }

    /// Removes a session that has ended. Returns false if it was replaced or removed before.
    pub fn ended(&mut self, slot: Slot, link: u64) -> bool {
        let current = self.open.get(&slot).is_some_and(|session| session.link == link);
        if current && let Some(session) = self.open.remove(&slot) {
            session.end();
        }
        current
    }

    /// Ends the session that this node opened to `node` on the network `ring`, if there is one.
    pub fn end_ours(&mut self, node: NodeId, ring: usize) {
        if let Some(session) = self.open.remove(&Slot { node, ring, ours: true }) {
            session.end();
        }
    }

    /// Returns the value for the argument `began` of [`Self::opened`]. Call this before the greetings are exchanged.
    pub fn began(&self) -> u64 {
        self.resets
    }

    /// Whether any session can send messages to `node`.
    pub fn reaches(&self, node: NodeId) -> bool {
        self.with(node).next().is_some()
    }

    /// Whether `node` has opened a session on this network.
    pub fn has_incoming(&self, node: NodeId, ring: usize) -> bool {
        self.open.contains_key(&Slot { node, ring, ours: false })
    }

    /// Queues a frame on every network to `node`.
    ///
    /// Each end sends over the session that it opened. So if two nodes open one at the same time, both sessions are
    /// used, and the nodes need not agree on one. If this node has no session of its own, or gets no acknowledgements
    /// over it, it also sends over the session that the other node opened: a firewall may let connections through in
    /// only one direction.
    pub fn send(&self, node: NodeId, frame: &Arc<[u8]>) -> Sent {
        let mut sent = Sent::Unreachable;
        for ring in 0..RINGS {
            let ours = self.open.get(&Slot { node, ring, ours: true });
            let theirs = match ours {
                Some(ours) if ours.is_acknowledged() => None,
                _ => self.open.get(&Slot { node, ring, ours: false }),
            };
            for session in ours.into_iter().chain(theirs) {
                if session.queue.offer(frame) {
                    sent = Sent::Queued;
                } else if sent == Sent::Unreachable {
                    sent = Sent::Full;
                }
            }
        }
        sent
    }

    /// Queues a frame for one session with `node`. Sessions that get acknowledgements are tried first.
    pub fn send_once(&self, node: NodeId, frame: &Arc<[u8]>) -> Sent {
        let mut sessions: Vec<_> = self.with(node).collect();
        if sessions.is_empty() {
            return Sent::Unreachable;
        }
        sessions.sort_by_key(|(slot, session)| (!session.is_acknowledged(), slot.ring, !slot.ours));
        for (_, session) in sessions {
            if session.queue.offer(frame) {
                return Sent::Queued;
            }
        }
        Sent::Full
    }

    pub fn end_all(&mut self) {
        self.resets += 1;
        self.open.values().for_each(Session::end);
    }

    /// Ends the sessions with nodes that are not in `nodes`.
    pub fn keep_nodes(&mut self, nodes: &[NodeId]) {
        for (slot, session) in &self.open {
            if !nodes.contains(&slot.node) {
                session.end();
            }
        }
        self.windows.retain(|node, _| nodes.contains(node));
    }

    /// Ends the sessions that other nodes opened with a key that is no longer valid. Also ends the sessions that this
    /// node opened with any key but the main one. This node then opens them again with the main key.
    pub fn keep_keys(&mut self, keys: &Keyring) {
        self.resets += 1;
        for (slot, session) in &self.open {
            let is_valid = if slot.ours { keys.is_main(&session.key) } else { keys.keys().contains(&session.key) };
            if !is_valid {
                session.end();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::queue::{Waiting, queue};
    use std::net::TcpListener;

    /// A session with node 2, and the queue with the frames to send over it.
    fn session(link: u64, incarnation: u64, secret: &[u8]) -> (Session, Waiting) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (queue, waiting) = queue();
        let incarnation = Incarnation(incarnation);
        let key = Key::from_secret(secret);
        (Session { link, incarnation, key, stream, queue }, waiting)
    }

    /// Sends a message with `send`, and another one with `send_once`.
    fn send_both_ways(sessions: &Sessions) -> (Sent, Sent) {
        let frame = Arc::from(&b"message"[..]);
        (sessions.send(NodeId(2), &frame), sessions.send_once(NodeId(2), &frame))
    }

    fn keys() -> Keyring {
        Keyring::from(Key::from_secret(b"new"))
    }

    const OURS: Slot = Slot { node: NodeId(2), ring: 0, ours: true };
    const THEIRS: Slot = Slot { node: NodeId(2), ring: 0, ours: false };

    #[test]
    fn a_session_whose_key_was_removed_in_the_meantime_is_refused() {
        let mut sessions = Sessions::default();
        let refused = sessions.opened(THEIRS, session(1, 1, b"old").0, &keys(), 0).unwrap_err();
        assert!(refused.to_string().contains("removed"));
        sessions.opened(THEIRS, session(2, 1, b"new").0, &keys(), 0).unwrap();
    }

    #[test]
    fn a_session_that_was_being_opened_when_all_were_ended_does_not_count() {
        let mut sessions = Sessions::default();
        let began = sessions.began();
        sessions.end_all();
        assert!(sessions.opened(OURS, session(1, 1, b"new").0, &keys(), began).is_err());
        assert!(!sessions.reaches(NodeId(2)));
        let began = sessions.began();
        sessions.opened(OURS, session(2, 1, b"new").0, &keys(), began).unwrap();
        assert!(sessions.reaches(NodeId(2)));
    }

    #[test]
    fn a_message_takes_the_session_of_the_other_end_where_this_one_has_none() {
        let mut sessions = Sessions::default();
        let frame: Arc<[u8]> = Arc::from(&b"message"[..]);
        assert_eq!(sessions.send(NodeId(2), &frame), Sent::Unreachable);
        let (theirs, waits_there) = session(1, 1, b"new");
        sessions.opened(THEIRS, theirs, &keys(), 0).unwrap();
        assert_eq!(send_both_ways(&sessions), (Sent::Queued, Sent::Queued));
        assert_eq!(waits_there.count(), 2);
        let (ours, waits_here) = session(2, 1, b"new");
        sessions.opened(OURS, ours, &keys(), 0).unwrap();
        assert_eq!(send_both_ways(&sessions), (Sent::Queued, Sent::Queued));
        assert_eq!((waits_there.count(), waits_here.count()), (0, 2), "one copy is enough");
        assert!(sessions.ended(OURS, 2) && !sessions.ended(OURS, 2));
        assert_eq!(sessions.send(NodeId(2), &frame), Sent::Queued);
        assert_eq!(waits_there.count(), 1);
    }

    #[test]
    fn a_later_run_of_a_node_ends_all_sessions_of_the_former() {
        let mut sessions = Sessions::default();
        sessions.opened(OURS, session(1, 1, b"new").0, &keys(), 0).unwrap();
        sessions.opened(THEIRS, session(2, 2, b"new").0, &keys(), 0).unwrap();
        assert!(!sessions.record_if_new(OURS, 1, 9, 1) && sessions.record_if_new(THEIRS, 2, 9, 1));
        let refused = sessions.opened(OURS, session(3, 1, b"new").0, &keys(), 0).unwrap_err();
        assert!(refused.to_string().contains("a newer incarnation"));
    }
}

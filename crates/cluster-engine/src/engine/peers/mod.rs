//! Tracks which other nodes are present. A node is present, or heard, if a message of it has arrived within the last
//! token timeout. This is only this node's own observation: the log decides which nodes are members.

mod danger;
mod links;
mod logs;
mod paths;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};

use cluster_conf::{Conf, NodeId};

use super::Now;
use crate::Incarnation;
use crate::peer::{Hello, RINGS};
pub(super) use danger::Danger;
pub(super) use links::LinkChange;
pub(super) use logs::LogReport;
pub(super) use paths::Paths;

/// What this node knows about another node.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// Since when this node keeps a record of the other node, on the clock of [`Peers::unpaused_ms`].
    since: u64,
    /// The sessions with the other node, on each network.
    links: [Link; RINGS],
    /// The last greeting of the other node.
    hello: Option<Hello>,
    /// When its last message arrived.
    heard: Option<Heard>,
    /// When the other node was last heard before its last session closed. `None` if it was already silent by then.
    closed: Option<u64>,
    /// Since when the other node has been heard over any network, on the clock of [`Peers::unpaused_ms`].
    present_since: Option<u64>,
    /// When the other node was sent a snapshot that it has not answered yet.
    snapshot_sent: Option<u64>,
    /// The nodes that the other node hears.
    hears: Option<Hears>,
    /// The last report of a third node that it hears the other node.
    third_party: Option<ThirdPartyReport>,
    /// When the other node was last sent the configuration in force.
    told_conf: Option<u64>,
    log: logs::Log,
    stall: Option<StallReport>,
}

/// The last ping of a third node which said that it hears a node.
#[derive(Debug, Clone, Copy)]
struct ThirdPartyReport {
    /// When the ping arrived.
    at: u64,
    /// The third node.
    by: NodeId,
}

/// A node's last message that it waits for its disk.
#[derive(Debug, Clone, Copy)]
struct StallReport {
    at: u64,
    waited_ms: u64,
}

/// A node that is present, and has greeted with an old configuration.
#[derive(Debug, Clone, Copy)]
pub struct Outdated {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub config_version: u32,
}

/// The nodes that a node hears, as it said in a ping.
#[derive(Debug)]
pub(super) struct Hears {
    /// When the ping arrived.
    at: u64,
    /// The sender's run and the time stamp, as given in the ping. A later ping has a greater pair.
    said: (Incarnation, u64),
    nodes: Vec<NodeId>,
}

/// When a message arrived.
#[derive(Debug, Clone, Copy)]
pub(super) struct Heard {
    /// On the clock of [`Peers::unpaused_ms`].
    ms: u64,
    /// On the clock of [`Now`].
    at: u64,
    /// In seconds since 1970.
    unix: u64,
}

/// The link to another node over one network.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// The sessions that are open: one that the other node opened, one that this node opened, or both. For a moment,
    /// also the older sessions that these replace.
    pub sessions: BTreeSet<u64>,
    /// When the last message arrived over this link, on the clock of [`Peers::unpaused_ms`].
    pub heard: Option<u64>,
    /// Whether something was heard within the last token time, and when that last changed.
    pub up: bool,
    pub since: Option<u64>,
    /// Whether a log message has reported this link as silent while the node is heard over the other link.
    pub is_reported_down: bool,
}

#[derive(Debug)]
pub struct Peers {
    others: BTreeMap<NodeId, Peer>,
    /// Sessions with nodes that are not in this node's configuration yet, by node and network. Each has its number and
    /// its greeting.
    strangers: BTreeMap<(NodeId, usize), (u64, Hello)>,
    /// When the next ping is due.
    next_ping: u64,
    /// The time of the last tick.
    last_ms: u64,
    /// The total time for which this process was paused. It does not count as silence of the other nodes, because this
    /// node was not listening.
    paused_ms: u64,
    /// When `paused_ms` last grew.
    pause_noted_at: Option<u64>,
    /// The end of the last pause of this process that was longer than a token time.
    long_pause_end: Option<u64>,
    /// Risks of split brain, by the other node that is involved.
    dangers: BTreeMap<NodeId, Danger>,
}

impl Peers {
    pub fn new(conf: &Conf, me: NodeId, now: Now) -> Self {
        let others = conf.nodes.iter().filter(|node| node.id != me);
        let others = others.map(|node| (node.id, Peer { since: now.ms, ..Peer::default() })).collect();
        let next_ping = now.ms;
        let last_ms = now.ms;
        Self {
            others,
            strangers: BTreeMap::new(),
            next_ping,
            last_ms,
            paused_ms: 0,
            pause_noted_at: None,
            long_pause_end: None,
            dangers: BTreeMap::new(),
        }
    }

    /// The clock on which silence is measured. It stops while this process does not run.
    fn unpaused_ms(&self, now: Now) -> u64 {
        now.ms.saturating_sub(self.paused_ms)
    }

    /// Records that this process was paused for `late` milliseconds. Of several pauses in quick succession, only the
    /// first counts. Otherwise an always overloaded host would never notice that nodes are gone.
    pub fn note_pause(&mut self, now: Now, late: u64, token_ms: u64) {
        if late > token_ms {
            self.long_pause_end = Some(now.ms);
        }
        let before = now.ms.saturating_sub(late);
        if self.pause_noted_at.is_none_or(|noted| before >= noted + token_ms / 2) {
            self.paused_ms += late;
            self.pause_noted_at = Some(now.ms);
        }
    }

    /// Restarts the timeouts after the token time was reduced from `before`, for the nodes that were present until now.
    pub fn restart_timeouts(&mut self, now: Now, before: u64) {
        let ms = self.unpaused_ms(now);
        for peer in self.others.values_mut() {
            let links = peer.links.iter_mut().filter_map(|link| link.heard.as_mut());
            for heard in links.chain(peer.heard.as_mut().map(|heard| &mut heard.ms)) {
                if ms < *heard + before {
                    *heard = ms;
                }
            }
        }
        self.next_ping = now.ms;
    }

    /// Whether this node keeps a record of `node`.
    pub fn knows(&self, node: NodeId) -> bool {
        self.others.contains_key(&node)
    }

    pub fn snapshot_sent(&mut self, node: NodeId) {
        if let Some(peer) = self.others.get_mut(&node) {
            peer.snapshot_sent = Some(self.last_ms);
        }
    }

    /// Whether `node` was heard within the last `token_ms`.
    pub fn present(&self, now: Now, node: NodeId, token_ms: u64) -> bool {
        let heard = self.others.get(&node).and_then(|peer| peer.heard);
        heard.is_some_and(|heard| self.unpaused_ms(now) < heard.ms + token_ms)
    }

    /// Whether a message of `node` has arrived after the time `ms`.
    pub fn is_heard_after(&self, node: NodeId, ms: u64) -> bool {
        self.others.get(&node).and_then(|peer| peer.heard).is_some_and(|heard| heard.at > ms)
    }

    /// Whether `node` is present, not counting messages that queued up during a long pause of this process. These
    /// messages are read just after the pause, although `node` may have failed long before.
    pub fn is_freshly_heard(&self, now: Now, node: NodeId, token_ms: u64) -> bool {
        let heard = self.others.get(&node).and_then(|peer| peer.heard);
        let is_fresh = |long_pause_end| heard.is_some_and(|heard| heard.at >= long_pause_end + token_ms / 2);
        self.present(now, node, token_ms) && self.long_pause_end.is_none_or(is_fresh)
    }

    /// Runs with every tick, and records its time. Returns whether to ping the other nodes now: a ping is due, or this
    /// leader sends the raft heartbeat now (`beats`). The following ping is then due at `next`.
    pub fn is_ping_due(&mut self, now: Now, beats: bool, next: u64) -> bool {
        self.last_ms = now.ms;
        let due = beats || now.ms >= self.next_ping;
        if due {
            self.next_ping = next;
        }
        due
    }

    /// The nodes that this node lists in its pings as recently heard.
    pub fn lately_heard(&self, now: Now, token_ms: u64) -> Vec<NodeId> {
        self.nodes().filter(|node| self.present(now, *node, Self::listing_time_ms(token_ms))).collect()
    }

    /// Whether the snapshot that `node` has not answered is lost: it was sent `timeout_ms` ago, or before the last
    /// greeting of `node`.
    pub fn has_lost_snapshot(&mut self, now: Now, node: NodeId, timeout_ms: u64) -> bool {
        let Some(peer) = self.others.get_mut(&node) else { return false };
        let lost = peer.snapshot_sent.is_none_or(|sent| now.ms >= sent + timeout_ms);
        if lost {
            peer.snapshot_sent = None;
        }
        lost
    }

    /// How long pings list a node after it was last heard. Two pings arrive in this time. It is shorter than the token
    /// time, so when the leader finds a dead node silent, no other node lists that node any more.
    fn listing_time_ms(token_ms: u64) -> u64 {
        token_ms * 3 / 5
    }

    /// Records which nodes `node` hears. A repeated ping is ignored: a daemon whose main loop is held up repeats its
    /// last ping.
    pub fn note_hears(&mut self, now: Now, node: NodeId, said: (Incarnation, u64), nodes: Vec<NodeId>) {
        let Some(peer) = self.others.get_mut(&node) else { return };
        if peer.hears.as_ref().is_some_and(|known| known.said >= said) {
            return;
        }
        for other in nodes.iter().filter(|other| **other != node) {
            if let Some(other) = self.others.get_mut(other) {
                other.third_party = Some(ThirdPartyReport { at: now.ms, by: node });
            }
        }
        if let Some(peer) = self.others.get_mut(&node) {
            peer.hears = Some(Hears { at: now.ms, said, nodes });
        }
    }

    pub fn note_stall(&mut self, now: Now, node: NodeId, waited_ms: u64) {
        if let Some(peer) = self.others.get_mut(&node) {
            peer.stall = Some(StallReport { at: now.ms, waited_ms });
        }
    }

    /// For how many milliseconds `node` has waited for its disk, if it has said so with its last pings.
    pub fn stall(&self, now: Now, node: NodeId, token_ms: u64) -> Option<u64> {
        let StallReport { at, waited_ms } = self.others.get(&node)?.stall?;
        if now.ms < at + Self::listing_time_ms(token_ms) { Some(waited_ms) } else { None }
    }

    /// A third node that has recently reported that it hears `node`.
    pub fn heard_by(&self, now: Now, node: NodeId, token_ms: u64) -> Option<NodeId> {
        let ThirdPartyReport { at, by } = self.others.get(&node)?.third_party?;
        if now.ms < at + token_ms { Some(by) } else { None }
    }

    /// The other nodes of which this node keeps records.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.others.keys().copied()
    }

    /// The time of the last tick.
    pub fn last_ms(&self) -> u64 {
        self.last_ms
    }

    /// The last greeting of `node`.
    pub fn hello(&self, node: NodeId) -> Option<&Hello> {
        self.others.get(&node)?.hello.as_ref()
    }

    /// When `node` was last heard, in seconds since 1970.
    pub fn last_heard(&self, node: NodeId) -> Option<u64> {
        self.others.get(&node).and_then(|peer| peer.heard).map(|heard| heard.unix)
    }

    /// Whether `node` has been silent for `token_ms`. For a node that was never heard, this counts from when its record
    /// began.
    pub(super) fn silent(&self, now: Now, node: NodeId, token_ms: u64) -> bool {
        let since = |peer: &Peer| peer.heard.map_or(0, |heard| heard.ms).max(peer.since);
        self.unpaused_ms(now) >= self.others.get(&node).map_or(0, since) + token_ms
    }

    /// Picks the next leader from `candidates`: the node with the highest `score` and, in a tie, the node heard last.
    /// Only a node with an open session counts.
    pub fn best_candidate(&self, candidates: &[NodeId], score: impl Fn(NodeId) -> usize) -> Option<NodeId> {
        let mut ranked = Vec::new();
        for node in candidates {
            let Some(peer) = self.others.get(node) else { continue };
            let is_connected = peer.links.iter().any(|link| !link.sessions.is_empty());
            if is_connected && let Some(heard) = peer.heard {
                ranked.push((score(*node), heard.ms, *node));
            }
        }
        let (_, _, best) = ranked.into_iter().max()?;
        Some(best)
    }

    /// How often a node of a two-node cluster has gone on without the other one, as far as `node` knows.
    pub fn epoch(&self, node: NodeId) -> u64 {
        let Some(hello) = self.hello(node) else { return 0 };
        let (epoch, _) = hello.forced;
        epoch
    }

    /// When `node` was last heard, on the clock of [`Now`].
    pub fn heard_ms(&self, now: Now, node: NodeId) -> Option<u64> {
        let heard = self.others.get(&node)?.heard?.ms;
        Some(now.ms.saturating_sub(self.unpaused_ms(now).saturating_sub(heard)))
    }

    /// The nodes that are present, that greeted with a configuration older than `version`, and that were not sent the
    /// newer one within the last token time.
    pub fn outdated(&self, now: Now, version: u32, token_ms: u64) -> Vec<Outdated> {
        let mut outdated = Vec::new();
        for (&node, peer) in &self.others {
            let Some(hello) = &peer.hello else { continue };
            let is_due = peer.told_conf.is_none_or(|at| now.ms >= at + token_ms);
            if self.present(now, node, token_ms) && is_due && hello.config_version < version {
                outdated.push(Outdated { node, incarnation: hello.incarnation, config_version: hello.config_version });
            }
        }
        outdated
    }

    /// Records that `node` is being sent the configuration in force.
    pub fn told_configuration(&mut self, now: Now, node: NodeId) {
        if let Some(peer) = self.others.get_mut(&node) {
            peer.told_conf = Some(now.ms);
        }
    }

    /// The name of the log of `node`, from its last greeting.
    pub fn store(&self, node: NodeId) -> Option<&str> {
        Some(&self.others.get(&node)?.hello.as_ref()?.store)
    }

    /// The names of the logs of all nodes that are present.
    pub fn stores(&self, now: Now, token_ms: u64) -> impl Iterator<Item = (NodeId, &str)> {
        let here = self.others.keys().filter(move |node| self.present(now, **node, token_ms));
        here.filter_map(|node| self.store(*node).map(|store| (*node, store)))
    }

    /// Whether `node` and `me` are the only voters, according to the greeting of `node`.
    pub fn pairs_with(&self, node: NodeId, me: NodeId) -> bool {
        let hello = self.others.get(&node).and_then(|peer| peer.hello.as_ref());
        hello.is_some_and(|hello| hello.voting.len() == 2 && hello.voting.contains(&node) && hello.voting.contains(&me))
    }
}

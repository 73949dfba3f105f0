//! Networks and sessions. Every node sends its messages to each other node over all networks. Unlike in the real
//! daemon, each direction has a session of its own, so that one direction can fail without the other.

use cluster_conf::NodeId;
use cluster_engine::engine::{Engine, Event};
use cluster_engine::peer::{Hello, Peer, is_numbered};

use crate::check::Consensus;
use crate::clock::{MS, SECOND};
use crate::host::Daemon;
use crate::world::{Happening, World};

/// The longest time without a message on a working session: half of the token timeout.
const QUIET: u64 = 500 * MS;

/// A longer silence than this means that a message was lost or late. It is [`QUIET`] plus a margin for normal delay.
const GAP: u64 = QUIET + 50 * MS;

/// When the messages of one node arrived at another.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Arrivals {
    last: u64,
    /// When the last silence of more than [`GAP`] ended.
    gap_ended: u64,
}

/// One direction between two nodes, over one network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Way {
    pub from: u64,
    pub to: u64,
    pub ring: usize,
}

impl World {
    fn rings(&self) -> std::ops::Range<usize> {
        0..if self.plan.two_links { 2 } else { 1 }
    }

    /// The directed paths from one node to another, one for each network.
    pub(crate) fn ways(&self, from: u64, to: u64) -> impl Iterator<Item = Way> + use<> {
        self.rings().map(move |ring| Way { from, to, ring })
    }

    /// Lets a node open a session to another one soon.
    fn dial_soon(&mut self, way: Way) {
        if self.dialling.insert(way) {
            let after = self.random.between(2 * MS, 80 * MS);
            self.after(after, Happening::Dial(way));
        }
    }

    pub(crate) fn dial_all(&mut self, id: u64) {
        for other in self.ids().filter(|other| *other != id) {
            for way in self.ways(id, other) {
                self.dial_soon(way);
                self.dial_soon(Way { from: other, to: id, ..way });
            }
        }
    }

    pub(crate) fn dial(&mut self, way: Way) {
        let Way { from, to, ring } = way;
        self.dialling.remove(&way);
        if self.links.contains_key(&way) {
            return;
        }
        // A node opens sessions only to the nodes in its configuration and to voters.
        if self.host(from).daemon.as_ref().is_some_and(|daemon| !daemon.wired.contains(&to)) {
            return;
        }
        let Some(theirs) = self.greeting(from) else { return };
        let stopped = self.host(to).daemon.as_ref().is_none_or(|daemon| daemon.stopped)
            || self.host(from).daemon.as_ref().is_some_and(|daemon| daemon.stopped);
        let ours = self.greeting(to);
        let Some(ours) = ours.filter(|_| !stopped && !self.is_cut(way)) else {
            self.dialling.insert(way);
            let after = self.random.between(100 * MS, 300 * MS);
            return self.after(after, Happening::Dial(way));
        };
        if theirs.is_dropped_by(&ours) {
            self.step(from, Event::Dropped { version: ours.config_version, applied: ours.applied });
        }
        if let Some(conflict) = ours.conflict(&theirs) {
            self.trace.note(self.time, || format!("n{to} refuses n{from}: it {conflict}"));
            self.step(to, Event::Refused(Box::new(theirs)));
            self.step(from, Event::Refused(Box::new(ours)));
            self.dialling.insert(way);
            return self.after(500 * MS, Happening::Dial(way));
        }
        let link = self.number();
        self.links.insert(way, link);
        self.step(to, Event::PeerUp { link, ring, hello: theirs });
    }

    fn greeting(&mut self, id: u64) -> Option<Hello> {
        let host = self.host(id);
        let daemon = host.daemon.as_ref()?;
        let hello = if daemon.engine.is_durable() { daemon.engine.hello() } else { daemon.hello.0.clone() };
        let verdict = Consensus::c3_greeting_is_durable(&hello, &host.disk);
        self.check.record(verdict);
        Some(hello)
    }

    /// From now on, the node keeps sessions with `nodes` only. All others end, no matter which side opened them.
    pub(crate) fn wire(&mut self, id: u64, nodes: Vec<u64>) {
        for other in self.ids().filter(|other| !nodes.contains(other)) {
            self.disconnect(id, other, 20 * MS);
            self.disconnect(other, id, 20 * MS);
        }
        for other in self.ids().filter(|other| nodes.contains(other)) {
            for way in self.ways(id, other).filter(|way| !self.links.contains_key(way)).collect::<Vec<_>>() {
                self.dial_soon(way);
            }
        }
        if let Some(daemon) = self.host(id).daemon.as_mut() {
            daemon.wired = nodes;
        }
    }

    /// Ends the sessions from one node to another. The receiver notices that after at most the time `notice`.
    pub(crate) fn disconnect(&mut self, from: u64, to: u64, notice: u64) {
        for way in self.ways(from, to) {
            self.disconnect_way(way, notice);
        }
    }

    pub(crate) fn disconnect_way(&mut self, way: Way, notice: u64) {
        let Some(link) = self.links.remove(&way) else { return };
        // A host without power does not close its sessions: the other nodes notice only after a timeout.
        let least = if notice > SECOND { SECOND } else { 0 };
        let after = self.random.between(least, notice);
        self.after(after, Happening::Down { way, link });
        self.dial_soon(way);
    }

    pub(crate) fn disconnect_all(&mut self, id: u64, notice: u64) {
        for other in self.ids().filter(|other| *other != id) {
            self.disconnect(id, other, notice);
            self.disconnect(other, id, notice);
        }
    }

    pub(crate) fn send(&mut self, from: u64, to: u64, bytes: &[u8]) {
        match Peer::decode(bytes, NodeId(from), NodeId(to)) {
            Ok(Peer::Raft(message)) => {
                let host = self.host(from);
                let last = host.daemon.as_ref().map_or(host.disk.last, |daemon| daemon.engine.probe().last);
                let verdict = Consensus::c3_durable_before_sent(from, &message, &host.disk, last);
                self.check.record(verdict);
            }
            Ok(Peer::Pong { .. }) => {
                self.check.fencing.note_answer(to, self.time);
                self.note_support(from);
            }
            _ => {}
        }
        let number = if self.plan.two_links && is_numbered(bytes) { self.number() } else { 0 };
        for way in self.ways(from, to) {
            let Some(link) = self.links.get(&way).copied() else { continue };
            if self.is_cut(way) || (self.faults.drop && self.random.one_in(50)) {
                continue;
            }
            let copies = if self.faults.duplicate && self.random.one_in(50) { 2 } else { 1 };
            for copy in 0..copies {
                let mut delay = if self.faults.reorder { self.random.between(MS / 5, 20 * MS) } else { MS / 5 };
                if copy > 0 || (self.faults.reorder && self.random.one_in(100)) {
                    delay += self.random.between(0, 700 * MS);
                }
                self.after(delay, Happening::Packet { way, link, number, bytes: bytes.to_owned() });
            }
        }
    }

    /// Delivers a message. It is dropped if its session has ended, or if a copy came earlier over the other network.
    pub(crate) fn arrive(&mut self, way: Way, link: u64, number: u64, bytes: Vec<u8>) {
        if self.links.get(&way) == Some(&link) && (number == 0 || self.arrived.insert(number)) {
            let arrivals = self.arrivals.entry((way.from, way.to)).or_default();
            if self.time > arrivals.last + GAP {
                arrivals.gap_ended = self.time;
            }
            arrivals.last = self.time;
            self.step(way.to, Event::Message { link, node: NodeId(way.from), bytes });
        }
    }

    /// Breaks one of the two networks, for all nodes or for one. For one node, it may break in only one direction.
    pub(crate) fn link_fault(&mut self) {
        if !self.plan.two_links || !self.faults.partition || !self.extra_random.one_in(80) {
            return;
        }
        let ring = self.extra_random.index(2);
        let whom = self.extra_random.below(self.hosts.len() as u64 + 1);
        let ways: Vec<Way> = self
            .ids()
            .flat_map(|from| self.ids().map(move |to| Way { from, to, ring }))
            .filter(|way| whom == 0 || way.from == whom || way.to == whom)
            .collect();
        let one_way = whom > 0 && self.extra_random.one_in(3);
        self.cut.extend(ways.into_iter().filter(|way| !one_way || way.from == whom));
        self.counts.increment("links cut");
        self.trace.note(self.time, || format!("network {ring} carries nothing for {whom}, one way {one_way}"));
    }

    /// Whether this directed path drops all messages.
    pub(crate) fn is_cut(&self, way: Way) -> bool {
        let Way { from, to, .. } = way;
        let is_unplugged = self.unplugged.contains(&from) || self.unplugged.contains(&to);
        is_unplugged || self.cut.contains(&way) || self.severed.contains(&(from.min(to), from.max(to)))
    }

    /// Breaks all paths between two nodes for some time. Both still reach all other nodes.
    pub(crate) fn path_fault(&mut self) {
        if !self.plan.path_faults || !self.faults.partition || self.hosts.len() < 3 {
            return;
        }
        if self.severed.is_empty() && self.extra_random.one_in(60) {
            let one = self.extra_random.between(1, self.hosts.len() as u64 - 1);
            let other = self.extra_random.between(one + 1, self.hosts.len() as u64);
            self.severed.insert((one, other));
            self.counts.increment("paths cut");
            self.trace.note(self.time, || format!("n{one} and n{other} do not reach each other"));
        } else if !self.severed.is_empty() && self.extra_random.one_in(150) {
            self.severed.clear();
            self.trace.note(self.time, || "all paths mended".into());
        }
    }

    fn talk(&self, one: u64, other: u64) -> bool {
        let speaks = |daemon: &Daemon| !daemon.stopped && !daemon.engine.is_silent() && !daemon.writes_identity();
        let runs = |id| {
            let host = self.hosts.iter().find(|host| host.id == id);
            host.and_then(|host| host.daemon.as_ref()).is_some_and(speaks)
        };
        let open = |from, to| self.ways(from, to).any(|way| self.links.contains_key(&way) && !self.is_cut(way));
        runs(one) && runs(other) && open(one, other) && open(other, one)
    }

    /// Notes the present time for each pair of nodes that cannot talk to each other.
    pub(crate) fn watch_paths(&mut self) {
        for one in self.ids() {
            for other in self.ids().filter(|other| *other > one) {
                if !self.talk(one, other) {
                    self.last_apart.insert((one, other), self.time);
                }
            }
        }
    }

    /// Whether `to` heard nothing from `from` for a while during the last `span`, because messages were lost or late.
    fn had_gap(&self, from: u64, to: u64, span: u64) -> bool {
        let Arrivals { last, gap_ended } = self.arrivals.get(&(from, to)).copied().unwrap_or_default();
        let is_lossy = self.faults.drop || self.faults.reorder;
        is_lossy && from != to && (self.time > last + GAP || gap_ended + span >= self.time)
    }

    /// How many voters have been able to talk to both `node` and the leader `leads` during the last `span`. If `node`
    /// is a voter, it counts too.
    ///
    /// A voter does not count if the network lost the pings from `node` to the voter, or from the voter to the leader.
    /// The leader then sees exactly what it would see if `node` had died.
    pub(crate) fn heard_for(&self, node: u64, leads: u64, span: u64) -> usize {
        let talk = |one: u64, other: u64| {
            let apart = self.last_apart.get(&(one.min(other), one.max(other))).copied().unwrap_or_default();
            one == other || self.talk(one, other) && apart + span < self.time
        };
        let Some((_, engine)) = self.engines().find(|(id, _)| *id == leads) else { return 0 };
        let voters = engine.conf_state().voters;
        let vouches =
            |voter: u64| talk(voter, leads) && !self.had_gap(node, voter, span) && !self.had_gap(voter, leads, span);
        voters.iter().filter(|voter| talk(**voter, node) && (**voter == node || vouches(**voter))).count()
    }

    /// Whether a node can talk to a majority of the voters that it knows, itself included. A voter that waits for its
    /// disk or processor also counts, because it will answer soon.
    pub(crate) fn reaches_majority(&self, id: u64) -> bool {
        let Some((_, engine)) = self.engines().find(|(node, _)| *node == id) else { return false };
        let runs = |node: u64| self.hosts.iter().any(|host| host.id == node && host.daemon.is_some());
        let carries = |from: u64, to: u64| self.ways(from, to).any(|way| !self.is_cut(way));
        let there = |node: &&u64| **node == id || runs(**node) && carries(id, **node) && carries(**node, id);
        let voters = &engine.conf_state().voters;
        voters.iter().filter(there).count() > voters.len() / 2
    }

    /// The engines of all running daemons, with their nodes.
    pub(crate) fn engines(&self) -> impl Iterator<Item = (u64, &Engine)> {
        self.hosts.iter().filter_map(|host| Some((host.id, &host.daemon.as_ref()?.engine)))
    }
}

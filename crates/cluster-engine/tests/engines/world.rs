//! Daemons in one process: engines with their disks, files and cables. Sessions open as in the real daemon: both ends
//! check the other's greeting.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_conf::job::{End, Job};
use cluster_conf::{Conf, NodeId};
use cluster_engine::engine::{Action, Caller, Engine, Event, LogLength, Now, Reset, Verb, Watchdog};
use cluster_engine::log::{Identity, Loaded, Write, decode_snapshot, header, recover};
use cluster_engine::peer::Hello;
use nines_proto::ctl::{Call, ConfStored, Failure, MemberState, Mode, Request, Role, Status, Value};

pub const DEVICES: &str = "<fencedevices><fencedevice name=\"power\" agent=\"fence_x\"/></fencedevices>";

/// A host: what is on its disk, which boot it is in, and its daemon if that runs.
#[derive(Default)]
pub struct Host {
    pub identity: Option<Identity>,
    pub snapshot: Option<Vec<u8>>,
    pub log: Vec<u8>,
    pub file: String,
    pub boot: u64,
    stores: u64,
    engine: Option<Engine>,
    wired: Vec<u64>,
    stop_at: Option<u64>,
    pub lines: Vec<String>,
    pub exit: Option<String>,
    /// All orders to the watchdog, which only records them.
    pub orders: Vec<(u64, Watchdog)>,
    pub reset: Option<Reset>,
}

#[derive(Default)]
pub struct World {
    pub now: u64,
    pub hosts: BTreeMap<u64, Host>,
    /// What all hosts start with, in place of their files.
    conf: Option<Conf>,
    /// Messages on their way: the sender, the receiver, the session, the bytes and the time of arrival.
    wire: VecDeque<(u64, u64, u64, Vec<u8>, u64)>,
    /// The extra delay of the messages to each node, in milliseconds.
    pub slow: BTreeMap<u64, u64>,
    /// Whether a daemon that wants to stop runs on all the same.
    pub lingers: bool,
    /// How many milliseconds a call may take, if less than a minute.
    pub call_limit: Option<u64>,
    pub snapshots: usize,
    /// The number of each open session, by its two nodes (from, to).
    links: BTreeMap<(u64, u64), u64>,
    next_link: u64,
    /// The greeting that opened each session.
    greetings: BTreeMap<u64, Hello>,
    /// Whether a node is told of a new session before it is told that the old session has ended.
    pub late_ends: bool,
    cut: BTreeSet<(u64, u64)>,
    /// Why a session was refused, by the node that refused and the node that was refused.
    pub refused: BTreeMap<(u64, u64), String>,
    /// By node, connection and call.
    answers: BTreeMap<(u64, u64, u64), Result<Value, Failure>>,
    next_call: u64,
    pub jobs: Vec<(u64, Job)>,
    stored: Vec<(u64, u32)>,
    reconnect: Vec<u64>,
    /// Hosts on which writing a new cluster.conf fails.
    pub full: BTreeSet<u64>,
    /// The host whose daemon waits for its disk, and the events that have arrived for it since.
    held: Option<u64>,
    unread: Vec<Event>,
}

/// The cluster.conf with these nodes. `extra` goes into the root element, `more` into the element of a node.
pub fn text(version: u32, ids: &[u64], extra: &str, more: impl Fn(u64) -> String) -> String {
    let nodes: String = ids
        .iter()
        .map(|id| format!("<clusternode name=\"n{id}\" nodeid=\"{id}\" {}</clusternode>\n", more(*id)))
        .collect();
    format!(
        "<cluster name=\"w\" config_version=\"{version}\">{extra}\n<clusternodes>\n{nodes}</clusternodes>\n</cluster>\n"
    )
}

pub fn plain(version: u32, ids: &[u64]) -> String {
    text(version, ids, "", |_| ">".into())
}

/// As [`text`], with a fence method for each node.
pub fn fenced(version: u32, ids: &[u64], extra: &str) -> String {
    let method = "><fence><method name=\"1\"><device name=\"power\"/></method></fence>";
    text(version, ids, &format!("{extra}{DEVICES}"), |_| method.into())
}

/// A request for an exclusive lock, which does not wait.
pub fn lock(resource: &str, sticky: bool) -> Request {
    let resource = resource.to_owned();
    let note = String::new();
    Request::Lock { resource, mode: Mode::Ex, wait_ms: Some(0), sticky, session: None, note }
}

impl World {
    /// Hosts with this file, all running.
    pub fn new(file: &str, ids: &[u64]) -> Self {
        let mut world = Self { now: 1000, next_link: 1, next_call: 1 << 20, ..Self::default() };
        for id in ids {
            world.install(*id, file);
        }
        world
    }

    /// The first `count` hosts of `conf`, a while after they have elected a leader.
    pub fn of(conf: Conf, count: u64) -> Self {
        let mut world = Self { conf: Some(conf), ..Self::new("", &[]) };
        (1..=count).for_each(|id| world.install(id, ""));
        world.within(3000, |world| world.leader().is_some());
        world.run(1500);
        world
    }

    /// Hosts with this file that have just become quorate.
    pub fn with_quorum(file: &str, ids: &[u64]) -> Self {
        let mut world = Self::new(file, ids);
        world.quorate(ids);
        world
    }

    /// Hosts with this file that have been quorate for a second.
    pub fn formed(file: &str, ids: &[u64]) -> Self {
        let mut world = Self::with_quorum(file, ids);
        world.wait(1);
        world
    }

    /// Hosts with this file that all know each other as voters.
    pub fn with_voters(file: &str, ids: &[u64]) -> Self {
        let mut world = Self::new(file, ids);
        world.voters(ids);
        world
    }

    /// Starts a host with this file and an empty state directory.
    pub fn install(&mut self, id: u64, file: &str) {
        let stores = self.hosts.get(&id).map_or(0, |host| host.stores) + 1;
        let host = Host { log: header(), file: file.into(), boot: 1, stores, ..Host::default() };
        self.hosts.insert(id, host);
        self.start(id);
    }

    /// A host that is off boots with its file and an empty state directory.
    pub fn reinstall(&mut self, id: u64) {
        let old = &self.hosts[&id];
        let host =
            Host { log: header(), file: old.file.clone(), boot: old.boot, stores: old.stores + 1, ..Host::default() };
        self.hosts.insert(id, host);
        self.start(id);
    }

    fn time(&self) -> Now {
        Now { ms: self.now, unix: self.now / 1000 }
    }

    pub fn start(&mut self, id: u64) {
        let now = self.time();
        let host = self.hosts.get_mut(&id).unwrap();
        let conf = self.conf.clone().unwrap_or_else(|| Conf::parse("cluster.conf", &host.file).unwrap());
        assert!(conf.node(NodeId(id)).is_some(), "node {id} is not in its cluster.conf and does not start");
        let new = Identity::new(&conf, NodeId(id), format!("s{id}-{}", host.stores));
        let mut identity = host.identity.clone().unwrap_or_else(|| new.clone());
        assert_eq!(identity.conflict(&new), None);
        identity.incarnation = identity.incarnation.next();
        host.identity = Some(identity.clone());
        let snapshot = host.snapshot.as_deref().map(|bytes| decode_snapshot(bytes).unwrap());
        let loaded = Loaded { snapshot, log: recover(&host.log).unwrap() };
        let boot = format!("boot-{id}-{}", host.boot);
        let mut engine = Engine::new(conf, identity, boot, loaded, id * 77, now).unwrap();
        engine.set_log_length(LogLength { most: (60, 1 << 20), tail: (10, 1 << 20) });
        host.engine = Some(engine);
        host.exit = None;
        host.stop_at = None;
        host.wired.clear();
        self.step(id, Event::Tick);
    }

    /// The host loses power, so its sessions end without being closed. Its next start is in another boot.
    pub fn crash(&mut self, id: u64) {
        let host = self.hosts.get_mut(&id).unwrap();
        (host.engine, host.boot) = (None, host.boot + 1);
        self.links.retain(|(from, to), _| *from != id && *to != id);
    }

    /// Ends the daemon. The host keeps running.
    pub fn end(&mut self, id: u64) {
        self.hosts.get_mut(&id).unwrap().engine = None;
        self.hang_up(id);
    }

    fn hang_up(&mut self, id: u64) {
        for pair in self.links.keys().filter(|(a, b)| *a == id || *b == id).copied().collect::<Vec<_>>() {
            self.unlink(pair);
        }
    }

    fn unlink(&mut self, pair: (u64, u64)) {
        if let Some(link) = self.links.remove(&pair) {
            self.wire.retain(|(_, _, other, ..)| *other != link);
            self.step(pair.1, Event::PeerDown { link, node: NodeId(pair.0) });
        }
    }

    pub fn cut(&mut self, a: u64, b: u64) {
        for pair in [(a, b), (b, a)] {
            self.cut.insert(pair);
            self.links.remove(&pair);
        }
    }

    /// Cuts all cables of a host. Nobody is told.
    pub fn isolate(&mut self, id: u64) {
        self.running().into_iter().for_each(|other| self.cut(id, other));
    }

    /// As [`Self::isolate`], and both ends notice at once.
    pub fn unplug(&mut self, id: u64) {
        self.hang_up(id);
        self.isolate(id);
    }

    pub fn mend(&mut self) {
        self.cut.clear();
    }

    /// As [`Self::mend`], and the leader's sessions open first. The daemon can answer over any session, and these hosts cannot.
    pub fn mend_from_leader(&mut self) {
        let leader = self.leader();
        self.cut.retain(|(from, _)| Some(*from) != leader);
        self.connect();
        self.mend();
    }

    /// Gives the host a leftover: something that only a member may have, such as a running domain.
    pub fn leaves_over(&mut self, id: u64, what: &str) {
        self.hosts.get_mut(&id).unwrap().engine.as_mut().unwrap().set_leftovers(vec![what.into()]);
    }

    /// Tells the daemon that its host goes down, which must hold something.
    pub fn goes_down(&mut self, id: u64) {
        let now = self.time();
        assert!(!self.hosts.get_mut(&id).unwrap().engine.as_mut().unwrap().host_goes_down(now));
        self.step(id, Event::Stop);
    }

    /// An orderly shutdown of a host that holds nothing. Returns how many milliseconds its daemon has held it up.
    pub fn shut_down(&mut self, id: u64) -> u64 {
        self.step(id, Event::Departs);
        let waited_ms = self.within(15_000, |world| world.engine(id).may_depart(world.time()));
        self.step(id, Event::Stop);
        self.deliver();
        self.end(id);
        waited_ms
    }

    pub fn runs(&self, id: u64) -> bool {
        self.hosts[&id].engine.is_some()
    }

    pub fn engine(&self, id: u64) -> &Engine {
        self.hosts[&id].engine.as_ref().unwrap()
    }

    pub fn running(&self) -> Vec<u64> {
        self.hosts.iter().filter(|(_, host)| host.engine.is_some()).map(|(id, _)| *id).collect()
    }

    pub fn leader(&self) -> Option<u64> {
        self.running().into_iter().find(|id| self.engine(*id).leads())
    }

    /// The leader of three nodes, and the two others.
    pub fn roles(&self) -> (u64, u64, u64) {
        let leader = self.leader().unwrap();
        let mut others = (1..=3).filter(|id| *id != leader);
        (leader, others.next().unwrap(), others.next().unwrap())
    }

    pub fn jobs_of(&self, id: u64) -> Vec<&Job> {
        self.jobs.iter().filter(|(by, _)| *by == id).map(|(_, job)| job).collect()
    }

    /// Ends the oldest fence job of a node, with success if `good`.
    pub fn end_job(&mut self, id: u64, good: bool) {
        let (_, job) = self.jobs.remove(self.jobs.iter().position(|(by, _)| *by == id).unwrap());
        let what = "said so".to_owned();
        let end = if good { End::Done { method: "power".into(), what } } else { End::Failed { what } };
        self.step(id, Event::Fenced { number: job.number, end });
    }

    fn connect(&mut self) {
        let up = self.running();
        // All greetings are made before any session opens, because real greetings can cross on their way.
        let hellos: BTreeMap<u64, Hello> = up.iter().map(|id| (*id, self.engine(*id).hello())).collect();
        for from in &up {
            for to in self.hosts[from].wired.clone() {
                let pair = (*from, to);
                if !up.contains(&to) || self.links.contains_key(&pair) || self.cut.contains(&pair) {
                    continue;
                }
                let ours = hellos[from].clone();
                let theirs = self.engine(to).hello();
                if ours.is_dropped_by(&theirs) {
                    self.step(*from, Event::Dropped { version: theirs.config_version, applied: theirs.applied });
                }
                if let Some(why) = theirs.conflict(&ours) {
                    self.refused.insert((to, *from), why);
                    continue;
                }
                if let Some(why) = ours.conflict(&theirs) {
                    self.refused.insert((*from, to), why);
                    continue;
                }
                let link = self.next_link;
                self.next_link += 1;
                self.links.insert(pair, link);
                self.greetings.insert(link, ours.clone());
                self.step(to, Event::PeerUp { link, ring: 0, hello: ours });
            }
        }
    }

    /// Passes an event to a daemon.
    pub fn step(&mut self, id: u64, event: Event) {
        if self.held == Some(id) {
            if !matches!(event, Event::Tick) {
                self.unread.push(event);
            }
            return;
        }
        let now = self.time();
        let Some(engine) = &mut self.hosts.get_mut(&id).unwrap().engine else { return };
        engine.step(now, event);
        let mut answers = Vec::new();
        loop {
            let host = self.hosts.get_mut(&id).unwrap();
            let Some(engine) = &mut host.engine else { return };
            let write = engine.turn(now).unwrap();
            let mut identities = 0;
            let mut actions = engine.take_actions();
            // These disks are never slow.
            while identities < actions.iter().filter(|action| matches!(action, Action::Identity(_))).count() {
                identities += 1;
                engine.identity_written(now);
                actions.extend(engine.take_actions());
            }
            for action in actions {
                match action {
                    Action::Send { to, bytes } => {
                        if let Some(link) = self.links.get(&(id, to.0)) {
                            self.wire.push_back((
                                id,
                                to.0,
                                *link,
                                bytes,
                                self.now + self.slow.get(&to.0).unwrap_or(&0),
                            ));
                        }
                    }
                    Action::Answer { connection, answer } => {
                        let former = self.answers.insert((id, connection, answer.id), answer.outcome.into());
                        assert!(former.is_none(), "call {} answered twice", answer.id);
                    }
                    Action::Watchdog(order) => {
                        answers.extend(matches!(order, Watchdog::Arm { .. }).then_some(Event::Armed(Ok(()))));
                        host.orders.push((self.now, order));
                    }
                    // These hosts have no hook.
                    Action::Seal(call) if call.verb == Verb::Unseal => answers.push(Event::Sealed(Ok(()))),
                    Action::Seal(_) => answers.push(Event::Sealed(Err("no hook".into()))),
                    Action::Reset(reset) => host.reset = reset,
                    Action::Identity(identity) => host.identity = Some(identity),
                    Action::Log(line) => host.lines.push(line),
                    Action::Configuration { version, text } => {
                        if !self.full.contains(&id) {
                            host.file = text;
                        }
                        self.stored.push((id, version));
                    }
                    Action::Wire(nodes) => host.wired = NodeId::numbers(&nodes),
                    Action::Fence(job) => self.jobs.push((id, job)),
                    Action::Reconnect => self.reconnect.push(id),
                    Action::Stop if !self.lingers => host.stop_at = host.stop_at.or(Some(0)),
                    Action::Exit(why) => host.exit = Some(why),
                    _ => {}
                }
            }
            let Some(engine) = &mut host.engine else { return };
            match write {
                None => break,
                Some(Write::Append(bytes)) => host.log.extend_from_slice(&bytes),
                Some(Write::Replace { snapshot, log, .. }) => {
                    host.snapshot = Some(snapshot);
                    host.log = log;
                    self.snapshots += 1;
                }
                Some(Write::StartOver { log }) => (host.snapshot, host.log) = (None, log),
            }
            engine.written(now).unwrap();
        }
        answers.into_iter().for_each(|answer| self.step(id, answer));
    }

    /// Lets 20 milliseconds pass.
    pub fn pass(&mut self) {
        self.now += 20;
        let gone: Vec<(u64, u64)> =
            self.links.keys().filter(|(from, to)| !self.hosts[from].wired.contains(to)).copied().collect();
        for pair in gone {
            self.unlink(pair);
        }
        let mut ended = Vec::new();
        for id in std::mem::take(&mut self.reconnect) {
            if self.late_ends {
                let (gone, rest) =
                    std::mem::take(&mut self.links).into_iter().partition(|((from, to), _)| *from == id || *to == id);
                let gone: BTreeMap<(u64, u64), u64> = gone;
                self.links = rest;
                ended.extend(gone);
            } else {
                self.hang_up(id);
            }
        }
        self.connect();
        for ((from, to), link) in ended {
            self.wire.retain(|(_, _, other, ..)| *other != link);
            let hello = self.greetings[&link].clone();
            self.step(to, Event::PeerUp { link, ring: 0, hello });
            self.step(to, Event::PeerDown { link, node: NodeId(from) });
        }
        for (id, version) in std::mem::take(&mut self.stored) {
            let result =
                if self.full.contains(&id) { Err("no space left on device".into()) } else { Ok(String::new()) };
            self.step(id, Event::Stored { version, result });
        }
        for id in self.running() {
            self.step(id, Event::Tick);
            let host = self.hosts.get_mut(&id).unwrap();
            if host.exit.is_some() || host.stop_at.is_some_and(|at| at > 0 && at <= self.now) {
                self.end(id);
            } else if host.stop_at == Some(0) {
                host.stop_at = Some(self.now + 500);
                self.step(id, Event::Stop);
            }
        }
        self.deliver();
    }

    /// Delivers the messages that are due, and those that they cause.
    pub fn deliver(&mut self) {
        while let Some(due) = self.wire.iter().position(|(.., arrival)| *arrival <= self.now) {
            let (from, to, link, bytes, _) = self.wire.remove(due).unwrap();
            if self.links.get(&(from, to)) == Some(&link) {
                self.step(to, Event::Message { link, node: NodeId(from), bytes });
            }
        }
    }

    /// The daemon of host `id` does not run for `ms` milliseconds. It notices that before it reads what has arrived.
    pub fn hold(&mut self, id: u64, ms: u64) {
        self.held = Some(id);
        self.run(ms);
        self.held = None;
        let now = self.time();
        let engine = self.hosts.get_mut(&id).unwrap().engine.as_mut().unwrap();
        engine.step(now, Event::Tick);
        std::mem::take(&mut self.unread).into_iter().for_each(|event| engine.step(now, event));
        self.step(id, Event::Tick);
    }

    pub fn until(&mut self, what: &str, done: impl Fn(&mut Self) -> bool) {
        for _ in 0..3000 {
            if done(self) {
                return;
            }
            self.pass();
        }
        for id in self.running() {
            self.answers.clear();
            let call = self.ask(id, Request::Status);
            if let Some(Ok(Value::Status(status))) = self.answer(id, 1, call) {
                let roles: Vec<_> =
                    status.members.iter().map(|member| (member.id, member.state, member.role)).collect();
                println!("node {id}: {:?} {:?} {:?} {roles:?}", status.reason, status.leader, status.notes);
            }
        }
        println!("refused: {:?}", self.refused);
        for (id, host) in &self.hosts {
            println!("node {id}: {:#?}", host.lines.iter().rev().take(6).collect::<Vec<_>>());
        }
        panic!("in vain for a minute: {what}");
    }

    pub fn wait(&mut self, seconds: u64) {
        self.run(seconds * 1000);
    }

    pub fn run(&mut self, ms: u64) {
        (0..ms / 20).for_each(|_| self.pass());
    }

    /// Lets time pass until `done`, at most `ms` milliseconds. Returns how long it took.
    #[track_caller]
    pub fn within(&mut self, ms: u64, done: impl Fn(&Self) -> bool) -> u64 {
        let begin = self.now;
        while !done(self) {
            assert!(self.now < begin + ms, "in vain for {ms} ms");
            self.pass();
        }
        self.now - begin
    }

    /// Makes a call on a connection. Its messages are not delivered yet.
    pub fn post(&mut self, id: u64, connection: u64, call: u64, request: Request) {
        let caller = Caller { connection, may_change_state: true, who: "uid 0".into() };
        self.step(id, Event::Call { caller, call: Call { id: call, request } });
    }

    /// Makes a call, and returns its answer if that comes before any time has passed.
    pub fn at_once(&mut self, id: u64, connection: u64, call: u64, request: Request) -> Option<Result<Value, Failure>> {
        self.send(id, connection, call, request);
        self.answer(id, connection, call)
    }

    pub fn send(&mut self, id: u64, connection: u64, call: u64, request: Request) {
        self.post(id, connection, call, request);
        self.deliver();
    }

    /// Unplugs a host as soon as its last message has arrived.
    pub fn unplug_after_sending(&mut self, id: u64) {
        let (from, to, link, bytes, _) = self.wire.pop_front().unwrap();
        assert_eq!(from, id);
        self.step(to, Event::Message { link, node: NodeId(from), bytes });
        self.unplug(id);
    }

    pub fn close(&mut self, id: u64, connection: u64) {
        self.step(id, Event::Closed { connection });
        self.deliver();
    }

    pub fn ask(&mut self, id: u64, request: Request) -> u64 {
        self.ask_as(id, true, request)
    }

    fn ask_as(&mut self, id: u64, may_change_state: bool, request: Request) -> u64 {
        let call = self.next_call;
        self.next_call += 1;
        let caller = Caller { connection: 1, may_change_state, who: "uid 0".into() };
        self.step(id, Event::Call { caller, call: Call { id: call, request } });
        call
    }

    pub fn answered(&self, id: u64, call: u64) -> bool {
        self.answers.contains_key(&(id, 1, call))
    }

    pub fn answer(&mut self, id: u64, connection: u64, call: u64) -> Option<Result<Value, Failure>> {
        self.answers.remove(&(id, connection, call))
    }

    pub fn call(&mut self, id: u64, request: Request) -> Result<Value, Failure> {
        self.call_as(id, true, request)
    }

    pub fn call_as(&mut self, id: u64, may_change_state: bool, request: Request) -> Result<Value, Failure> {
        let call = self.ask_as(id, may_change_state, request);
        if let Some(limit) = self.call_limit {
            self.within(limit, |world| world.answered(id, call));
        }
        self.until("an answer", |world| world.answered(id, call));
        self.answer(id, 1, call).unwrap()
    }

    pub fn update(&mut self, id: u64, text: String) -> Result<Vec<ConfStored>, Failure> {
        self.call(id, Request::ConfUpdate { text }).map(|value| match value {
            Value::Updated { nodes, .. } => nodes,
            value => panic!("{value:?}"),
        })
    }

    /// The node leaves, but stays in the configuration. Waits until its daemon has ended.
    pub fn leave(&mut self, id: u64) {
        self.call(id, Request::Leave { remove: false, force: false }).unwrap();
        self.until("it ends", |world| !world.runs(id));
    }

    pub fn status(&mut self, id: u64) -> Status {
        match self.call(id, Request::Status) {
            Ok(Value::Status(status)) => *status,
            other => panic!("{other:?}"),
        }
    }

    pub fn quorate(&mut self, ids: &[u64]) {
        self.until("quorate", |world| ids.iter().all(|id| world.runs(*id) && world.status(*id).quorate));
    }

    /// Waits until these nodes are the voters, and all running nodes know that.
    pub fn voters(&mut self, ids: &[u64]) {
        self.until(&format!("voters {ids:?}"), |world| {
            world.running().into_iter().all(|at| {
                let status = world.status(at);
                let voting = status.members.iter().filter(|member| member.role == Role::Voter);
                status.quorate && voting.map(|member| member.id).eq(ids.iter().copied())
            })
        });
    }

    pub fn state_of(&mut self, at: u64, id: u64) -> Option<MemberState> {
        self.status(at).members.iter().find(|member| member.id == id).map(|member| member.state)
    }
}

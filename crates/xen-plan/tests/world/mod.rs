//! A simulated cluster: hosts with their keepers, the cluster's keys and locks, and commands that take their time. All
//! keepers look at the same moment, and then their decisions are carried out one after the other.
#![allow(dead_code)] // each test uses its part

mod storage;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_proto::ctl::{KeyEntry, LockHolder, Member, MemberState, Status};
use nines_proto::records::outages::Stall;
use nines_proto::records::processor::{GuestCpu, HostCpu};
use nines_proto::records::{Enrolment, Wanted, domain_lock, keys};
use nines_testkit::locks::{held, holder, member};
use xen_plan::{Cause, Change, Decision, Found, Here, Keeper, Outcome, Situation, Symptom};

const SECOND: Duration = Duration::from_secs(1);
/// The time at which the world begins, in seconds since 1970.
pub const EPOCH: u64 = 1_800_000_000;

pub struct Host {
    id: u64,
    pub state: MemberState,
    /// Since when the host is in this state, in simulated time.
    since: Duration,
    boot: u64,
    /// How often cluster-join has started.
    incarnation: u64,
    /// The memory for domains, in MiB.
    pub memory: u64,
    /// How far this host's clock is ahead of the world's.
    pub clock: Duration,
    /// By how many seconds the host's wall clock was set forward.
    pub jumped: u64,
    pub found: BTreeMap<String, Found>,
    pub keeper: Option<Keeper>,
    /// The keeper is paused until this time.
    pub paused: Duration,
    /// Commands that are under way, and when they end.
    pub commands: Vec<(Duration, Decision)>,
    /// Domains that cannot be started on this host, and cannot be moved away from it.
    pub fails: BTreeSet<String>,
    /// `xen-domctl receive` does not answer here.
    pub is_deaf: bool,
    /// Domains whose start is refused here.
    pub refuses: BTreeSet<String>,
    /// Domains whose volumes stay open here after their end.
    pub busy: BTreeSet<String>,
    pub symptoms: BTreeMap<String, Symptom>,
    pub xl_fails: bool,
    /// Bridges that have no link.
    pub unplugged: BTreeSet<String>,
    pub cpu: Option<HostCpu>,
    /// Hosts that have been away ever since this host's cluster-join has started.
    pub unmet: BTreeSet<String>,
    /// When the keeper last worked before the host was lost, in seconds since 1970.
    last_alive: Option<u64>,
}

#[derive(Default)]
pub struct World {
    pub now: Duration,
    pub hosts: BTreeMap<String, Host>,
    pub keys: BTreeMap<String, (u64, String)>,
    revision: u64,
    /// The host that has each domain's lock, and whether the lock is offered to another host.
    pub locks: BTreeMap<String, (String, bool)>,
    /// The host that has each domain's lock, and since when.
    grants: BTreeMap<String, (String, Duration)>,
    /// What the keepers did with domains, such as `n2 starts web`.
    pub actions: Vec<String>,
    pub stalls: BTreeMap<String, Vec<Stall>>,
    /// The processor features that each domain has booted with.
    cpus: BTreeMap<String, GuestCpu>,
    pub storage: storage::Storage,
    /// How long a start takes, if that is not the usual time.
    pub start_time: Option<Duration>,
    pub writes: usize,
    /// Writes that were refused because another keeper had changed the key before.
    pub late_writes: usize,
    /// A cache of the last situation, with the inputs that it was read from. It is used while they are unchanged.
    seen: Option<(Seen, Situation)>,
}

type Seen = (u64, BTreeMap<String, (String, bool)>, Vec<(MemberState, u64)>);

impl World {
    pub fn host(&mut self, name: &str, memory: u64) {
        let host = Host {
            id: self.hosts.len() as u64 + 1,
            state: MemberState::Member,
            since: self.now,
            boot: 1,
            incarnation: 1,
            memory,
            clock: Duration::ZERO,
            jumped: 0,
            found: BTreeMap::new(),
            keeper: Some(Keeper::default()),
            paused: Duration::ZERO,
            commands: Vec::new(),
            fails: BTreeSet::new(),
            is_deaf: false,
            refuses: BTreeSet::new(),
            busy: BTreeSet::new(),
            symptoms: BTreeMap::new(),
            xl_fails: false,
            unplugged: BTreeSet::new(),
            cpu: None,
            unmet: BTreeSet::new(),
            last_alive: None,
        };
        self.hosts.insert(name.to_owned(), host);
    }

    pub fn enrol(&mut self, name: &str, enrolment: &Enrolment) {
        self.put(&keys::domain(name), Some(serde_json::to_string(enrolment).unwrap()), None);
    }

    pub fn enrolment(&self, name: &str) -> Option<Enrolment> {
        Some(serde_json::from_str(&self.keys.get(&keys::domain(name))?.1).unwrap())
    }

    pub fn set_state(&mut self, name: &str, state: Wanted) {
        if let Some(mut enrolment) = self.enrolment(name) {
            enrolment.state = state;
            self.enrol(name, &enrolment);
        }
    }

    /// The domain runs on `host` from now on, as after a person's start.
    pub fn run(&mut self, name: &str, host: &str) {
        if !self.locks.contains_key(name) {
            self.locks.insert(name.to_owned(), (host.to_owned(), false));
            self.find(name, host, Found::Running { memory: 0 });
        }
    }

    /// The guest boots on `host`, and gets all features of its processor.
    pub fn boot(&mut self, name: &str, host: &str) {
        let cpu = self.hosts[host].cpu.as_ref().and_then(|cpu| cpu.guest(false, &cpu.hvm.as_ref()?.default));
        self.cpus.extend(cpu.map(|cpu| (name.to_owned(), cpu)));
    }

    fn find(&mut self, name: &str, host: &str, found: Found) {
        self.hosts.get_mut(host).unwrap().found.insert(name.to_owned(), found);
    }

    /// The domain ends by itself.
    pub fn end(&mut self, name: &str, cause: Cause) {
        if let Some((host, _)) = self.locks.get(name).cloned()
            && matches!(self.hosts[&host].found.get(name), Some(Found::Running { .. }))
        {
            self.find(name, &host, Found::Ended(cause));
        }
    }

    /// The domain shows this symptom from now on, or none.
    pub fn hang(&mut self, name: &str, symptom: Option<Symptom>) {
        for (node, host) in &mut self.hosts {
            host.symptoms.remove(name);
            let is_here = self.locks.get(name).is_some_and(|(holder, _)| holder == node);
            host.symptoms.extend(symptom.filter(|_| is_here).map(|symptom| (name.to_owned(), symptom)));
        }
    }

    /// A person stops the domain.
    pub fn stop(&mut self, name: &str) {
        self.set_state(name, Wanted::Stopped);
        if let Some((host, _)) = self.locks.remove(name) {
            self.hosts.get_mut(&host).unwrap().found.remove(name);
        }
    }

    pub fn lose(&mut self, name: &str) {
        let now = self.now;
        let host = self.hosts.get_mut(name).unwrap();
        if host.keeper.is_some() {
            host.last_alive = Some(EPOCH + (now + host.clock).as_secs());
        }
        host.state = MemberState::Lost;
        host.since = now;
        host.keeper = None;
        host.commands.clear();
    }

    pub fn fence(&mut self, name: &str) {
        self.lose(name);
        let host = self.hosts.get_mut(name).unwrap();
        host.state = MemberState::Fenced;
        host.boot += 1;
        host.found.clear();
        self.locks.retain(|_, (holder, _)| holder != name);
    }

    /// The host leaves the cluster by force. Its domains run on.
    pub fn leave(&mut self, name: &str) {
        let is_here = |(domain, (holder, _)): (&String, &(String, bool))| (holder == name).then(|| domain.clone());
        for domain in self.locks.iter().filter_map(is_here).collect::<Vec<_>>() {
            if self.enrolment(&domain).is_some_and(|of| of.state == Wanted::Up) {
                self.set_state(&domain, Wanted::GivenUp);
            }
        }
        self.leave_unmarked(name);
    }

    /// The host leaves the cluster by force, and `cluster-leave` has not marked its domains as given up.
    pub fn leave_unmarked(&mut self, name: &str) {
        self.lose(name);
        self.hosts.get_mut(name).unwrap().state = MemberState::Left;
        self.locks.retain(|_, (holder, _)| holder != name);
    }

    pub fn join(&mut self, name: &str) {
        let now = self.now;
        let host = self.hosts.get_mut(name).unwrap();
        host.since = now;
        host.incarnation += u64::from(host.state != MemberState::Member);
        host.state = MemberState::Member;
        host.keeper.get_or_insert_default();
        self.forget_links(name);
        for host in self.hosts.values_mut() {
            host.unmet.remove(name);
        }
    }

    /// The host's cluster-join restarts, and so has reached only the hosts that are members now.
    pub fn forget_links(&mut self, name: &str) {
        let away = self.hosts.iter().filter(|(_, host)| host.state != MemberState::Member);
        self.hosts.get_mut(name).unwrap().unmet = away.map(|(name, _)| name.clone()).collect();
    }

    /// Sets or deletes a key, if it has this revision.
    pub fn put(&mut self, key: &str, value: Option<String>, revision: Option<u64>) -> bool {
        let present = self.keys.get(key).map_or(0, |(revision, _)| *revision);
        if revision.is_some_and(|revision| revision != present) {
            return false;
        }
        self.revision += 1;
        match value {
            Some(value) => drop(self.keys.insert(key.to_owned(), (self.revision, value))),
            None => drop(self.keys.remove(key)),
        }
        true
    }

    /// The situation as `node` sees it.
    pub fn situation(&mut self, node: &str) -> Situation {
        self.grants.retain(|domain, (host, _)| self.locks.get(domain).is_some_and(|(holder, _)| holder == host));
        for (domain, (host, _)) in &self.locks {
            self.grants.entry(domain.clone()).or_insert_with(|| (host.clone(), self.now));
        }
        let states = self.hosts.values().map(|host| (host.state, host.incarnation)).collect();
        let seen = (self.revision, self.locks.clone(), states);
        if self.seen.as_ref().is_none_or(|(then, _)| *then != seen) {
            self.seen = Some((seen, self.read(node)));
        }
        Situation { node: node.into(), ..self.seen.as_ref().unwrap().1.clone() }
    }

    fn read(&self, node: &str) -> Situation {
        let listed = |(name, host): (&String, &Host)| {
            let since = Some(EPOCH + host.since.as_secs());
            let boot = host.boot.to_string();
            Member { id: host.id, since, incarnation: host.incarnation, boot, ..member(name, host.state) }
        };
        let members = self.hosts.iter().map(listed).collect();
        let status = Status { node: node.into(), quorate: true, members, ..Status::default() };
        let entry = |(key, (revision, value)): (&String, &(u64, String))| KeyEntry {
            key: key.clone(),
            value: value.clone(),
            revision: *revision,
            owner: None,
        };
        let entries: Vec<_> = self.keys.iter().map(entry).collect();
        let lock = |(domain, (node, offered)): (&String, &(String, bool))| {
            let since = EPOCH + self.grants[domain].1.as_secs();
            let offered_to = offered.then(|| ("n2".to_owned(), 1));
            held(&domain_lock::resource(domain), LockHolder { since, offered_to, ..holder(node) })
        };
        Situation::read(&status, &entries, &self.locks.iter().map(lock).collect::<Vec<_>>())
    }

    fn here(&self, host: &Host, situation: &Situation) -> Here {
        let takes = |(name, found): (&String, &Found)| match found {
            Found::Running { memory } => situation.domains.get(name).map_or(*memory, |of| of.value.takes()),
            Found::Ended(_) => 0,
        };
        let used: u64 = host.found.iter().map(takes).sum();
        let held = host.found.iter().filter(|(name, _)| !host.xl_fails && situation.is_on(name, &situation.node));
        let cpu = |name: &String| Some((name.clone(), self.cpus.get(name)?.clone()));
        Here {
            free: Some(host.memory.saturating_sub(used)),
            domains: held.map(|(name, found)| (name.clone(), *found)).collect(),
            unplugged: host.unplugged.clone(),
            cpu: host.cpu.clone(),
            guest_cpus: host.found.keys().filter_map(cpu).collect(),
            stalls: self.stalls.clone(),
            symptoms: host.symptoms.clone(),
            xl_fails: host.xl_fails,
            last_alive: host.last_alive,
            time: EPOCH + host.jumped + (self.now + host.clock).as_secs(),
            ..Here::default()
        }
    }

    /// Lets some time pass. Then all keepers look.
    fn step(&mut self, time: Duration) {
        self.now += time;
        let names: Vec<_> = self.hosts.keys().cloned().collect();
        for name in &names {
            let host = self.hosts.get_mut(name).unwrap();
            let due: Vec<_> = host.commands.extract_if(.., |(end, _)| *end <= self.now).collect();
            for (_, command) in due {
                self.finish(name, &command);
            }
        }
        self.keep_copies();
        let mut decided = Vec::new();
        let mut situation = self.situation(&names[0]);
        for name in &names {
            situation.node.clone_from(name);
            for (other, node) in &mut situation.nodes {
                node.met = !self.hosts[name].unmet.contains(other);
            }
            let here = self.here(&self.hosts[name], &situation);
            let host = self.hosts.get_mut(name).unwrap();
            let now = self.now + host.clock;
            if let Some(keeper) = host.keeper.as_mut().filter(|_| host.paused <= self.now) {
                decided
                    .extend(keeper.decide(now, &situation, &here).into_iter().map(|decision| (name.clone(), decision)));
            }
        }
        for (name, decision) in decided {
            self.begin(&name, decision);
        }
    }

    pub fn pass(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.step(SECOND));
    }

    /// Lets time pass with fewer looks, which is faster.
    pub fn pass_slowly(&mut self, seconds: u64) {
        (0..seconds / 5).for_each(|_| self.step(5 * SECOND));
    }

    /// Lets `minutes` minutes pass, with two looks per minute.
    pub fn pass_minutes(&mut self, minutes: u64) {
        (0..2 * minutes).for_each(|_| self.step(30 * SECOND));
    }

    fn begin(&mut self, name: &str, decision: Decision) {
        let mut takes = Duration::from_secs(2);
        match &decision {
            Decision::Write { change, revision } => {
                self.writes += 1;
                let (key, value) = change.entry(name);
                let written = self.put(&key, value, Some(*revision));
                self.late_writes += usize::from(!written);
                if let (true, Change::Enrolment { domain, now }) = (written, change) {
                    let what = if now.state == Wanted::GivenUp { "gives up" } else { "stops" };
                    self.actions.push(format!("{name} {what} {domain}"));
                }
                return;
            }
            Decision::Start { domain } => {
                let others = self.hosts.iter().filter(|(other, _)| *other != name);
                for (other, host) in others {
                    let same = |(_, command): &(Duration, Decision)| *command == decision;
                    assert!(!host.commands.iter().any(same), "{domain} is ordered to start on {other} and {name}");
                    assert!(!host.found.contains_key(domain), "{domain} is on {other} and ordered to start on {name}");
                }
                self.actions.push(format!("{name} starts {domain}"));
                let free = self.locks.get(domain).is_none_or(|(holder, _)| holder == name);
                let wanted = self.enrolment(domain).is_some_and(|of| of.state == Wanted::Up);
                if free && wanted && !self.hosts[name].refuses.contains(domain) && self.has_data(domain, name) {
                    self.locks.insert(domain.clone(), (name.to_owned(), false));
                    self.find(domain, name, Found::Running { memory: 0 });
                    takes = self.start_time.unwrap_or(takes);
                } else {
                    takes = Duration::ZERO;
                }
            }
            Decision::Release { domain, state, .. } => self.actions.push(match state {
                Wanted::Up => format!("{name} frees {domain}"),
                Wanted::Stopped => format!("{name} puts {domain} away"),
                Wanted::GivenUp => format!("{name} gives up {domain}"),
            }),
            Decision::Move { domain, to } => self.actions.push(format!("{name} moves {domain} to {to}")),
            Decision::End { domain, .. } => self.actions.push(format!("{name} ends {domain}")),
            Decision::Rebuild { .. } => {}
        }
        let end = self.now + takes;
        self.hosts.get_mut(name).unwrap().commands.push((end, decision));
    }

    fn finish(&mut self, name: &str, command: &Decision) {
        let mine = |world: &Self, domain: &str| world.locks.get(domain).is_some_and(|(holder, _)| holder == name);
        let (domain, outcome) = match command {
            Decision::Write { .. } => return,
            Decision::Start { domain } => (domain, self.started(name, domain, mine(self, domain))),
            Decision::Release { domain, state, .. } => {
                let ended = matches!(self.hosts[name].found.get(domain), Some(Found::Ended(_)));
                if mine(self, domain) && ended {
                    if *state != Wanted::Up {
                        self.set_state(domain, *state);
                    }
                    if self.hosts[name].busy.contains(domain) {
                        (domain, Outcome::Refused("its volume is in use".into()))
                    } else {
                        self.locks.remove(domain);
                        self.hosts.get_mut(name).unwrap().found.remove(domain);
                        (domain, Outcome::Done)
                    }
                } else {
                    (domain, Outcome::Refused("it runs".into()))
                }
            }
            Decision::End { domain, .. } if mine(self, domain) => {
                self.hang(domain, None);
                self.end(domain, Cause::Crashed);
                self.locks.insert(domain.clone(), (name.to_owned(), false));
                (domain, Outcome::Done)
            }
            Decision::End { domain, .. } => (domain, Outcome::Refused("it is not here".into())),
            Decision::Rebuild { domain } => (domain, self.rebuild(name, domain)),
            Decision::Move { domain, to } => {
                let there = self.hosts[to].state == MemberState::Member && !self.hosts[to].is_deaf;
                if mine(self, domain) && there && !self.hosts[name].fails.contains(domain) {
                    let found = self.hosts.get_mut(name).unwrap().found.remove(domain).unwrap();
                    self.find(domain, to, found);
                    self.locks.insert(domain.clone(), (to.clone(), false));
                    (domain, Outcome::Done)
                } else {
                    (domain, Outcome::Refused("its disk is only here".into()))
                }
            }
        };
        let host = self.hosts.get_mut(name).unwrap();
        let now = self.now + host.clock;
        if let Some(keeper) = host.keeper.as_mut() {
            keeper.ended(now, domain, outcome);
        }
    }

    fn started(&mut self, name: &str, domain: &str, mine: bool) -> Outcome {
        if !mine || self.hosts[name].refuses.contains(domain) {
            return Outcome::Refused("its newest copy is elsewhere".into());
        }
        if self.hosts[name].fails.contains(domain) {
            self.locks.remove(domain);
            self.hosts.get_mut(name).unwrap().found.remove(domain);
            return Outcome::Failed("xl create has failed".into());
        }
        self.find(domain, name, Found::Running { memory: 0 });
        self.boot(domain, name);
        Outcome::Done
    }
}

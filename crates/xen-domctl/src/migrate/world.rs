//! Simulates a migration within one process: both state machines, two hypervisors, a cluster and the connection. A
//! seed chooses the order of events, and anything may fail at any time. The invariants are checked after each event,
//! and the result at the end.

use std::collections::VecDeque;

use proptest::prelude::*;
use xen_host::handshake::{self, Seen};

use super::destination::{self, Destination, Found};
use super::message::{Start, ToDestination, ToSource};
use super::source::{self, Source};
use crate::cluster::Ownership;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Host {
    Source,
    Destination,
}

/// A copy of the domain on one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Copy {
    None,
    Running,
    Paused,
    /// Suspended, and renamed by xl.
    Away,
}

/// What fails, and when. Times are numbers of events.
#[derive(Debug, Clone, Copy, Default)]
struct Faults {
    /// The connection breaks, and messages under way are lost.
    cut: Option<u32>,
    /// The cluster has no majority between these two times.
    inquorate: Option<(u32, u32)>,
    /// The cluster carries out some requests although they got no answer.
    commits_late: bool,
    destination_cannot_activate: bool,
    destination_cannot_unpause: bool,
    /// xl at the destination is killed.
    kill_destination_xl: Option<u32>,
    source_xl_fails: Option<u32>,
    signal: Option<u32>,
    /// The last writes at the source take too long.
    slow_disk: bool,
    /// Timeouts expire while the work that they wait for is still running.
    slow: bool,
}

struct World {
    seed: u64,
    now: u32,
    faults: Faults,
    source: Source,
    destination: Option<Destination>,
    destination_begun: bool,
    linked: bool,
    to_destination: VecDeque<ToDestination>,
    to_source: VecDeque<ToSource>,
    source_events: VecDeque<source::Event>,
    destination_events: VecDeque<destination::Event>,
    source_timer: bool,
    destination_timer: bool,
    lock: Option<Host>,
    offer: Option<(Host, u64)>,
    next_offer: u64,
    source_copy: Copy,
    destination_copy: Copy,
    source_volumes: bool,
    destination_volumes: bool,
    source_xl: SourceXl,
    destination_xl: DestinationXl,
    destination_has_run: bool,
    ends: (Option<source::End>, Option<destination::End>),
    log: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum SourceXl {
    Idle,
    WantBanner(Vec<u8>),
    WantReady(Vec<u8>),
    /// xl renames its copy, and then writes "go".
    Renaming,
    WantReport(Vec<u8>),
    Exited,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum DestinationXl {
    Idle,
    Receiving(usize),
    WantGo(Vec<u8>),
    Exited,
}

const MEMORY: [&[u8]; 3] = [b"one", b"two", b"three"];

impl World {
    fn new(seed: u64, faults: Faults) -> Self {
        let start = Start::default();
        Self {
            seed,
            now: 0,
            faults,
            source: Source::new(start),
            destination: None,
            destination_begun: false,
            linked: true,
            to_destination: VecDeque::new(),
            to_source: VecDeque::new(),
            source_events: VecDeque::new(),
            destination_events: VecDeque::new(),
            source_timer: false,
            destination_timer: false,
            lock: Some(Host::Source),
            offer: None,
            next_offer: 1,
            source_copy: Copy::Running,
            destination_copy: Copy::None,
            source_volumes: true,
            destination_volumes: false,
            source_xl: SourceXl::Idle,
            destination_xl: DestinationXl::Idle,
            destination_has_run: false,
            ends: (None, None),
            log: Vec::new(),
        }
    }

    fn random(&mut self, below: usize) -> usize {
        // A 64-bit linear congruential generator (Numerical Recipes). Its high bits are the more random ones.
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.seed >> 33).unwrap() % below
    }

    fn run(mut self) -> Self {
        let mut actions = Vec::new();
        self.source.begin(&mut actions);
        self.act_source(actions);
        while self.now < 5000 {
            self.now += 1;
            self.faults_now();
            if !self.one_event() {
                break;
            }
            self.check();
        }
        assert!(self.now < 5000, "it never ends: {self}");
        self
    }

    fn faults_now(&mut self) {
        if self.faults.cut == Some(self.now) {
            self.cut();
        }
        if self.faults.kill_destination_xl == Some(self.now)
            && !matches!(self.destination_xl, DestinationXl::Idle | DestinationXl::Exited)
        {
            self.note("destination's xl is killed");
            self.destination_xl_exits(Vec::new());
        }
        if self.faults.source_xl_fails == Some(self.now)
            && matches!(self.source_xl, SourceXl::WantBanner(_) | SourceXl::WantReady(_))
        {
            self.source_closes();
        }
        if self.faults.signal == Some(self.now) {
            self.source_events.push_back(source::Event::Signal);
        }
    }

    fn cut(&mut self) {
        if std::mem::replace(&mut self.linked, false) {
            self.note("the link breaks");
            self.to_destination.clear();
            self.to_source.clear();
            self.source_events.push_back(source::Event::PeerGone("cut".into()));
            if self.destination.is_some() {
                self.destination_events.push_back(destination::Event::PeerGone("cut".into()));
            }
        }
    }

    /// Lets one of the possible events happen. Timers run out only when nothing else can happen.
    fn one_event(&mut self) -> bool {
        if self.faults.slow && self.random(4) == 0 && self.timers() {
            return true;
        }
        let ready = [
            !self.source_events.is_empty(),
            !self.destination_events.is_empty(),
            !self.to_destination.is_empty(),
            !self.to_source.is_empty(),
            self.source_xl == SourceXl::Renaming,
        ];
        let choices: Vec<_> = (0..5).filter(|index| ready[*index]).collect();
        if choices.is_empty() {
            return self.timers();
        }
        match choices[self.random(choices.len())] {
            0 => {
                let event = self.source_events.pop_front().unwrap();
                self.step_source(event);
            }
            1 => {
                let event = self.destination_events.pop_front().unwrap();
                self.step_destination(event);
            }
            2 => {
                let message = self.to_destination.pop_front().unwrap();
                if let ToDestination::Start(start) = &message {
                    let destination = Destination::new(start);
                    let mut actions = Vec::new();
                    destination.begin(&mut actions);
                    self.destination = Some(destination);
                    self.destination_begun = true;
                    self.act_destination(actions);
                } else {
                    self.step_destination(destination::Event::Peer(message));
                }
            }
            3 => {
                let message = self.to_source.pop_front().unwrap();
                self.step_source(source::Event::Peer(message));
            }
            _ => self.source_xl_renames(),
        }
        true
    }

    fn timers(&mut self) -> bool {
        let source = self.source_timer;
        let destination = self.destination_timer;
        if std::mem::take(&mut self.source_timer) {
            self.step_source(source::Event::Retry);
        }
        if std::mem::take(&mut self.destination_timer) {
            self.step_destination(destination::Event::Retry);
        }
        source || destination
    }

    fn step_source(&mut self, event: source::Event) {
        self.note(&format!("source: {event:?}"));
        let mut actions = Vec::new();
        self.source.step(event, &mut actions);
        self.act_source(actions);
    }

    fn step_destination(&mut self, event: destination::Event) {
        self.note(&format!("destination: {event:?}"));
        let Some(destination) = &mut self.destination else { return };
        let mut actions = Vec::new();
        destination.step(event, &mut actions);
        self.act_destination(actions);
    }

    fn act_source(&mut self, actions: Vec<source::Action>) {
        use source::{Action, Event};
        for action in actions {
            self.note(&format!("source does {action:?}"));
            match action {
                Action::Share => self.source_events.push_back(Event::Shared(Ok(()))),
                Action::Offer => {
                    let offered = self.cluster(|world| {
                        world.offer = Some((Host::Destination, world.next_offer));
                        world.next_offer += 1;
                        world.next_offer - 1
                    });
                    self.source_events.push_back(Event::Offered(offered));
                }
                Action::Send(message) if self.linked => self.to_destination.push_back(message),
                Action::Send(_) | Action::Log(_) => {}
                Action::StartXl => self.source_xl = SourceXl::WantBanner(Vec::new()),
                Action::ToXl(bytes) => self.source_xl_reads(&bytes),
                Action::CloseXl => self.source_closes(),
                Action::Drain => {
                    let drained = if self.faults.slow_disk { Err("slow".to_owned()) } else { Ok(()) };
                    self.source_events.push_back(Event::Drained(drained));
                }
                Action::Forget => {}
                Action::Retract(number) => {
                    let answer = self.owner(Host::Source, |world| world.retract(Host::Source, number));
                    self.source_events.push_back(Event::Retracted(answer));
                }
                Action::AcceptBack(number) => {
                    let answer = self.owner(Host::Source, |world| world.accept(Host::Source, number));
                    self.source_events.push_back(Event::TookBack(answer));
                }
                Action::Later(_) => self.source_timer = true,
                Action::DestroyAway => {
                    assert_ne!(self.source_copy, Copy::Running, "destroys a running domain: {self}");
                    self.source_copy = Copy::None;
                    self.source_events.push_back(Event::AwayDestroyed(Ok(())));
                }
                Action::VolumesOff => {
                    assert_eq!(self.source_copy, Copy::None, "{self}");
                    self.source_volumes = false;
                    self.source_events.push_back(Event::VolumesOff(Ok(())));
                }
                Action::VolumesBack => self.source_events.push_back(Event::VolumesBack(Ok(()))),
                Action::Finish(end) => {
                    use Event::{AwayDestroyed, Retracted, TookBack, VolumesBack, VolumesOff};
                    let work = |event: &Event| {
                        matches!(event, AwayDestroyed(_) | Retracted(_) | TookBack(_) | VolumesBack(_) | VolumesOff(_))
                    };
                    assert!(!self.source_events.iter().any(work), "something still changes after the end: {self}");
                    assert!(self.ends.0.is_none(), "{self}");
                    self.ends.0 = Some(end);
                }
            }
        }
    }

    fn act_destination(&mut self, actions: Vec<destination::Action>) {
        use destination::{Action, Event};
        for action in actions {
            self.note(&format!("destination does {action:?}"));
            match action {
                Action::Activate => {
                    let result =
                        if self.faults.destination_cannot_activate { Err("no such volume".into()) } else { Ok(()) };
                    self.destination_volumes = result.is_ok();
                    self.destination_events.push_back(Event::Activated(result));
                }
                Action::StartXl => {
                    self.destination_xl = DestinationXl::Receiving(0);
                    self.destination_events.push_back(Event::XlOut(handshake::BANNER.to_vec()));
                }
                Action::ToXl(bytes) => self.destination_xl_reads(&bytes),
                Action::CloseXl => {
                    if !matches!(self.destination_xl, DestinationXl::Idle | DestinationXl::Exited) {
                        self.destination_copy = Copy::None;
                        self.destination_xl = DestinationXl::Exited;
                        self.destination_events.push_back(Event::XlExited);
                    }
                }
                Action::Send(message) if self.linked => self.to_source.push_back(message),
                Action::Send(_) | Action::Log(_) => {}
                Action::Accept(number) => {
                    let answer = self.owner(Host::Destination, |world| world.accept(Host::Destination, number));
                    self.destination_events.push_back(Event::Accepted(answer));
                }
                Action::OfferBack => {
                    let offered = self.cluster(|world| {
                        world.offer = Some((Host::Source, world.next_offer));
                        world.next_offer += 1;
                        world.next_offer - 1
                    });
                    self.destination_events.push_back(Event::OfferedBack(offered));
                }
                Action::RetractBack(number) => {
                    let answer = self.owner(Host::Destination, |world| world.retract(Host::Destination, number));
                    self.destination_events.push_back(Event::RetractedBack(answer));
                }
                Action::Unlock => {
                    assert_eq!(self.lock, Some(Host::Destination), "unlocks what is not its own: {self}");
                    let done = self.cluster(|world| {
                        world.lock = None;
                        world.offer = None;
                    });
                    self.destination_events.push_back(Event::Unlocked(done));
                }
                Action::Destroy => {
                    assert!(!self.destination_has_run, "destroys a domain that has run: {self}");
                    self.destination_copy = Copy::None;
                    self.destination_events.push_back(Event::Destroyed(Ok(())));
                }
                Action::Inspect => {
                    let found = match self.destination_copy {
                        Copy::Running => Found::Named,
                        Copy::Paused => Found::Incoming,
                        _ => Found::Nothing,
                    };
                    self.destination_events.push_back(Event::Inspected(Ok(found)));
                }
                Action::VolumesExclusive => self.destination_events.push_back(Event::VolumesExclusive(Ok(()))),
                Action::VolumesOff => {
                    assert_eq!(self.destination_copy, Copy::None, "{self}");
                    self.destination_volumes = false;
                    self.destination_events.push_back(Event::VolumesOff(Ok(())));
                }
                Action::Later(_) => self.destination_timer = true,
                Action::Finish(end) => {
                    use Event::{Destroyed, OfferedBack, RetractedBack, Unlocked, VolumesExclusive, VolumesOff};
                    let work = |event: &Event| {
                        matches!(
                            event,
                            Destroyed(_)
                                | OfferedBack(_)
                                | RetractedBack(_)
                                | Unlocked(_)
                                | VolumesExclusive(_)
                                | VolumesOff(_)
                        )
                    };
                    assert!(!self.destination_events.iter().any(work), "something still changes after the end: {self}");
                    assert!(self.ends.1.is_none(), "{self}");
                    self.ends.1 = Some(end);
                }
            }
        }
    }

    /// Sends a request to the cluster. Without a majority it gets no answer, but may still be carried out.
    fn cluster<T>(&mut self, request: impl FnOnce(&mut Self) -> T) -> Result<T, String> {
        let quorate = self.faults.inquorate.is_none_or(|(from, to)| !(from..to).contains(&self.now));
        if quorate {
            return Ok(request(self));
        }
        if self.faults.commits_late && self.random(2) == 0 {
            request(self);
        }
        Err("not quorate".into())
    }

    /// Answers as `Cluster::settle` does: with the request's result, then from the lock table.
    fn owner(&mut self, host: Host, request: impl FnOnce(&mut Self)) -> Ownership {
        match self.cluster(request) {
            Ok(()) if self.lock == Some(host) => Ownership::Ours,
            Ok(()) => Ownership::NotOurs,
            Err(why) => Ownership::Unknown(why),
        }
    }

    fn accept(&mut self, host: Host, number: u64) {
        if self.offer == Some((host, number)) {
            self.lock = Some(host);
            self.offer = None;
        }
    }

    fn retract(&mut self, host: Host, number: u64) {
        if self.lock == Some(host) && self.offer.is_some_and(|(_, open)| open == number) {
            self.offer = None;
        }
    }

    /// Closes the transport of the source's xl, which then exits.
    fn source_closes(&mut self) {
        match self.source_xl {
            SourceXl::WantBanner(_) | SourceXl::WantReady(_) => self.source_copy = Copy::Running,
            // xl cannot write "go" any more, and does not resume its copy.
            SourceXl::Renaming | SourceXl::WantReport(_) => self.source_copy = Copy::Away,
            SourceXl::Idle | SourceXl::Exited => return,
        }
        self.source_exits();
    }

    fn source_exits(&mut self) {
        self.source_xl = SourceXl::Exited;
        self.source_events.extend([source::Event::XlClosed, source::Event::XlExited]);
    }

    fn source_xl_reads(&mut self, bytes: &[u8]) {
        match &mut self.source_xl {
            SourceXl::WantBanner(read) => {
                read.extend_from_slice(bytes);
                if handshake::seen(read, handshake::BANNER) == Seen::Whole {
                    self.source_xl = SourceXl::WantReady(Vec::new());
                    self.source_copy = Copy::Paused;
                    self.source_events.extend(MEMORY.map(|piece| source::Event::XlData(piece.into())));
                }
            }
            SourceXl::WantReady(read) => {
                read.extend_from_slice(bytes);
                if handshake::seen(read, handshake::READY) == Seen::Whole {
                    self.source_xl = SourceXl::Renaming;
                }
            }
            SourceXl::WantReport(read) => {
                read.extend_from_slice(bytes);
                if *read == handshake::success() {
                    self.source_copy = Copy::None;
                    self.source_exits();
                } else if *read == handshake::failure() {
                    self.source_copy = Copy::Running;
                    self.source_exits();
                }
            }
            SourceXl::Idle | SourceXl::Renaming | SourceXl::Exited => {}
        }
    }

    fn source_xl_renames(&mut self) {
        self.source_copy = Copy::Away;
        self.source_xl = SourceXl::WantReport(Vec::new());
        let (first, second) = handshake::GO.split_at(9);
        self.source_events.extend([first, second].map(|part| source::Event::XlData(part.into())));
    }

    fn destination_xl_reads(&mut self, bytes: &[u8]) {
        match &mut self.destination_xl {
            DestinationXl::Receiving(count) => {
                assert_eq!(bytes, MEMORY[*count], "memory arrives as it left");
                *count += 1;
                if *count == MEMORY.len() {
                    self.destination_copy = Copy::Paused;
                    self.destination_xl = DestinationXl::WantGo(Vec::new());
                    self.destination_events.push_back(destination::Event::XlOut(handshake::READY.to_vec()));
                }
            }
            DestinationXl::WantGo(read) => {
                read.extend_from_slice(bytes);
                assert_eq!(read, handshake::GO);
                if self.faults.destination_cannot_unpause {
                    self.destination_copy = Copy::None;
                    self.destination_xl_exits(vec![handshake::failure()]);
                } else {
                    self.destination_copy = Copy::Running;
                    self.destination_has_run = true;
                    self.destination_xl_exits(vec![handshake::REPORT.to_vec(), vec![0]]);
                }
            }
            DestinationXl::Idle | DestinationXl::Exited => {}
        }
    }

    /// xl at the destination exits. Two threads report its exit and its last output, in any order.
    fn destination_xl_exits(&mut self, output: Vec<Vec<u8>>) {
        self.destination_xl = DestinationXl::Exited;
        let before = self.destination_events.len();
        self.destination_events.extend(output.into_iter().map(destination::Event::XlOut));
        self.destination_events.push_back(destination::Event::XlClosed);
        let place = before + self.random(self.destination_events.len() - before + 1);
        self.destination_events.insert(place, destination::Event::XlExited);
    }

    fn check(&self) {
        let running = [self.source_copy, self.destination_copy].iter().filter(|copy| **copy == Copy::Running).count();
        assert!(running <= 1, "it runs twice: {self}");
        if self.destination_copy == Copy::Running {
            assert_eq!(self.lock, Some(Host::Destination), "it runs without its lock: {self}");
            assert!(self.destination_volumes, "it runs without its volumes: {self}");
        }
        if self.source_copy == Copy::Running {
            assert_eq!(self.lock, Some(Host::Source), "it runs without its lock: {self}");
            assert!(self.source_volumes, "it runs without its volumes: {self}");
        }
    }

    /// Checks the result: the domain, its lock and its volumes are on one host, and both ends have reported that.
    fn check_end(&self, may_be_lost: bool) {
        let runs = match (self.source_copy, self.destination_copy) {
            (Copy::Running, Copy::None) => Some(Host::Source),
            (Copy::None, Copy::Running) => Some(Host::Destination),
            (Copy::None, Copy::None) if may_be_lost => None,
            copies => panic!("{copies:?}: {self}"),
        };
        assert_eq!(
            (self.source_volumes, self.destination_volumes),
            (runs == Some(Host::Source), runs == Some(Host::Destination)),
            "{self}"
        );
        assert_eq!(self.lock, runs, "{self}");
        assert!(self.ends.0.is_some() && (self.ends.1.is_some() || !self.destination_begun), "an end is open: {self}");
        match runs {
            Some(Host::Source) => assert!(matches!(self.ends.0, Some(source::End::Failed(_))), "{self}"),
            Some(Host::Destination) => {
                assert_eq!(self.ends, (Some(source::End::Moved), Some(destination::End::Running)), "{self}");
            }
            None => {
                assert!(matches!(self.ends.1, Some(destination::End::Lost(_) | destination::End::Failed(_))), "{self}");
            }
        }
    }

    fn note(&mut self, text: &str) {
        self.log.push(format!("{:4} {text}", self.now));
    }
}

impl std::fmt::Display for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "{:?}\n{}", self.faults, self.log.join("\n"))?;
        write!(
            f,
            "ends {:?}, lock {:?}, copies {:?} {:?}",
            self.ends, self.lock, self.source_copy, self.destination_copy
        )
    }
}

/// More events than a migration ever has.
const LONGEST: u32 = 60;

#[test]
fn without_faults_the_domain_moves() {
    for seed in 0..200 {
        let world = World::new(seed, Faults::default()).run();
        world.check_end(false);
        assert_eq!(world.ends.0, Some(source::End::Moved), "{world}");
        assert!(world.now < LONGEST, "{world}");
    }
}

#[test]
fn a_break_at_any_moment_leaves_it_running_once() {
    let mut outcomes = [0, 0];
    for seed in 0..100 {
        for cut in 1..LONGEST {
            let world = World::new(seed, Faults { cut: Some(cut), ..Faults::default() }).run();
            world.check_end(false);
            outcomes[usize::from(world.ends.0 == Some(source::End::Moved))] += 1;
        }
    }
    assert!(outcomes.iter().all(|count| *count > 100), "both outcomes happen: {outcomes:?}");
}

#[test]
fn a_break_while_the_cluster_has_no_majority_leaves_it_running_once() {
    for seed in 0..10 {
        for cut in 1..LONGEST {
            for from in (1..LONGEST).step_by(3) {
                for (length, commits_late) in [(3, false), (3, true), (25, false), (25, true), (200, true)] {
                    let inquorate = Some((from, from + length));
                    let faults = Faults { cut: Some(cut), inquorate, commits_late, ..Faults::default() };
                    World::new(seed, faults).run().check_end(false);
                }
            }
        }
    }
}

#[test]
fn a_destination_that_cannot_activate_or_unpause_leaves_it_at_the_source() {
    for seed in 0..100 {
        for (destination_cannot_activate, destination_cannot_unpause) in [(true, false), (false, true)] {
            let faults = Faults { destination_cannot_activate, destination_cannot_unpause, ..Faults::default() };
            let world = World::new(seed, faults).run();
            world.check_end(false);
            assert!(matches!(world.ends.0, Some(source::End::Failed(_))), "{world}");
        }
    }
}

#[test]
fn a_disk_that_does_not_take_the_last_writes_keeps_the_domain_where_it_is() {
    for seed in 0..50 {
        let world = World::new(seed, Faults { slow_disk: true, ..Faults::default() }).run();
        world.check_end(false);
        assert_eq!(world.ends.0, Some(source::End::Failed("slow".into())), "{world}");
        for cut in 1..LONGEST {
            World::new(seed, Faults { slow_disk: true, cut: Some(cut), ..Faults::default() }).run().check_end(false);
        }
    }
}

#[test]
fn a_destination_that_cannot_unpause_and_is_cut_off_never_leaves_two() {
    for seed in 0..50 {
        for cut in 1..LONGEST {
            let faults = Faults { destination_cannot_unpause: true, cut: Some(cut), ..Faults::default() };
            World::new(seed, faults).run().check_end(true);
        }
    }
}

#[test]
fn an_xl_that_fails_or_is_killed_leaves_it_running_once() {
    for seed in 0..50 {
        for at in 1..LONGEST {
            World::new(seed, Faults { source_xl_fails: Some(at), ..Faults::default() }).run().check_end(false);
            World::new(seed, Faults { kill_destination_xl: Some(at), ..Faults::default() }).run().check_end(false);
            World::new(seed, Faults { signal: Some(at), ..Faults::default() }).run().check_end(false);
        }
    }
}

#[test]
fn a_time_limit_that_runs_out_at_any_moment_leaves_it_running_once() {
    for seed in 0..2000 {
        World::new(seed, Faults { slow: true, ..Faults::default() }).run().check_end(false);
        let faults = Faults { slow: true, destination_cannot_unpause: true, ..Faults::default() };
        World::new(seed, faults).run().check_end(true);
    }
}

#[test]
fn a_signal_before_the_point_of_no_return_ends_it_and_later_does_not() {
    let ends: Vec<_> = (1..LONGEST)
        .map(|at| {
            World::new(1, Faults { signal: Some(at), ..Faults::default() }).run().ends.0 == Some(source::End::Moved)
        })
        .collect();
    assert!(!ends[0] && *ends.last().unwrap(), "{ends:?}");
}

fn any_faults() -> impl Strategy<Value = Faults> {
    let at = || proptest::option::of(1..LONGEST);
    (at(), proptest::option::of((1..LONGEST, 1..80u32)), any::<[bool; 5]>(), at(), at(), at()).prop_map(
        |(cut, inquorate, [late, activate, unpause, slow_disk, slow], kill_destination_xl, source_xl_fails, signal)| {
            Faults {
                cut,
                inquorate: inquorate.map(|(from, length)| (from, from + length)),
                commits_late: late,
                destination_cannot_activate: activate && late,
                destination_cannot_unpause: unpause,
                kill_destination_xl,
                source_xl_fails,
                signal,
                slow_disk: slow_disk && activate,
                slow,
            }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]
    #[test]
    fn everything_at_once_never_runs_it_twice(seed in any::<u64>(), faults in any_faults()) {
        World::new(seed, faults).run();
    }
}

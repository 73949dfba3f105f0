//! Starts, stops and kills daemons, and gives them events. As in the real daemon, a message leaves the host only when
//! everything that it promises is on disk.

use std::collections::VecDeque;

use cluster_conf::{Conf, NodeId};
use cluster_engine::engine::{Action, Engine, Event, LogLength, Now, Survivor};
use cluster_engine::log::Identity;

use crate::check::Fencing;
use crate::check::{Consensus, Membership, Truth};

use crate::clock::{MS, SECOND};
use crate::filters::Filters;
use crate::hold_up::HoldUp;
use crate::host::{ClientState, Daemon, Host};
use crate::kept::Kept;
use crate::seal::Seal;
use crate::world::{Happening, World, at};
use crate::writer::Job;

/// Most clients notice within this time that their daemon has ended, and then exit. The real clvm-lock takes as long.
const ORPHAN_TIME: u64 = 2 * SECOND;
/// Clients that are stopped, or wait for a disk, can need up to this time to notice that their daemon has ended.
const SLOW_ORPHAN_TIME: u64 = 15 * SECOND;
/// How long a starting daemon waits for the clients of its previous run.
const ORPHAN_WAIT: u64 = 500 * MS;
/// How often the greeting that is used during a write is renewed.
const HELLO: u64 = 500 * MS;

impl World {
    /// Starts the daemon, as init does.
    pub(crate) fn start(&mut self, id: u64, boot: u64) {
        let time = self.time;
        let run = self.number();
        let seed = self.random.any();
        let two_links = self.plan.two_links;
        let kept = self.plan.kept;
        let host = self.host(id);
        if !host.on || host.boot != boot || host.daemon.is_some() {
            return;
        }
        // The daemon waits briefly for the clients of its previous run to exit. If they need longer, it starts anyway,
        // and their locks stay held.
        let left = host.orphans_until.saturating_sub(time);
        if (1..=ORPHAN_WAIT).contains(&left) {
            return self.after(left, Happening::Start { host: id, boot });
        }
        let conf = match Conf::parse("cluster.conf", &host.file) {
            Ok(conf) if conf.node(NodeId(id)).is_some() => conf,
            _ => return self.trace.note(time, || format!("n{id} is not in its cluster.conf")),
        };
        host.version = 0;
        let starts_over = host.disk.identity.start_over;
        let written = host.disk.identity.clone();
        let loaded = match host.disk.load() {
            Ok(loaded) => loaded,
            Err(error) => return self.refused(id, &conf, &error),
        };
        let verdict = crate::check::must("c2_nothing_forgotten", host.disk.identity == written, || {
            format!("node {id} takes itself for {:?} and is {written:?}", host.disk.identity)
        });
        self.check.record(verdict);
        let host = self.host(id);
        // The directory may be a restored backup. Until the node has dropped the backup's log, each start gets the
        // incarnation that follows the backup's. Otherwise many unnoticed starts could raise the incarnation above the
        // number that the other nodes know, and they could not detect the old log.
        host.disk.identity.incarnation = host.disk.copy_of_run.unwrap_or(host.disk.identity.incarnation).next();
        let identity = host.disk.identity.clone();
        let name = format!("boot{boot}");
        let clock = host.clock;
        let engine = Engine::new(conf.clone(), identity, name, loaded, seed, clock.read(time, time));
        let mut engine = match engine {
            Ok(engine) => engine,
            Err(error) => return self.refused(id, &conf, &error),
        };
        // The logs are kept short, so that nodes often make, send and load snapshots.
        engine.set_linger(500);
        engine.set_log_length(LogLength { most: (40, 1 << 20), tail: (10, 1 << 20) });
        if !host.leftovers.is_empty() {
            engine.set_leftovers(host.leftovers.clone());
        }
        if host.seal.is_noted {
            engine.found_sealed();
        }
        let mut speaks = 0;
        if !host.orphans.is_empty() {
            engine.set_former_programs(vec![Survivor::Process { pid: 17, name: "dd".into() }]);
            speaks = 1;
        }
        if two_links {
            let both = |node: u64| vec![format!("10.0.1.{node}:5405"), format!("10.0.2.{node}:5405")];
            engine.set_addresses((1..=16).map(|node| (NodeId(node), both(node))).collect());
        } else if kept {
            // Without addresses the status has no links, and keepers need them to recognise a cold start.
            engine.set_addresses((1..=16).map(|node| (NodeId(node), vec![format!("10.0.1.{node}:5405")])).collect());
        }
        let verdict = Consensus::c2_nothing_forgotten(id, &engine.probe(), &host.disk);
        let applied = engine.probe().applied;
        let term = engine.probe().term;
        host.daemon = Some(Daemon {
            hello: (engine.hello(), time),
            engine,
            run,
            started: time,
            read_at: clock.read(time, time),
            timer: 0,
            stopped: false,
            inbox: Vec::new(),
            hold_up: HoldUp::None,
            writing: VecDeque::new(),
            is_waiting: false,
            applied,
            term,
            led: false,
            wired: Vec::new(),
            stop_requested: false,
        });
        let incarnation = self.host(id).disk.identity.incarnation;
        self.check.fencing.note_run(NodeId(id), incarnation, boot);
        if !starts_over {
            self.check.record(verdict);
        }
        self.trace.note(time, || format!("n{id} starts in boot {boot} at entry {applied}"));
        self.counts.increment("daemon starts");
        self.counts.add("starts beside old clients", speaks);
        self.dial_all(id);
        self.step(id, Event::Tick);
    }

    /// Handles a state directory that the daemon rejects: an administrator empties it, and the daemon restarts.
    fn refused(&mut self, id: u64, conf: &Conf, error: &anyhow::Error) {
        self.trace.note(self.time, || format!("n{id} refuses its directory: {error:#}"));
        let number = self.number();
        let damaged = self.host(id).disk.damaged;
        self.check.record(crate::check::must("c2_nothing_forgotten", damaged, || {
            format!("node {id} refuses a directory that nobody damaged: {error:#}")
        }));
        let what = if error.to_string() == "identity" { "identities refused" } else { "logs refused" };
        self.counts.increment(what);
        let host = self.host(id);
        let identity = Identity::new(conf, NodeId(id), format!("s{id}.{number}"));
        let former = host.disk.last;
        host.disk = crate::disk::Disk { former, ..crate::disk::Disk::new(identity) };
        let boot = host.boot;
        self.after(SECOND, Happening::Start { host: id, boot });
    }

    /// Ends the daemon's process at once. init starts it again later.
    pub(crate) fn crash(&mut self, id: u64) {
        self.trace.note(self.time, || format!("n{id}'s daemon ends"));
        self.counts.increment("daemon crashes");
        self.lose_daemon(id);
        let boot = self.host(id).boot;
        let after = self.random.between(20 * MS, 2 * SECOND);
        self.after(after, Happening::Start { host: id, boot });
    }

    /// Removes the daemon. Its clients notice that only after some time.
    pub(crate) fn lose_daemon(&mut self, id: u64) {
        self.end_daemon(id, 50 * MS);
        let mut until = self.time;
        self.host(id).programs.clear();
        self.host(id).session_calls.clear();
        self.keepers_lose_daemon(id);
        for client in std::mem::take(&mut self.host(id).clients).into_values() {
            if let ClientState::Holding(number) | ClientState::Converting(number, _) = client.state {
                let mut after = self.random.between(0, ORPHAN_TIME);
                if self.plan.slow_clients && self.extra_random.one_in(2) {
                    after = self.extra_random.between(ORPHAN_TIME, SLOW_ORPHAN_TIME);
                }
                until = until.max(self.time + after);
                self.host(id).orphans.push(number);
                self.after(after, Happening::OrphanEnds { host: id, number });
            }
            self.look_after_domain(id, &client);
        }
        let host = self.host(id);
        host.orphans_until = host.orphans_until.max(until);
    }

    /// Removes a client whose daemon has ended. The client has noticed that, or the next run of the daemon has killed
    /// it.
    pub(crate) fn orphan_ends(&mut self, id: u64, number: u64) {
        self.check.storage.remove_writer(number);
        let host = self.host(id);
        host.orphans.retain(|orphan| *orphan != number);
        if host.orphans.is_empty()
            && let Some(daemon) = host.daemon.as_mut()
        {
            daemon.engine.set_former_programs(Vec::new());
            self.step(id, Event::Tick);
        }
    }

    /// Cuts the host's power, which ends everything that runs there.
    pub(crate) fn power_off(&mut self, id: u64) {
        if !self.host(id).on {
            return;
        }
        self.trace.note(self.time, || format!("n{id} is off"));
        self.end_daemon(id, 3 * SECOND);
        let host = self.host(id);
        host.on = false;
        host.watchdog = None;
        host.seal = Seal::default();
        host.filters = Filters::default();
        host.kept = Kept::default();
        host.programs.clear();
        host.session_calls.clear();
        let mut numbers = std::mem::take(&mut host.orphans);
        numbers.extend(std::mem::take(&mut host.session_locks).into_values().map(|lock| lock.number));
        host.orphans_until = 0;
        numbers.extend(std::mem::take(&mut host.domains).into_values().filter_map(|domain| domain.number));
        for client in std::mem::take(&mut host.clients).into_values() {
            if let ClientState::Holding(number) | ClientState::Converting(number, _) = client.state {
                numbers.push(number);
            }
        }
        for number in numbers {
            self.check.storage.remove_writer(number);
        }
        self.check.storage.mark_off(id);
    }

    pub(crate) fn boot(&mut self, id: u64) {
        if self.host(id).on || self.kept_off.contains(&id) {
            return;
        }
        if self.plan.old_copies && !self.healing {
            self.put_back(id);
        }
        let unclean = self.plan.leftovers && self.extra_random.one_in(3);
        let host = self.host(id);
        (host.on, host.boot) = (true, host.boot + 1);
        let boot = host.boot;
        host.had_access = host.port_open;
        host.leftovers.clear();
        if unclean {
            host.leftovers.push("domain web1".into());
            self.counts.increment("boots with leftovers");
            let after = self.extra_random.between(SECOND, 6 * SECOND);
            self.after(after, Happening::Cleaned { host: id, boot });
        }
        self.trace.note(self.time, || format!("n{id} boots ({boot})"));
        self.after(100 * MS, Happening::Start { host: id, boot });
        self.lose_caches(id);
        self.keepers_start(id);
    }

    /// Removes the host's leftovers of an earlier boot, such as domains, and tells the daemon.
    pub(crate) fn cleaned(&mut self, id: u64, boot: u64) {
        let host = self.host(id);
        if host.boot != boot || !host.on {
            return;
        }
        host.leftovers.clear();
        if let Some(daemon) = host.daemon.as_mut() {
            daemon.engine.change_leftovers(Vec::new());
            self.step(id, Event::Tick);
        }
    }

    fn end_daemon(&mut self, id: u64, notice: u64) {
        let Some(daemon) = self.host(id).daemon.take() else { return };
        self.host(id).leaving = false;
        self.stop_feeding_watchdog(id);
        self.interrupt(id, daemon.writing);
        self.disconnect_all(id, notice);
    }

    pub(crate) fn timer(&mut self, id: u64, run: u64) {
        let time = self.time;
        let Some(daemon) = self.host(id).daemon.as_mut().filter(|daemon| daemon.run == run) else { return };
        if daemon.timer == time {
            daemon.timer = 0;
            if !daemon.stopped {
                self.step(id, Event::Tick);
            }
        }
    }

    /// Stops the daemon for a while, as SIGSTOP or a busy machine does.
    pub(crate) fn pause_daemon(&mut self, id: u64, span: u64) {
        let Some(daemon) = self.host(id).daemon.as_mut().filter(|daemon| !daemon.stopped) else { return };
        daemon.stopped = true;
        let run = daemon.run;
        self.trace.note(self.time, || format!("n{id}'s daemon is stopped for {} ms", span / MS));
        self.stop_feeding_watchdog(id);
        self.after(span, Happening::Resume { host: id, run });
    }

    pub(crate) fn resume_daemon(&mut self, id: u64, run: u64) {
        let time = self.time;
        let clock = self.host(id).clock;
        let Some(daemon) = self.host(id).daemon.as_mut().filter(|daemon| daemon.run == run) else { return };
        daemon.stopped = false;
        let now = clock.read(daemon.started, time);
        self.trace.note(self.time, || format!("n{id}'s daemon goes on"));
        self.feed_watchdog(id);
        self.end_hold_up(id, now);
        let Some(daemon) = self.host(id).daemon.as_mut() else { return };
        let inbox = std::mem::take(&mut daemon.inbox);
        self.take_turn(id, now, inbox);
    }

    /// Gives an event to a node's daemon. If the daemon is stopped, the event waits until the daemon goes on.
    pub(crate) fn step(&mut self, id: u64, event: Event) {
        let time = self.time;
        let clock = self.host(id).clock;
        let Some(daemon) = self.host(id).daemon.as_mut() else { return };
        if daemon.stopped {
            if !matches!(event, Event::Tick) {
                daemon.inbox.push(event);
            }
            return;
        }
        let now = clock.read(daemon.started, time);
        if let Some(event) = self.hold_up_reads(id, event, now) {
            self.take_turn(id, now, [event]);
        }
    }

    pub(crate) fn take_turn(&mut self, id: u64, now: Now, events: impl IntoIterator<Item = Event>) {
        let Some(daemon) = self.host(id).daemon.as_mut() else { return };
        daemon.read_at = now;
        daemon.engine.step(now, Event::Tick);
        for event in events {
            daemon.engine.step(now, event);
        }
        self.work(id);
    }

    pub(crate) fn engine_works(&mut self, id: u64, result: anyhow::Result<()>) {
        if let Err(error) = result {
            self.check.record(crate::check::must("engine_works", false, || format!("node {id}: {error:#}")));
        }
    }

    /// Lets the engine work. As in the real daemon, a message leaves the host only when the writes that it depends on
    /// are durable.
    fn work(&mut self, id: u64) {
        loop {
            let Some(daemon) = self.host(id).daemon.as_mut() else { return };
            let now = daemon.read_at;
            let write = match daemon.engine.turn(now) {
                Ok(write) => write,
                Err(error) => return self.engine_works(id, Err(error)),
            };
            self.observe(id);
            self.check_succession(id);
            let actions = self.host(id).daemon.as_mut().map(|daemon| daemon.engine.take_actions()).unwrap_or_default();
            if write.is_some() && self.faults.crash && self.random.one_in(400) {
                // The crash comes either before or after the messages of this turn are sent.
                if self.random.one_in(2) {
                    self.perform(id, actions);
                }
                self.begin_write(id, write.map(Job::Log));
                return self.crash(id);
            }
            if !self.finish_turn(id, actions, write) {
                return;
            }
            if !self.write_next(id) {
                break;
            }
        }
        let time = self.time;
        let is_old = |daemon: &&mut Daemon| daemon.engine.is_durable() && time >= daemon.hello.1 + HELLO;
        if let Some(daemon) = self.host(id).daemon.as_mut().filter(is_old) {
            daemon.hello = (daemon.engine.hello(), time);
        }
        self.set_timer(id);
    }

    pub(crate) fn begin_write(&mut self, id: u64, job: Option<Job>) {
        if let Some(daemon) = self.host(id).daemon.as_mut() {
            daemon.writing.extend(job);
        }
    }

    fn set_timer(&mut self, id: u64) {
        let time = self.time;
        let clock = self.host(id).clock;
        let Some(daemon) = self.host(id).daemon.as_mut() else { return };
        let at = clock.when(daemon.started, daemon.engine.deadline_ms()).max(time + 1);
        if daemon.timer == 0 || at < daemon.timer {
            daemon.timer = at;
            let run = daemon.run;
            self.after(at - time, Happening::Timer { host: id, run });
        }
    }

    /// Checks a node after each of its steps.
    fn observe(&mut self, id: u64) {
        let at = at(id);
        let term = self.hosts[at].disk.term;
        let Some(daemon) = self.hosts[at].daemon.as_mut() else { return };
        let mut probe = daemon.engine.probe();
        // A cluster's only voter becomes leader before its new term is on disk. Other nodes learn of the term only
        // after the write, so the checks do not count the node as leader until then.
        probe.leads &= term >= probe.term;
        let applied = daemon.applied;
        let led = daemon.led && daemon.term == probe.term;
        daemon.applied = probe.applied;
        daemon.term = probe.term;
        daemon.led = probe.leads;
        let (check, Some(daemon)) = (&mut self.check, &self.hosts[at].daemon) else { return };
        let engine = &daemon.engine;
        if probe.leads && !led {
            self.counts.increment("elections");
            self.trace.note(self.time, || format!("n{id} leads in term {}", probe.term));
            let verdict = check.consensus.c1_one_leader_a_term(id, &probe);
            check.record(verdict);
            let verdict = check.consensus.c1_leaders_have_everything(id, engine);
            check.record(verdict);
        }
        if probe.applied == applied {
            return;
        }
        let version = engine.state().configured.current().map_or(0, |current| current.version);
        // A node that lost its log applies the log again from the beginning. So its state may become older here.
        let restarts = self.hosts[at].disk.identity.catching_up || probe.applied == 0;
        let known = std::mem::replace(&mut self.hosts[at].version, version);
        let Some(daemon) = &self.hosts[at].daemon else { return };
        let engine = &daemon.engine;
        if !restarts {
            check.record(Membership::m1_views_only_grow(id, applied, probe.applied));
        }
        check.record(crate::check::must("m6_versions_grow", version >= known || restarts, || {
            format!("node {id} went from version {known} back to {version}")
        }));
        let front = check.consensus.front();
        let verdict = check.consensus.c1_same_entries(id, engine);
        check.record(verdict);
        let verdict = check.consensus.c6_same_state(id, probe.applied, engine.state(), false);
        check.record(verdict);
        if probe.applied <= front {
            return;
        }
        self.counts.add("entries", probe.applied - front);
        let voters = engine.conf_state().voters;
        let first = check.consensus.note_voters(&voters);
        self.counts.add("new voters", first);
        let hosts = &self.hosts;
        let disk = |node: u64| hosts.iter().find(|host| host.id == node).map(|host| &host.disk);
        let verdict = check.consensus.c2_committed_is_durable(probe.applied, disk);
        check.record(verdict);
        let changes = check.membership.changes();
        let verdict = check.membership.m6_versions_grow(engine.state());
        check.record(verdict);
        let verdict = check.membership.m7_removed_stays_out(engine.state());
        check.record(verdict);
        let changed = changes != check.membership.changes();
        let time = self.time;
        let alive = |node: NodeId, boot: u64| hosts.iter().any(|host| host.id == node.0 && host.is_alive(boot, time));
        let unclean = |host: &&Host| !host.leftovers.is_empty();
        let clean = |node: NodeId, boot: &str| {
            hosts.iter().filter(unclean).all(|host| host.id != node.0 || format!("boot{}", host.boot) != boot)
        };
        let truth = Truth { alive: &alive, clean: &clean, watchdogs: self.conf.watchdog.is_some() };
        let others = hosts.iter().filter_map(|host| Some(&host.daemon.as_ref()?.engine));
        let verdict = check.follow(engine, others, &truth, &mut self.counts);
        check.record(verdict);
        self.note_fenced_behind_seals();
        if changed {
            self.hosts_follow();
        }
    }

    /// A node that had lost its log may record that it has caught up only when its disk has the log.
    fn check_caught_up(&mut self, id: u64, identity: &Identity) {
        let host = &self.hosts[at(id)];
        let Some(daemon) = &host.daemon else { return };
        let mut queued = daemon.writing.iter().rev().filter_map(Job::identity);
        let previous = queued.next().unwrap_or(&host.disk.identity);
        if !previous.catching_up || identity.catching_up {
            return;
        }
        let applied = daemon.engine.probe().applied;
        let on_disk = host.disk.last;
        self.check.record(crate::check::must("c2_nothing_forgotten", on_disk >= applied, || {
            format!("node {id} records that it has caught up to entry {applied}, but its disk ends at {on_disk}")
        }));
    }

    pub(crate) fn perform(&mut self, id: u64, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Send { to, bytes } => self.send(id, to.0, &bytes),
                Action::Answer { connection, answer } => self.answered(id, connection, answer),
                Action::Identity(identity) => {
                    self.check_caught_up(id, &identity);
                    self.begin_write(id, Some(Job::Identity(identity)));
                }
                Action::Fence(job) => self.agents(id, job),
                Action::Watchdog(order) => self.watchdog_order(id, order),
                Action::Seal(call) => self.call_hook(id, call.verb),
                Action::Deadline(order) => self.deadline_order(id, &order),
                Action::Reset(_) => {}
                Action::Configuration { version, text } => self.configure(id, version, text),
                // Simulated nodes have no addresses to look up.
                Action::Find(_) => {}
                Action::Wire(nodes) => self.wire(id, NodeId::numbers(&nodes)),
                Action::Stop => {
                    // Only a watchdog that this run has armed counts. The daemon need not know that an earlier run
                    // armed it.
                    let host = self.host(id);
                    let run = host.daemon.as_ref().map(|daemon| daemon.run);
                    let armed = host.watchdog.is_some_and(|watchdog| Some(watchdog.run) == run);
                    let verdict = Fencing::f10_leaving_node_is_not_reset(id, armed);
                    self.check.record(verdict);
                    if let Some(daemon) = self.host(id).daemon.as_mut().filter(|daemon| !daemon.stop_requested) {
                        daemon.stop_requested = true;
                        let run = daemon.run;
                        self.after(MS, Happening::Stopping { host: id, run });
                    }
                }
                Action::Log(line) => self.trace.note(self.time, || format!("n{id}: {line}")),
                Action::Reconnect => {
                    let time = self.time;
                    self.host(id).daemon.iter_mut().for_each(|daemon| daemon.hello = (daemon.engine.hello(), time));
                    self.disconnect_all(id, 20 * MS);
                }
                Action::Exit(why) => {
                    self.trace.note(self.time, || format!("n{id} ends: {why}"));
                    self.counts.increment("nodes told to end");
                    self.exit_for_good(id);
                }
            }
        }
    }
}

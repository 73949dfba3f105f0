//! Fence devices and watchdogs, which switch off or reset hosts that may no longer use their locks.

use std::time::Duration;

use cluster_conf::job::{Action, End, Job};
use cluster_conf::{NodeId, grace_of_restart};
use cluster_engine::engine::{Event, Watchdog as Order};
use cluster_engine::log::Forced;
use cluster_engine::state::fence::Operation;

use crate::check::{Fencing, Verdict, must};
use crate::clock::{MS, SECOND};
use crate::host::Watchdog;
use crate::world::{Happening, World};

/// By how much a daemon may be late when it stops feeding its watchdog. The cluster's time bound allows for this.
const DECIDE: u64 = SECOND;

/// The timeout of a watchdog that is fired.
const SHORTEST_TIMEOUT: u64 = SECOND;

/// If a majority has heard a node for this time, the node must not be fenced.
const HEARD: u64 = 3 * SECOND;

impl World {
    /// Gives an event to a daemon, if it is still in the same run.
    pub(crate) fn report(&mut self, id: u64, run: u64, event: Event) {
        if self.host(id).daemon.as_ref().is_some_and(|daemon| daemon.run == run) {
            self.step(id, event);
        }
    }

    pub(crate) fn watchdog_order(&mut self, id: u64, order: Order) {
        self.trace.note(self.time, || format!("n{id}'s watchdog: {order:?}"));
        let time = self.time;
        // A removal that leaves a pair raises the grace too.
        let logged = self.check.replay.state.configured.grace_ms().unwrap_or(0);
        self.longest_grace = self.longest_grace.max(Duration::from_millis(logged));
        let host = self.host(id);
        let (clock, Some(daemon)) = (host.clock, &host.daemon) else { return };
        let run = daemon.run;
        let started = daemon.started;
        let is_sealed = host.seal.is_whole;
        let restarts = daemon.engine.state().members.get(&NodeId(id)).is_some_and(|member| member.restarts_long);
        if let Order::Arm { until_ms } | Order::Feed { until_ms } = order
            && daemon.engine.conf_state().voters != [id]
            && !is_sealed
        {
            let grace = self.conf.watchdog.as_ref().map_or(Duration::ZERO, |watchdog| watchdog.quorum_grace);
            let grace = grace.max(self.longest_grace);
            let grace = if restarts { grace_of_restart(grace) } else { grace };
            let lease = self.conf.token + grace + Duration::from_millis(2);
            let lease = u64::try_from(lease.as_micros()).unwrap_or(u64::MAX);
            let until = clock.when(started, until_ms);
            let verdict = self.check.fencing.f8_lease_from_its_proof(id, until, lease + lease / 500);
            self.check.record(verdict);
        }
        match order {
            Order::Arm { until_ms } => {
                self.counts.increment("watchdogs armed");
                self.host(id).watchdog = Some(Watchdog { run, until: clock.when(started, until_ms), fires: 0 });
                self.feed_watchdog(id);
                self.after(MS, Happening::Armed { host: id, run });
            }
            Order::Feed { until_ms } => {
                let Some(watchdog) = self.host(id).watchdog.as_mut().filter(|dog| dog.fires == 0 || dog.fires > time)
                else {
                    return;
                };
                watchdog.until = clock.when(started, until_ms);
                self.feed_watchdog(id);
            }
            Order::Disarm => {
                self.counts.increment("watchdogs closed");
                self.check.record(Fencing::f8_closed_by_the_log(NodeId(id), &self.check.replay.state));
                self.host(id).watchdog = None;
            }
        }
    }

    /// Simulates a daemon that feeds the watchdog until its lease ends. The last feeding can be a little too late.
    pub(crate) fn feed_watchdog(&mut self, id: u64) {
        let Some(timeout) = self.timeout() else { return };
        let late = if self.faults.pause && self.random.one_in(4) { self.random.between(0, DECIDE) } else { 0 };
        let time = self.time;
        let early = self.random.between(0, timeout / 4);
        let reset = self.reset_time();
        let Some(watchdog) = self.host(id).watchdog.as_mut() else { return };
        if watchdog.until < time && watchdog.fires > 0 {
            return;
        }
        let last = if late > 0 { watchdog.until + late } else { watchdog.until.saturating_sub(early).max(time) };
        watchdog.fires = last + timeout + reset;
        self.schedule_reset(id);
    }

    /// Simulates a daemon that stops feeding the watchdog now, and schedules the reset of the host.
    pub(crate) fn stop_feeding_watchdog(&mut self, id: u64) {
        let Some(timeout) = self.timeout() else { return };
        let time = self.time;
        let early = self.random.between(0, timeout / 4);
        let reset = self.reset_time();
        let Some(watchdog) = self.host(id).watchdog.as_mut().filter(|dog| dog.until > time) else { return };
        watchdog.fires = time.saturating_sub(early) + timeout + reset;
        self.schedule_reset(id);
    }

    /// A daemon that ends in an orderly way leaves the watchdog all the time for which it might still have fed it.
    pub(crate) fn hand_watchdog_over(&mut self, id: u64, end_daemon: fn(&mut Self, u64)) {
        let host = self.host(id);
        let unsealed = host.daemon.as_ref().filter(|daemon| !daemon.engine.is_sealed()).map(|daemon| daemon.run);
        end_daemon(self, id);
        if let Some(watchdog) = self.host(id).watchdog.as_mut().filter(|dog| Some(dog.run) == unsealed) {
            watchdog.fires = watchdog.fires.max(watchdog.until);
            self.schedule_reset(id);
        }
    }

    /// A daemon that may count as fenced fires its watchdog, and the host runs on until the reset. Any other host is
    /// rebooted by its administrator.
    pub(crate) fn exit_for_good(&mut self, id: u64) {
        let host = self.host(id);
        let Some(daemon) = &host.daemon else { return };
        let has_watchdog = host.watchdog.is_some_and(|watchdog| watchdog.run == daemon.run);
        if !has_watchdog || !daemon.engine.may_count_as_fenced() {
            return self.power_cut(id);
        }
        self.lose_daemon(id);
        let fires = self.time + SHORTEST_TIMEOUT + self.reset_time();
        if let Some(watchdog) = self.host(id).watchdog.as_mut() {
            watchdog.fires = watchdog.fires.min(fires);
        }
        self.schedule_reset(id);
    }

    /// How long this reset takes, chosen at random.
    fn reset_time(&mut self) -> u64 {
        self.random.between(0, if self.plan.slow_resets { SECOND } else { 500 * MS })
    }

    fn timeout(&self) -> Option<u64> {
        let timeout = self.conf.watchdog.as_ref()?.timeout;
        u64::try_from(timeout.as_micros()).ok()
    }

    fn schedule_reset(&mut self, id: u64) {
        let time = self.time;
        let host = self.host(id);
        let boot = host.boot;
        let Some(watchdog) = host.watchdog else { return };
        let fires = watchdog.fires;
        self.after(fires.saturating_sub(time), Happening::WatchdogEnds { host: id, boot });
    }

    pub(crate) fn watchdog_ends(&mut self, id: u64, boot: u64) {
        let time = self.time;
        let host = self.host(id);
        if host.boot == boot && host.on && host.watchdog.is_some_and(|watchdog| watchdog.fires <= time) {
            self.counts.increment("watchdog resets");
            self.trace.note(time, || format!("n{id} is reset by its watchdog"));
            self.power_cut(id);
        }
    }

    /// Cuts the host's power. The host is switched on again later.
    pub(crate) fn power_cut(&mut self, host: u64) {
        if self.host(host).on {
            self.power_off(host);
            let after = self.random.between(500 * MS, 4 * SECOND);
            self.after(after, Happening::Boot { host });
        }
    }

    /// Runs the agents of a fence job on host `id`.
    pub(crate) fn agents(&mut self, id: u64, job: Job) {
        let Some(run) = self.host(id).daemon.as_ref().map(|daemon| daemon.run) else { return };
        let Job { number, node, action } = job;
        let target = self.ids().find(|other| format!("n{other}") == node).unwrap_or_default();
        self.trace.note(self.time, || format!("n{id} runs agents against n{target}: job {number}, {action:?}"));
        let done = || End::Done { method: "power".into(), what: "off".into() };
        let failed = || End::Failed { what: "no answer".into() };
        let methods = match action {
            Action::Fence(methods) => methods,
            Action::Unfence(_) => return self.open_port(id, run, number, target),
            Action::Test(..) => {
                let dead = self.faults.dead_devices && self.extra_random.one_in(2);
                let end = if dead { failed() } else { done() };
                return self.after(100 * MS, Happening::Fenced { host: id, run, number, end });
            }
        };
        self.check.record(must("f5_never_oneself", target != id, || format!("node {id} fences itself")));
        // A node of a pair may fence the other one although it has no majority, so pairs are not checked.
        let is_pair = self.conf.two_node || self.engines().any(|(node, engine)| node == id && engine.probe().pair);
        self.counts.add("fencings by the last two voters", (is_pair && !self.conf.two_node).into());
        if !is_pair && !self.healing && !self.reaches_majority(id) {
            let verdict = Fencing::f4_by_a_majority(id, self.time.saturating_sub(self.host(id).majority_at));
            self.check.record(verdict);
        }
        if !is_pair && !self.healing {
            let verdict = self.check_target_is_not_heard(id, target);
            self.check.record(verdict);
        }
        self.counts.increment("agents run");
        let mut took = 0;
        let mut end = failed();
        for method in methods {
            took += self.random.between(100 * MS, 1500 * MS);
            if self.faults.slow_agents && self.random.one_in(3) {
                took += self.random.between(0, 8 * SECOND);
            }
            let dead = self.faults.dead_devices && self.random.one_in(2) || self.plan.unable_to_fence == id;
            let lies = self.plan.false_successes && !self.healing && self.extra_random.one_in(3) && !is_pair;
            if !dead && !lies {
                if method.devices.iter().any(|device| device.name == "port") {
                    self.after(took / 2, Happening::PortCloses { host: target });
                }
                self.after(took, Happening::PowerCut { host: target });
            }
            // A device can do its work although its answer gets lost.
            let lost = self.faults.lost_answers && self.random.one_in(3);
            if !dead && !lost {
                end = End::Done { method: method.name, what: "off".into() };
                if lies {
                    self.counts.increment("false successes");
                    let boot = self.host(target).boot;
                    self.check.fencing.note_false_success(NodeId(target), boot);
                }
                break;
            }
        }
        self.after(took + MS, Happening::Fenced { host: id, run, number, end });
    }

    /// Checks that the leader does not fence a node that a majority hears, unless an administrator asked for it.
    fn check_target_is_not_heard(&self, leads: u64, target: u64) -> Verdict {
        let by_itself = |operation: &Operation| operation.node.0 == target && operation.who.starts_with("leader ");
        match self.engines().find(|(node, _)| *node == leads) {
            Some((_, engine)) if engine.state().fencing.all_pending().any(by_itself) => {
                let heard = self.heard_for(target, leads, HEARD);
                Fencing::f11_heard_node_is_not_fenced(target, heard, engine.conf_state().voters.len())
            }
            _ => Ok(()),
        }
    }

    /// Runs the agents on host `id` that tell the storage switch to open the port of `target`.
    fn open_port(&mut self, id: u64, run: u64, number: u64, target: u64) {
        let mut took = self.extra_random.between(50 * MS, 500 * MS);
        // Only a host's own unfencing can be slow. An admin who unfences another node waits for the answer.
        if target == id && self.faults.slow_agents && self.extra_random.one_in(3) {
            took += self.extra_random.between(0, 8 * SECOND);
        }
        let dead = self.faults.dead_devices && self.extra_random.one_in(2);
        if !dead {
            self.after(took, Happening::PortOpens { host: target, by: id, run });
        }
        let done = End::Done { method: "unfence".into(), what: "on".into() };
        let end = if dead { End::Failed { what: "no answer".into() } } else { done };
        self.after(took + MS, Happening::Fenced { host: id, run, number, end });
    }

    pub(crate) fn port_closes(&mut self, id: u64) {
        self.trace.note(self.time, || format!("n{id}'s port at the storage switch is closed"));
        self.counts.increment("ports closed");
        self.host(id).port_open = false;
        self.check.storage.close_port(id);
    }

    pub(crate) fn port_opens(&mut self, id: u64, by: u64, run: u64) {
        if self.host(by).daemon.as_ref().is_none_or(|daemon| daemon.run != run) {
            return;
        }
        self.trace.note(self.time, || format!("n{id}'s port at the storage switch is opened by n{by}"));
        self.counts.increment("ports opened");
        let host = self.host(id);
        host.port_open = true;
        host.had_access = true;
        let verdict = self.check.storage.open_port(id);
        self.check.record(verdict);
    }

    /// Called when a node of a pair has decided to continue without its peer. Checks that this was safe.
    pub(crate) fn check_going_alone(&mut self, id: u64, forced: &Forced) {
        self.counts.increment("forced recoveries");
        let hosts = &self.hosts;
        let time = self.time;
        let alive = |node: NodeId, boot: u64| hosts.iter().any(|host| host.id == node.0 && host.is_alive(boot, time));
        let verdict = self.check.fencing.f7_one_goes_on(id, forced, alive);
        self.check.record(verdict);
        let boot = self.host(forced.peer.0).boot;
        if self.check.fencing.ran_in_boot(forced.peer, forced.incarnation, boot) {
            self.count_as_reset(forced.peer.0);
        }
    }
}

//! Carries out the engine's actions, and reports the results to the engine. The engine does no I/O: it returns an
//! [`Action`] for each message to send, each file to write and each order to the watchdog.

use std::path::Path;

use anyhow::bail;
use cluster_conf::NodeId;
use cluster_engine::engine::{Action, Event, Watchdog};
use nines_cli::log;
use nines_proto::ctl::{Answer, Outcome, Value};

use crate::conffile::Done;
use crate::daemon::Daemon;
use crate::net::{Place, Places, Times};
use crate::watchdog::Guard;
use crate::writer::Job;

impl Daemon {
    /// Carries out an order for the watchdog.
    fn watchdog(&mut self, order: Watchdog) {
        match order {
            Watchdog::Arm { until_ms } => {
                // The other nodes use the configuration in force to calculate when this host has been reset. So this
                // node must use the watchdog settings of that configuration.
                let result = match self.engine.watchdog() {
                    Some(watchdog) => {
                        let path = Path::new(&watchdog.device);
                        Guard::arm(
                            path,
                            watchdog.timeout,
                            self.clock,
                            until_ms,
                            self.realtime,
                            self.engine.counts_as_armed(),
                        )
                    }
                    None => Err(anyhow::anyhow!("cluster.conf has no <watchdog>")),
                };
                match result {
                    Ok(guard) => {
                        self.watchdog = Some(guard);
                        self.armed = Some(Ok(()));
                    }
                    Err(error) => self.armed = Some(Err(format!("{error:#}"))),
                }
                self.waker.wake();
            }
            Watchdog::Feed { until_ms } => {
                if let Some(guard) = &self.watchdog {
                    guard.feed_until(until_ms);
                }
            }
            Watchdog::Disarm => {
                if let Some(guard) = self.watchdog.take()
                    && let Err(error) = guard.disarm()
                {
                    log(format_args!("the watchdog cannot be disarmed, and will reset this host: {error:#}"));
                }
            }
        }
    }

    /// Carries out the engine's actions.
    pub fn perform(&mut self) -> anyhow::Result<()> {
        for action in self.engine.take_actions() {
            match action {
                Action::Send { to, bytes } => self.net.send(to, &bytes),
                Action::Answer { connection, mut answer } => {
                    self.complete_status(&mut answer);
                    self.control.answer(connection, &answer)?;
                    if self.control.remembers(connection) && !self.engine.may_hold(connection) {
                        self.control.forget(connection);
                    }
                }
                Action::Log(line) => log(format_args!("{line}")),
                Action::Identity(identity) => self.writer.begin(Job::Identity(identity)),
                Action::Reconnect => {
                    self.net.set_hello(self.engine.hello());
                    self.net.reconnect();
                }
                Action::Fence(job) => self.agents.start(job),
                Action::Watchdog(order) => self.watchdog(order),
                Action::Seal(call) => self.hook.start(call),
                Action::Deadline(order) => self.filters.carry_out(order, self.clock)?,
                Action::Reset(reset) => self.writer.begin(Job::Reset(reset)),
                Action::Configuration { version, text } => self.file.store(version, text),
                Action::Find(text) => self.file.find(text),
                Action::Wire(nodes) => self.next_session_nodes = Some(nodes),
                Action::Stop => self.stop = true,
                Action::Exit(why) => {
                    if self.engine.may_count_as_fenced()
                        && let Some(guard) = self.watchdog.take()
                    {
                        guard.fire();
                        log(format_args!(
                            "cluster-join exits while this host is sealed, so its watchdog resets it at once"
                        ));
                    }
                    bail!(why)
                }
            }
        }
        Ok(())
    }

    /// Handles the results of the thread that writes cluster.conf.
    pub fn file_done(&mut self) -> anyhow::Result<()> {
        self.file.wakeup.clear();
        for done in self.file.done.try_iter().collect::<Vec<_>>() {
            match done {
                Done::Stored { version, result } => {
                    let now = self.now();
                    self.engine.step(now, Event::Stored { version, result });
                }
                Done::Keys(keys) => {
                    log(format_args!("{}: read again; accepted keys: {}", self.keys.display(), keys.keys().len()));
                    self.net.set_keys(&keys);
                }
                Done::Found { conf, addresses } => {
                    self.times = Times::of(&conf);
                    for (node, choices) in addresses {
                        let mut place = Place::new(&conf, node, choices);
                        // If the node's addresses have not changed, keep using the one that was chosen before.
                        if let Some(known) = self.known.get(&node).filter(|known| known.choices == place.choices) {
                            place.addresses = known.addresses;
                        }
                        self.known.insert(node, place);
                    }
                    self.update_sessions()?;
                }
            }
        }
        Ok(())
    }

    /// Tries the next address of each node that does not answer, because some addresses may be unreachable.
    pub fn try_other_addresses(&mut self) -> anyhow::Result<()> {
        if self.known.values().flat_map(|place| &place.choices).all(|addresses| addresses.len() < 2) {
            return Ok(());
        }
        let mut has_changed = false;
        for (node, ring) in self.net.failing() {
            if let Some(place) = self.known.get_mut(&node) {
                has_changed |= place.try_next(ring);
            }
        }
        if has_changed { self.update_sessions() } else { Ok(()) }
    }

    /// Gives the engine and the network threads the present addresses of the nodes that this node has sessions with.
    pub fn update_sessions(&mut self) -> anyhow::Result<()> {
        let Some(Place { choices: own, .. }) = self.known.get(&self.me).cloned() else { return Ok(()) };
        let others = self.session_nodes.iter().filter_map(|node| self.known.get(node).cloned()).collect();
        let places = Places { own, others }.on_shared_networks();
        self.engine.set_addresses(places.addresses(self.me));
        self.net.set_places(places, self.times)
    }

    /// Adds to a status what the engine does not know: the counters, and notes about the network and the disk.
    fn complete_status(&self, answer: &mut Answer) {
        if let Outcome::Ok(Value::Status(status)) = &mut answer.outcome {
            let absences = self.net.absences(&status.node, &status.members, &self.keys);
            status.notes.extend(absences.into_iter().chain(self.net.notes()).chain(self.file.note()));
            for member in status.members.iter_mut().filter(|member| member.witness) {
                member.detour = self.net.is_detour(NodeId(member.id));
            }
            for (name, count) in self.counters.list() {
                *status.counters.entry(name).or_insert(0) += count;
            }
            status.notes.extend(self.disk.notes());
        }
    }
}

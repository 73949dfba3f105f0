//! Simulated administrators who change the configuration while there are faults: they add and remove nodes, change
//! votes, and make nodes leave. They use a separate random number generator, so the rest of a history is the same with
//! and without them.

use std::time::Duration;

use cluster_conf::{ClusterNode, Conf, NodeId};
use cluster_engine::Incarnation;
use cluster_engine::engine::Event;
use cluster_engine::log::Identity;
use nines_proto::ctl::{Mode, Request};

use crate::clock::{MS, SECOND};
use crate::conffile;
use crate::disk::Disk;
use crate::host::{Client, ClientState, Host};
use crate::world::{Happening, World};

impl World {
    /// With a small probability, lets an administrator on host `id` change the configuration.
    pub(crate) fn steer(&mut self, id: u64) {
        if !self.plan.reconfigures || !self.admin_random.one_in(30) || self.host(id).leaving {
            return;
        }
        let Some(conf) = self.configuration_at(id) else { return };
        match self.admin_random.below(8) {
            0 | 1 => self.add_or_remove(id, conf),
            2 => self.change_vote(id, conf),
            3 => {
                let other = self.admin_random.between(1, self.hosts.len() as u64);
                self.change_vote(id, conf.clone());
                self.change_vote(other, conf);
            }
            4 | 5 => self.leave(id, false, false),
            6 => self.leave(id, false, true),
            _ if conf.nodes.len() > 2 && self.voters_follow(id, &conf) => self.leave(id, true, true),
            _ => {}
        }
    }

    /// Perhaps an administrator on host `id` changes the grace.
    pub(crate) fn steer_grace(&mut self, id: u64) {
        if self.plan.changes_grace() && self.admin_random.one_in(20) {
            let seconds = self.admin_random.pick(&[0, 1, 8, 8]);
            self.set_grace(id, seconds);
        }
    }

    /// An administrator on host `id` changes the grace.
    pub fn set_grace(&mut self, id: u64, seconds: u64) {
        let Some(mut conf) = self.configuration_at(id) else { return };
        let grace = Duration::from_secs(seconds);
        conf.watchdog.iter_mut().for_each(|watchdog| watchdog.quorum_grace = grace);
        self.longest_grace = self.longest_grace.max(grace);
        self.update(id, conf);
    }

    /// The configuration in force, according to the daemon of host `id`.
    fn configuration_at(&self, id: u64) -> Option<Conf> {
        let host = self.hosts.iter().find(|host| host.id == id)?;
        let current = host.daemon.as_ref()?.engine.state().configured.current()?;
        Conf::parse("cluster.conf", &current.text).ok()
    }

    /// Whether the voters match the configuration: no removed node votes any more. A careful administrator waits for
    /// that before the next change.
    fn voters_follow(&self, id: u64, conf: &Conf) -> bool {
        let engine = self.engines().find(|(node, _)| *node == id);
        engine.is_some_and(|(_, engine)| {
            let state = engine.conf_state();
            state.voters.iter().chain(&state.voters_outgoing).all(|node| conf.node(NodeId(*node)).is_some())
        }) && conf.nodes.iter().all(|node| {
            // The other nodes must have caught up too. A new node may not be able to vote yet.
            let mut running = self.engines().filter(|(id, _)| *id == node.id.0);
            running.any(|(_, engine)| engine.probe().applied + 8 >= self.check.consensus.front())
        })
    }

    fn update(&mut self, id: u64, mut conf: Conf) {
        if self.host(id).daemon.is_none() {
            return;
        }
        conf.version += 1;
        self.counts.increment("updates asked for");
        let text = conffile::text(&conf);
        self.type_command(id, Request::ConfUpdate { text });
    }

    fn add_or_remove(&mut self, id: u64, mut conf: Conf) {
        let missing = self.ids().find(|node| conf.node(NodeId(*node)).is_none());
        match missing {
            Some(node) if self.admin_random.one_in(2) => {
                let methods = conf.nodes[0].methods.clone();
                let unfence = conf.nodes[0].unfence.clone();
                conf.nodes.push(ClusterNode {
                    methods,
                    unfence,
                    ..ClusterNode::plain(NodeId(node), format!("n{node}"))
                });
                conf.nodes.sort_by_key(|node| node.id);
                conf.two_node = false;
            }
            _ => {
                if conf.nodes.len() < 3 || !self.voters_follow(id, &conf) {
                    return;
                }
                conf.nodes.remove(self.admin_random.index(conf.nodes.len()));
                if conf.voters().is_empty() {
                    return;
                }
            }
        }
        self.update(id, conf);
    }

    fn change_vote(&mut self, id: u64, mut conf: Conf) {
        if conf.two_node {
            return;
        }
        let at = self.admin_random.index(conf.nodes.len());
        conf.nodes[at].votes = 1 - conf.nodes[at].votes.min(1);
        if !conf.voters().is_empty() {
            self.update(id, conf);
        }
    }

    /// Makes a host leave the cluster. Its clients end before that, and with `force` also its domains.
    fn leave(&mut self, id: u64, remove: bool, force: bool) {
        if self.host(id).daemon.is_none() {
            return;
        }
        self.host(id).leaving = true;
        for connection in self.host(id).clients.keys().copied().collect::<Vec<_>>() {
            self.hang_up(id, connection);
        }
        for connection in self.host(id).programs.keys().copied().collect::<Vec<_>>() {
            self.program_ends(id, connection);
        }
        for connection in self.host(id).session_calls.keys().copied().collect::<Vec<_>>() {
            self.end_session_call(id, connection);
        }
        if force {
            for lock in std::mem::take(&mut self.host(id).session_locks).into_values() {
                self.check.storage.remove_writer(lock.number);
            }
            for domain in std::mem::take(&mut self.host(id).domains).into_values() {
                domain.number.and_then(|number| self.check.storage.remove_writer(number));
            }
        }
        self.trace.note(self.time, || format!("n{id} is told to leave, remove {remove}, force {force}"));
        let client = Client { resource: String::new(), mode: Mode::Nl, sticky: false, state: ClientState::Leaving };
        let connection = self.connect(id, client);
        self.call(id, connection, Request::Leave { remove, force });
    }

    /// The daemon was told to end, for instance by a signal. It ends soon, and is started again later.
    pub(crate) fn stopping(&mut self, id: u64, run: u64) {
        self.report(id, run, Event::Stop);
        self.after(300 * MS, Happening::Ended { host: id, run });
    }

    pub(crate) fn ended(&mut self, id: u64, run: u64) {
        if self.host(id).daemon.as_ref().is_none_or(|daemon| daemon.run != run) {
            return;
        }
        self.trace.note(self.time, || format!("n{id}'s daemon has ended"));
        self.hand_watchdog_over(id, Self::lose_daemon);
        let boot = self.host(id).boot;
        let after = self.admin_random.between(SECOND, 5 * SECOND);
        self.after(after, Happening::Start { host: id, boot });
    }

    /// Starts to write `text` to the host's cluster.conf, as the engine has asked. The write may fail with a full disk.
    pub(crate) fn configure(&mut self, id: u64, version: u32, text: String) {
        let verdict = self.check.membership.m6_only_committed(id, version, &text);
        self.check.record(verdict);
        let Some(run) = self.host(id).daemon.as_ref().map(|daemon| daemon.run) else { return };
        let full = self.faults.slow_disk && self.admin_random.one_in(10);
        let after = self.admin_random.between(MS, 50 * MS);
        self.after(after, Happening::Stored { host: id, run, version, text: (!full).then_some(text) });
    }

    pub(crate) fn stored(&mut self, id: u64, run: u64, version: u32, text: Option<String>) {
        let host = self.host(id);
        if host.daemon.as_ref().is_none_or(|daemon| daemon.run != run) {
            return;
        }
        let result = match text {
            Some(text) => {
                host.file = text;
                Ok(String::new())
            }
            None => Err("no space left on device".into()),
        };
        self.step(id, Event::Stored { version, result });
    }

    /// Lets administrators prepare the hosts that were just added to the configuration.
    pub(crate) fn hosts_follow(&mut self) {
        for id in self.ids() {
            let wanted = self.configured_nodes().contains(&id);
            let host = self.host(id);
            if !wanted {
                host.outside = true;
            } else if host.outside {
                host.outside = false;
                let after = self.admin_random.between(50 * MS, 2 * SECOND);
                self.after(after, Happening::Prepare { host: id });
            }
        }
    }

    pub(crate) fn configured_nodes(&self) -> Vec<u64> {
        self.check
            .membership
            .configured_nodes()
            .unwrap_or_else(|| self.conf.nodes.iter().map(|node| node.id.0).collect())
    }

    /// An administrator prepares a host that was added: it gets its cluster.conf and an empty state directory. Some
    /// administrators forget to empty the directory.
    pub(crate) fn prepare(&mut self, id: u64) {
        if self.host(id).outside {
            return;
        }
        // Another administrator was faster, and the node is already a member with this log. The log may be one of only
        // two copies. So emptying the directory now could lose data for ever.
        let store = self.host(id).disk.identity.store.clone();
        if self.check.membership.knows(id, &store) {
            return;
        }
        let texts = self.check.membership.configurations_with(id);
        if texts.is_empty() {
            return;
        }
        let text = self.admin_random.index(texts.len());
        let text = texts[text].clone();
        if self.would_form(id, &text) {
            return self.after(SECOND, Happening::Prepare { host: id });
        }
        let used = self.host(id).disk.identity.incarnation > Incarnation::NONE;
        if used && !self.healing && self.admin_random.one_in(2) {
            self.trace.note(self.time, || format!("n{id} gets a file and keeps its old log"));
            self.counts.increment("removed logs that came back");
        } else {
            self.wipe(id, &text);
        }
        let host = self.host(id);
        host.file = text;
        let boot = host.boot;
        let on = host.on;
        self.after(MS, if on { Happening::Start { host: id, boot } } else { Happening::Boot { host: id } });
    }

    /// Whether a second cluster could form if this host were started now: networks are broken, and a majority of the
    /// nodes in the configuration have empty directories. cluster-join(8) forbids starting hosts like this.
    fn would_form(&self, id: u64, text: &str) -> bool {
        let Ok(conf) = Conf::parse("cluster.conf", text) else { return true };
        let voters = NodeId::numbers(&conf.voters());
        let empty =
            |voter: &&u64| **voter == id || self.hosts.iter().any(|host| host.id == **voter && host.disk.last == 0);
        !self.cut.is_empty() && voters.iter().filter(empty).count() > voters.len() / 2
    }

    /// Gives the host an empty state directory. The number of its run still grows, so that the checks can tell its runs
    /// apart.
    pub(crate) fn wipe(&mut self, id: u64, text: &str) {
        self.trace.note(self.time, || format!("n{id} gets a file and an empty log"));
        self.counts.increment("nodes added");
        if self.host(id).daemon.is_some() {
            self.power_off(id);
        }
        let number = self.number();
        let Ok(conf) = Conf::parse("cluster.conf", text) else { return };
        let host = self.host(id);
        let identity = Identity {
            incarnation: host.disk.identity.incarnation,
            ..Identity::new(&conf, NodeId(id), format!("s{id}.{number}"))
        };
        host.disk = Disk::new(identity);
        host.version = 0;
    }

    /// After the last fault, finishes pending configuration changes, as an admin would after reading the status.
    pub(crate) fn repair_configuration(&mut self) {
        if !self.plan.reconfigures {
            return;
        }
        let wanted = self.configured_nodes();
        // A stopped daemon does not answer an administrator.
        let answer = self.hosts.iter().filter_map(|host| host.daemon.as_ref().filter(|daemon| !daemon.stopped));
        let newest = answer.map(|daemon| &daemon.engine).max_by_key(|engine| engine.probe().applied);
        let Some(engine) = newest else { return };
        // The cluster's status shows which nodes have a removed log.
        let removed = |host: &Host| engine.state().configured.removed(&host.disk.identity.store).is_some();
        let removed: Vec<u64> = self.hosts.iter().filter(|host| removed(host)).map(|host| host.id).collect();
        let state = engine.conf_state();
        for id in self.ids() {
            let votes = state.voters.contains(&id) || state.voters_outgoing.contains(&id);
            if !wanted.contains(&id) {
                if self.host(id).daemon.is_some() && !votes {
                    self.power_off(id);
                }
            } else if removed.contains(&id) {
                self.prepare(id);
            }
        }
    }
}

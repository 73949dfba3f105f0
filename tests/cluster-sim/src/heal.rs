//! The end of a history: no more faults happen, and every request must get its answer.

use std::collections::BTreeSet;

use cluster_conf::NodeId;
use cluster_engine::engine::Engine;
use nines_proto::ctl::{Mode, Request};

use crate::check::must;
use crate::clock::{MS, SECOND};
use crate::host::{Client, ClientState, Host};
use crate::plan::Faults;
use crate::world::{Happening, World, at};

/// After the last fault, how long it may take until every request has its answer.
const PATIENCE: u64 = 60 * SECOND;

impl World {
    /// Switches all faults off, mends the networks, and boots the hosts that are off.
    pub(crate) fn end_faults(&mut self) {
        self.faults = Faults::none();
        self.healing = true;
        self.mend_networks();
        self.trace.note(self.time, || "faults end".into());
        for id in self.ids() {
            if !self.host(id).on {
                self.after(MS, Happening::Boot { host: id });
            }
        }
    }

    pub(crate) fn heal(&mut self) {
        self.kept_off.clear();
        self.end_faults();
        let until = self.time.max(self.stalls_end) + PATIENCE;
        let mut settled = false;
        let mut rounds = 0;
        while self.time < until && self.check.violation.is_none() {
            let next = self.time + 100 * MS;
            self.run_until(next);
            if self.check.violation.is_some() {
                return;
            }
            rounds += 1;
            if rounds % 10 == 0 {
                self.repair_configuration();
                self.reboot_members_without_access();
            }
            if rounds % 20 == 0 {
                let id = self.random.between(1, self.hosts.len() as u64);
                self.operator_acts(id);
            }
            if !settled {
                settled = self.all_agree();
                if settled {
                    let lost = self.newest().map(|(_, engine)| self.check.storage.l7_nothing_lost(engine.state()));
                    self.check.record(lost.unwrap_or(Ok(())));
                }
                continue;
            }
            if self.give_everything_back() {
                return self.compare_states();
            }
        }
        let waits = self.unfinished();
        self.check.record(must("liveness", false, || format!("{} s after the last fault: {waits}", PATIENCE / SECOND)));
    }

    /// An agent that acted late may have closed the storage port of a member. Such members are rebooted, because a host
    /// asks for its port to be opened when it boots.
    fn reboot_members_without_access(&mut self) {
        let Some((_, engine)) = self.newest() else { return };
        let members =
            engine.state().members.iter().filter(|(_, member)| member.is_present() && member.unfenced.is_some());
        let shut = members.map(|(node, _)| node.0).filter(|node| {
            self.hosts
                .iter()
                .any(|host| host.id == *node && host.daemon.is_some() && host.had_access && !host.port_open)
        });
        for id in shut.collect::<Vec<_>>() {
            self.counts.increment("members without disk access");
            self.power_cut(id);
        }
    }

    /// Whether every node is a member and has applied the same entries.
    fn all_agree(&self) -> bool {
        let wanted = self.configured_nodes();
        let here = || self.engines().filter(|(id, _)| wanted.contains(id));
        let applied: BTreeSet<u64> = here().map(|(_, engine)| engine.probe().applied).collect();
        let members = |state: &cluster_engine::state::State| {
            wanted.iter().all(|id| {
                let Some(host) = self.hosts.iter().find(|host| host.id == *id) else { return false };
                state
                    .members
                    .get(&NodeId(host.id))
                    .is_some_and(|member| member.is_present() && member.incarnation == host.disk.identity.incarnation)
            })
        };
        // Hosts that have left for good do not count. Their domains have moved to another host, or have ended.
        let mut hosts = self.hosts.iter().filter(|host| host.daemon.is_some() || wanted.contains(&host.id));
        let moving = hosts.any(|host| host.domains.values().any(|domain| domain.number.is_none()));
        !moving
            && here().count() == wanted.len()
            && applied.len() == 1
            && here().all(|(_, engine)| members(engine.state()))
    }

    /// Makes all holders give their locks back, so that waiting clients get them. Returns true when no locks and no
    /// clients are left.
    fn give_everything_back(&mut self) -> bool {
        for id in self.ids() {
            if self.host(id).daemon.is_none() {
                continue;
            }
            let clients = self.host(id).clients.iter();
            let holders: Vec<(u64, u64)> = clients
                .filter_map(|(connection, client)| match client.state {
                    ClientState::Holding(number) => Some((*connection, number)),
                    _ => None,
                })
                .collect();
            for (connection, number) in holders {
                self.give_back(id, connection, number);
            }
            let running = self.host(id).domains.iter().filter(|(_, domain)| domain.number.is_some());
            for resource in running.map(|(resource, _)| resource.clone()).collect::<Vec<_>>() {
                self.stop_domain(id, resource);
            }
        }
        for (id, resource) in self.unused_sticky_locks() {
            if self.host(id).daemon.is_none() {
                continue;
            }
            let client =
                Client { resource: resource.clone(), mode: Mode::Nl, sticky: true, state: ClientState::Returning };
            let connection = self.connect(id, client);
            self.call(id, connection, Request::Unlock { resource, sticky: true, session: None, value: None });
        }
        self.drop_session_locks();
        self.end_cancelled_clients();
        let ended = self.end_programs();
        let used = |host: &Host| !(host.clients.is_empty() && host.domains.is_empty() && host.session_locks.is_empty());
        let wanted = self.configured_nodes();
        let mut hosts = self.hosts.iter().filter(|host| host.daemon.is_some() || wanted.contains(&host.id));
        let waiting = hosts.any(|host| used(host) || !host.session_calls.is_empty());
        let free = self
            .engines()
            .filter(|(id, _)| wanted.contains(id))
            .all(|(_, engine)| engine.state().locks.list().next().is_none());
        !waiting && ended && free && self.all_agree()
    }

    /// Ends each client that has cancelled its request, once the cluster's state has no lock or request of that client.
    fn end_cancelled_clients(&mut self) {
        let Some((_, engine)) = self.newest() else { return };
        let owners: Vec<_> = engine
            .state()
            .locks
            .list()
            .flat_map(|(_, granted, waiting)| granted.into_iter().chain(waiting))
            .filter_map(|holder| Some((holder.owner.node.0, holder.owner.connection?)))
            .collect();
        for id in self.ids() {
            let clients = self.host(id).clients.iter();
            let over: Vec<u64> = clients
                .filter(|(connection, client)| {
                    client.state == ClientState::Cancelled && !owners.contains(&(id, **connection))
                })
                .map(|(connection, _)| *connection)
                .collect();
            for connection in over {
                self.hang_up(id, connection);
            }
        }
    }

    /// The engine that has applied the most entries, and its node.
    pub(crate) fn newest(&self) -> Option<(u64, &Engine)> {
        self.engines().max_by_key(|(id, engine)| (engine.probe().applied, std::cmp::Reverse(*id)))
    }

    /// Sticky locks in the cluster's state that no domain uses, and that no client is about to give back.
    fn unused_sticky_locks(&self) -> Vec<(u64, String)> {
        let mut left = Vec::new();
        let Some((_, engine)) = self.newest() else { return left };
        for (resource, granted, _) in engine.state().locks.list() {
            for grant in
                granted.iter().filter(|grant| grant.owner.connection.is_none() && grant.owner.session.is_none())
            {
                let Some(host) = self.hosts.iter().find(|host| host.id == grant.owner.node.0) else { continue };
                let used = host.domains.contains_key(resource)
                    || host.clients.values().any(|client| client.sticky && client.resource == resource);
                if !used {
                    left.push((host.id, resource.to_owned()));
                }
            }
        }
        left
    }

    fn compare_states(&mut self) {
        let fronts: Vec<(u64, u64)> = self.engines().map(|(id, engine)| (id, engine.probe().applied)).collect();
        for (id, applied) in fronts {
            let Some(daemon) = &self.hosts[at(id)].daemon else { continue };
            let verdict = self.check.consensus.c6_same_state(id, applied, daemon.engine.state(), true);
            self.check.record(verdict);
        }
    }

    fn unfinished(&self) -> String {
        let mut what = Vec::new();
        for host in &self.hosts {
            what.extend(host.session_calls.iter().map(|it| format!("n{} session call {it:?}", host.id)));
            what.extend(host.session_locks.iter().map(|it| format!("n{} runs {it:?}", host.id)));
            what.extend(host.programs.iter().map(|it| format!("n{} program {it:?}", host.id)));
            what.extend(host.clients.iter().map(|(connection, client)| {
                format!("n{} client {connection} is {:?} {}", host.id, client.state, client.resource)
            }));
            what.extend(
                host.domains.iter().map(|(resource, domain)| format!("n{} runs {resource}: {domain:?}", host.id)),
            );
            match &host.daemon {
                Some(daemon) => what.push(format!("n{}: {:?}", host.id, daemon.engine.probe())),
                None => what.push(format!("n{} does not run", host.id)),
            }
        }
        if let Some((id, engine)) = self.newest() {
            what.push(format!("members as n{id} has them: {:?}", engine.state().members));
            what.extend(
                engine
                    .state()
                    .locks
                    .list()
                    .map(|(resource, granted, waiting)| format!("{resource}: {granted:?} waiting {waiting:?}")),
            );
        }
        what.join("; ")
    }
}

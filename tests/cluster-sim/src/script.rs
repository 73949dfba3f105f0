//! Histories that follow a script, for situations that random histories reach too rarely.

use cluster_conf::NodeId;
use cluster_engine::engine::Event;
use nines_proto::ctl::{Mode, Request};

use crate::clock::MS;
use crate::host::{Client, ClientState};
use crate::net::Way;
use crate::world::{Happening, World};

impl World {
    /// Lets `ms` milliseconds pass.
    pub fn run_for(&mut self, ms: u64) {
        let until = self.time + ms * MS;
        self.run_until(until);
    }

    /// Cuts the power of a host. The host stays off until the script switches it on.
    pub fn cut_power(&mut self, id: u64) {
        self.kept_off.insert(id);
        self.power_off(id);
    }

    pub fn switch_on(&mut self, id: u64) {
        self.kept_off.remove(&id);
        self.after(MS, Happening::Boot { host: id });
    }

    /// Ends the host's daemon in an orderly way, and starts it again after `ms` milliseconds.
    pub fn restart_daemon(&mut self, id: u64, ms: u64) {
        self.step(id, Event::Stop);
        self.run_for(300);
        self.hand_watchdog_over(id, Self::lose_daemon);
        let boot = self.host(id).boot;
        self.after(ms * MS, Happening::Start { host: id, boot });
    }

    /// No write to the host's disk ends in the next `ms` milliseconds.
    pub fn stall_disk(&mut self, id: u64, ms: u64) {
        self.host(id).stalled_until = self.time + ms * MS;
    }

    /// Breaks one of the networks. No message gets through until it is mended.
    pub fn cut_network(&mut self, ring: usize) {
        let ids = self.ids();
        self.cut.extend(ids.clone().flat_map(|from| ids.clone().map(move |to| Way { from, to, ring })));
    }

    /// Breaks the path between two nodes. They do not reach each other until it is mended.
    pub fn cut_path(&mut self, one: u64, other: u64) {
        self.severed.insert((one.min(other), one.max(other)));
    }

    /// Mends all networks and paths.
    pub fn mend_networks(&mut self) {
        self.cut.clear();
        self.severed.clear();
        self.unplugged.clear();
    }

    /// Lets a client on the host ask for a lock, and wait for it.
    pub fn ask_for_lock(&mut self, id: u64, resource: &str) {
        let resource = resource.to_owned();
        let mode = Mode::Ex;
        let sticky = false;
        let client = Client { resource: resource.clone(), mode, sticky, state: ClientState::Asking };
        let connection = self.connect(id, client);
        let session = None;
        let note = String::new();
        self.call(id, connection, Request::Lock { resource, mode, wait_ms: None, sticky, session, note });
    }

    /// Lets the client on the host that has this lock give it back.
    pub fn release_lock(&mut self, id: u64, resource: &str) {
        let holder = self.host(id).clients.iter().find_map(|(connection, client)| match client.state {
            ClientState::Holding(number) if client.resource == resource => Some((*connection, number)),
            _ => None,
        });
        if let Some((connection, number)) = holder {
            self.give_back(id, connection, number);
        }
    }

    /// Whether the host's log lists its watchdog as armed.
    #[must_use]
    pub fn is_armed(&self, id: u64) -> bool {
        let mut own = self.engines().filter(|(node, _)| *node == id);
        own.any(|(_, engine)| engine.state().members.get(&NodeId(id)).is_some_and(|member| member.armed))
    }

    /// Simulates an admin on host `id` who declares that `node` is gone for good, and that `id` has the newest log.
    pub fn give_up(&mut self, id: u64, node: u64) {
        let known =
            self.engines().find(|(own, _)| *own == id).and_then(|(_, it)| it.state().members.get(&NodeId(node)));
        let incarnation = known.map_or(0, |member| member.incarnation.0);
        self.type_command(id, Request::FenceAck { node: format!("n{node}"), operation: 0, incarnation, newest: true });
    }

    /// The host is switched off, and gets an empty state directory.
    pub fn reinstall(&mut self, id: u64) {
        self.wipe(id, &self.conf.text.clone());
    }

    /// The voters, as the host's daemon knows them.
    #[must_use]
    pub fn voters(&self, id: u64) -> Vec<u64> {
        let own = self.engines().filter(|(node, _)| *node == id);
        let mut voters: Vec<_> = own.flat_map(|(_, engine)| engine.conf_state().voters.clone()).collect();
        voters.sort_unstable();
        voters
    }

    /// Whether a client on the host has the lock.
    #[must_use]
    pub fn holds_lock(&self, id: u64, resource: &str) -> bool {
        self.hosts
            .iter()
            .filter(|host| host.id == id)
            .flat_map(|host| host.clients.values())
            .any(|client| client.resource == resource && matches!(client.state, ClientState::Holding(_)))
    }

    /// Whether the host's daemon is the leader.
    #[must_use]
    pub fn leads(&self, id: u64) -> bool {
        self.engines().any(|(node, engine)| node == id && engine.leads())
    }
}

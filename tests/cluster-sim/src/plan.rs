//! The plan of a history, chosen at random from its seed: how many nodes there are, and which kinds of faults. Some
//! kinds are left out of each history, so that rare combinations of the others occur.

use std::time::Duration;

use cluster_conf::{ClusterNode, Conf, Device, Method, NodeId, Watchdog};

use crate::conffile;
use crate::random::Random;

/// The kinds of faults that can happen in a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Faults {
    /// Daemons that end at any point of their work.
    pub crash: bool,
    /// Hosts that lose their power, and with it everything that was not synced.
    pub power: bool,
    /// Writes that are only half done after a crash.
    pub torn_writes: bool,
    /// Bits that change on the disks. This never happens on so many disks that the cluster could lose data.
    pub bit_rot: bool,
    /// Daemons that are stopped for a while, and then handle the events that waited.
    pub pause: bool,
    /// Disks that are slow.
    pub slow_disk: bool,
    /// Networks that lose all messages: in one direction or both, for all nodes or for some.
    pub partition: bool,
    pub drop: bool,
    pub duplicate: bool,
    pub reorder: bool,
    /// Sessions that break although both hosts and the network work.
    pub broken_sessions: bool,
    /// Clocks that run too fast or too slowly.
    pub clock_drift: bool,
    /// Fence agents that are slow.
    pub slow_agents: bool,
    /// Fence devices that do not answer.
    pub dead_devices: bool,
    /// Fence devices that do their work, but report a failure.
    pub lost_answers: bool,
    /// Wall clocks that jump.
    pub clock_jumps: bool,
}

impl Faults {
    #[must_use]
    pub fn none() -> Self {
        Self::chosen_by(|| false)
    }

    #[must_use]
    pub fn all() -> Self {
        Self::chosen_by(|| true)
    }

    /// Chooses kinds of faults at random. Each is on with a probability of one half.
    #[must_use]
    pub fn some(random: &mut Random) -> Self {
        Self::chosen_by(|| random.one_in(2))
    }

    fn chosen_by(mut class: impl FnMut() -> bool) -> Self {
        Self {
            crash: class(),
            power: class(),
            torn_writes: class(),
            bit_rot: class(),
            pause: class(),
            slow_disk: class(),
            partition: class(),
            drop: class(),
            duplicate: class(),
            reorder: class(),
            broken_sessions: class(),
            clock_drift: class(),
            slow_agents: class(),
            dead_devices: class(),
            lost_answers: class(),
            clock_jumps: class(),
        }
    }
}

/// The parameters of a history, which are chosen before it begins.
#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    pub conf: Conf,
    pub faults: Faults,
    /// How long the phase with faults lasts, in milliseconds.
    pub length_ms: u64,
    /// Administrators change the configuration, and make nodes leave.
    pub reconfigures: bool,
    /// Administrators reboot hosts, which hand their votes over if the others need that.
    pub reboots: bool,
    /// Programs use keys and value blocks, and withdraw requests.
    pub programs: bool,
    /// There are two networks.
    pub two_links: bool,
    /// The path between two nodes may break while both reach all other nodes.
    pub path_faults: bool,
    /// Hosts can boot with leftovers of an earlier boot.
    pub leftovers: bool,
    /// Programs take locks for named sessions.
    pub session_locks: bool,
    /// Hosts reach their disks through a switch. Fence agents open and close its ports.
    pub storage_switch: bool,
    /// Fence devices can report success although they have done nothing. This is off for a pair whose node continues
    /// alone after fencing its peer, because all invariants of such a pair depend on the device.
    pub false_successes: bool,
    /// The bits that change (see [`Faults::bit_rot`]) can also be in the file `identity`, which says to which node the
    /// log belongs. Otherwise they are always in the log or the snapshot.
    pub damaged_identities: bool,
    /// The host whose agents never succeed, 0 for none.
    pub unable_to_fence: u64,
    /// Old copies of state directories are put back. This needs at least two nodes, because only other nodes can tell
    /// that a copy is old.
    pub old_copies: bool,
    /// Clients may need a long time to notice that their daemon has ended, because they are stopped or wait for a disk.
    pub slow_clients: bool,
    /// A watchdog reset can take up to one second instead of half a second. The time bound that the cluster computes
    /// from cluster.conf allows for one second.
    pub slow_resets: bool,
    /// Hosts stay off for longer than `boot_delay`, so that they lose their votes.
    pub shrinks: bool,
    /// Hosts die one after the other until one is left. Then the others return, and must not form a second cluster.
    pub deaths_in_turn: bool,
    /// A majority dies at once, and an administrator tries to let any of the remaining hosts go on.
    pub loses_majority: bool,
    /// The hosts have a hook that seals them, and the switch reboots.
    pub seals: bool,
    /// They also have filters that close by themselves, and their clients take locks that allow the short bound.
    pub has_filters: bool,
    /// The leader has no clients. It is held up, and cut off from the majority together with a host that has a lock.
    pub splits_off_leader: bool,
    /// The hosts run enrolled domains. No other clients use locks or keys.
    pub kept: bool,
    /// The legs of the mirrored volume get bad sectors, become slow, and are rebuilt.
    pub flaws: bool,
}

impl Plan {
    /// The plan that belongs to `seed`.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        let mut plan = Self::with_fixed_configuration(seed);
        let mut random = Random::new(seed ^ 0xc0f1_6fac_e0ff_5eed);
        if plan.conf.nodes.len() == 2 && random.one_in(2) {
            plan.conf.two_node = true;
            plan.conf.nodes.iter_mut().for_each(|node| node.methods = vec![Self::power()]);
            if random.one_in(3) {
                plan.reconfigures = true;
                plan.faults.bit_rot = false;
            }
        } else if random.one_in(2) {
            // No bit rot with configuration changes: a node that loses its log gets it back from a majority of the
            // other nodes, and these changes alter that majority.
            plan.reconfigures = true;
            plan.faults.bit_rot = false;
        }
        plan.conf.text = conffile::text(&plan.conf);
        plan.programs = random.one_in(2);
        plan.two_links = random.one_in(3);
        plan.leftovers = random.one_in(3);
        plan.damaged_identities = random.one_in(2);
        plan.session_locks = random.one_in(2);
        plan.slow_resets = true;
        if !plan.conf.two_node {
            plan.storage_switch = random.one_in(3);
            plan.false_successes = random.one_in(4);
        }
        if plan.storage_switch {
            let power = random.one_in(2);
            for node in &mut plan.conf.nodes {
                node.methods = vec![Self::port_and_power()];
                node.methods.extend(power.then(Self::power));
                node.unfence = vec![Self::switch("on")];
            }
            plan.conf.text = conffile::text(&plan.conf);
        }
        // The witness is chosen with its own random numbers. So this choice does not change the histories that have no
        // witness.
        if plan.conf.nodes.len() > 2 && Random::new(seed ^ 0x717_ce55).one_in(4) {
            plan.conf.nodes[0].witness = true;
            plan.conf.text = conffile::text(&plan.conf);
        }
        plan.path_faults = Random::new(seed ^ 0x5e7e_12ed).one_in(2);
        let mut unable = Random::new(seed ^ 0x0a9e_0715);
        if plan.conf.nodes.len() > 2 && unable.one_in(4) {
            plan.unable_to_fence = unable.between(1, plan.conf.nodes.len() as u64);
        }
        // These choices have their own random numbers too, so that they do not change the other histories.
        plan.old_copies = plan.conf.nodes.len() > 1
            && plan.faults.power
            && !plan.reconfigures
            && Random::new(seed ^ 0xbac_0b5).one_in(2);
        if plan.old_copies {
            // Run longer: a backup is restored only when all nodes know of a later run than the backup's.
            plan.length_ms += 8_000;
        }
        // Nothing could bring back the log of a host that has the only vote.
        let keeps_logs = !plan.faults.bit_rot && !plan.old_copies;
        plan.reboots = plan.conf.nodes.len() > 2 && keeps_logs && Random::new(seed ^ 0x2eb0_0750).one_in(2);
        plan.slow_clients = Random::new(seed ^ 0x57a_4d5).one_in(3);
        if plan.conf.nodes.len() > 2 && plan.faults.power && Random::new(seed ^ 0x5_4214).one_in(4) {
            plan = plan.shrinking();
            plan.deaths_in_turn = !plan.reconfigures && Random::new(seed ^ 0xdea7_4500).one_in(2);
            if plan.deaths_in_turn {
                plan.length_ms = 10_000 * plan.conf.nodes.len() as u64;
            }
        }
        if plan.conf.nodes.len() > 3 && Random::new(seed ^ 0x1057_3a10).one_in(16) {
            plan = plan.losing_majority();
        } else if plan.conf.nodes.len() == 5 && Random::new(seed ^ 0x5b11_70ff).one_in(6) {
            return plan.splitting_off_leader();
        }
        if plan.conf.watchdog.is_some() && Random::new(seed ^ 0x5ea1).one_in(2) { plan.sealing() } else { plan }
    }

    /// Changes the plan so that the hosts have watchdogs, and seal themselves.
    #[must_use]
    pub fn sealing(mut self) -> Self {
        // The last two voters are a pair only with a long grace.
        let grace = if self.shrinks && !self.loses_majority { 15 } else { self.seed % 2 };
        let timeout = Duration::from_secs(2);
        let quorum_grace = Duration::from_secs(grace);
        self.conf.watchdog.get_or_insert(Watchdog { device: "/dev/watchdog".into(), timeout, quorum_grace });
        // In most histories something else would end a sealed host before the others count it as reset.
        let mut random = Random::new(self.seed ^ 0xca1_3000);
        if random.one_in(2) && !self.shrinks && !self.storage_switch && !self.old_copies {
            (self.faults.crash, self.faults.power, self.faults.pause) = Default::default();
            self.conf.nodes.iter_mut().for_each(|node| node.methods.clear());
        }
        self.conf.text = conffile::text(&self.conf);
        // The watchdog fences a host only after several seconds.
        Self { seals: true, length_ms: self.length_ms.max(12_000), ..self }
    }

    /// What the names of the clients' locks begin with.
    #[must_use]
    pub fn lock_prefix(&self) -> &'static str {
        if self.has_filters { "V_r" } else { "r" }
    }

    /// Whether administrators change the grace while watchdogs are armed.
    #[must_use]
    pub fn changes_grace(&self) -> bool {
        let is_possible = self.seals && !self.shrinks && !self.old_copies && !self.splits_off_leader;
        is_possible && Random::new(self.seed ^ 0x0009_7ace).one_in(3)
    }

    /// Changes the plan so that a majority dies at once. No other host fails and no path breaks, because the cluster
    /// promises nothing about a log that the administrator's host cannot hear.
    #[must_use]
    pub fn losing_majority(self) -> Self {
        let Faults { duplicate, reorder, clock_drift, .. } = self.faults;
        let faults = Faults { duplicate, reorder, clock_drift, ..Faults::none() };
        let plan = Self { faults, programs: self.programs, ..Self::plain(self.seed, self.conf) };
        Self { loses_majority: true, length_ms: 30_000, ..plan.shrinking() }
    }

    /// Changes the plan so that a held leader is split off. That needs five nodes. No host fails and no device fences,
    /// because the host that is split off with the leader must still run behind its seal when the leader goes on.
    #[must_use]
    pub fn splitting_off_leader(mut self) -> Self {
        let Faults { duplicate, reorder, clock_drift, .. } = self.faults;
        let faults = Faults { duplicate, reorder, clock_drift, ..Faults::none() };
        for node in &mut self.conf.nodes {
            node.methods.clear();
            node.unfence.clear();
        }
        Self { faults, splits_off_leader: true, length_ms: 16_000, ..Self::plain(self.seed, self.conf) }.sealing()
    }

    /// Changes the plan so that dead hosts lose their votes. Faults that a pair cannot survive are switched off.
    #[must_use]
    pub fn shrinking(mut self) -> Self {
        (self.shrinks, self.length_ms) = (true, self.length_ms + 15_000);
        (self.faults.bit_rot, self.old_copies, self.false_successes, self.storage_switch) = Default::default();
        self.conf.fence_daemon.boot_delay = Duration::from_secs(1);
        for node in &mut self.conf.nodes {
            node.methods = vec![Self::power()];
            node.unfence = Vec::new();
        }
        self.conf.text = conffile::text(&self.conf);
        self
    }

    /// The plan of a history in which the configuration stays the same and no node goes on alone.
    #[must_use]
    fn with_fixed_configuration(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x5eed_0f91_a75e_ed00);
        let nodes = random.pick(&[1, 2, 2, 3, 3, 3, 3, 4, 5, 5]);
        let faults = Faults::some(&mut random);
        let length_ms = random.between(4_000, 14_000);
        let mut conf = Self::conf(nodes);
        if random.one_in(2) {
            let timeout = Duration::from_secs(2);
            let quorum_grace = Duration::from_secs(random.below(2));
            conf.watchdog = Some(Watchdog { device: "/dev/watchdog".into(), timeout, quorum_grace });
        }
        let clean = random.one_in(2);
        let patient = random.below(3);
        conf.fence_daemon.clean_start = clean;
        conf.fence_daemon.post_join_delay = Some(Duration::from_secs(1 + patient));
        conf.fence_daemon.override_time = Duration::from_secs(1);
        for node in &mut conf.nodes {
            if random.one_in(2) {
                node.methods.push(Self::power());
            }
        }
        conf.text = conffile::text(&conf);
        Self { faults, length_ms, ..Self::plain(seed, conf) }
    }

    /// The plan of a history with this number of nodes and these faults.
    #[must_use]
    pub fn with(seed: u64, nodes: u64, faults: Faults) -> Self {
        Self { faults, ..Self::plain(seed, Self::conf(nodes)) }
    }

    /// The plan of a history with this configuration. Nothing fails, and all options of the plan are off.
    fn plain(seed: u64, conf: Conf) -> Self {
        Self {
            seed,
            conf,
            faults: Faults::none(),
            length_ms: 10_000,
            reconfigures: false,
            reboots: false,
            programs: false,
            two_links: false,
            path_faults: false,
            leftovers: false,
            damaged_identities: false,
            session_locks: false,
            storage_switch: false,
            false_successes: false,
            unable_to_fence: 0,
            old_copies: false,
            slow_clients: false,
            slow_resets: false,
            shrinks: false,
            deaths_in_turn: false,
            loses_majority: false,
            seals: false,
            has_filters: false,
            splits_off_leader: false,
            kept: false,
            flaws: false,
        }
    }

    /// The plan of a history without faults. Each node has a fence device that can cut its power.
    #[must_use]
    pub fn powered(seed: u64, nodes: u64) -> Self {
        let mut plan = Self::with(seed, nodes, Faults::none());
        plan.conf.nodes.iter_mut().for_each(|node| node.methods = vec![Self::power()]);
        plan.conf.text = conffile::text(&plan.conf);
        plan
    }

    /// The plan of a history without faults for two nodes. One of them goes on alone when the other one is fenced.
    #[must_use]
    pub fn pair(seed: u64) -> Self {
        let mut plan = Self::powered(seed, 2);
        plan.conf.two_node = true;
        plan.conf.text = conffile::text(&plan.conf);
        plan
    }

    /// The plan of a history with enrolled domains and their keepers.
    #[must_use]
    pub fn kept(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0xd0_3a15);
        let nodes = random.pick(&[2, 3, 3, 4]);
        let mut plan = if nodes == 2 { Self::pair(seed) } else { Self::powered(seed, nodes) };
        // The power devices always work, because a domain cannot start again before its host was fenced.
        plan.faults = Faults { bit_rot: false, clock_drift: false, dead_devices: false, ..Faults::some(&mut random) };
        plan.kept = true;
        plan.flaws = true;
        plan.length_ms = random.between(30_000, 90_000);
        plan
    }

    fn power() -> Method {
        Method { name: "power".into(), devices: vec![Self::power_device()] }
    }

    fn power_device() -> Device {
        Device { name: "power".into(), agent: "fence_power".into(), attributes: Vec::new() }
    }

    fn switch(action: &str) -> Device {
        let attributes = vec![("action".into(), action.into())];
        Device { name: "port".into(), agent: "fence_port".into(), attributes }
    }

    /// A fence method that closes the host's port at the storage switch, and a little later cuts its power. Closing the
    /// port alone would not be safe: an unfence agent that still runs could open it again.
    fn port_and_power() -> Method {
        Method { name: "port and power".into(), devices: vec![Self::switch("off"), Self::power_device()] }
    }

    fn conf(nodes: u64) -> Conf {
        Conf::plain("sim", (1..=nodes).map(|id| ClusterNode::plain(NodeId(id), format!("n{id}"))).collect())
    }
}

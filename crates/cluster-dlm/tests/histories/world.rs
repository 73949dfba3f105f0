//! Simulated hosts that run the real decision code, with models of their kernels and of the cluster. Each daemon sees
//! the keys with a delay and does one action at a time, so that any event can happen between two actions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_dlm::decide::{Action, Cluster, Decider, Host, Phase, Standing};
use nines_proto::records::dlm::{Member, Spaces};
use nines_testkit::random::splitmix64;

use crate::kernel::{Directory, Dlm, Space};

/// What the cluster's log says at one moment.
#[derive(Debug, Clone, Default)]
struct State {
    spaces: Spaces,
    hosts: BTreeMap<u32, Host>,
}

#[derive(Debug, Default)]
struct Daemon {
    decider: Decider,
    to_do: VecDeque<Action>,
    /// The log entry that the daemon has read last. `None`: the daemon is not connected.
    seen: Option<usize>,
}

#[derive(Debug, Default)]
pub struct Node {
    pub boot: String,
    pub is_on: bool,
    pub is_cut_off: bool,
    pub dlm: Dlm,
    daemon: Daemon,
}

#[derive(Debug)]
pub struct World {
    random: u64,
    now: u64,
    pub nodes: BTreeMap<u32, Node>,
    log: Vec<State>,
    /// The members whose host lost its power while they had locks.
    dead: BTreeSet<Member>,
    /// How often a host has recovered a member in `dead`.
    pub recoveries: u32,
}

impl World {
    pub fn new(seed: u64, count: u32) -> Self {
        let nodes = (1..=count).map(|id| (id, Node::default())).collect();
        let mut world =
            Self { random: seed, now: 0, nodes, log: vec![State::default()], dead: [].into(), recoveries: 0 };
        (1..=count).for_each(|id| world.boot(id));
        world
    }

    pub fn below(&mut self, limit: usize) -> usize {
        usize::try_from(splitmix64(&mut self.random) % limit as u64).unwrap()
    }

    fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    pub fn node(&mut self, id: u32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn state(&self) -> &State {
        self.log.last().unwrap()
    }

    pub fn keys(&self) -> &Spaces {
        &self.state().spaces
    }

    fn commit(&mut self, change: impl FnOnce(&mut State)) {
        let mut state = self.state().clone();
        change(&mut state);
        state.spaces.retain(|_, space| !space.0.is_empty());
        self.log.push(state);
    }

    fn end_boot(&mut self, id: u32, boot: String, standing: Standing) {
        self.commit(|state| {
            state.spaces.values_mut().for_each(|space| drop(space.0.remove(&id)));
            state.hosts.insert(id, Host { name: format!("n{id}"), boot, standing });
        });
    }

    pub fn boot(&mut self, id: u32) {
        if !self.node(id).is_on {
            let boot = format!("boot{}", self.tick());
            *self.node(id) = Node { boot: boot.clone(), is_on: true, ..Node::default() };
            self.end_boot(id, boot, Standing::Present);
        }
    }

    pub fn cut_power(&mut self, id: u32) {
        let Node { boot, dlm, .. } = std::mem::take(self.node(id));
        let used = dlm.spaces.values().filter(|space| space.phase == Phase::Joined);
        self.dead.extend(used.map(|space| Member { node: id, boot: boot.clone(), instance: space.instance }));
    }

    /// The cluster notices that the host is silent, or that it is back.
    pub fn notice(&mut self, id: u32) {
        let is_heard = self.node(id).is_on && !self.node(id).is_cut_off;
        if self.state().hosts[&id].standing != Standing::Out {
            let standing = if is_heard { Standing::Present } else { Standing::Lost };
            self.commit(|state| state.hosts.get_mut(&id).unwrap().standing = standing);
        }
    }

    pub fn fence(&mut self, id: u32) {
        let host = self.state().hosts[&id].clone();
        if host.standing == Standing::Lost {
            self.cut_power(id);
            self.end_boot(id, host.boot, Standing::Out);
        }
    }

    /// Kills the daemon, and starts it again. The kernel stops all lockspaces.
    pub fn restart(&mut self, id: u32) {
        let now = self.tick();
        self.node(id).daemon = Daemon::default();
        self.node(id).dlm.spaces.values_mut().for_each(|space| space.stop(now));
    }

    /// Does the next step that a program or the kernel can take with a lockspace without the daemon.
    pub fn use_lockspace(&mut self, id: u32, name: &str) {
        let instance = self.tick();
        let stays = self.below(3) > 0;
        let node = self.node(id);
        match node.dlm.spaces.get_mut(name) {
            None if node.is_on => drop(node.dlm.spaces.insert(name.into(), Space::new(instance))),
            Some(_) if stays => {}
            Some(space) if space.phase == Phase::Joined => space.phase = Phase::Ending,
            // The real daemon marks a lockspace as overdue only at the start of a turn, when no action is pending.
            Some(space) if space.phase == Phase::New && node.daemon.to_do.is_empty() => space.phase = Phase::Overdue,
            _ => {}
        }
    }

    pub fn remove_released(&mut self, id: u32) {
        self.node(id).dlm.spaces.retain(|_, space| space.phase != Phase::Gone);
    }

    /// Lets the daemon do its next action, or decide on new actions. Returns whether the daemon had anything to do.
    pub fn run(&mut self, id: u32, is_late: bool) -> bool {
        if let Some(action) = self.node(id).daemon.to_do.pop_front() {
            self.act(id, &action);
        } else if self.node(id).is_on {
            let cluster = self.view(id, is_late);
            let node = self.node(id);
            node.daemon.to_do = node.daemon.decider.step(&node.dlm.look(), cluster.as_ref()).into();
            return !node.daemon.to_do.is_empty();
        } else {
            return false;
        }
        true
    }

    fn view(&mut self, id: u32, is_late: bool) -> Option<Cluster> {
        let last = self.log.len() - 1;
        let is_cut_off = self.node(id).is_cut_off;
        let (keys, status) = match self.node(id).daemon.seen {
            None if is_cut_off => return None,
            Some(seen) if is_cut_off => (seen, seen),
            Some(seen) if is_late => {
                let keys = seen + self.below(last - seen + 1);
                (keys, keys + self.below(last - keys + 1))
            }
            _ => (last, last),
        };
        self.node(id).daemon.seen = Some(status);
        Some(Cluster {
            node: id,
            boot: self.node(id).boot.clone(),
            address: [10, 0, 0, 1].into(),
            // A host that is cut off does not notice it at once.
            quorate: !is_cut_off || self.below(2) == 0,
            hosts: self.log[status].hosts.clone(),
            spaces: self.log[keys].spaces.clone(),
        })
    }

    fn space(&mut self, id: u32, name: &str) -> &mut Space {
        let space = self.node(id).dlm.spaces.get_mut(name).unwrap();
        assert_ne!(space.phase, Phase::Gone, "the kernel is removing {name}");
        space
    }

    fn stopped(&mut self, id: u32, name: &str) -> &mut Space {
        let space = self.space(id, name);
        assert_eq!(space.started, None, "{name} runs");
        space
    }

    fn act(&mut self, id: u32, action: &Action) {
        let number = self.tick();
        match action {
            Action::Stop { space } => self.space(id, space).stop(number),
            Action::Release { space } => self.stopped(id, space).phase = Phase::Gone,
            Action::RemoveNode { space, node } => drop(self.stopped(id, space).nodes.remove(node)),
            Action::RemovePeer { node } => {
                let peer = self.node(id).dlm.peers.remove(node).unwrap();
                assert_ne!(peer.of, self.node(*node).boot, "the address of a host that is up was removed");
            }
            Action::AddPeer { node, boot, .. } => {
                assert_eq!(self.node(id).dlm.peers.insert(*node, Directory { number, of: boot.clone() }), None);
            }
            Action::Start { space, nodes } => self.start(id, space, nodes),
            Action::Wait { .. } => {}
            Action::Publish { space, record } => self.change_key(id, |spaces| {
                spaces.entry(space.clone()).or_default().0.insert(id, record.clone());
            }),
            Action::Withdraw { space } => {
                self.change_key(id, |spaces| drop(spaces.get_mut(space).unwrap().0.remove(&id)));
            }
        }
    }

    /// Changes a key. The call may report a failure although it has taken effect.
    fn change_key(&mut self, id: u32, change: impl FnOnce(&mut Spaces)) {
        let fails = self.node(id).is_cut_off || self.below(20) == 0;
        if !fails || self.below(2) == 0 {
            self.commit(|state| change(&mut state.spaces));
        }
        self.node(id).daemon.seen = (!fails).then_some(self.log.len() - 1);
        if fails {
            self.node(id).daemon.to_do.clear();
        }
    }

    fn start(&mut self, id: u32, name: &str, nodes: &BTreeSet<u32>) {
        let number = self.tick();
        let agreed = self.keys()[name].0[&id].members.clone();
        let peers = self.node(id).dlm.peers.clone();
        let space = self.stopped(id, name);
        for member in agreed.iter().filter(|member| nodes.contains(&member.node)) {
            space.nodes.entry(member.node).or_insert_with(|| Directory { number, of: member.clone() });
        }
        let address = |node: &u32| peers.get(node).map(|peer| peer.number);
        let members = space.nodes.iter().map(|(node, directory)| (*node, (directory.clone(), address(node)))).collect();
        let former = std::mem::replace(&mut space.members, members);
        space.started = Some(number);
        if space.phase == Phase::New {
            space.phase = Phase::Joined;
        }

        let space = &self.nodes[&id].dlm.spaces[name];
        assert_eq!(space.who(), agreed.iter().collect(), "the kernel takes a new member for its former self");
        for member in agreed.iter().filter(|member| member.node != id) {
            assert_eq!(peers.get(&member.node).map(|peer| &peer.of), Some(&member.boot), "no address");
        }
        for (node, other) in self.nodes.iter().filter(|(node, _)| **node != id) {
            let Some(there) = other.dlm.spaces.get(name).filter(|there| there.phase == Phase::Joined) else { continue };
            let member = Member { node: *node, boot: other.boot.clone(), instance: there.instance };
            assert!(agreed.contains(&member), "{id} starts without {node}, which has locks");
            let known = former.get(node).filter(|(directory, _)| directory.of == member);
            assert!(known.is_none_or(|known| *known == space.members[node]), "{id} drops the locks of {node}");
            if let Some(started) = there.started {
                assert!(started > space.stopped && there.who() == space.who(), "{node} has not stopped for {id}");
            }
        }
        for (node, (directory, then)) in &former {
            if self.dead.contains(&directory.of) && !agreed.contains(&directory.of) {
                assert_ne!(address(node), *then, "{id} does not replay the journal of {node}");
                self.recoveries += 1;
            }
        }
    }
}

//! Decides when a lockspace stops, and with which members it starts again. A lockspace is the set of locks of one
//! shared file system in the kernel's lock manager (DLM). It must stop and start again whenever its hosts change.
//!
//! When a lockspace starts, the kernel drops the locks of each host that is no longer a member, and GFS2 replays that
//! host's journal. Two rules make this safe:
//!
//! 1. The members are the hosts that have a key for the lockspace in the cluster's key-value store (see
//!    `records::dlm`). A lost host has its key until it is fenced.
//! 2. All members stop before one starts. The starts are numbered, and the number is called the round. A host stops,
//!    and then writes a new round with the members into its key. It starts when all keys have that round and those
//!    members, and only once for each round.
//!
//! Everything is decided from the present state of the kernel and of the keys. So a new run of the daemon needs nothing
//! from the previous one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use dlm_host::name;
use nines_proto::records::dlm::{Member, Record, Space, Spaces};

/// The phase of a lockspace in this host's kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The lockspace has never been started, so it has no locks.
    New,
    /// The lockspace is new, and the program that joins it has waited too long.
    Overdue,
    Joined,
    /// The program that uses the lockspace has released all locks, and waits to leave the lockspace.
    Ending,
    /// The kernel is removing the lockspace.
    Gone,
}

/// A lockspace of this host's kernel.
#[derive(Debug, Clone)]
pub struct Lockspace {
    /// The inode number of its directory in sysfs. It tells this lockspace from an earlier one of the same name.
    pub instance: u64,
    pub phase: Phase,
    /// The nodes that the kernel was given as members.
    pub nodes: BTreeSet<u32>,
}

/// The state of this host's DLM.
#[derive(Debug, Clone, Default)]
pub struct Kernel {
    pub spaces: BTreeMap<String, Lockspace>,
    /// The other nodes whose address the kernel knows, each with its boot id at the time when the address was set.
    pub peers: BTreeMap<u32, String>,
}

/// A node of the cluster.
#[derive(Debug, Clone)]
pub struct Host {
    pub name: String,
    pub boot: String,
    pub standing: Standing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Present,
    /// Silent, but not known to be off.
    Lost,
    /// Fenced, kept out of the cluster, or left cleanly.
    Out,
}

/// What this host knows of the cluster. `hosts` must be at least as new as `spaces`.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// This host's node id, boot id and address.
    pub node: u32,
    pub boot: String,
    pub address: IpAddr,
    pub quorate: bool,
    /// All nodes, by id.
    pub hosts: BTreeMap<u32, Host>,
    /// The hosts' keys, by lockspace.
    pub spaces: Spaces,
}

impl Cluster {
    /// Whether the node has this boot id and this standing.
    #[must_use]
    pub fn has(&self, node: u32, boot: &str, standing: Standing) -> bool {
        self.hosts.get(&node).is_some_and(|host| host.boot == boot && host.standing == standing)
    }

    fn names(&self, nodes: impl IntoIterator<Item = u32>) -> String {
        let name = |node| self.hosts.get(&node).map_or_else(|| format!("node {node}"), |host| host.name.clone());
        nodes.into_iter().map(name).collect::<Vec<_>>().join(", ")
    }
}

/// An action for the daemon. If a change of a key fails, the daemon may skip the actions after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Stop {
        space: String,
    },
    /// Let the kernel remove a stopped lockspace. If the lockspace is new, the program that joins it gets an error.
    Release {
        space: String,
    },
    /// Take a node out of a stopped lockspace. If the node is a member at the next start, it joins without locks.
    RemoveNode {
        space: String,
        node: u32,
    },
    /// Forget a node's address. Only then does the kernel treat the node as dead, and GFS2 replay its journal.
    RemovePeer {
        node: u32,
    },
    AddPeer {
        node: u32,
        boot: String,
        address: IpAddr,
    },
    Start {
        space: String,
        nodes: BTreeSet<u32>,
    },
    /// Log why a lockspace is stopped.
    Wait {
        space: String,
        why: String,
    },
    /// Write this host's key.
    Publish {
        space: String,
        record: Record,
    },
    /// Delete this host's key.
    Withdraw {
        space: String,
    },
}

/// What this run of the daemon has done with a lockspace.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    /// The lockspace may be running, so it has to be stopped before a change.
    runs: bool,
    /// The last round in which the lockspace may have been started. `None`: a previous run of the daemon may have
    /// started it, and the key has not been read yet.
    started_round: Option<u64>,
}

/// The decisions of one run of the daemon.
#[derive(Debug, Default)]
pub struct Decider {
    /// The state of each lockspace, by its [`Lockspace::instance`].
    progress_by_instance: BTreeMap<u64, Progress>,
}

impl Decider {
    /// Returns the actions that are due. `cluster` is `None` if the cluster's state is unknown.
    pub fn step(&mut self, kernel: &Kernel, cluster: Option<&Cluster>) -> Vec<Action> {
        // Without a majority, the cluster's state may be out of date, and counts as unknown.
        let cluster = cluster.filter(|cluster| cluster.quorate);
        let mut progress_by_instance = BTreeMap::new();
        let mut actions = Vec::new();
        for (name, lockspace) in &kernel.spaces {
            let is_new = lockspace.phase != Phase::Joined && lockspace.phase != Phase::Ending;
            let unknown = Progress { runs: !is_new, started_round: if is_new { Some(0) } else { None } };
            let progress = self.progress_by_instance.get(&lockspace.instance).copied().unwrap_or(unknown);
            let mut turn = Turn { name, lockspace, progress, actions: &mut actions };
            turn.decide(cluster);
            progress_by_instance.insert(lockspace.instance, turn.progress);
        }
        self.progress_by_instance = progress_by_instance;
        if let Some(cluster) = cluster {
            for (name, space) in &cluster.spaces {
                let has_own_key = space.0.contains_key(&cluster.node);
                let is_in_use = kernel.spaces.get(name).is_some_and(|lockspace| is_used(name, lockspace));
                if has_own_key && !is_in_use {
                    actions.push(Action::Withdraw { space: name.clone() });
                }
            }
            actions.extend(peers(kernel, cluster));
        }
        actions.sort_by_key(order);
        actions
    }
}

/// The sort key of an action: first all lockspaces stop, then the peers change, and only then a lockspace can start.
fn order(action: &Action) -> u8 {
    match action {
        Action::Stop { .. } | Action::Wait { .. } => 0,
        Action::Release { .. } | Action::RemoveNode { .. } | Action::RemovePeer { .. } => 1,
        Action::AddPeer { .. } => 2,
        Action::Start { .. } => 3,
        Action::Withdraw { .. } | Action::Publish { .. } => 4,
    }
}

fn is_used(name: &str, lockspace: &Lockspace) -> bool {
    matches!(lockspace.phase, Phase::New | Phase::Joined) && name::is_name(name)
}

/// Gives the kernel the addresses of the members, and removes those of boots that have ended. A running host's address
/// must stay: both kernels number their messages, and a removal would reset the numbers only in this kernel.
fn peers(kernel: &Kernel, cluster: &Cluster) -> Vec<Action> {
    let records = || cluster.spaces.iter().flat_map(|(name, space)| space.0.values().map(move |record| (name, record)));
    let is_over = |node: u32, boot: &str| {
        let has_key = records().any(|(_, record)| record.member.node == node && record.member.boot == boot);
        !has_key && !cluster.has(node, boot, Standing::Present) && !cluster.has(node, boot, Standing::Lost)
    };
    let mut actions = Vec::new();
    let mut known = BTreeSet::from([cluster.node]);
    for (&node, boot) in &kernel.peers {
        if is_over(node, boot) {
            actions.push(Action::RemovePeer { node });
        } else {
            known.insert(node);
        }
    }

    for (name, Record { member, address, .. }) in records() {
        let is_needed = kernel.spaces.get(name).is_some_and(|lockspace| is_used(name, lockspace));
        if is_needed && !known.contains(&member.node) {
            known.insert(member.node);
            actions.push(Action::AddPeer { node: member.node, boot: member.boot.clone(), address: *address });
        }
    }
    actions
}

/// The decision about one lockspace in one step.
struct Turn<'a> {
    name: &'a str,
    lockspace: &'a Lockspace,
    progress: Progress,
    actions: &'a mut Vec<Action>,
}

impl Turn<'_> {
    fn decide(&mut self, cluster: Option<&Cluster>) {
        if self.lockspace.phase == Phase::Gone {
            return;
        }
        if !is_used(self.name, self.lockspace) {
            self.stop();
            self.remove_nodes(|_| false);
            return self.actions.push(Action::Release { space: self.name.into() });
        }
        match cluster {
            Some(cluster) => self.follow(cluster, cluster.spaces.get(self.name).unwrap_or(&Space::default())),
            None => self.wait("a majority; see cluster-stat".into()),
        }
    }

    /// Brings the lockspace in line with the hosts' keys for it, which are in `space`.
    fn follow(&mut self, cluster: &Cluster, space: &Space) {
        let me = Member { node: cluster.node, boot: cluster.boot.clone(), instance: self.lockspace.instance };
        let own = space.0.get(&me.node).filter(|record| record.member == me);
        if own.is_none() && self.lockspace.phase == Phase::Joined {
            return self.wait("a reboot: the cluster has dropped this host's key, so its locks are void".into());
        }
        let mut members = space.members();
        members.retain(|member| member.node != me.node);
        let is_away = |member: &&Member| !cluster.has(member.node, &member.boot, Standing::Present);
        let away: Vec<_> = members.iter().filter(is_away).map(|member| member.node).collect();
        if !away.is_empty() {
            return self.wait(format!("the fencing or the return of {}; see cluster-stat", cluster.names(away)));
        }
        members.insert(me.clone());

        let newest = space.newest_round();
        let last = own.map_or(0, |own| own.round);
        let is_current = own.is_some_and(|own| own.round == newest && own.members == members);
        if is_current && self.progress.runs && self.progress.started_round.is_some() {
            return;
        }
        self.stop();
        let started_round = *self.progress.started_round.get_or_insert(last);
        if is_current && last > started_round {
            let behind = space.behind(last, &members);
            if !behind.is_empty() {
                return self.wait(format!("cluster-dlm on {}", cluster.names(behind)));
            }
            self.progress = Progress { runs: true, started_round: Some(last) };
            let nodes = members.iter().map(|member| member.node).collect();
            return self.actions.push(Action::Start { space: self.name.into(), nodes });
        }

        // Remove from the kernel each node that will not stay a member in this host's key. With this rule, a restarted
        // daemon can tell from the key whether a node has left and rejoined since it was added to the kernel.
        let stays = own.iter().flat_map(|own| own.members.intersection(&members));
        let stays: BTreeSet<_> = stays.map(|member| member.node).collect();
        self.remove_nodes(|node| stays.contains(&node));
        let is_proposed = newest > last && space.0.values().any(|of| of.round == newest && of.members == members);
        let round = if is_proposed { newest } else { newest.saturating_add(1) };
        let record = Record { member: me, address: cluster.address, round, members };
        self.actions.push(Action::Publish { space: self.name.into(), record });
    }

    fn stop(&mut self) {
        if self.progress.runs {
            self.progress.runs = false;
            self.actions.push(Action::Stop { space: self.name.into() });
        }
    }

    fn wait(&mut self, why: String) {
        self.stop();
        self.actions.push(Action::Wait { space: self.name.into(), why });
    }

    fn remove_nodes(&mut self, stays: impl Fn(u32) -> bool) {
        let gone = self.lockspace.nodes.iter().filter(|node| !stays(**node));
        self.actions.extend(gone.map(|&node| Action::RemoveNode { space: self.name.into(), node }));
    }
}

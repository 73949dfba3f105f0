//! A model of one host's DLM: the parts that the daemon can see or damage.

use std::collections::{BTreeMap, BTreeSet};

use cluster_dlm::decide::{Kernel, Lockspace, Phase};
use nines_proto::records::dlm::Member;

/// A node's directory in configfs. The directory gets a new `number` each time it is created.
#[derive(Debug, Clone, PartialEq)]
pub struct Directory<T> {
    pub number: u64,
    /// The owner for which the directory was created. The real kernel does not know this.
    pub of: T,
}

#[derive(Debug)]
pub struct Space {
    pub instance: u64,
    pub phase: Phase,
    pub nodes: BTreeMap<u32, Directory<Member>>,
    /// The members of the last start, each with the number of its address.
    pub members: BTreeMap<u32, (Directory<Member>, Option<u64>)>,
    /// When the lockspace was started, if it runs.
    pub started: Option<u64>,
    /// When the lockspace last stopped.
    pub stopped: u64,
}

impl Space {
    pub fn new(instance: u64) -> Self {
        Self {
            instance,
            phase: Phase::New,
            nodes: BTreeMap::new(),
            members: BTreeMap::new(),
            started: None,
            stopped: 0,
        }
    }

    pub fn stop(&mut self, now: u64) {
        if self.started.take().is_some() {
            self.stopped = now;
        }
    }

    pub fn who(&self) -> BTreeSet<&Member> {
        self.members.values().map(|(directory, _)| &directory.of).collect()
    }
}

#[derive(Debug, Default)]
pub struct Dlm {
    pub spaces: BTreeMap<String, Space>,
    pub peers: BTreeMap<u32, Directory<String>>,
}

impl Dlm {
    pub fn look(&self) -> Kernel {
        let lockspace = |Space { instance, phase, nodes, .. }: &Space| Lockspace {
            instance: *instance,
            phase: *phase,
            nodes: nodes.keys().copied().collect(),
        };
        Kernel {
            spaces: self.spaces.iter().map(|(name, space)| (name.clone(), lockspace(space))).collect(),
            peers: self.peers.iter().map(|(node, peer)| (*node, peer.of.clone())).collect(),
        }
    }
}

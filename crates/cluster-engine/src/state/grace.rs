//! Tracks a change of `quorum_grace` in cluster.conf while watchdogs are armed.
//!
//! The grace is the time for which a host that has lost the cluster still feeds its watchdog. The other nodes wait for
//! that time before they count the host as reset. The nodes do not learn of a change at the same moment. So until every
//! node has confirmed it, hosts feed for the shorter grace, and the others wait for the longer one.

use std::collections::BTreeSet;

use cluster_conf::NodeId;
use serde::{Deserialize, Serialize};

use super::{Standing, State};

/// A change of the grace that some nodes have not confirmed yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GraceChange {
    /// The configuration that has the new grace.
    pub version: u32,
    /// The shortest and the longest grace that a host may still be using.
    pub shortest_ms: u64,
    pub longest_ms: u64,
    /// The nodes that have not confirmed it.
    pub waiting: BTreeSet<NodeId>,
}

impl State {
    /// Begins a change between these two graces, in milliseconds. It takes over from a change that is under way.
    pub(super) fn change_grace(&mut self, version: u32, from: u64, to: u64) {
        let (shortest, longest) = match &self.grace {
            Some(change) => (change.shortest_ms, change.longest_ms),
            None => (from, from),
        };
        let waiting = self.members.keys().copied().collect();
        self.has_changed_grace = true;
        self.grace = Some(GraceChange { version, shortest_ms: shortest.min(to), longest_ms: longest.max(to), waiting });
    }

    pub(super) fn confirm_grace(&mut self, node: NodeId, version: u32) {
        if let Some(change) = self.grace.as_mut().filter(|change| change.version == version) {
            change.waiting.remove(&node);
        }
    }

    /// Ends the change when no node is left to wait for. A node that has left or is fenced must join before it arms its
    /// watchdog, and knows the new grace by then. A lost node may still use the former grace. That matters if its
    /// watchdog is armed, or if the former grace was longer and the node may arm its watchdog when it is back.
    pub(super) fn settle_grace(&mut self) {
        let Some(change) = &mut self.grace else { return };
        let has_grown = self.configured.grace_ms() == Some(change.longest_ms);
        let may_feed = |node: &NodeId| {
            self.members.get(node).is_some_and(|member| match member.standing {
                Standing::Member => true,
                Standing::Lost => member.armed || (!has_grown && !self.configured.is_witness(*node)),
                _ => false,
            })
        };
        change.waiting.retain(may_feed);
        if change.waiting.is_empty() {
            self.grace = None;
        }
    }
}

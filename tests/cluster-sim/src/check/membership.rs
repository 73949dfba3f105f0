//! Checks the members: only one run of each node is a member, and an older run never replaces a newer one.

use std::collections::{BTreeMap, BTreeSet};

use cluster_conf::NodeId;
use cluster_engine::Incarnation;
use cluster_engine::state::State;

use super::{Verdict, must};

/// The facts about the nodes that were collected from the newest cluster state.
#[derive(Debug, Default)]
pub struct Membership {
    incarnations: BTreeMap<NodeId, (Incarnation, String)>,
    /// The version of the newest configuration whose removed nodes have been deleted from `incarnations`.
    forgotten: u32,
    /// The text of every committed configuration, by version, and the nodes of the newest one.
    texts: BTreeMap<u32, String>,
    configured_nodes: Option<Vec<u64>>,
    /// The name of each node's log, and the names of removed logs, which must not come back.
    stores: BTreeMap<NodeId, String>,
    removed: BTreeSet<String>,
}

impl Membership {
    /// M1: while a node runs, the index of its last applied entry never decreases.
    ///
    /// # Errors
    /// The index has decreased.
    pub fn m1_views_only_grow(node: u64, before: u64, now: u64) -> Verdict {
        must("m1_views_only_grow", now >= before, || format!("node {node} went from entry {before} back to {now}"))
    }

    /// M3: one run of each node is a member, and only later runs replace it.
    ///
    /// A node that was removed and added again counts as a new one, because it begins with an empty log and counts its
    /// runs from the beginning. Such nodes are found by looking at all configurations since the last check. The newest
    /// configuration is not enough: one may have removed the node, and the next one may have added it again.
    ///
    /// # Errors
    /// An earlier run came back.
    pub fn m3_one_incarnation(&mut self, state: &State) -> Verdict {
        for conf in state.configured.history().filter(|conf| conf.version > self.forgotten) {
            self.incarnations.retain(|node, _| names(&conf.text, *node));
        }
        self.forgotten = state.configured.current().map_or(0, |current| current.version);
        for (node, member) in &state.members {
            let known = self.incarnations.entry(*node).or_insert((member.incarnation, member.boot.clone()));
            let (incarnation, boot) = known;
            must("m3_one_incarnation", member.incarnation >= *incarnation, || {
                format!("node {node} was incarnation {incarnation} and is {} again", member.incarnation)
            })?;
            must("m3_one_incarnation", member.incarnation > *incarnation || member.boot == *boot, || {
                format!("node {node}'s incarnation {incarnation} has the boots {boot} and {}", member.boot)
            })?;
            if member.incarnation > *incarnation {
                *incarnation = member.incarnation;
                *boot = member.boot.clone();
            }
        }
        Ok(())
    }

    /// M6: the version of the configuration only grows, and each version has one text.
    ///
    /// # Errors
    /// A version came back, or has two texts.
    pub fn m6_versions_grow(&mut self, state: &State) -> Verdict {
        let Some(current) = state.configured.current() else { return Ok(()) };
        if let Some(known) = self.texts.get(&current.version) {
            return must("m6_versions_grow", *known == current.text, || {
                format!("version {} has two texts", current.version)
            });
        }
        let last = self.texts.keys().next_back().copied().unwrap_or_default();
        for conf in state.configured.history().filter(|conf| conf.version > last) {
            self.texts.insert(conf.version, conf.text.clone());
            let gone = self.stores.iter().filter(|(node, _)| !names(&conf.text, **node));
            self.removed.extend(gone.map(|(_, store)| store.clone()));
            self.stores.retain(|node, _| names(&conf.text, *node));
        }
        self.configured_nodes = Some((1..=64).filter(|id| state.configured.node(NodeId(*id)).is_some()).collect());
        must("m6_versions_grow", current.version > last, || format!("version {} after {last}", current.version))
    }

    /// M6: a node writes only committed configurations to its cluster.conf.
    ///
    /// # Errors
    /// This configuration is not committed.
    pub fn m6_only_committed(&self, node: u64, version: u32, text: &str) -> Verdict {
        must("m6_only_committed", self.texts.get(&version).is_some_and(|known| known == text), || {
            format!("node {node} makes version {version} its file, which nobody committed")
        })
    }

    /// M7: after a node was removed, no member ever uses that node's old log again. A node that was fenced before it
    /// first joined has no log name in its entry, and is not checked.
    ///
    /// # Errors
    /// A member has a removed log.
    pub fn m7_removed_stays_out(&mut self, state: &State) -> Verdict {
        for (node, member) in state.members.iter().filter(|(_, member)| !member.store.is_empty()) {
            if self.stores.get(node) != Some(&member.store) {
                must("m7_removed_stays_out", !self.removed.contains(&member.store), || {
                    format!("node {node} is a member with the log {}, which was removed", member.store)
                })?;
                self.stores.insert(*node, member.store.clone());
            }
        }
        Ok(())
    }

    /// Whether `node` is a member with the log `store`.
    #[must_use]
    pub fn knows(&self, node: u64, store: &str) -> bool {
        self.stores.get(&NodeId(node)).is_some_and(|known| known == store)
    }

    /// The number of configuration changes so far.
    #[must_use]
    pub fn changes(&self) -> u64 {
        (self.texts.len() as u64).saturating_sub(1)
    }

    /// The nodes of the configuration in force.
    #[must_use]
    pub fn configured_nodes(&self) -> Option<Vec<u64>> {
        self.configured_nodes.clone()
    }

    /// All configurations since the last one without node `id`, the newest first.
    #[must_use]
    pub fn configurations_with(&self, id: u64) -> Vec<String> {
        let has = |text: &&String| names(text, NodeId(id));
        self.texts.values().rev().take_while(has).cloned().collect()
    }
}

/// Whether the configuration `text` has node `id`.
fn names(text: &str, id: NodeId) -> bool {
    text.contains(&format!("nodeid=\"{id}\""))
}

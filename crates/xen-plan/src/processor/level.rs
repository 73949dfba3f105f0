//! Compares the CPUs of all hosts, and finds the features to hide so that guests can migrate to every host.

use std::collections::BTreeMap;

use nines_proto::records::processor::Features;

use crate::situation::Situation;

/// How the hosts' CPUs differ. Absent hosts count with their last report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Level {
    /// For each host, the features that it lacks but that a guest gets when it boots on another host.
    pub lacks: BTreeMap<String, Features>,
    /// The union of the features in `lacks`.
    pub hide: Features,
    /// The vendor of each host's CPU, if they are not all the same.
    pub vendors: BTreeMap<String, String>,
    /// The hosts whose keepers do not report their CPUs.
    pub unknown: Vec<String>,
    /// The running domains that cannot move to every host.
    pub tied: Vec<String>,
}

impl Situation {
    /// Compares the hosts' CPUs. Hiding features until all hosts look alike is known as CPU levelling.
    #[must_use]
    pub fn level(&self) -> Level {
        let mut level = Level::default();
        for (node, host) in self.cpus() {
            for (_, other) in self.cpus() {
                if other.vendor != host.vendor {
                    level.vendors.insert(node.clone(), host.vendor.clone());
                    continue;
                }
                for is_pv in [false, true] {
                    let Some(theirs) = other.offer(is_pv) else { continue };
                    let Some(own) = host.offer(is_pv) else { continue };
                    let lacking = theirs.default.without(&own.max);
                    if !lacking.is_empty() {
                        level.lacks.entry(node.clone()).or_default().add(&lacking);
                        level.hide.add(&lacking);
                    }
                }
            }
        }

        let is_unknown = |node: &&String| self.report(node).is_some_and(|report| report.cpu.is_none());
        level.unknown = self.nodes.keys().filter(is_unknown).cloned().collect();
        let is_tied = |domain: &&String| self.nodes.keys().any(|node| self.mismatch(domain, node).is_some());
        level.tied = self.held.keys().filter(is_tied).cloned().collect();
        level
    }
}

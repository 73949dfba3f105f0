//! Handles a host that leaves the cluster by force while it runs domains. Their locks become free, but the domains may
//! still run. So they are marked as given up, and a person decides. `cluster-leave` marks them before the host leaves.
//! This module marks the domains that `cluster-leave` has missed, because they arrived at the last moment.

use std::collections::BTreeMap;

use nines_proto::ctl::MemberState;
use nines_proto::records::Reason;

use super::{Decision, View, give_up};

#[derive(Debug, Clone, Default)]
pub struct Departed {
    /// For each domain, the host that held its lock at the last look.
    holders: BTreeMap<String, String>,
    /// Domains that may still run on a host that has left the cluster, each with that host.
    may_still_run: BTreeMap<String, String>,
}

impl Departed {
    pub fn decide(&mut self, view: View<'_>) -> Vec<Decision> {
        let situation = view.situation;
        let has_left = |node: &String| {
            let state = situation.nodes.get(node).map(|node| node.state);
            matches!(state, None | Some(MemberState::Left | MemberState::Absent))
        };
        let held = situation.held.iter().map(|(domain, holder)| (domain.clone(), holder.node.clone())).collect();
        let former = std::mem::replace(&mut self.holders, held);
        self.may_still_run.extend(former.into_iter().filter(|(_, node)| has_left(node)));
        self.may_still_run
            .retain(|domain, _| situation.wanted(domain).is_some() && !situation.held.contains_key(domain));
        self.may_still_run
            .iter()
            .filter_map(|(domain, node)| give_up(situation, domain, Reason::LeftWith { node: node.clone() }))
            .collect()
    }

    /// Domains that must not be started, and the hosts where they may run.
    pub fn may_still_run(&self) -> &BTreeMap<String, String> {
        &self.may_still_run
    }
}

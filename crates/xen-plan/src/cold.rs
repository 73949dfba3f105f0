//! A cold start: all hosts were off, and come back one after the other. A domain that starts before the host with its
//! other copy is back runs without that copy until it is filled again. So the domain waits a little for that host.

use nines_proto::ctl::MemberState;

use crate::keys::Boot;
use crate::situation::{Node, Situation};

/// How long domains wait for a host after a cold start, in seconds.
pub const COLD_START: u64 = 60;

impl Node {
    /// The boot in the node's last report. The host may have booted again since.
    fn reported_boot(&self) -> Option<&Boot> {
        self.report.as_ref()?.value.boot.as_ref()
    }
}

impl Situation {
    /// The members that have a keeper. After a cold start the log also lists hosts as members that are still off.
    fn present(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.state == MemberState::Member && node.met && node.report.is_some())
    }

    /// The host that the start of the domain waits for. If any member has reached a host since its own boot, this is no
    /// cold start, and nothing waits for that host.
    pub(crate) fn awaited(&self, domain: &str) -> Option<&str> {
        let waits = |member: &Node, name: &str| {
            let boot = member.reported_boot();
            boot.is_some_and(|boot| boot.id != member.boot || boot.waits_until.is_some() && boot.unmet.contains(name))
        };
        let mut unmet = self.nodes.iter().filter(|(_, node)| !node.met).map(|(name, _)| name.as_str());
        unmet.find(|name| self.has_copy(domain, name, true) && self.present().all(|member| waits(member, name)))
    }

    /// What this host has to report about its boot, `uptime` seconds after it.
    pub(crate) fn next_boot(&self, uptime: u64) -> Option<Boot> {
        let own = self.nodes.get(&self.node)?;
        let mut boot = match own.reported_boot() {
            Some(boot) if boot.id == own.boot => boot.clone(),
            Some(_) => Boot {
                id: own.boot.clone(),
                unmet: self.nodes.keys().cloned().collect(),
                waits_until: Some(uptime + COLD_START),
                ..Boot::default()
            },
            // The host may have been up for long before its first keeper.
            None => Boot { id: own.boot.clone(), ..Boot::default() },
        };
        boot.unmet.retain(|name| self.nodes.get(name).is_some_and(|node| !node.met));
        boot.waits_until = boot.waits_until.filter(|until| uptime < *until && !boot.unmet.is_empty());
        Some(boot)
    }
}

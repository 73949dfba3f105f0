//! A cold start: all hosts were off, and come back one after the other. If a domain starts before the host with its
//! other copy is back, its mirror is degraded and needs a resync. So the domain waits briefly for that host.

use nines_proto::ctl::MemberState;
use nines_proto::records::Boot;
use nines_proto::records::outages::Ledger;

use crate::situation::{Node, Situation};

impl Node {
    /// The boot in the node's last report. The host may have booted again since.
    fn reported_boot(&self) -> Option<&Boot> {
        self.report.as_ref()?.value.boot.as_ref()
    }

    fn present_boot(&self) -> Option<&Boot> {
        self.reported_boot().filter(|boot| boot.id == self.boot)
    }
}

/// How long domains wait for a host after a cold start, in seconds.
pub const COLD_START: u64 = 60;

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

    /// The time when the last host went off, if this ledger's domain was running until all hosts were off.
    pub(crate) fn all_off_since(&self, ledger: &Ledger) -> Option<u64> {
        let place = ledger.place.as_ref()?;
        let boots = || self.present().filter_map(Node::present_boot);
        let has_booted = self.nodes.get(&place.host)?.present_boot().is_some_and(|boot| boot.id != place.boot);
        if !has_booted && !boots().all(|boot| boot.unmet.contains(&place.host)) {
            return None;
        }
        let times: Vec<_> = boots().map(|boot| boot.off).collect::<Option<_>>()?;
        let from = times.iter().map(|(from, _)| *from).max()?;
        times.iter().all(|(_, until)| from.max(ledger.last_end()) < *until).then_some(from)
    }

    /// Whether this host's report is from its present boot.
    #[must_use]
    pub fn has_reported_boot(&self) -> bool {
        self.nodes.get(&self.node).and_then(Node::present_boot).is_some()
    }

    /// What this host has to report about its boot, `uptime` seconds after it. `off` is for [`Boot::off`].
    pub(crate) fn next_boot(&self, uptime: u64, off: Option<(u64, u64)>) -> Option<Boot> {
        let own = self.nodes.get(&self.node)?;
        let mut boot = match own.reported_boot() {
            Some(boot) if boot.id == own.boot => boot.clone(),
            Some(_) => Boot {
                id: own.boot.clone(),
                unmet: self.nodes.keys().cloned().collect(),
                waits_until: Some(uptime + COLD_START),
                off,
                ..Boot::default()
            },
            // There is no earlier report. The host may have been up long before its first keeper, so it does not wait.
            None => Boot { id: own.boot.clone(), ..Boot::default() },
        };
        boot.unmet.retain(|name| self.nodes.get(name).is_some_and(|node| !node.met));
        boot.waits_until = boot.waits_until.filter(|until| uptime < *until && !boot.unmet.is_empty());
        Some(boot)
    }
}

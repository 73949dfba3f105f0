//! A cold start: all hosts were off, and come back one after the other. If a domain starts before the host with its
//! other copy is back, its mirror is degraded and needs a resync. So the domain waits briefly for that host.

use nines_proto::ctl::MemberState;
use nines_proto::records::Boot;
use nines_proto::records::outages::Ledger;

use crate::situation::{Node, Situation};

impl Node {
    /// The boot that the node's last report describes. The host may have rebooted since that report.
    pub(crate) fn reported_boot(&self) -> Option<&Boot> {
        self.report.as_ref()?.value.boot.as_ref()
    }

    /// That boot, if the host is still in it.
    fn present_boot(&self) -> Option<&Boot> {
        self.reported_boot().filter(|boot| boot.id == self.boot)
    }

    /// Whether this member still waits for `host` to boot, or has rebooted and not reported yet.
    fn may_wait_for(&self, host: &str) -> bool {
        let Some(boot) = self.reported_boot() else { return false };
        boot.id != self.boot || (boot.waits_until.is_some() && boot.unmet.contains(host))
    }
}

/// How long domains wait for a host after a cold start, in seconds.
pub const COLD_START: u64 = 60;

impl Situation {
    /// The members that have a keeper and that this host has reached. After a cold start, a member may still be off.
    fn present(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.state == MemberState::Member && node.met && node.report.is_some())
    }

    /// The host that must boot before the domain starts, because it has a copy of the domain's data. If a member has
    /// reached that host since the member booted, this is no cold start, and the domain does not wait.
    pub(crate) fn awaited(&self, domain: &str) -> Option<&str> {
        let mut unmet = self.nodes.iter().filter(|(_, node)| !node.met).map(|(name, _)| name.as_str());
        unmet.find(|name| self.has_copy(domain, name, true) && self.present().all(|member| member.may_wait_for(name)))
    }

    /// When the last host went down, if this ledger's domain was still running before all hosts were off.
    pub(crate) fn all_off_since(&self, ledger: &Ledger) -> Option<u64> {
        let place = ledger.place.as_ref()?;
        let boots = || self.present().filter_map(Node::present_boot);
        let has_booted = self.nodes.get(&place.host)?.present_boot().is_some_and(|boot| boot.id != place.boot);
        if !has_booted && !boots().all(|boot| boot.unmet.contains(&place.host)) {
            return None;
        }
        // Each host was off from its last heartbeat until its first report after the boot.
        let times: Vec<_> = boots().map(|boot| boot.off).collect::<Option<_>>()?;
        let from = times.iter().map(|(from, _)| *from).max()?;
        let were_all_off = times.iter().all(|(_, until)| from.max(ledger.last_end()) < *until);
        were_all_off.then_some(from)
    }

    /// Whether this host's report is from its present boot.
    #[must_use]
    pub fn has_reported_boot(&self) -> bool {
        self.nodes.get(&self.node).and_then(Node::present_boot).is_some()
    }

    /// The `Boot` record for this host's next report. `uptime` is in seconds, and `off` is stored in [`Boot::off`].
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

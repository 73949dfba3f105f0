//! Finds out whether a domain was started after the loss of its host, so that an alert can tell of it.

use nines_proto::ctl::MemberState;
use nines_proto::records::outages::{Failover, Ledger, Why};

use crate::situation::Situation;

impl Situation {
    /// The domain's last failover. It counts from when the new host has the domain's lock.
    #[must_use]
    pub fn failover(&self, domain: &str) -> Option<Failover> {
        let ledger = &self.ledgers.get(domain)?.value;
        self.unrecorded_failover(domain, ledger).or_else(|| ledger.failover.clone())
    }

    /// A failover that the domain's ledger, its record of outages, does not show yet. The ledger names the former host until
    /// the guest is up, which may take long or never happen.
    fn unrecorded_failover(&self, domain: &str, ledger: &Ledger) -> Option<Failover> {
        let holder = self.held.get(domain).filter(|holder| self.is_member(&holder.node))?;
        let place = ledger.place.as_ref()?;
        let former = self.nodes.get(&place.host)?;
        let has_rebooted = former.boot != place.boot;
        let is_fenced = matches!(former.state, MemberState::Fenced | MemberState::Held);
        let is_locked_since_fencing = is_fenced && former.since.is_none_or(|fenced| holder.since >= fenced);
        let is_failover = match first_reason(ledger) {
            Some(Why::Host) => has_rebooted || former.state != MemberState::Member,
            // No keeper has seen the loss. A lock from before the fencing has come by a migration.
            None | Some(Why::Unknown) => has_rebooted || is_locked_since_fencing,
            Some(_) => false,
        };
        is_failover.then(|| Failover { time: holder.since, from: place.host.clone(), to: holder.node.clone() })
    }
}

/// Why the domain went down. The reason can change during an outage: a lost host, then no room, then a crash at the boot.
fn first_reason(ledger: &Ledger) -> Option<Why> {
    let open = ledger.open?;
    let mut from = open.from;
    let mut why = open.why;
    for outage in ledger.outages.iter().rev() {
        if matches!(why, Why::Host | Why::Planned) || outage.from.saturating_add(outage.seconds) < from {
            break;
        }
        from = outage.from;
        why = outage.why;
    }
    Some(why)
}

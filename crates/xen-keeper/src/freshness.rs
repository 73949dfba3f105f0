//! Decides when this host's domains have to be listed again. A listing is slow because it runs three programs, and a
//! failover must not wait for that.

use std::collections::BTreeMap;
use std::time::Duration;

use xen_plan::{Holder, Situation};

/// After each step of a failover, the periodic listing is postponed by this time. Listings for other reasons are not.
const FAILOVER_POSTPONEMENT: Duration = Duration::from_secs(15);
/// No listing is put off for longer than this.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Freshness {
    /// `None`: the last listing has expired.
    listed: Option<Listing>,
    /// A change of this list is a step of a failover.
    down: Vec<Down>,
    postponed_until: Duration,
}

#[derive(Debug)]
struct Listing {
    began: Duration,
    /// This host's locks at that time, by domain.
    locks: BTreeMap<String, Holder>,
}

/// A domain that should run, but is down.
#[derive(Debug, PartialEq, Eq)]
struct Down {
    domain: String,
    /// Some host holds the domain's lock.
    is_locked: bool,
}

impl Freshness {
    /// Notes that the last listing may be wrong.
    pub fn expire(&mut self) {
        self.listed = None;
    }

    /// Notes a listing that began at `now`, in this situation.
    pub fn renew(&mut self, now: Duration, situation: &Situation) {
        let locks = own_locks(situation).map(|(domain, holder)| (domain.clone(), holder.clone()));
        self.listed = Some(Listing { began: now, locks: locks.collect() });
    }

    /// Whether a new listing is due: this host's locks have changed, or the last listing is older than `max_age` (longer
    /// during a failover). The locks of busy domains are ignored, because a listing follows the end of each command.
    pub fn is_due(
        &mut self,
        now: Duration,
        situation: &Situation,
        max_age: Duration,
        is_busy: impl Fn(&str) -> bool,
    ) -> bool {
        let down = down(situation);
        if down != self.down {
            self.postponed_until = if down.is_empty() { now } else { now + FAILOVER_POSTPONEMENT };
            self.down = down;
        }
        let Some(listing) = &self.listed else { return true };
        let is_idle = |(domain, _): &(&String, &Holder)| !is_busy(domain);
        let have_locks_changed = own_locks(situation).filter(is_idle).ne(listing.locks.iter().filter(is_idle));
        let expiry = listing.began + max_age;
        have_locks_changed || now >= self.postponed_until.clamp(expiry, expiry + MAX_POSTPONEMENT)
    }
}

fn own_locks(situation: &Situation) -> impl Iterator<Item = (&String, &Holder)> {
    situation.held.iter().filter(|(_, holder)| holder.node == situation.node)
}

fn down(situation: &Situation) -> Vec<Down> {
    let is_up = |domain: &str| {
        situation.held.get(domain).is_some_and(|holder| situation.is_member(&holder.node))
            && !situation.plan.value.starts.contains_key(domain)
    };
    let down = situation.domains.keys().filter(|domain| situation.wanted(domain).is_some() && !is_up(domain));
    down.map(|domain| Down { domain: domain.clone(), is_locked: situation.held.contains_key(domain) }).collect()
}

#[cfg(test)]
mod tests {
    use nines_proto::records::Keyed;

    use super::*;

    #[test]
    fn a_failover_puts_off_a_listing_unless_this_hosts_locks_have_changed() {
        let mut situation = Situation { node: "n1".into(), ..Situation::default() };
        let mut freshness = Freshness::default();
        freshness.renew(Duration::ZERO, &situation);
        let mut is_due = |now, situation: &Situation, busy| {
            freshness.is_due(Duration::from_secs(now), situation, Duration::from_secs(60), |_| busy)
        };
        assert!(!is_due(59, &situation, false));
        assert!(is_due(60, &situation, false));
        situation.domains.insert("web".into(), Keyed::default());
        assert!(!is_due(61, &situation, false), "web is about to start");
        assert!(is_due(76, &situation, false), "web finds no host");
        situation.held.insert("web".into(), Holder { node: "n1".into(), since: 0, moving: false });
        assert!(!is_due(77, &situation, true), "this keeper starts web");
        assert!(is_due(77, &situation, false), "a person starts web");
    }
}

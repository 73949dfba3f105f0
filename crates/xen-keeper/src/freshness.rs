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
    /// When the last listing began, and this host's locks at that time. `None`: the listing has expired.
    listed: Option<(Duration, BTreeMap<String, Holder>)>,
    /// The domains that should run but are down, and for each whether some host holds its lock.
    down: Vec<(String, bool)>,
    postponed_until: Duration,
}

impl Freshness {
    /// Notes that the last listing may be wrong.
    pub fn expire(&mut self) {
        self.listed = None;
    }

    /// Notes a listing that began at `now`, in this situation.
    pub fn renew(&mut self, now: Duration, situation: &Situation) {
        let locks = own_locks(situation).map(|(domain, holder)| (domain.clone(), holder.clone()));
        self.listed = Some((now, locks.collect()));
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
        let Some((then, locks)) = &self.listed else { return true };
        let counts = |(domain, _): &(&String, &Holder)| !is_busy(domain);
        let expiry = *then + max_age;
        own_locks(situation).filter(counts).ne(locks.iter().filter(counts))
            || now >= self.postponed_until.clamp(expiry, expiry + MAX_POSTPONEMENT)
    }
}

fn own_locks(situation: &Situation) -> impl Iterator<Item = (&String, &Holder)> {
    situation.held.iter().filter(|(_, holder)| holder.node == situation.node)
}

fn down(situation: &Situation) -> Vec<(String, bool)> {
    let is_up = |domain: &str| {
        situation.held.get(domain).is_some_and(|holder| situation.is_member(&holder.node))
            && !situation.plan.value.starts.contains_key(domain)
    };
    let down = situation.domains.keys().filter(|domain| situation.wanted(domain).is_some() && !is_up(domain));
    down.map(|domain| (domain.clone(), situation.held.contains_key(domain))).collect()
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

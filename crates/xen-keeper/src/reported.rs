//! What this host has last reported about a guest. A keeper that has just started would need minutes to find some hangs
//! again, and the guest would count as sound meanwhile. So it begins with what the keeper before it has found.

use nines_proto::records::outages::{Hang, Why};
use xen_plan::Situation;

#[derive(Debug, Clone, Copy)]
pub struct Reported {
    pub hang: Option<Hang>,
    /// When the guest's present outage began, in seconds since 1970, if a silence or a reboot loop can be its cause.
    pub down_since: Option<u64>,
}

impl Reported {
    pub fn of(situation: &Situation, domain: &str) -> Self {
        let outage = situation.ledgers.get(domain).and_then(|ledger| ledger.value.open);
        Self {
            hang: situation.own_report().and_then(|report| report.hung.get(domain).copied()),
            down_since: outage.filter(|open| open.why == Why::Unknown).map(|open| open.from),
        }
    }
}

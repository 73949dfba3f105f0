//! Starts the domains that the plan gives to this host.

use std::cmp::Reverse;

use super::departed::Departed;
use super::order::Order;
use super::{Decision, View};

/// At most this many domains are started at a time. More would not be faster: when domain 0 has to give up memory, xl
/// builds one domain after the other.
const MAX_CONCURRENT_STARTS: usize = 4;

pub fn decide(view: View<'_>, order: &Order, is_refused: impl Fn(&str) -> bool, departed: &Departed) -> Vec<Decision> {
    if view.is_in_maintenance() {
        return Vec::new();
    }
    let situation = view.situation;
    let work = view.work;
    let planned = situation.plan.value.starts.iter().filter(|(_, node)| **node == situation.node);
    let mut due = Vec::new();
    for (domain, _) in planned {
        let Some(enrolment) = situation.wanted(domain) else { continue };
        let is_ready = !situation.held.contains_key(domain)
            && order.may_start(enrolment.class)
            && work.is_free(domain, view.now)
            && !is_refused(domain)
            && !departed.may_still_run().contains_key(domain);
        if is_ready {
            due.push((enrolment.class, Reverse(enrolment.memory), domain));
        }
    }

    // The lowest class starts first, and within a class the largest domain.
    due.sort_unstable();
    due.truncate(MAX_CONCURRENT_STARTS.saturating_sub(work.starts()));
    due.into_iter().map(|(_, _, domain)| Decision::Start { domain: domain.clone() }).collect()
}

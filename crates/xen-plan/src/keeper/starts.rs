//! Starts the domains that the plan gives to this host.

use std::cmp::Reverse;

use super::departed::Departed;
use super::order::Order;
use super::{Decision, View};

/// At most this many domains are started at a time. More would not be faster: when domain 0 has to give up memory, xl
/// builds one domain after the other.
const AT_A_TIME: usize = 4;

pub fn look(view: View<'_>, order: &Order, is_refused: impl Fn(&str) -> bool, departed: &Departed) -> Vec<Decision> {
    if view.is_in_maintenance() {
        return Vec::new();
    }
    let (situation, work) = (view.situation, view.work);
    let planned = situation.plan.value.starts.iter().filter(|(_, node)| **node == situation.node);
    let due = planned.filter_map(|(domain, _)| {
        let enrolment = situation.wanted(domain)?;
        let ready = !situation.held.contains_key(domain)
            && order.may_start(enrolment.class)
            && work.is_free(domain, view.now)
            && !is_refused(domain)
            && !departed.doubtful().contains_key(domain);
        ready.then_some((enrolment.class, Reverse(enrolment.memory), domain))
    });
    let mut due: Vec<_> = due.collect();
    due.sort_unstable();
    due.truncate(AT_A_TIME.saturating_sub(work.starts()));
    due.into_iter().map(|(_, _, domain)| Decision::Start { domain: domain.clone() }).collect()
}

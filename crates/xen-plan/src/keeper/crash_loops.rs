//! Leaves a guest that keeps crashing to another host, because the cause may be this host, such as its memory. If the
//! guest keeps crashing there too, the cause is the guest, and it is given up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_proto::records::Refusal;

use super::View;
use crate::place::Board;

/// How long this host refuses the domain. If no other host has started it by then, this host tries once more.
const REFUSED: Duration = Duration::from_secs(300);
/// How long a crash loop is published. That covers the refusal, and a crash loop on the next host.
const MEMORY: Duration = Duration::from_secs(1200);
/// At most this many domains are passed on at a time, because the size of a key is limited.
const MOST: usize = 24;

#[derive(Debug, Clone, Default)]
pub struct CrashLoops {
    /// When each domain was passed on.
    passed: BTreeMap<String, Duration>,
    /// Those of them that do not run elsewhere yet.
    refused: BTreeSet<String>,
    has_looked: bool,
}

impl CrashLoops {
    /// `exhausted` are the domains that have crashed here and have no restart left.
    pub fn look<'a>(&mut self, view: View<'_>, exhausted: impl Iterator<Item = &'a String>) {
        let (situation, now) = (view.situation, view.now);
        if !std::mem::replace(&mut self.has_looked, true)
            && let Some(report) = situation.report(&situation.node)
        {
            self.passed = report.crash_loops.iter().map(|domain| (domain.clone(), now)).collect();
        }
        self.passed.retain(|domain, since| now < *since + MEMORY && situation.wanted(domain).is_some());
        self.refused.retain(|domain| {
            let is_elsewhere = situation.held.contains_key(domain) && !view.is_here(domain);
            let runs = view.runs_here(domain) || is_elsewhere && !situation.plan.value.starts.contains_key(domain);
            !runs && self.passed.get(domain).is_some_and(|since| now < *since + REFUSED)
        });
        for domain in exhausted {
            if self.passed.len() < MOST && !self.passed.contains_key(domain) && is_worth_a_try(view, domain) {
                self.passed.insert(domain.clone(), now);
                self.refused.insert(domain.clone());
            }
        }
    }

    pub fn refuses(&self, domain: &str) -> bool {
        self.refused.contains(domain)
    }

    pub fn refusals(&self) -> impl Iterator<Item = (String, Refusal)> {
        let refusal = || Refusal { why: "it keeps crashing there".into(), failures: 0 };
        self.refused.iter().map(move |domain| (domain.clone(), refusal()))
    }

    pub fn published(&self) -> BTreeSet<String> {
        self.passed.keys().cloned().collect()
    }
}

/// Whether another host could take the domain, and no host has passed it on before.
fn is_worth_a_try(view: View<'_>, domain: &str) -> bool {
    let situation = view.situation;
    let Some(enrolment) = situation.wanted(domain) else { return false };
    let members = situation.nodes.keys().filter(|node| situation.is_member(node));
    let is_second = members.filter_map(|node| situation.report(node)).any(|it| it.crash_loops.contains(domain));
    let next = Board::new(situation).choose_except(domain, enrolment, |node| node == situation.node);
    // Only the preferred hosts are known to have the domain's PCI cards and similar devices.
    !is_second && next.is_some_and(|next| !enrolment.devices || enrolment.prefer.iter().any(|node| node == next))
}

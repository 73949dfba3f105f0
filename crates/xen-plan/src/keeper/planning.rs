//! Writes the plan, the key that says which host is to start which domain. All keepers compute the same plan. The host with
//! the lowest id writes it at once. If that host fails to write it, the other hosts do, each a little later than the one before.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::departed::Departed;
use super::order::Order;
use super::{Change, Decision, View};
use crate::plan::LocalInputs;
use crate::situation::{Node, Situation};

/// If the first host does not write a new plan, the others do it in turn. Each one waits this much longer than the one
/// before it.
const TURN_DELAY: Duration = Duration::from_secs(2);
/// If a host does not begin to start its planned domains within this time, they are planned for other hosts.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// A host that joined less than this time ago may still be booting, so its planned domains are not reassigned. After a
/// power cut all hosts boot, and the fastest host must not get all domains.
const BOOT_GRACE: Duration = Duration::from_secs(60);

/// A plan that this keeper wants to change.
#[derive(Debug, Clone, Copy)]
struct Outdated {
    revision: u64,
    since: Duration,
}

/// The planned starts that a host has not begun.
#[derive(Debug, Clone)]
struct Idle {
    domains: Vec<String>,
    /// When the host should have begun.
    since: Duration,
}

#[derive(Debug, Clone, Default)]
pub struct Planning {
    outdated: Option<Outdated>,
    /// By the host's name.
    idle: BTreeMap<String, Idle>,
    /// Since when each host is a member.
    joined: BTreeMap<String, Duration>,
}

impl Planning {
    pub fn has_running_timer(&self) -> bool {
        self.outdated.is_some() || !self.idle.is_empty()
    }

    pub fn decide(&mut self, view: View<'_>, order: &Order, departed: &Departed) -> Option<Decision> {
        let situation = view.situation;
        let now = view.now;
        let started = started(view);
        let has_started = !started.is_empty();
        let cold = situation.waiting().map(|(domain, _)| domain).filter(|domain| situation.awaited(domain).is_some());
        let inputs = LocalInputs {
            started,
            stalled: self.stalled(view, order),
            postponed: departed.may_still_run().keys().cloned().chain(cold.map(str::to_owned)).collect(),
        };
        let next = situation.next_plan(&inputs);
        let revision = situation.plan.revision;
        if next == situation.plan.value {
            self.outdated = None;
            return None;
        }

        let since = match self.outdated {
            Some(outdated) if outdated.revision == revision => outdated.since,
            _ => now,
        };
        self.outdated = Some(Outdated { revision, since });
        let delay = delay_of_turn(situation, &inputs.stalled);
        // Only this host knows which domains it has started, so it does not wait for its turn.
        let due = has_started || now.saturating_sub(since) >= delay;
        due.then_some(Decision::Write { change: Change::Plan(next), revision })
    }

    /// Finds the hosts that have begun none of their planned starts for [`START_TIMEOUT`], although the starts are due.
    fn stalled(&mut self, view: View<'_>, order: &Order) -> BTreeSet<String> {
        let situation = view.situation;
        self.joined.retain(|node, _| situation.is_member(node));
        for node in situation.nodes.keys().filter(|node| situation.is_member(node)) {
            self.joined.entry(node.clone()).or_insert(view.now);
        }

        let mut due: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        let mut busy = BTreeSet::from([situation.node.as_str()]);
        for (domain, node) in &situation.plan.value.starts {
            if situation.held.contains_key(domain) {
                busy.insert(node);
            } else if situation.wanted(domain).is_some_and(|enrolment| order.may_start(enrolment.class)) {
                due.entry(node).or_default().push(domain.clone());
            }
        }
        due.retain(|node, _| !busy.contains(node));

        self.idle.retain(|node, idle| due.get(node.as_str()) == Some(&idle.domains));
        for (node, domains) in due {
            self.idle.entry(node.to_owned()).or_insert(Idle { domains, since: view.now });
        }

        let late = self.idle.iter().filter(|(node, idle)| {
            let booted = self.joined.get(*node).map_or(view.now, |joined| *joined + BOOT_GRACE);
            // A host that has had its time to boot, and whose keeper has not reported since, has no keeper.
            let has_no_keeper = situation.nodes.get(*node).is_some_and(Node::has_report_of_former_boot);
            view.now >= booted && (has_no_keeper || view.now >= idle.since + START_TIMEOUT)
        });
        late.map(|(node, _)| node.clone()).collect()
    }
}

/// How long this keeper leaves the writing of the plan to those before it.
fn delay_of_turn(situation: &Situation, stalled: &BTreeSet<String>) -> Duration {
    let planners = situation.planners();
    let mut working = planners.iter().filter(|node| !stalled.contains(**node));
    let turn = working.position(|node| *node == situation.node).unwrap_or(planners.len());
    TURN_DELAY * u32::try_from(turn).unwrap_or(u32::MAX)
}

/// The planned domains that this host has started, to be removed from the plan. They are removed together when all
/// starts here are done. If the plan has several classes, each is removed at once, because a later class may wait.
fn started(view: View<'_>) -> BTreeSet<String> {
    let situation = view.situation;
    let starts = &view.situation.plan.value.starts;
    let classes: BTreeSet<_> = starts.keys().filter_map(|domain| Some(situation.wanted(domain)?.class)).collect();
    if view.work.starts() > 0 && classes.len() < 2 {
        return BTreeSet::new();
    }
    let mine = starts.iter().filter(|(domain, node)| **node == situation.node && view.is_here(domain));
    mine.filter(|(domain, _)| !view.work.is_on(domain)).map(|(domain, _)| domain.clone()).collect()
}

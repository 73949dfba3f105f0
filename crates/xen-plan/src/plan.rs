//! Computes the next plan: which host starts each of the domains that are waiting for a start.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use nines_proto::records::{Enrolment, Plan};

use crate::place::Board;
use crate::situation::Situation;

/// Size limit of the plan in bytes, because a key holds only 16 KiB. Domains that do not fit are planned after the
/// others have started.
const MAX_PLAN_LENGTH: usize = 10 << 10;

/// Inputs for the plan that only this keeper knows, because they are not in the cluster's keys yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct LocalInputs {
    /// Domains that this host has started.
    pub started: BTreeSet<String>,
    /// Hosts that do not begin the starts that are planned for them.
    pub stalled: BTreeSet<String>,
    /// Domains that must not start yet: they may run although their locks are free, or they wait for a host.
    pub postponed: BTreeSet<String>,
}

impl Situation {
    /// The plan that should be valid now. It equals the present plan if nothing has to change.
    pub(crate) fn next_plan(&self, inputs: &LocalInputs) -> Plan {
        self.plan_within(inputs, MAX_PLAN_LENGTH)
    }

    /// As [`Self::next_plan`], with at most `longest` bytes of starts.
    pub(crate) fn plan_within(&self, inputs: &LocalInputs, longest: usize) -> Plan {
        let former = &self.plan.value;
        let reported = |node: &str| self.nodes.get(node)?.report.as_ref().map(|report| report.revision);
        // A host that has not begun its starts counts as silent, and gets no domains, until it writes a new report.
        let mut silent = former.silent.clone();
        silent.retain(|node, revision| reported(node) == Some(*revision));
        for node in &inputs.stalled {
            if let Some(revision) = reported(node) {
                silent.insert(node.clone(), revision);
            }
        }

        let mut starts = BTreeMap::new();
        let mut board = Board::with_silent(self, &silent).with_arrivals(None);
        for (domain, node) in &former.starts {
            let Some(enrolment) = self.wanted(domain) else { continue };
            if self.held.contains_key(domain) {
                if self.is_on(domain, node) && !inputs.started.contains(domain) {
                    starts.insert(domain.clone(), node.clone());
                }
            } else if board.hindrance(domain, enrolment, node).is_none() && !self.starts_nothing(node) {
                board.put(domain, enrolment, node);
                starts.insert(domain.clone(), node.clone());
            }
        }

        let is_due = |domain: &str| !starts.contains_key(domain) && !inputs.postponed.contains(domain);
        let mut waiting: Vec<_> = self.waiting().filter(|(domain, _)| is_due(domain)).collect();
        // Large domains come first, because small ones fit into the memory that is left.
        waiting.sort_by_key(|(domain, enrolment)| {
            (enrolment.best_effort, enrolment.class, Reverse(enrolment.memory), *domain)
        });
        let mut length: usize = starts.iter().map(|(domain, node)| entry_length(domain, node)).sum();
        for (domain, enrolment) in waiting {
            let Some(node) = self.host_for_start(&board, domain, enrolment) else { continue };
            length += entry_length(domain, node);
            if length > longest {
                break;
            }
            board.put(domain, enrolment, node);
            starts.insert(domain.to_owned(), node.to_owned());
        }
        Plan { starts, silent, unknown: former.unknown.clone() }
    }

    /// The host of the domain's twin, or else the best host.
    ///
    /// A host that starts nothing is the last choice, but it is not ruled out. So the start begins as soon as its keeper
    /// is back. And keepers of 0.6.0 would plan the domain for it again each time that this version took it off the plan.
    fn host_for_start<'a>(&self, board: &Board<'a>, domain: &str, enrolment: &Enrolment) -> Option<&'a str> {
        let lacks_usable_twin = |node: &str| !self.has_twin_on(domain, node) || self.starts_nothing(node);
        if let Some(host) = board.choose_except(domain, enrolment, lacks_usable_twin) {
            return Some(host);
        }
        if let Some(host) = board.choose_except(domain, enrolment, |node| self.starts_nothing(node)) {
            return Some(host);
        }
        board.choose(domain, enrolment)
    }
}

/// The bytes that one start takes in the plan's JSON.
fn entry_length(domain: &str, node: &str) -> usize {
    domain.len() + node.len() + r#""":"","#.len()
}

//! The N+1 check: finds out whether the other hosts would have enough memory for the domains of a lost host. For each
//! host in turn, it computes the plan that would follow the loss of that host.

use std::collections::BTreeSet;

use nines_proto::ctl::MemberState;
use nines_proto::records::{Enrolment, Keyed, Plan};

use crate::plan::Insight;
use crate::situation::{Holder, Situation};

/// A domain that would fit on no host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Homeless {
    pub domain: String,
    /// The host whose loss is the cause. None: the domain has no place even now.
    pub lost: Option<String>,
}

impl Situation {
    /// The domains that would fit on no host, now or after the loss of a host, if this domain were enrolled as well.
    #[must_use]
    pub fn crowded_out_by(&self, domain: &str, enrolment: &Enrolment) -> Vec<Homeless> {
        let mut former = self.clone();
        former.domains.remove(domain);
        let mut next = former.clone();
        next.domains.insert(domain.to_owned(), Keyed { revision: 0, value: enrolment.clone() });
        let known = former.homeless();
        next.homeless().into_iter().filter(|homeless| !known.contains(homeless)).collect()
    }

    /// All domains that fit on no host, now or after the loss of one host. Best-effort domains do not count.
    #[must_use]
    pub fn homeless(mut self) -> BTreeSet<Homeless> {
        for keyed in self.domains.values_mut() {
            // The text of the domain file does not matter for the place, and would be copied again and again below.
            keyed.value.file = String::new();
        }
        let placed = self.plan_all();
        let left = |situation: &Self, placed: &Plan, lost: Option<&str>| -> Vec<Homeless> {
            let left = situation.waiting().filter(|(name, of)| !of.best_effort && !placed.starts.contains_key(*name));
            left.map(|(name, _)| Homeless { domain: name.to_owned(), lost: lost.map(str::to_owned) }).collect()
        };
        let mut homeless: BTreeSet<_> = left(&self, &placed, None).into_iter().collect();
        let waiting: Vec<_> = self.waiting().map(|(name, _)| name.to_owned()).collect();
        for name in waiting {
            match placed.starts.get(&name) {
                Some(node) => drop(self.held.insert(name, Holder { node: node.clone(), since: 0, moving: false })),
                None => drop(self.domains.remove(&name)),
            }
        }
        self.plan.value = Plan::default();
        let members = self.nodes.iter().filter(|(_, node)| node.state == MemberState::Member && node.report.is_some());
        for lost in members.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            let mut after = self.clone();
            after.held.retain(|_, holder| holder.node != lost);
            if let Some(node) = after.nodes.get_mut(&lost) {
                node.state = MemberState::Fenced;
            }
            homeless.extend(left(&after, &after.plan_all(), Some(&lost)));
        }
        homeless
    }

    fn plan_all(&self) -> Plan {
        self.plan_within(&Insight::default(), usize::MAX)
    }
}

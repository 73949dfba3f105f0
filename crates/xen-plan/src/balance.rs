//! Finds the running domains that would be better placed on another host. It only proposes moves; a person decides.

use std::cmp::Reverse;

use nines_proto::records::{Enrolment, Wanted};

use crate::place::Board;
use crate::situation::Situation;

/// A migration that would improve the placement of the domains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    pub domain: String,
    pub from: String,
    pub to: String,
    pub why: String,
    /// The move restores `--apart` or `--prefer`.
    pub restores_rule: bool,
}

impl Situation {
    /// The moves that bring each domain to a better host, or even out the hosts' free memory. They must be made in this
    /// order, because a move may need the memory that an earlier move frees.
    #[must_use]
    pub fn balance(&self) -> Vec<Proposal> {
        let mut board = Board::new(self);
        let mut proposals = Vec::new();
        for (domain, enrolment) in self.domains_to_balance() {
            let Some(from) = board.take(domain, enrolment) else { continue };
            let to = board.choose(domain, enrolment).unwrap_or(from);
            let here = board.rank(domain, enrolment, from);
            let there = board.rank(domain, enrolment, to);

            // A move evens out the memory only if `to`, with the domain, has at least as much free memory as `from` has
            // without the domain. A smaller difference is not worth a migration.
            let evens = there == here && board.free(to) >= board.free(from).saturating_add(enrolment.takes());
            let is_better = there < here;
            let gains_disks = if there.misses_data == here.misses_data {
                here.reaches_fewer_disks && !there.reaches_fewer_disks
            } else {
                here.misses_data
            };
            let why = if here.unplugged && !there.unplugged {
                format!("its cable is out on {from}")
            } else if is_better && gains_disks {
                format!("{from} misses disks that {to} reaches")
            } else if is_better && here.faulty && !there.faulty {
                format!("starts have failed on {from}")
            } else if is_better && there.conflicts < here.conflicts {
                format!("is to run apart from a domain on {from}")
            } else if is_better && there.preference < here.preference {
                format!("{to} is preferred")
            } else if is_better {
                format!("its data is on the disks of {to}")
            } else if evens {
                format!("{to} has more memory left")
            } else {
                board.put(domain, enrolment, from);
                continue;
            };

            board.put(domain, enrolment, to);
            let restores_rule = if there.conflicts == here.conflicts {
                there.preference < here.preference
            } else {
                there.conflicts < here.conflicts
            };
            proposals.push(Proposal { domain: domain.into(), from: from.into(), to: to.into(), why, restores_rule });
        }
        proposals
    }

    /// The domains that could move now, in the order in which they may choose a host.
    fn domains_to_balance(&self) -> Vec<(&str, &Enrolment)> {
        let mut domains = Vec::new();
        for (name, enrolled) in &self.domains {
            // No domain can move away from a host that is lost.
            let is_settled = self.held.get(name).is_some_and(|holder| !holder.moving && self.is_member(&holder.node));
            if enrolled.value.state == Wanted::Up && is_settled && !self.is_asked_to_end(name) {
                domains.push((name.as_str(), &enrolled.value));
            }
        }
        // If two domains are to run apart, the one that prefers another host should move. Then large domains come first,
        // because small ones fit more easily into the memory that is left.
        domains.sort_by_key(|(name, enrolment)| {
            let is_where_preferred = enrolment.prefer.first().is_none_or(|best| self.is_on(name, best));
            (is_where_preferred, !enrolment.prefer.is_empty(), Reverse(enrolment.takes()), *name)
        });
        domains
    }
}

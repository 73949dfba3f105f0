//! Finds the running domains that would be better placed on another host. It only proposes moves; a person decides.

use std::cmp::Reverse;

use nines_proto::records::Wanted;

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
        // No domain can move away from a host that is lost.
        let settled =
            |name: &str| self.held.get(name).is_some_and(|holder| !holder.moving && self.is_member(&holder.node));
        let running = self
            .domains
            .iter()
            .filter(|(name, of)| of.value.state == Wanted::Up && settled(name) && !self.is_asked_to_end(name));
        let mut running: Vec<_> = running.map(|(name, keyed)| (name.as_str(), &keyed.value)).collect();
        // Of two that are to run apart, the one moves that prefers another host. Then large domains come first, because
        // small ones fit more easily into the memory that is left.
        running.sort_by_key(|(name, enrolment)| {
            let is_content = enrolment.prefer.first().is_none_or(|best| self.is_on(name, best));
            (is_content, !enrolment.prefer.is_empty(), Reverse(enrolment.takes()), *name)
        });
        let mut proposals = Vec::new();
        for (domain, enrolment) in running {
            let Some(from) = board.take(domain, enrolment) else { continue };
            let to = board.choose(domain, enrolment).unwrap_or(from);
            let (now, then) = (board.rank(domain, enrolment, from), board.rank(domain, enrolment, to));
            // A move evens out the memory only if `to`, with the domain, has at least as much free memory as `from` has
            // without the domain. A smaller difference is not worth a migration.
            let evens = then == now && board.free(to) >= board.free(from).saturating_add(enrolment.takes());
            let why = if now.unplugged && !then.unplugged {
                format!("its cable is out on {from}")
            } else if then < now && (then.misses_data, then.odd) < (now.misses_data, now.odd) {
                format!("{from} misses disks that {to} reaches")
            } else if then < now && now.faulty && !then.faulty {
                format!("starts have failed on {from}")
            } else if then < now && then.near < now.near {
                format!("is to run apart from a domain on {from}")
            } else if then < now && then.liked < now.liked {
                format!("{to} is preferred")
            } else if then < now {
                format!("its data is on the disks of {to}")
            } else if evens {
                format!("{to} has more memory left")
            } else {
                board.put(domain, enrolment, from);
                continue;
            };
            board.put(domain, enrolment, to);
            let (domain, from, to) = (domain.to_owned(), from.to_owned(), to.to_owned());
            let restores_rule = (then.near, then.liked) < (now.near, now.liked);
            proposals.push(Proposal { domain, from, to, why, restores_rule });
        }
        proposals
    }
}

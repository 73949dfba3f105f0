//! Moves domains away from a host in maintenance, and back afterwards. Each move is noted in the maintenance's key
//! before it begins. If the move to one host fails, each other host is tried once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_proto::records::{Enrolment, Keyed, Maintenance, Moved};

use super::{Change, Decision, Found, Outcome, View};
use crate::place::Board;

/// How often the keeper tries to move a domain back, with pauses of 5 seconds.
const MAX_RETURN_TRIES: u32 = 6;
/// How long a move back waits for the former host's copies to resync. Some guests do not resync by themselves.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the keeper does not migrate a domain whose lock is on offer to another host. The wait is limited because an
/// aborted migration can leave its offer open. Trying is safe: xen-domctl refuses while the first migration still runs.
const OFFER_TIMEOUT: Duration = Duration::from_secs(60);
/// The reasons of all failed moves together have at most this many bytes, because the size of a key is limited.
const MAX_REASONS_LENGTH: usize = 6 << 10;

/// The move of a domain back to its former host.
#[derive(Debug, Clone)]
struct Return {
    to: String,
    tries: u32,
}

#[derive(Debug, Clone, Default)]
pub struct Moves {
    /// Failed moves that are not yet recorded in the maintenance's key.
    failed: BTreeMap<String, Moved>,
    /// The hosts that each domain could not move to in this maintenance.
    tried: BTreeMap<String, BTreeSet<String>>,
    /// Domains that must move back after a maintenance, each with its former host.
    returning: BTreeMap<String, String>,
    /// For each domain that moves back, the tries so far. Several may be needed, because a host that has just booted
    /// does not run all its daemons yet.
    tries: BTreeMap<String, Return>,
    /// For each domain, since when it has been waiting for the resync of its copies on its former host.
    waiting: BTreeMap<String, Duration>,
}

impl Moves {
    /// Records the outcome of a migration of `domain` to the host `to`.
    pub fn ended(&mut self, domain: &str, to: String, outcome: Outcome) {
        let returned = self.tries.remove(domain);
        let (Outcome::Refused(why) | Outcome::Failed(why)) = outcome else { return };
        match returned {
            Some(back) if back.tries < MAX_RETURN_TRIES => {
                self.returning.insert(domain.to_owned(), back.to.clone());
                self.tries.insert(domain.to_owned(), back);
            }
            Some(_) => {}
            None => {
                self.failed.insert(domain.to_owned(), Moved { to, failed: why });
            }
        }
    }

    pub fn decide(&mut self, view: View<'_>) -> Option<Decision> {
        let situation = view.situation;
        let own = situation.nodes.get(&situation.node)?.maintenance.as_ref();
        if let Some(own) = own.filter(|own| own.value.on) {
            self.returning.clear();
            self.tries.clear();
            return self.leave(view, own);
        }
        self.failed.clear();
        self.tried.clear();
        self.move_back(view)
    }

    /// Migrates the domains back that finished maintenances have moved to this host, one at a time.
    fn move_back(&mut self, view: View<'_>) -> Option<Decision> {
        let situation = view.situation;
        let nodes = situation.nodes.iter();
        let over = nodes.filter_map(|(name, node)| match &node.maintenance {
            Some(maintenance) if !maintenance.value.on => Some((name, maintenance)),
            _ => None,
        });
        let mut over = over.peekable();
        if over.peek().is_none() && self.returning.is_empty() {
            return None;
        }
        // A domain does not go back if a person has moved it meanwhile, or if its former host is in maintenance again.
        self.returning.retain(|domain, node| view.is_here(domain) && !situation.is_in_maintenance(node));
        self.tries.retain(|domain, _| view.is_here(domain) || view.work.is_on(domain));
        self.waiting.retain(|domain, _| view.is_here(domain));

        let noted = |domain: &str, node: &str| {
            let maintenance = situation.nodes.get(node).and_then(|node| node.maintenance.as_ref());
            maintenance.is_some_and(|maintenance| maintenance.value.moves.contains_key(domain))
        };
        let next = self.returning.iter().find(|(domain, node)| !noted(domain, node) && movable(view, domain));
        if let Some((domain, to)) = next.map(|(domain, to)| (domain.clone(), to.clone())) {
            self.returning.remove(&domain);
            // Do not count a try while the destination receives another domain, which can take an hour.
            let is_busy = situation.destinations.iter().any(|(other, node)| *node == to && !view.is_here(other));
            let back = self.tries.entry(domain.clone()).or_insert(Return { to: to.clone(), tries: 0 });
            if !is_busy {
                back.tries += 1;
            }
            return Some(Decision::Move { domain, to });
        }
        over.find_map(|(node, maintenance)| self.bring_back(view, node, maintenance))
    }

    /// Migrates all domains away from this host, one at a time.
    fn leave(&mut self, view: View<'_>, own: &Keyed<Maintenance>) -> Option<Decision> {
        let situation = view.situation;
        let moves = &own.value.moves;
        let note = |domain: &str, moved: Moved| {
            let mut now = own.value.clone();
            now.moves.insert(domain.to_owned(), moved);
            let change = Change::Maintenance { node: situation.node.clone(), now };
            Some(Decision::Write { change, revision: own.revision })
        };

        // While a domain's lock is offered, another migration may be under way. Then a refused move does not count as
        // failed.
        let is_offered = |domain: &String| situation.held.get(domain).is_some_and(|holder| holder.moving);
        let is_open = |domain: &String, to: &str| {
            moves.get(domain).is_some_and(|moved| moved.failed.is_empty() && moved.to == to)
        };
        self.failed.retain(|domain, moved| is_open(domain, &moved.to) && !is_offered(domain));
        // `xen-domctl maintenance on` takes failed moves off the list, so that all hosts are tried again.
        self.tried.retain(|domain, _| moves.contains_key(domain));
        for (domain, moved) in moves.iter().chain(&self.failed).filter(|(_, moved)| !moved.failed.is_empty()) {
            self.tried.entry(domain.clone()).or_default().insert(moved.to.clone());
        }

        // This host moves one domain at a time, so any offer of its own is left from a move that has failed.
        let board = Board::new(situation).with_arrivals(Some(&situation.node));
        if let Some((domain, moved)) = self.failed.first_key_value() {
            let room = MAX_REASONS_LENGTH / moves.len().max(view.here.domains.len());
            let failed = moved.failed.char_indices().take_while(|(at, _)| *at <= room).map(|(_, letter)| letter);
            let last = Moved { failed: failed.collect(), to: moved.to.clone() };
            // Other domains go before a retry: a move can fail slowly, and a host that shuts down has little time.
            let others_wait = view.here.domains.keys().any(|other| !moves.contains_key(other) && movable(view, other));
            let retry = if others_wait { None } else { self.next_move(view, &board, domain) };
            return note(domain, retry.unwrap_or(last));
        }

        if view.work.moves() > 0 {
            return None;
        }
        let begun = moves.iter().find(|(domain, moved)| moved.failed.is_empty() && movable(view, domain));
        if let Some((domain, moved)) = begun {
            return Some(Decision::Move { domain: domain.clone(), to: moved.to.clone() });
        }
        // Domains whose moves have all failed come last. They move when an untried host can take them.
        let new = view.here.domains.keys().filter(|domain| !moves.contains_key(*domain));
        let mut left = new.chain(self.tried.keys()).filter(|domain| movable(view, domain));
        left.find_map(|domain| {
            let next = self.next_move(view, &board, domain)?;
            note(domain, next)
        })
    }

    /// The move to the best host not yet tried for this domain. Hosts to which another domain failed to move come last.
    fn next_move(&self, view: View<'_>, board: &Board<'_>, domain: &str) -> Option<Moved> {
        let Found::Running { memory } = *view.here.domains.get(domain)? else { return None };
        let mut enrolment =
            view.situation.domains.get(domain).map(|enrolled| enrolled.value.clone()).unwrap_or_default();
        // After `xen-domctl mem-set`, the guest may have more memory than its domain file says.
        enrolment.memory = enrolment.memory.max(memory);
        let was_tried = |node: &str| self.tried.get(domain).is_some_and(|tried| tried.contains(node));
        let has_failed = |node: &str| self.tried.values().any(|tried| tried.contains(node));
        let to = board.choose_except(domain, &enrolment, has_failed);
        let to = to.or_else(|| board.choose_except(domain, &enrolment, was_tried))?.to_owned();
        Some(Moved { to, failed: String::new() })
    }

    /// Removes the next domain from the list of moves of a finished maintenance. If the domain is still on the host
    /// that it was moved to, queues its migration back.
    fn bring_back(&mut self, view: View<'_>, node: &str, maintenance: &Keyed<Maintenance>) -> Option<Decision> {
        let situation = view.situation;
        let cleans_up = situation.is_first_planner();
        let board = Board::new(situation);
        let done = maintenance.value.moves.iter().find(|(domain, moved)| {
            let holder = situation.held.get(*domain);
            let stayed = holder.is_some_and(|holder| holder.node == moved.to);
            if !stayed || !moved.failed.is_empty() {
                // Only the domain's host knows whether a move is still under way.
                return if holder.is_some_and(|holder| holder.moving) { movable(view, domain) } else { cleans_up };
            }
            let can_return = self.can_return(view, &board, domain, node);
            can_return && view.work.moves() == 0 && movable(view, domain)
        });
        let (domain, moved) = done?;

        if moved.failed.is_empty() && movable(view, domain) && moved.to == situation.node {
            self.returning.insert(domain.clone(), node.to_owned());
        }
        let mut now = maintenance.value.clone();
        now.moves.remove(domain);
        let change = Change::Maintenance { node: node.to_owned(), now };
        Some(Decision::Write { change, revision: maintenance.revision })
    }

    /// Whether `node` is ready to take the domain back. The first call begins the wait for the resync of its copies.
    fn can_return(&mut self, view: View<'_>, board: &Board<'_>, domain: &str, node: &str) -> bool {
        let situation = view.situation;
        let has_stale_copy = situation.has_copy(domain, node, false);
        if has_stale_copy {
            let since = *self.waiting.entry(domain.to_owned()).or_insert(view.now);
            if view.now.saturating_sub(since) < RESYNC_TIMEOUT {
                return false;
            }
        }
        let not_enrolled = Enrolment::default();
        let enrolment = situation.domains.get(domain).map_or(&not_enrolled, |enrolled| &enrolled.value);
        board.hindrance(domain, enrolment, node).is_none()
            && situation.fault(node).is_none()
            && situation.unplugged(enrolment, node).is_none()
            && !situation.reaches_fewer_disks_for(domain, node)
    }
}

/// Whether the domain runs on this host and nothing else is being done with it.
pub fn movable(view: View<'_>, domain: &str) -> bool {
    let is_offered = view.work.offered.get(domain).is_some_and(|since| view.now < *since + OFFER_TIMEOUT);
    let is_free = !is_offered && view.work.is_free(domain, view.now);
    // The choice of the destination uses this host's report, so the report must list the guests' CPUs first.
    view.runs_here(domain)
        && view.is_here(domain)
        && is_free
        && view.situation.has_reported(&view.here.guest_cpus)
        && !view.situation.is_asked_to_end(domain)
}

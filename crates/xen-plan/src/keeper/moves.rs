//! Moves domains away from a host in maintenance, and back afterwards. Each move is noted in the maintenance's key
//! before it begins.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Change, Decision, Found, Outcome, View};
use crate::keys::{Enrolment, Maintenance, Moved};
use crate::place::Board;
use crate::situation::Keyed;

/// How often the keeper tries to move a domain back, with pauses of 5 seconds.
const TRIES: u32 = 6;
/// How long a domain waits until its copies on its former host are filled. Some guests do not fill them by themselves.
const FILLED: Duration = Duration::from_secs(600);
/// For this time an offer of a domain's lock keeps the domain from being moved. A migration that broke off can leave its
/// offer open. If the migration is still under way, xen-domctl refuses a second one.
const OFFER: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default)]
pub struct Moves {
    /// Why the move of a domain has failed, until that is noted in the maintenance's key.
    failed: BTreeMap<String, String>,
    /// Domains that are to go back, each with the host that it goes to.
    returning: BTreeMap<String, String>,
    /// The host that each domain goes back to, and how often that was tried. The host may have just booted, and not all
    /// its programs run yet.
    tries: BTreeMap<String, (String, u32)>,
    /// Since when each domain waits until its copies on its former host are filled.
    waiting: BTreeMap<String, Duration>,
}

impl Moves {
    pub fn ended(&mut self, domain: &str, outcome: Outcome) {
        let returned = self.tries.remove(domain);
        if let Outcome::Refused(why) | Outcome::Failed(why) = outcome {
            match returned {
                Some((node, tries)) if tries < TRIES => {
                    self.tries.insert(domain.to_owned(), (node.clone(), tries));
                    self.returning.insert(domain.to_owned(), node);
                }
                Some(_) => {}
                None => drop(self.failed.insert(domain.to_owned(), why)),
            }
        }
    }

    pub fn look(&mut self, view: View<'_>) -> Option<Decision> {
        let situation = view.situation;
        let own = situation.nodes.get(&situation.node)?.maintenance.as_ref();
        if let Some(own) = own.filter(|own| own.value.on) {
            self.returning.clear();
            self.tries.clear();
            return self.leave(view, own);
        }
        self.failed.clear();
        let nodes = situation.nodes.iter();
        let over = nodes.filter_map(|(name, node)| Some((name, node.maintenance.as_ref().filter(|of| !of.value.on)?)));
        let mut over = over.peekable();
        if over.peek().is_none() && self.returning.is_empty() {
            return None;
        }
        // A domain does not go back if a person has moved it meanwhile, or if its former host is in maintenance again.
        let is_over = |node: &str| {
            let maintenance = situation.nodes.get(node).and_then(|node| node.maintenance.as_ref());
            maintenance.is_none_or(|maintenance| !maintenance.value.on)
        };
        self.returning.retain(|domain, node| view.is_here(domain) && is_over(node));
        self.tries.retain(|domain, _| view.is_here(domain) || view.work.is_on(domain));
        self.waiting.retain(|domain, _| view.is_here(domain));
        let noted = |domain: &str, node: &str| {
            let maintenance = situation.nodes.get(node).and_then(|node| node.maintenance.as_ref());
            maintenance.is_some_and(|maintenance| maintenance.value.moves.contains_key(domain))
        };
        let next = self.returning.iter().find(|(domain, node)| !noted(domain, node) && movable(view, domain));
        if let Some((domain, to)) = next.map(|(domain, to)| (domain.clone(), to.clone())) {
            self.returning.remove(&domain);
            self.tries.entry(domain.clone()).or_insert((to.clone(), 0)).1 += 1;
            return Some(Decision::Move { domain, to });
        }
        over.find_map(|(node, maintenance)| self.bring_back(view, node, maintenance))
    }

    /// Empties this host, one domain after the other.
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
        let is_open = |domain: &String| moves.get(domain).is_some_and(|moved| moved.failed.is_empty());
        self.failed.retain(|domain, _| is_open(domain) && !is_offered(domain));
        if let Some((domain, why)) = self.failed.first_key_value() {
            return note(domain, Moved { failed: why.clone(), ..moves[domain].clone() });
        }
        if view.work.moves() > 0 {
            return None;
        }
        let begun = moves.iter().find(|(domain, moved)| moved.failed.is_empty() && movable(view, domain));
        if let Some((domain, moved)) = begun {
            return Some(Decision::Move { domain: domain.clone(), to: moved.to.clone() });
        }
        let board = Board::new(situation);
        let others = view.here.domains.iter().filter(|(domain, _)| !moves.contains_key(*domain));
        others.filter(|(domain, _)| movable(view, domain)).find_map(|(domain, found)| {
            let Found::Running { memory } = *found else { return None };
            let stranger = Enrolment { memory, ..Enrolment::default() };
            let enrolment = situation.domains.get(domain).map_or(&stranger, |enrolled| &enrolled.value);
            let to = board.choose(domain, enrolment)?.to_owned();
            note(domain, Moved { to, failed: String::new() })
        })
    }

    /// Takes the next domain off the list of a maintenance that is over. If the domain is still where it was moved to,
    /// it goes back.
    fn bring_back(&mut self, view: View<'_>, node: &str, maintenance: &Keyed<Maintenance>) -> Option<Decision> {
        let situation = view.situation;
        let cleans_up = situation.planners().first() == Some(&situation.node.as_str());
        let board = Board::new(situation);
        let done = maintenance.value.moves.iter().find(|(domain, moved)| {
            let holder = situation.held.get(*domain);
            let stayed = holder.is_some_and(|holder| holder.node == moved.to);
            if !stayed || !moved.failed.is_empty() {
                // Only the domain's host knows whether a move is still under way.
                return if holder.is_some_and(|holder| holder.moving) { movable(view, domain) } else { cleans_up };
            }
            let stranger = Enrolment::default();
            let enrolment = situation.domains.get(*domain).map_or(&stranger, |enrolled| &enrolled.value);
            let is_late = |since: &mut Duration| view.now.saturating_sub(*since) >= FILLED;
            let is_whole = !situation.has_copy(domain, node, false)
                || is_late(self.waiting.entry((*domain).clone()).or_insert(view.now));
            let is_able = is_whole
                && board.hindrance(domain, enrolment, node).is_none()
                && situation.unplugged(enrolment, node).is_none();
            view.work.moves() == 0 && movable(view, domain) && is_able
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
}

/// Whether the domain runs on this host and nothing else is being done with it.
pub fn movable(view: View<'_>, domain: &str) -> bool {
    let is_offered = view.work.offered.get(domain).is_some_and(|since| view.now < *since + OFFER);
    view.runs_here(domain) && view.is_here(domain) && !is_offered && view.work.is_free(domain, view.now)
}

//! Migrates domains away while one of their bridges has no link on this host, or while this host reaches fewer disks
//! than the others. The cause is written to the domain's ledger before the move begins. The domains do not move back by
//! themselves.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::time::Duration;

use nines_proto::records::outages::{CableMove, Ledger, STORAGE};

use super::moves::movable;
use super::{Change, Decision, View, growing_pause};
use crate::place::Board;

/// How long the link must be down here and up on another host before a move. When a switch restarts, its ports do not
/// all come back in the same second.
const LINK_DOWN_DELAY: Duration = Duration::from_secs(10);
/// The same for the storage network. Hosts report at different times, and find a disk that returns only after seconds.
const STORAGE_DELAY: Duration = Duration::from_secs(30);

/// The retry state of a domain that is cut off on this host, and would not be on another host.
#[derive(Debug, Clone)]
struct CutOff {
    /// The bridge without a link, or [`STORAGE`].
    cause: String,
    /// When the next move may begin.
    due: Duration,
    tries: u32,
    /// The timestamp with which the next migration is recorded in the ledger.
    time: Option<u64>,
}

/// Why a domain is cut off on this host, and a host where it would not be.
#[derive(Debug, Clone, Copy)]
struct WayOut<'a> {
    cause: &'a str,
    to: &'a str,
}

#[derive(Debug, Clone, Default)]
pub struct Cables(BTreeMap<String, CutOff>);

impl Cables {
    pub fn counts_time(&self) -> bool {
        !self.0.is_empty()
    }

    /// Decides on the next migration. Only one runs at a time, and none begins unless `may_move`.
    pub fn decide(&mut self, view: View<'_>, may_move: bool) -> Option<Decision> {
        let situation = view.situation;
        let ways = ways_out(view);
        self.0.retain(|domain, cut| ways.get(domain).is_some_and(|way| way.cause == cut.cause));
        for (domain, way) in &ways {
            let delay = if way.cause == STORAGE { STORAGE_DELAY } else { LINK_DOWN_DELAY };
            let cut = CutOff { cause: way.cause.into(), due: view.now + delay, tries: 0, time: None };
            self.0.entry((*domain).clone()).or_insert(cut);
        }

        if !may_move || view.work.moves() > 0 {
            return None;
        }
        let (domain, cut) = self.0.iter_mut().find(|(domain, cut)| cut.due <= view.now && movable(view, domain))?;
        let WayOut { cause, to } = ways[domain];
        let time = *cut.time.get_or_insert(view.here.time);
        let cable_move = Some(CableMove { time, from: situation.node.clone(), to: to.into(), bridge: cause.into() });
        let (revision, ledger) = match situation.ledgers.get(domain) {
            Some(ledger) => (ledger.revision, ledger.value.clone()),
            None => (0, Ledger::begin(time)),
        };
        if ledger.cable_move != cable_move {
            let change = Change::Ledger { domain: domain.clone(), now: Box::new(Ledger { cable_move, ..ledger }) };
            return Some(Decision::Write { change, revision });
        }

        cut.due = view.now + growing_pause(LINK_DOWN_DELAY, cut.tries);
        cut.tries += 1;
        cut.time = None;
        Some(Decision::Move { domain: domain.clone(), to: to.into() })
    }
}

/// This host's domains that are cut off here, and would not be on another host.
fn ways_out(view: View<'_>) -> BTreeMap<&String, WayOut<'_>> {
    // A host in maintenance migrates all its domains away anyway.
    if view.is_in_maintenance() {
        return BTreeMap::new();
    }
    let situation = view.situation;
    let board = LazyCell::new(|| Board::new(situation));
    let mut ways = BTreeMap::new();
    for domain in view.here.domains.keys() {
        let Some(enrolment) = situation.wanted(domain) else { continue };
        let cause = match enrolment.bridges().find(|bridge| view.here.unplugged.contains(*bridge)) {
            Some(bridge) => bridge,
            None if situation.is_odd_for(domain, &situation.node) => STORAGE,
            None => continue,
        };
        let is_no_better = |node: &str| {
            node == situation.node
                || situation.unplugged(enrolment, node).is_some()
                || situation.misses_data(domain, node)
                || (cause == STORAGE && situation.is_odd_for(domain, node))
        };
        if let Some(to) = board.choose_except(domain, enrolment, is_no_better) {
            ways.insert(domain, WayOut { cause, to });
        }
    }
    ways
}

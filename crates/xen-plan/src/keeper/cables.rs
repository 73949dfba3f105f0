//! Migrates domains away while one of their bridges has no link on this host, to a host where it has a link. The cause
//! is written to the domain's ledger before the move begins. The domains do not move back by themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use nines_proto::records::outages::{CableMove, Ledger};

use super::moves::movable;
use super::{Change, Decision, View, longer};
use crate::place::Board;

/// How long the link must be down here and up on another host before a move. When a switch restarts, its ports do not
/// all come back in the same second.
const OUT: Duration = Duration::from_secs(10);

/// The retry state of a domain whose bridge has no link on this host, but has a link on another host.
#[derive(Debug, Clone)]
struct CutOff {
    /// When the next move may begin.
    due: Duration,
    tries: u32,
    /// The timestamp with which the next migration is recorded in the ledger.
    time: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub struct Cables(BTreeMap<String, CutOff>);

impl Cables {
    pub fn counts_time(&self) -> bool {
        !self.0.is_empty()
    }

    /// Decides on the next migration. Only one runs at a time, and none begins unless `may_move`.
    pub fn look(&mut self, view: View<'_>, may_move: bool) -> Option<Decision> {
        let situation = view.situation;
        let ways = ways_out(view);
        self.0.retain(|domain, _| ways.contains_key(domain));
        for domain in ways.keys() {
            self.0.entry((*domain).clone()).or_insert(CutOff { due: view.now + OUT, tries: 0, time: None });
        }
        if !may_move || view.work.moves() > 0 {
            return None;
        }
        let (domain, cut) = self.0.iter_mut().find(|(domain, cut)| cut.due <= view.now && movable(view, domain))?;
        let (bridge, to) = ways[domain];
        let time = *cut.time.get_or_insert(view.here.time);
        let cable_move = Some(CableMove { time, from: situation.node.clone(), to: to.into(), bridge: bridge.into() });
        let (revision, ledger) = match situation.ledgers.get(domain) {
            Some(ledger) => (ledger.revision, ledger.value.clone()),
            None => (0, Ledger::begin(time)),
        };
        if ledger.cable_move != cable_move {
            let change = Change::Ledger { domain: domain.clone(), now: Box::new(Ledger { cable_move, ..ledger }) };
            return Some(Decision::Write { change, revision });
        }
        *cut = CutOff { due: view.now + longer(OUT, cut.tries), tries: cut.tries + 1, time: None };
        Some(Decision::Move { domain: domain.clone(), to: to.into() })
    }
}

/// This host's domains whose bridge has no link here, each with the bridge and a host where it has a link.
fn ways_out(view: View<'_>) -> BTreeMap<&String, (&str, &str)> {
    // A host in maintenance migrates all its domains away anyway.
    if view.here.unplugged.is_empty() || view.is_in_maintenance() {
        return BTreeMap::new();
    }
    let situation = view.situation;
    let board = Board::new(situation);
    let ways = view.here.domains.keys().filter_map(|domain| {
        let enrolment = situation.wanted(domain)?;
        let bridge = enrolment.bridges().find(|bridge| view.here.unplugged.contains(*bridge))?;
        let to = board.choose(domain, enrolment)?;
        (to != situation.node && situation.unplugged(enrolment, to).is_none()).then_some((domain, (bridge, to)))
    });
    ways.collect()
}

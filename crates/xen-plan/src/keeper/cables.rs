//! Migrates domains away while one of their bridges has no link on this host, or while this host reaches fewer disks
//! than the others. The cause is written to the domain's ledger before the move begins. The domains do not move back by
//! themselves.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::time::Duration;

use nines_proto::records::outages::{CableMove, Ledger, STORAGE};

use super::moves::movable;
use super::{Change, Decision, View, longer};
use crate::place::Board;

/// How long the link must be down here and up on another host before a move. When a switch restarts, its ports do not
/// all come back in the same second.
const OUT: Duration = Duration::from_secs(10);
/// The same for the storage network. Hosts report at different times, and find a disk that returns only after seconds.
const ODD: Duration = Duration::from_secs(30);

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
        self.0.retain(|domain, cut| ways.get(domain).is_some_and(|(cause, _)| *cause == cut.cause));
        for (domain, (cause, _)) in &ways {
            let due = view.now + if *cause == STORAGE { ODD } else { OUT };
            self.0.entry((*domain).clone()).or_insert(CutOff { cause: (*cause).into(), due, tries: 0, time: None });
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
        (cut.due, cut.tries, cut.time) = (view.now + longer(OUT, cut.tries), cut.tries + 1, None);
        Some(Decision::Move { domain: domain.clone(), to: to.into() })
    }
}

/// This host's domains that are cut off here, each with the cause and a host where it would not be.
fn ways_out(view: View<'_>) -> BTreeMap<&String, (&str, &str)> {
    // A host in maintenance migrates all its domains away anyway.
    if view.is_in_maintenance() {
        return BTreeMap::new();
    }
    let situation = view.situation;
    let board = LazyCell::new(|| Board::new(situation));
    let ways = view.here.domains.keys().filter_map(|domain| {
        let enrolment = situation.wanted(domain)?;
        let bridge = enrolment.bridges().find(|bridge| view.here.unplugged.contains(*bridge));
        let cause = bridge.or_else(|| situation.is_odd_for(domain, &situation.node).then_some(STORAGE))?;
        let is_no_better = |node: &str| {
            node == situation.node
                || situation.unplugged(enrolment, node).is_some()
                || situation.misses_data(domain, node)
                || cause == STORAGE && situation.is_odd_for(domain, node)
        };
        Some((domain, (cause, board.choose_except(domain, enrolment, is_no_better)?)))
    });
    ways.collect()
}

//! Migrates domains away from this host when a network fault cuts them off here, and another host does not have that fault.
//! There are two such faults: one of the domain's bridges has no link, or this host reaches fewer disks than the others.
//!
//! The keeper first waits, in case the fault is brief. It then records the move and its cause in the domain's ledger (its
//! record of outages), and begins the migration once that write is visible. The domains do not move back by themselves.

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
    /// The name of the bridge without a link, or the word [`STORAGE`] if this host misses disks. The ledger stores it so.
    cause: String,
    /// When the next move may begin, as this host's uptime.
    due: Duration,
    /// How many migrations have been begun.
    tries: u32,
    /// The timestamp with which the next migration is recorded in the ledger. `None` until that migration is due.
    ledger_time: Option<u64>,
}

/// Why a domain is cut off on this host, and a host where it would not be.
#[derive(Debug, Clone, Copy)]
struct Evacuation<'a> {
    cause: &'a str,
    to: &'a str,
}

/// The part of the keeper that moves domains away from a network fault.
#[derive(Debug, Clone, Default)]
pub struct Cables {
    /// By the domain's name.
    cut_off: BTreeMap<String, CutOff>,
}

impl Cables {
    /// Whether a timer runs, so that the keeper must decide again soon.
    pub fn has_running_timer(&self) -> bool {
        !self.cut_off.is_empty()
    }

    /// Returns the next step for one domain: first the write to its ledger, and at a later call its migration. Only one
    /// migration runs at a time, and none begins unless `may_move`.
    pub fn decide(&mut self, view: View<'_>, may_move: bool) -> Option<Decision> {
        let situation = view.situation;
        let evacuations = evacuations(view);
        self.update_timers(view.now, &evacuations);
        if !may_move || view.work.moves() > 0 {
            return None;
        }

        let (domain, cut) =
            self.cut_off.iter_mut().find(|(domain, cut)| cut.due <= view.now && movable(view, domain))?;
        let Evacuation { cause, to } = evacuations[domain];
        let time = *cut.ledger_time.get_or_insert(view.here.time);
        let cable_move = Some(CableMove { time, from: situation.node.clone(), to: to.into(), bridge: cause.into() });
        let (revision, ledger) = match situation.ledgers.get(domain) {
            Some(ledger) => (ledger.revision, ledger.value.clone()),
            None => (0, Ledger::begin(time)),
        };
        let is_recorded = ledger.cable_move == cable_move;
        if !is_recorded {
            let updated = Box::new(Ledger { cable_move, ..ledger });
            let change = Change::Ledger { domain: domain.clone(), now: updated };
            return Some(Decision::Write { change, revision });
        }

        // If this migration fails, the next one waits for longer, and is recorded again.
        cut.due = view.now + growing_pause(LINK_DOWN_DELAY, cut.tries);
        cut.tries += 1;
        cut.ledger_time = None;
        Some(Decision::Move { domain: domain.clone(), to: to.into() })
    }

    /// Starts a timer for each domain that is newly cut off. A timer ends when its cause does, or when no host is better.
    fn update_timers(&mut self, now: Duration, evacuations: &BTreeMap<&String, Evacuation<'_>>) {
        self.cut_off.retain(|domain, cut| evacuations.get(domain).is_some_and(|it| it.cause == cut.cause));
        for (&domain, evacuation) in evacuations {
            let delay = if evacuation.cause == STORAGE { STORAGE_DELAY } else { LINK_DOWN_DELAY };
            let cut = CutOff { cause: evacuation.cause.into(), due: now + delay, tries: 0, ledger_time: None };
            self.cut_off.entry(domain.clone()).or_insert(cut);
        }
    }
}

/// This host's domains that are cut off here, and would not be on another host.
fn evacuations(view: View<'_>) -> BTreeMap<&String, Evacuation<'_>> {
    // A host in maintenance migrates all its domains away anyway.
    if view.is_in_maintenance() {
        return BTreeMap::new();
    }
    let situation = view.situation;
    let board = LazyCell::new(|| Board::new(situation));
    let mut found = BTreeMap::new();
    for domain in view.here.domains.keys() {
        let Some(enrolment) = situation.wanted(domain) else { continue };
        let cause = match enrolment.bridges().find(|bridge| view.here.unplugged.contains(*bridge)) {
            Some(bridge) => bridge,
            None if situation.reaches_fewer_disks_for(domain, &situation.node) => STORAGE,
            None => continue,
        };
        let is_no_better = |node: &str| {
            node == situation.node
                || situation.unplugged(enrolment, node).is_some()
                || situation.misses_data(domain, node)
                || (cause == STORAGE && situation.reaches_fewer_disks_for(domain, node))
        };
        if let Some(to) = board.choose_except(domain, enrolment, is_no_better) {
            found.insert(domain, Evacuation { cause, to });
        }
    }
    found
}

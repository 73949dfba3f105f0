//! Orders the shutdown of the guests when the whole cluster is switched off. They stop by class, in the reverse order
//! of their start. The hosts may be running on a UPS battery, so all waiting for a turn fits into the first half of the
//! time that the guests have.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use nines_sys::poll::Polling;
use xen_plan::Situation;

use crate::context::Context;

pub struct Turns {
    /// For the enrolled guests of all hosts: how many classes stop before their own.
    turns: BTreeMap<String, u32>,
    began: Instant,
    /// The time that the guests have to shut down.
    seconds: u64,
}

impl Turns {
    /// Without a majority no lock is freed, so nobody would see a guest end. Then all stop at once.
    pub fn new(situation: Option<Situation>, seconds: u64) -> Self {
        let situation = situation.filter(|it| it.quorate).unwrap_or_default();
        let runs = |name: &str| situation.held.get(name).is_some_and(|holder| situation.is_member(&holder.node));
        let guests = situation.domains.iter().filter(|(name, _)| runs(name));
        let classes: BTreeSet<_> = guests.clone().map(|(_, it)| it.value.class).collect();
        let turn_of: BTreeMap<_, _> = classes.into_iter().rev().zip(0..).collect();
        let turns = guests.map(|(name, it)| (name.clone(), turn_of[&it.value.class])).collect();
        Self { turns, began: Instant::now(), seconds }
    }

    /// The guest's turn. Turn 0 stops at once.
    pub fn of(&self, name: &str) -> u32 {
        self.turns.get(name).copied().unwrap_or(0)
    }

    /// Waits for the guest's turn, and returns the seconds that are left for it.
    pub fn wait_for(&self, context: &Context, name: &str) -> u64 {
        let turn = self.of(name);
        if turn == 0 {
            return self.seconds;
        }
        let last = self.turns.values().copied().max().unwrap_or(turn);
        // Each turn gets an equal share of the first half of the time.
        let latest = Duration::from_secs(self.seconds) / 2 / last * turn;
        if let Some(left) = latest.checked_sub(self.began.elapsed()) {
            Polling::new(left, Duration::from_millis(250)).until(|| {
                let held = context.cluster().and_then(|mut cluster| cluster.domains()).unwrap_or_default();
                held.iter().all(|it| self.turns.get(&it.domain).is_none_or(|other| *other >= turn))
            });
        }
        self.seconds - self.began.elapsed().as_secs().min(self.seconds / 2)
    }
}

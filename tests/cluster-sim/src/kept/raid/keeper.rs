//! Simulates vg-keeper's steps for the host-mirrored volume, in the order of `vg-keeper/src/act/mirrors/mod.rs`.

use nines_proto::ctl::{Outcome, Value};
use nines_proto::records::copies::SLOW;
use nines_proto::records::mirrors::{Mirror, Stored};
use vg_keeper::decide::legs::{LegFacts, Step, Table, decide};
use vg_keeper::decide::rounds::Gates;

use super::vg_tool::put;
use super::{DOMAIN, LEGS, VOLUME};
use crate::clock::SECOND;
use crate::kept::Next;
use crate::kept::mirror::Gate;
use crate::kept::vg_keeper::Round;
use crate::world::World;

/// The time between two runs of vg-tool: `HURRY` while I/O waits for it, `PAUSE` while it looks for a missing disk.
const HURRY: u64 = SECOND;
const PAUSE: u64 = 4 * SECOND;

impl World {
    fn table(&mut self, id: u64) -> Option<Table> {
        let array = self.host(id).kept.raid.array.as_ref()?;
        let parts = (0..2).filter_map(|leg| Some((LEGS[leg].to_owned(), array.health(leg)?))).collect();
        Some(Table {
            parts,
            is_raid: true,
            is_changing: array.is_suspended,
            is_idle: array.has_stopped,
            ..Table::default()
        })
    }

    fn record_of_legs(&mut self, id: u64) -> Option<&mut Stored> {
        self.host(id).kept.vg_keeper.view.known.mirrors.first_mut()
    }

    /// Closes the gates that must block I/O until the cluster has recorded the loss of a leg.
    pub(in crate::kept) fn hold_legs(&mut self, id: u64) {
        let table = self.table(id);
        let gates = if table.is_some() { self.gates(id) } else { Gates::new() };
        let kept = &mut self.host(id).kept;
        for leg in kept.vg_keeper.hold(table.iter().map(|table| (VOLUME, table)), &gates) {
            kept.gates.entry(leg).and_modify(|gate| gate.failed = true);
        }
    }

    /// Activates the volume if it is parked, and its guest runs here.
    pub(in crate::kept) fn unpark(&mut self, id: u64) {
        let kept = &self.host(id).kept;
        if kept.raid.array.is_none() && kept.guests.get(DOMAIN).is_some_and(|guest| !guest.suspended) {
            self.load_legs(id, None);
        }
    }

    /// vg-keeper's next step for the volume, decided from the cluster state that it last read.
    pub(in crate::kept) fn step_for_legs(&mut self, id: u64, gates: &Gates) -> Option<Step> {
        let table = self.table(id)?;
        let now = self.unix(id);
        let time = self.time;
        let kept = &self.host(id).kept;
        let view = &kept.vg_keeper.view;
        let is_due = |pause| kept.raid.vg_tool.is_none() && time >= kept.raid.ended + pause;
        let mirror = &view.known.mirrors.first().filter(|stored| !stored.mirror.legs.is_empty())?.mirror;
        decide(&LegFacts { mirror, gates, table: &table, known: &view.known, now }, view.quorate).filter(|step| {
            match step {
                Step::Reload => is_due(HURRY),
                Step::Heal => is_due(PAUSE),
                Step::Record(..) | Step::Confirm(..) | Step::Fail(_) => true,
            }
        })
    }

    /// Carries out the steps for the volume, and then goes on with the round.
    pub(in crate::kept) fn keep_legs(&mut self, id: u64) {
        self.mend_sectors(id);
        while self.host(id).kept.raid.array.is_some() {
            let gates = self.gates(id);
            let Some(step) = self.step_for_legs(id, &gates) else { break };
            self.trace.note(self.time, || format!("n{id}: vg-keeper: {step:?}"));
            match step {
                Step::Record(mirror, why) | Step::Confirm(mirror, why) => {
                    self.counts.add("slow legs dropped", why.ends_with(SLOW).into());
                    let request = put(&mirror, self.record_of_legs(id).map_or(0, |stored| stored.revision));
                    return self.ask_cluster(id, Next::Round(Round::Legs(Box::new(mirror))), request);
                }
                Step::Fail(legs) => {
                    self.counts.increment("legs let go");
                    for leg in legs {
                        self.host(id).kept.gates.entry(leg).and_modify(Gate::detach);
                    }
                }
                Step::Reload | Step::Heal => _ = self.load_legs(id, None),
            }
        }
        self.hold_legs(id);
        self.take_steps(id);
    }

    pub(in crate::kept) fn legs_are_recorded(&mut self, id: u64, mirror: Mirror, outcome: Option<&Outcome>) {
        match (self.record_of_legs(id), outcome) {
            (Some(stored), Some(Outcome::Ok(Value::Revision { revision }))) => {
                stored.revision = *revision;
                stored.mirror = mirror;
            }
            // The cluster may have accepted the write. Until the record is read again, no leg is known to be stale.
            (Some(stored), _) => stored.mirror.legs.clear(),
            (None, _) => {}
        }
        self.keep_legs(id);
    }
}

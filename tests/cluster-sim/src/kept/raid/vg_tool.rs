//! Simulates how vg-tool loads the volume's dm table, in the order of `vg-tool/src/devices/mirror.rs`. vg-tool may be
//! killed between the steps.

use nines_proto::ctl::{Outcome, Request, Value};
use nines_proto::records::copies::Copy;
use nines_proto::records::keys::MIRRORS;
use nines_proto::records::mirrors::{Leg, Mirror, Stored};
use replica::host_raid::{Found, Plan, needs_metas, plan};

use super::kernel::{Array, State};
use super::{DOMAIN, LEGS, VOLUME};
use crate::clock::MS;
use crate::kept::calls::write;
use crate::kept::create::Create;
use crate::kept::mirror::{Gate, Written};
use crate::kept::{Next, What};
use crate::world::World;

/// What a run of vg-tool waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stage {
    /// Waits for the cluster's record of the mirror, which shows whether the present table can stay.
    Check,
    Suspension,
    Record,
    /// Waits until the cluster has stored `Plan::loading`, the record that is written before the table is loaded.
    Loading(Box<Plan>),
    /// The table is loaded. The record has this revision.
    Loaded(Box<Plan>, u64),
    /// Waits until the cluster has stored `Plan::running`, the record that is written after the table has started.
    Running,
}

/// The mirror's record from the cluster's answer. If the key does not exist, no leg is known to be in sync.
fn stored(outcome: Option<Outcome>) -> Option<Stored> {
    let Some(Outcome::Ok(Value::Key { entry, .. })) = outcome else { return None };
    let copy = |id: &str| Copy { volume: format!("vg/{id}"), id: id.into(), array: VOLUME.into(), ..Copy::default() };
    let legs = || LEGS.map(|id| Leg { copy: copy(id), ..Leg::default() }).into();
    let new = || Some(Stored { id: VOLUME.into(), revision: 0, mirror: Mirror { legs: legs(), ..Mirror::default() } });
    entry.map_or_else(new, |entry| Stored::read(&entry)?.ok())
}

pub fn put(mirror: &Mirror, revision: u64) -> Request {
    write(format!("{MIRRORS}{VOLUME}"), serde_json::to_string(mirror).ok(), revision)
}

fn get() -> Request {
    Request::Get { key: format!("{MIRRORS}{VOLUME}"), stale: false }
}

impl World {
    /// Starts vg-tool to activate or refresh the volume. `xen-domctl create` continues with `then` afterwards. Returns
    /// false if vg-tool is already running.
    pub(in crate::kept) fn load_legs(&mut self, id: u64, then: Option<Create>) -> bool {
        let run = self.number();
        if *self.host(id).kept.raid.vg_tool.get_or_insert(run) != run {
            return false;
        }
        self.ask_cluster(id, Next::Legs { run, stage: Stage::Check, then }, get());
        true
    }

    pub(in crate::kept) fn legs_go_on(
        &mut self,
        id: u64,
        run: u64,
        (stage, then): (Stage, Option<Create>),
        outcome: Option<Outcome>,
    ) {
        if self.host(id).kept.raid.vg_tool != Some(run) {
            return;
        }
        let next = |stage| Next::Legs { run, stage, then: then.clone() };
        match (stage, outcome) {
            (Stage::Check, outcome) => match stored(outcome) {
                Some(stored) if !self.is_up_to_date(id, &stored.mirror) => {
                    self.kept_after(id, MS, What::GoOn(next(Stage::Suspension), None));
                }
                stored => self.vg_tool_ends(id, then, stored.is_some()),
            },
            (Stage::Suspension, _) if !self.suspend_array(id) => {
                self.kept_after(id, 250 * MS, What::GoOn(next(Stage::Suspension), None));
            }
            (Stage::Suspension, _) => {
                self.discard_table(id);
                self.ask_cluster(id, next(Stage::Record), get());
            }
            (Stage::Record, outcome) => {
                let planned = stored(outcome).and_then(|mut it| {
                    self.may_rebuild(id, &mut it.mirror);
                    Some((self.plan_legs(id, &it.mirror)?, it))
                });
                match planned {
                    Some((plan, stored)) => {
                        self.trace.note(self.time, || format!("n{id}: vg-tool: {:?} {:?}", self.legs, plan.source));
                        let request = put(&plan.loading, stored.revision);
                        self.ask_cluster(id, next(Stage::Loading(Box::new(plan))), request);
                    }
                    None => self.vg_tool_ends(id, then, false),
                }
            }
            (Stage::Loading(plan), Some(Outcome::Ok(Value::Revision { revision }))) if self.load_table(id, &plan) => {
                let after = self.extra_random.between(MS, 200 * MS);
                self.kept_after(id, after, What::GoOn(next(Stage::Loaded(plan, revision)), None));
            }
            (Stage::Loading(_), _) => self.vg_tool_ends(id, then, false),
            (Stage::Loaded(..), _) if !self.healing && self.extra_random.one_in(10) => {
                self.trace.note(self.time, || format!("n{id}: vg-tool is killed"));
                self.vg_tool_is_gone(id, then, false);
            }
            (Stage::Loaded(plan, _), _) if !self.start_table(id, &plan) => self.vg_tool_ends(id, then, false),
            (Stage::Loaded(plan, revision), _) if plan.running != plan.loading => {
                self.ask_cluster(id, next(Stage::Running), put(&plan.running, revision));
            }
            (Stage::Loaded(..) | Stage::Running, _) => self.vg_tool_ends(id, then, true),
        }
    }

    /// Which legs are usable: a leg whose device has not failed, or a leg without a device whose disk is reachable.
    fn usable_legs(&mut self, id: u64, mirror: &Mirror) -> Vec<bool> {
        let reaches = LEGS.map(|leg| self.reaches(id, leg));
        let kept = &self.host(id).kept;
        let is_dead = |leg: usize| kept.raid.array.as_ref().is_some_and(|array| array.legs[leg] == State::Dead);
        mirror.usable(&[0, 1].map(|leg| kept.gates.get(LEGS[leg]).map_or(reaches[leg], |it| it.holds && !is_dead(leg))))
    }

    fn is_up_to_date(&mut self, id: u64, mirror: &Mirror) -> bool {
        let usable = self.usable_legs(id, mirror);
        let kept = &self.host(id).kept;
        let Some(array) = kept.raid.array.as_ref().filter(|array| !array.is_suspended) else { return false };
        let is_failed = |leg: usize| kept.gates.get(LEGS[leg]).is_some_and(|gate| !gate.holds);
        (0..2).all(|leg| usable[leg] == (array.legs[leg] != State::Absent) && !is_failed(leg))
    }

    /// Plans the next table. `None`: no in-sync leg is reachable.
    fn plan_legs(&mut self, id: u64, mirror: &Mirror) -> Option<Plan> {
        let mut usable = self.usable_legs(id, mirror);
        let is_running = self.host(id).kept.raid.array.is_some();
        let mut metas = [None; 2];
        if needs_metas(mirror, &usable, is_running) {
            for leg in 0..2 {
                usable[leg] &= self.reaches(id, LEGS[leg]);
                metas[leg] = usable[leg].then(|| self.legs[leg].meta());
            }
        }
        let legs: Vec<_> = (0..2).filter(|leg| usable[*leg]).collect();
        let now = self.unix(id);
        let plan = plan(
            &mirror.with_only(&usable, now).ok()?,
            &Found { legs: &legs, metas: &metas, is_running, sectors: 0, now },
        );
        let bits = plan.merged.iter().fold(0, |bits, leg| bits | self.legs[*leg].bitmap);
        plan.merged.iter().for_each(|leg| self.legs[*leg].bitmap = bits);
        let is_torn = !is_running
            && mirror.legs.iter().all(|leg| leg.copy.is_in_sync())
            && self.legs[0].data != self.legs[1].data;
        self.counts.add("crashes between the writes to two legs", is_torn.into());
        Some(plan)
    }

    /// Loads the planned table without starting it. Returns false if a disk does not answer.
    fn load_table(&mut self, id: u64, plan: &Plan) -> bool {
        if let Some((leg, meta)) = plan.source {
            if !self.reaches(id, LEGS[leg]) {
                return false;
            }
            self.legs[leg].superblock = meta;
            self.legs[leg].flush();
        }
        let kept = &mut self.host(id).kept;
        for leg in &plan.legs {
            kept.gates.entry(LEGS[*leg].into()).or_insert_with(Gate::new);
        }
        // The real vg-keeper also reads the cluster state again when it sees a new gate.
        kept.vg_keeper.forget_news();
        let answer = plan.legs.iter().all(|leg| self.pass_gate(id, LEGS[*leg]) == Written::Done);
        self.host(id).kept.raid.loaded = answer.then(|| plan.legs.clone());
        answer
    }

    /// Replaces the table, which stays suspended until vg-tool ends. Returns false if the kernel refuses.
    fn start_table(&mut self, id: u64, plan: &Plan) -> bool {
        let Some(mut array) = Array::start(&self.legs, &plan.legs, &plan.rebuilt) else { return false };
        self.trace.note(self.time, || format!("n{id}: {DOMAIN} gets {array:?}"));
        array.is_suspended = true;
        self.map_new_extents(plan);
        // The former table writes its bitmap once more when it ends.
        let works = [0, 1].map(|leg| self.plan.flaws && self.reaches(id, LEGS[leg]));
        if let Some((former, disks)) = self.array(id) {
            former.save_bitmap_on(disks, works);
        }
        let kept = &mut self.host(id).kept;
        kept.raid.array = Some(array);
        kept.raid.loaded = None;
        (0..2).filter(|leg| !plan.legs.contains(leg)).for_each(|leg| _ = kept.gates.remove(LEGS[leg]));
        true
    }

    /// Ends the run of vg-tool: drops a table that was only loaded, and resumes the active table.
    fn vg_tool_ends(&mut self, id: u64, then: Option<Create>, is_done: bool) {
        self.discard_table(id);
        if let Some(array) = &mut self.host(id).kept.raid.array {
            array.is_suspended = false;
        }
        self.vg_tool_is_gone(id, then, is_done);
    }

    fn vg_tool_is_gone(&mut self, id: u64, then: Option<Create>, is_done: bool) {
        let time = self.time;
        let kept = &mut self.host(id).kept;
        kept.raid.vg_tool = None;
        kept.raid.ended = time;
        kept.vg_keeper.forget_news();
        match then {
            Some(stage) if is_done => self.create_goes_on(id, DOMAIN.into(), stage, None),
            Some(_) => self.undo_create(id, DOMAIN.into(), xen_plan::Outcome::Refused("no table".into())),
            None => {}
        }
    }
}

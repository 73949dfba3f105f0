//! `xen-domctl create` and `put-away`, which the keepers run. Only the steps that matter for the data are simulated, in
//! the same order as in the real commands.

use nines_proto::ctl::{KeyEntry, Mode, Outcome, Request, Value};
use nines_proto::records::copies::{Copy, Entry, Record, Single};
use nines_proto::records::{Enrolment, Wanted, keys};
use replica::guest_md::{State, Volume, choose};

use super::calls::{lock, write};
use super::mirror::Gate;
use super::{Next, What, raid};
use crate::clock::{MS, SECOND};
use crate::world::World;

/// The stage that a simulated `xen-domctl create` has reached. Most stages wait for an answer from cluster-join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Create {
    Lock,
    /// Withdraws an offer of the domain's lock that a killed migration left open.
    Retraction,
    /// Reads the record that says which copies are current.
    Record,
    Enrolment(Box<Entry>),
    Volumes(Box<Entry>),
    /// The volume that the host mirrors is active.
    Mirrored(Box<Entry>),
    /// Writes the new record. The domain starts with these copies.
    Recorded(Vec<String>),
    Build(Vec<String>),
    /// The start has failed, so the lock is given back.
    Undone(xen_plan::Outcome),
}

/// The stage that the cleanup after an ended domain has reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Release {
    Enrolment(Wanted, String),
    Marked,
    Freed,
}

fn refused(why: &str) -> xen_plan::Outcome {
    xen_plan::Outcome::Refused(why.into())
}

/// The enrolment in an answer, and the revision of its key.
fn enrolment(outcome: Option<&Outcome>) -> Option<(u64, Enrolment)> {
    match outcome {
        Some(Outcome::Ok(Value::Key { entry: Some(KeyEntry { value, revision, .. }), .. })) => {
            Some((*revision, serde_json::from_str(value).ok()?))
        }
        _ => None,
    }
}

impl World {
    /// Reserves the domain for one command. Returns false if another command already works on it.
    pub(super) fn guard(&mut self, id: u64, domain: &str) -> bool {
        self.host(id).kept.guards.insert(domain.to_owned())
    }

    /// Tells xen-keeper that its command was refused, because another command works on the domain.
    pub(super) fn refuse_as_busy(&mut self, id: u64, domain: &str) {
        self.host(id).kept.orders.remove(domain);
        let now = self.uptime();
        self.host(id).kept.xen_keeper.ended(now, domain, refused("another command is at work"));
    }

    /// Ends the command for a domain. Reports the outcome to xen-keeper, if its present run has started the command.
    pub(super) fn command_ends(&mut self, id: u64, domain: &str, outcome: xen_plan::Outcome) {
        self.trace.note(self.time, || format!("n{id}: the command for {domain} has ended: {outcome:?}"));
        let now = self.uptime();
        let kept = &mut self.host(id).kept;
        kept.guards.remove(domain);
        if kept.orders.remove(domain) {
            kept.xen_keeper.ended(now, domain, outcome);
        }
    }

    pub(super) fn create(&mut self, id: u64, domain: String) {
        if !self.guard(id, &domain) {
            return self.refuse_as_busy(id, &domain);
        }
        if self.host(id).kept.guests.contains_key(&domain) {
            return self.command_ends(id, &domain, refused("it runs here already"));
        }
        let resource = lock(&domain);
        let session = None;
        let note = String::new();
        let request = Request::Lock { resource, mode: Mode::Ex, wait_ms: Some(0), sticky: true, session, note };
        self.ask_cluster(id, Next::Create(domain, Create::Lock), request);
    }

    pub(super) fn create_goes_on(&mut self, id: u64, domain: String, stage: Create, outcome: Option<Outcome>) {
        match (stage, outcome) {
            (Create::Lock, Some(Outcome::Ok(_))) | (Create::Retraction, Some(Outcome::Ok(_))) => {
                let request = Request::Get { key: keys::copies(&domain), stale: false };
                self.ask_cluster(id, Next::Create(domain, Create::Record), request);
            }
            (Create::Lock, Some(Outcome::Error(failure))) => {
                let own = failure.holders.first().filter(|holder| holder.node == super::name(id));
                let Some((_, offer)) = own.and_then(|it| it.offered_to.clone()) else {
                    return self.command_ends(id, &domain, refused("it is elsewhere"));
                };
                let request = Request::Retract { resource: lock(&domain), offer };
                self.ask_cluster(id, Next::Create(domain, Create::Retraction), request);
            }
            (Create::Lock | Create::Retraction, _) => self.command_ends(id, &domain, refused("it is elsewhere")),
            (Create::Record, Some(Outcome::Ok(Value::Key { entry, .. }))) => {
                let entry = entry.and_then(|entry| Entry::read(&entry).ok()).unwrap_or_else(|| Entry::new(&domain));
                let request = Request::Get { key: keys::domain(&domain), stale: false };
                self.ask_cluster(id, Next::Create(domain, Create::Enrolment(Box::new(entry))), request);
            }
            (Create::Enrolment(entry), outcome)
                if enrolment(outcome.as_ref()).is_some_and(|(_, enrolment)| enrolment.state == Wanted::Up) =>
            {
                let after = self.extra_random.between(50 * MS, 400 * MS);
                self.kept_after(id, after, What::GoOn(Next::Create(domain, Create::Volumes(entry)), None));
            }
            (Create::Volumes(entry), None) if domain == raid::DOMAIN => {
                if !self.load_legs(id, Some(Create::Mirrored(entry))) {
                    self.undo_create(id, domain, refused("vg-tool is at work"));
                }
            }
            (Create::Mirrored(entry), None) => {
                let Some((generation, _)) = self.own_lock(id, &domain) else {
                    return self.undo_create(id, domain, refused("its lock is gone"));
                };
                let singles = vec![Single { volume: "vg/root".into(), id: raid::VOLUME.into(), ..Single::default() }];
                let value = serde_json::to_string(&Record { generation, singles, ..entry.record }).ok();
                let request = write(keys::copies(&domain), value, entry.revision);
                self.ask_cluster(id, Next::Create(domain, Create::Recorded(Vec::new())), request);
            }
            (Create::Volumes(entry), None) => self.choose_copies(id, domain, &entry),
            (Create::Recorded(copies), Some(Outcome::Ok(_))) => {
                let gates = &mut self.host(id).kept.gates;
                for copy in &copies {
                    gates.entry(copy.clone()).or_insert_with(Gate::new).used = true;
                }
                let after = self.extra_random.between(500 * MS, 2 * SECOND);
                self.kept_after(id, after, What::GoOn(Next::Create(domain, Create::Build(copies)), None));
            }
            (Create::Build(_), None) if !self.healing && self.extra_random.one_in(20) => {
                self.undo_create(id, domain, xen_plan::Outcome::Failed("xl create has failed".into()));
            }
            (Create::Build(copies), None) => {
                self.guest_starts(id, &domain, &copies);
                self.command_ends(id, &domain, xen_plan::Outcome::Done);
            }
            (Create::Undone(outcome), _) => self.command_ends(id, &domain, outcome),
            (stage, _) => self.undo_create(id, domain, refused(&format!("{stage:?} has failed"))),
        }
    }

    /// Chooses the copies with which the domain starts, and writes the choice to the record.
    fn choose_copies(&mut self, id: u64, domain: String, entry: &Entry) {
        let ids = self.volumes_of(&domain);
        // Old gates that have failed, or that let errors through, are removed, so that the copies behind them can be
        // read.
        self.host(id).kept.gates.retain(|id, gate| !ids.contains(id) || !gate.failed && gate.holds);
        let volume = |id_of: &String| {
            let state = match self.reaches(id, id_of) {
                true => State::Member(self.volumes[id_of].superblock.clone()),
                false => State::Missing("its disk is silent".into()),
            };
            Volume { name: format!("vg/{id_of}"), id: id_of.clone(), disk: format!("phy:/dev/vg/{id_of}"), state }
        };
        let volumes: Vec<_> = ids.iter().map(volume).collect();
        let known = Some(&entry.record).filter(|_| entry.revision > 0);
        let now = self.unix(id);
        let start = match choose(known, &volumes, None, now) {
            Ok(start) => start,
            Err(refusal) => return self.undo_create(id, domain, refused(&refusal.to_string())),
        };
        let Some((generation, _)) = self.own_lock(id, &domain) else {
            return self.undo_create(id, domain, refused("its lock is gone"));
        };
        let is_left_out = |copy: &&Copy| start.without.iter().any(|(id, _)| *id == copy.id);
        let copies: Vec<_> =
            start.copies.iter().filter(|copy| !is_left_out(copy)).map(|copy| copy.id.clone()).collect();
        self.host(id).kept.gates.retain(|id, _| !ids.contains(id) || copies.contains(id));
        let record = Record { generation, copies: start.copies, ..entry.record.clone() };
        let value = serde_json::to_string(&record).ok();
        let request = write(keys::copies(&domain), value, entry.revision);
        self.ask_cluster(id, Next::Create(domain, Create::Recorded(copies)), request);
    }

    pub(super) fn undo_create(&mut self, id: u64, domain: String, outcome: xen_plan::Outcome) {
        let request = self.free(id, &domain);
        self.ask_cluster(id, Next::Create(domain, Create::Undone(outcome)), request);
    }

    /// Deactivates the domain's volumes on this host. Returns the request that gives the domain's lock back.
    fn free(&mut self, id: u64, domain: &str) -> Request {
        self.deactivate(id, domain);
        Request::Unlock { resource: lock(domain), sticky: true, session: None, value: None }
    }

    pub(super) fn release(&mut self, id: u64, domain: String, state: Wanted, why: String) {
        if !self.guard(id, &domain) {
            return self.refuse_as_busy(id, &domain);
        }
        if self.host(id).kept.guests.contains_key(&domain) {
            return self.command_ends(id, &domain, refused("it runs"));
        }
        if state == Wanted::Up {
            let request = self.free(id, &domain);
            return self.ask_cluster(id, Next::Release(domain, Release::Freed), request);
        }
        let request = Request::Get { key: keys::domain(&domain), stale: false };
        self.ask_cluster(id, Next::Release(domain, Release::Enrolment(state, why)), request);
    }

    pub(super) fn release_goes_on(&mut self, id: u64, domain: String, stage: Release, outcome: Option<Outcome>) {
        match (stage, outcome) {
            (Release::Enrolment(state, why), outcome) => {
                let Some((revision, known)) = enrolment(outcome.as_ref()) else {
                    return self.command_ends(id, &domain, refused("it is not enrolled"));
                };
                let now = Enrolment { state, why: why.into(), ..known };
                let request = write(keys::domain(&domain), serde_json::to_string(&now).ok(), revision);
                self.ask_cluster(id, Next::Release(domain, Release::Marked), request);
            }
            (Release::Marked, Some(Outcome::Ok(_))) => {
                let request = self.free(id, &domain);
                self.ask_cluster(id, Next::Release(domain, Release::Freed), request);
            }
            (Release::Freed, Some(Outcome::Ok(_))) => {
                self.host(id).kept.ended.remove(&domain);
                self.command_ends(id, &domain, xen_plan::Outcome::Done);
            }
            (stage, _) => self.command_ends(id, &domain, refused(&format!("{stage:?} has failed"))),
        }
    }
}

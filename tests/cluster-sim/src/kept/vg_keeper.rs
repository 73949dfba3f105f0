//! vg-keeper's main loop: looks at the gates, reads what the cluster knows, and carries out the steps that vg-keeper
//! decides.

use nines_proto::ctl::{Outcome, Request, Status, Value};
use nines_proto::records::copies::{Entry, Record};
use nines_proto::records::keys;
use nines_proto::records::mirrors::Mirror;
use replica::gate::Gate;
use vg_keeper::decide::cluster_view::Known;
use vg_keeper::decide::gates::{Seen, Step};
use vg_keeper::decide::rounds::Gates;

use super::calls::write;
use super::mirror::Volume;
use super::xen_keeper::mac;
use super::{Next, What, raid};
use crate::clock::{MS, SECOND};
use crate::world::World;

/// The pause before the next round, if this one has changed nothing.
const ROUND: u64 = SECOND;
/// A cached superblock expires after this time.
const FRESH: u64 = 3 * SECOND;

/// What a round of vg-keeper is waiting for, and the steps that remain after the wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Round {
    Keys(Box<Status>),
    Recorded(Box<Record>, Steps),
    /// The record of the volume that the host mirrors is being written.
    Legs(Box<Mirror>),
    /// A disk was not found, and the search for it takes some time.
    Search(Steps),
}

/// The steps of a round that are still to be carried out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Steps {
    /// In reverse order: the last element is the next step.
    rest: Vec<Step>,
    /// A step has changed something, so the next round begins at once.
    done: bool,
}

impl World {
    pub(super) fn vg_keeper_begins(&mut self, id: u64) {
        if self.faults.crash && self.extra_random.one_in(100) {
            self.trace.note(self.time, || format!("n{id}: vg-keeper starts again"));
            self.host(id).kept.vg_keeper = vg_keeper::decide::rounds::Rounds::default();
        }
        self.unpark(id);
        self.hold_legs(id);
        let gates = self.gates(id);
        self.read_superblocks(id);
        let legs_rest = self.step_for_legs(id, &gates).is_none();
        let now = self.uptime();
        let unix = self.unix(id);
        let kept = &self.host(id).kept;
        if gates.is_empty() || legs_rest && kept.vg_keeper.can_rest(now, unix, &gates, &kept.paused) {
            return self.kept_after(id, ROUND, What::Round);
        }
        let Some(status) = self.status(id) else {
            self.host(id).kept.vg_keeper.learn(now, None);
            return self.keep_legs(id);
        };
        let request = Request::Keys { prefix: keys::XEN.into(), stale: !status.quorate };
        self.ask_cluster(id, Next::Round(Round::Keys(Box::new(status))), request);
    }

    pub(super) fn round_goes_on(&mut self, id: u64, stage: Round, outcome: Option<Outcome>) {
        match (stage, outcome) {
            (Round::Keys(status), Some(Outcome::Ok(Value::Keys { entries, .. }))) => {
                let locks = self.lock_states(id);
                let news = locks.map(|locks| (Known::read(&status, &entries, &locks).0, status.quorate));
                let now = self.uptime();
                self.host(id).kept.vg_keeper.learn(now, news);
                self.keep_legs(id);
            }
            (Round::Keys(_), _) => {
                let now = self.uptime();
                self.host(id).kept.vg_keeper.learn(now, None);
                self.keep_legs(id);
            }
            (Round::Legs(mirror), outcome) => self.legs_are_recorded(id, *mirror, outcome.as_ref()),
            (Round::Recorded(record, mut steps), outcome) => {
                let Some(Step::Record { domain, .. }) = steps.rest.pop() else { return };
                let view = &mut self.host(id).kept.vg_keeper.view;
                if let (Some(Outcome::Ok(Value::Revision { revision })), Some(entry)) = (outcome, view.entry(&domain)) {
                    view.recorded(Entry { revision, record: *record, ..entry.clone() });
                    steps.done = true;
                } else {
                    view.doubt(&domain, &record);
                    self.host(id).kept.vg_keeper.forget_news();
                }
                self.carry_out(id, steps);
            }
            (Round::Search(steps), _) => self.carry_out(id, steps),
        }
    }

    /// The gates of this host, as vg-keeper sees them.
    pub(super) fn gates(&mut self, id: u64) -> Gates {
        let time = self.time;
        let now = self.uptime();
        let was_equal = |volume: &String, of: &Volume| {
            let mut all = self.volumes.iter().filter(|(_, other)| other.domain == of.domain);
            self.reaches(id, volume) && all.all(|(_, other)| other.has == of.has)
        };
        let homes: Vec<_> =
            self.volumes.iter().map(|(volume, of)| (volume.clone(), of.home, was_equal(volume, of))).collect();
        let kept = &mut self.host(id).kept;
        let mut gates = Gates::new();
        for (volume, home, was_equal) in homes {
            let Some(gate) = kept.gates.get(&volume) else { continue };
            let gate = Gate { size: 0, id: volume.clone(), path: (253, 0), failed: gate.failed, holds: gate.holds };
            let read = kept.superblocks.get(&volume).filter(|(read, _)| time < read + FRESH);
            let disks = [(home != id).then(|| mac(home))];
            let home = kept.vg_keeper.view.known.home(&disks).map(str::to_owned);
            let seen = Seen {
                superblock: read.map(|(_, superblock)| superblock.clone()),
                tried: kept.vg_keeper.was_tried(now, &gate, home.as_deref()),
                home,
                gate,
                was_equal,
                ..Seen::default()
            };
            gates.insert(volume, seen);
        }
        self.note_flaws(&mut gates);
        gates
    }

    /// Reads the superblocks of the copies, which the next round uses.
    fn read_superblocks(&mut self, id: u64) {
        let gates = self.host(id).kept.gates.iter();
        let open: Vec<_> = gates.filter(|(_, gate)| !gate.failed).map(|(volume, _)| volume.clone()).collect();
        self.host(id).kept.superblocks.retain(|volume, _| open.contains(volume));
        for volume in open {
            if self.volumes[&volume].domain != raid::DOMAIN && self.reaches(id, &volume) {
                let read = (self.time, self.volumes[&volume].superblock.clone());
                self.host(id).kept.superblocks.insert(volume, read);
            }
        }
    }

    pub(super) fn take_steps(&mut self, id: u64) {
        let gates = self.gates(id);
        let now = self.uptime();
        let unix = self.unix(id);
        let kept = &self.host(id).kept;
        let mut rest = kept.vg_keeper.steps(now, unix, &gates, &kept.paused);
        rest.reverse();
        self.carry_out(id, Steps { rest, done: false });
    }

    fn carry_out(&mut self, id: u64, mut steps: Steps) {
        while let Some(step) = steps.rest.last().cloned() {
            self.trace.note(self.time, || format!("n{id}: vg-keeper: {step:?}"));
            if let Step::Record { domain, record, .. } = step {
                let Some(entry) = self.host(id).kept.vg_keeper.view.entry(&domain) else {
                    steps.rest.pop();
                    continue;
                };
                let request = write(keys::copies(&domain), serde_json::to_string(&record).ok(), entry.revision);
                return self.ask_cluster(id, Next::Round(Round::Recorded(Box::new(record), steps)), request);
            }
            steps.rest.pop();
            steps.done |= !matches!(step, Step::Heal { .. });
            match step {
                Step::Record { .. } => {}
                Step::Fail { id: volume } => {
                    self.counts.increment("copies let go");
                    if let Some(gate) = self.host(id).kept.gates.get_mut(&volume) {
                        gate.detach();
                    }
                }
                Step::Revive { ids } => {
                    let found = self.revive(id, &ids);
                    let now = self.uptime();
                    self.host(id).kept.vg_keeper.revived(now, &ids);
                    if !found {
                        let next = Next::Round(Round::Search(steps));
                        return self.kept_after(id, 3 * SECOND, What::GoOn(next, None));
                    }
                }
                Step::Pause { domain, .. } => self.pause(id, &domain, true),
                Step::Resume { domain } => self.pause(id, &domain, false),
                Step::Heal { domain } => {
                    let now = self.uptime();
                    if self.host(id).kept.vg_keeper.heals(now, &domain) {
                        let after = self.extra_random.between(100 * MS, SECOND);
                        self.kept_after(id, after, What::Heal { domain });
                    }
                }
            }
        }
        self.kept_after(id, if steps.done { 10 * MS } else { ROUND }, What::Round);
    }

    /// Opens the gates of those disks that answer again. Returns whether all of them do.
    fn revive(&mut self, id: u64, volumes: &[String]) -> bool {
        let mut all = true;
        for volume in volumes {
            let back = self.reaches(id, volume);
            all &= back;
            if let Some(gate) = self.host(id).kept.gates.get_mut(volume).filter(|_| back) {
                gate.open();
            }
        }
        self.release_write(id);
        all
    }

    fn pause(&mut self, id: u64, domain: &str, paused: bool) {
        self.counts.increment(if paused { "guests paused" } else { "guests resumed" });
        let kept = &mut self.host(id).kept;
        if let Some(guest) = kept.guests.get_mut(domain) {
            guest.paused = paused;
        }
        if paused {
            kept.paused.insert(domain.to_owned(), true);
        } else {
            kept.paused.remove(domain);
        }
    }
}

//! Both machines with a guest, its client, its volume and the cluster, in all orders of events.
//!
//! The guest counts. It writes each number to its volume, and then tells it to its client.

use std::collections::HashSet;

use crate::feed::machine::Step;
use crate::twin::machine::{Action, Event, Lock, Machine, View};

const MOST: u8 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct World {
    /// `None`: the guest's host has lost its power.
    feed: Option<Step>,
    guest: u8,
    /// The number at the end of the last epoch.
    checkpoint: u8,
    holds_writes: bool,
    holds_packets: bool,
    volume: u8,
    client: u8,
    /// A checkpoint on its way, which may come after the feed has stopped waiting.
    sent: Option<u8>,
    confirmed: bool,
    twin: Option<(Machine, u8)>,
    is_built: bool,
    recorded: bool,
    /// Whether anything has failed but the power of the guest's host.
    troubled: bool,
}

impl World {
    /// The effect of a step. `None`: it cannot end yet.
    fn after(mut self, step: Step) -> Option<Self> {
        match step {
            Step::Copy => self.twin = Some((Machine::default(), 0)),
            Step::Hold => (self.holds_writes, self.holds_packets) = (true, true),
            Step::Checkpoint => (self.checkpoint, self.confirmed) = (self.guest, false),
            Step::Commit => return self.confirmed.then_some(self),
            Step::ReleaseWrites => self.volume = self.volume.max(self.checkpoint),
            Step::ReleasePackets => self.client = self.client.max(self.checkpoint),
            Step::Record => self.recorded = true,
            Step::GiveUp => self.recorded = false,
            Step::ReleaseAllWrites => (self.volume, self.holds_writes) = (self.guest, false),
            Step::ReleaseAllPackets => (self.client, self.holds_packets) = (self.guest, false),
            Step::Resume | Step::Done => {}
        }
        Some(self)
    }

    fn told(mut self, event: Event) -> Result<Self, &'static str> {
        let Some((machine, number)) = &mut self.twin else { return Ok(self) };
        match machine.step(event) {
            Action::Wait => {}
            Action::Build => self.is_built = true,
            Action::Confirm if self.is_built => {
                return Err("the twin confirms a checkpoint after xl has built it, when xl takes no more");
            }
            Action::Confirm => (*number, self.confirmed) = (self.sent.take().unwrap(), true),
            Action::Run if self.feed.is_some() => return Err("the twin starts while the guest still runs"),
            Action::Run if *number < self.client.max(self.volume) => {
                return Err("the twin starts from a checkpoint older than the guest's released output");
            }
            Action::Run => {}
            Action::Destroy if self.recorded && !self.troubled => return Err("a good twin is destroyed"),
            Action::Destroy => self.twin = None,
        }
        Ok(self)
    }

    fn successors(self, next: fn(Step, bool) -> Step) -> Result<Vec<Self>, &'static str> {
        if self.client > self.volume {
            return Err("the client has heard of a write that a boot would not find");
        }
        let troubled = Self { troubled: true, ..self };
        let look = |lock, is_recorded| Event::View(View { is_recorded, lock });
        let mut all = vec![Self { twin: None, ..troubled }, troubled.told(Event::Closed)?];
        all.extend(self.sent.map(|_| self.told(Event::Commit)).transpose()?);
        // The twin's host may know nothing, or anything.
        for lock in [Lock::Source, Lock::Lost, Lock::Free, Lock::Starting, Lock::Gone] {
            all.extend([troubled.told(look(lock, true))?, troubled.told(look(lock, false))?]);
        }
        all.push(troubled.told(Event::Asked { may_run: false })?);
        let Some(step) = self.feed else {
            self.told(look(Lock::Starting, false))?.told(Event::Asked { may_run: self.recorded })?;
            all.extend([
                self.told(Event::Closed)?,
                self.told(look(Lock::Lost, self.recorded))?,
                self.told(look(Lock::Free, self.recorded))?,
            ]);
            return Ok(all);
        };
        if step == Step::Done && (self.holds_writes || self.holds_packets) {
            return Err("output is held for ever");
        }
        let guest = MOST.min(self.guest + 1);
        let unless = |is_held, former| if is_held { former } else { guest };
        let volume = unless(self.holds_writes, self.volume);
        let client = unless(self.holds_packets, self.client);
        all.extend([Self { guest, volume, client, ..self }, self.told(look(Lock::Source, self.recorded))?]);
        all.extend([Self { feed: None, ..self }, Self { feed: Some(Step::AFTER_KILL), ..troubled }]);
        all.extend((step == Step::Commit && !self.confirmed).then_some(Self { sent: Some(self.checkpoint), ..self }));
        for (world, has_worked) in [(self.after(step), true), (troubled.after(step), false), (Some(troubled), false)] {
            all.extend(world.map(|world| Self { feed: Some(next(step, has_worked)), ..world }));
        }
        Ok(all)
    }
}

fn explore(next: fn(Step, bool) -> Step) -> Result<HashSet<World>, &'static str> {
    let (guest, checkpoint, volume, client, sent, twin) = Default::default();
    let feed = Some(Step::FIRST);
    let [holds_writes, holds_packets, confirmed, recorded, troubled] = [false; 5];
    let first = World {
        feed,
        guest,
        checkpoint,
        holds_writes,
        holds_packets,
        volume,
        client,
        sent,
        confirmed,
        twin,
        is_built: false,
        recorded,
        troubled,
    };
    let mut seen = HashSet::from([first]);
    let mut open = vec![first];
    while let Some(world) = open.pop() {
        open.extend(world.successors(next)?.into_iter().filter(|world| seen.insert(*world)));
    }
    Ok(seen)
}

#[test]
fn in_no_order_of_events_are_there_two_guests_or_is_output_taken_back() {
    let seen = explore(Step::next).unwrap();
    assert!(seen.iter().any(|it| it.feed.is_none() && it.recorded && it.twin.is_some() && it.client == MOST));
}

#[test]
fn a_wrong_order_of_the_steps_is_found() {
    let without_majority = |step: Step, has_worked| step.next(has_worked || step == Step::GiveUp);
    let without_answer = |step: Step, has_worked| step.next(has_worked || step == Step::Commit);
    let without_disk = |step: Step, has_worked| step.next(has_worked || step == Step::ReleaseWrites);
    assert_eq!(
        explore(without_majority).unwrap_err(),
        "the twin starts from a checkpoint older than the guest's released output"
    );
    assert_eq!(
        explore(without_answer).unwrap_err(),
        "the twin starts from a checkpoint older than the guest's released output"
    );
    assert!(explore(without_disk).unwrap_err().starts_with("the client has heard"));
}

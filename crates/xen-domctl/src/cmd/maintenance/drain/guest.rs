//! The state machine with which node-drain stops one guest. The guest is destroyed only after it was asked to shut down
//! and has had its time. This file does no I/O.

use super::steps::{Action, Event, Kind};

/// The stopping of one guest.
pub struct Stop {
    name: String,
    kind: Kind,
    /// How many seconds the guest may take.
    limit: u64,
    /// When the guest was first asked to shut down, in seconds since the machine's start.
    asked: u64,
    phase: Phase,
}

/// What the last action was for.
#[derive(Clone, Copy)]
enum Phase {
    Begin,
    /// Ending a migration, another command or a pause that is in the way.
    Preparing,
    /// `xen-domctl shutdown`.
    ShuttingDown,
    /// Looking up the guest's id, for `xl shutdown`.
    FindingToAsk,
    /// `xl shutdown`.
    Asking,
    /// Waiting before the next `xl shutdown`.
    Pausing,
    /// Looking up the guest's id, for `xl destroy`.
    FindingToDestroy,
    Ended,
}

impl Stop {
    pub fn new(name: String, kind: Kind, limit: u64) -> Self {
        Self { name, kind, limit, asked: 0, phase: Phase::Begin }
    }

    /// The next actions. There are none when all is done.
    pub fn step(&mut self, now: u64, event: Event) -> Vec<Action> {
        let name = self.name.clone();
        let left = (self.asked + self.limit).saturating_sub(now);
        let say = |what: &str| Action::Say(format!("{name}: {what}"));
        let id = match &event {
            Event::Running(Some(all)) => all.iter().find(|guest| guest.name == name).map(|guest| guest.id),
            _ => None,
        };
        let (phase, actions) = match (self.phase, self.kind, event, id) {
            (Phase::Begin, Kind::Stranger, ..) => {
                self.asked = now;
                (Phase::Pausing, vec![say("was not started by xen-domctl; shutting it down")])
            }
            (Phase::Begin, ..) => {
                (Phase::Preparing, vec![Action::CallOff(Some(name.clone())), Action::AwaitCommands(Some(name))])
            }
            (Phase::Preparing, Kind::Saved, ..) => (Phase::Ended, vec![Action::Release(name)]),
            (Phase::Preparing, Kind::Paused, ..) => {
                self.kind = Kind::Runs;
                (Phase::Preparing, vec![say("ending its pause, so that it can shut down"), Action::Unpause(name)])
            }
            (Phase::Preparing, ..) => {
                self.asked = now;
                (Phase::ShuttingDown, vec![say("shutting it down"), Action::Shutdown(name, self.limit)])
            }
            (Phase::ShuttingDown, _, Event::Done, _) | (Phase::FindingToDestroy, _, _, None) | (Phase::Ended, ..) => {
                (Phase::Ended, Vec::new())
            }
            // xen-domctl may have failed before it asked, and a guest that boots may miss a request. So xl asks again.
            (Phase::ShuttingDown | Phase::Pausing, ..) if left > 0 => (Phase::FindingToAsk, vec![Action::ListRunning]),
            (Phase::FindingToAsk, _, _, Some(id)) => (Phase::Asking, vec![Action::XlShutdown(Some(id), left)]),
            (Phase::FindingToAsk, _, Event::Running(None), _) | (Phase::Asking, _, Event::Failed, _) => {
                (Phase::Pausing, vec![Action::Pause])
            }
            (Phase::FindingToDestroy, _, _, Some(id)) => (Phase::Ended, vec![Action::XlDestroy(id)]),
            // The guest is gone, or its time is up. `xen-domctl destroy` also frees its volumes and its lock.
            (Phase::ShuttingDown | Phase::FindingToAsk | Phase::Asking | Phase::Pausing, kind, ..) => match kind {
                Kind::Stranger => (Phase::FindingToDestroy, vec![Action::ListRunning]),
                Kind::Runs | Kind::Paused | Kind::Saved => (Phase::Ended, vec![Action::Destroy(name)]),
            },
        };
        self.phase = phase;
        actions
    }
}

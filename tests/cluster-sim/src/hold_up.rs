//! A daemon's main thread that is held up at some point of its loop, while its other threads and the world go on.

use cluster_engine::engine::{Action, Event, Now, Sources, read_input};
use cluster_engine::log::Write;

use crate::clock::{MS, SECOND};
use crate::random::Random;
use crate::world::{Happening, World};
use crate::writer::Job;

/// The points of the main loop. A pause while it waits for events is [`World::pause_daemon`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point {
    /// Between the two reads of [`read_input`].
    BetweenReads,
    /// After both, before the engine gets the events.
    AfterReads,
    /// After the engine has decided, before the daemon carries out such an action.
    BeforeSend,
    BeforeAnswer,
    BeforeWatchdogOrder,
    BeforeHookCall,
    BeforeFencing,
}

impl Point {
    pub const ALL: [Self; 7] = [
        Self::BetweenReads,
        Self::AfterReads,
        Self::BeforeSend,
        Self::BeforeAnswer,
        Self::BeforeWatchdogOrder,
        Self::BeforeHookCall,
        Self::BeforeFencing,
    ];

    fn precedes(self, action: &Action) -> bool {
        match self {
            Self::BetweenReads | Self::AfterReads => false,
            Self::BeforeSend => matches!(action, Action::Send { .. }),
            Self::BeforeAnswer => matches!(action, Action::Answer { .. }),
            Self::BeforeWatchdogOrder => matches!(action, Action::Watchdog(_) | Action::Deadline(_)),
            Self::BeforeHookCall => matches!(action, Action::Seal(_)),
            Self::BeforeFencing => matches!(action, Action::Fence(_)),
        }
    }
}

#[derive(Debug, Default)]
pub enum HoldUp {
    #[default]
    None,
    /// The thread stops for `span` when it next gets to `point`.
    Coming {
        point: Point,
        span: u64,
    },
    Reading(InterruptedReads),
    /// What is left of the turn.
    Acting {
        actions: Vec<Action>,
        write: Option<Write>,
    },
}

/// The input and the clock, as reads before and after a hold-up find them.
#[derive(Debug)]
pub struct InterruptedReads {
    reads_before: usize,
    arrived_before: Vec<Event>,
    time_before: Now,
    arrived_meanwhile: Vec<Event>,
    time_after: Now,
}

impl InterruptedReads {
    /// Counts a read, and returns whether it comes before the hold-up.
    fn is_read_before(&mut self) -> bool {
        let is_before = self.reads_before > 0;
        self.reads_before = self.reads_before.saturating_sub(1);
        is_before
    }
}

impl Sources for InterruptedReads {
    type Arrived = Vec<Event>;

    fn take_arrived(&mut self) -> Vec<Event> {
        let mut arrived = std::mem::take(&mut self.arrived_before);
        if !self.is_read_before() {
            arrived.append(&mut self.arrived_meanwhile);
        }
        arrived
    }

    fn read_clock(&mut self) -> Now {
        if self.is_read_before() { self.time_before } else { self.time_after }
    }
}

impl World {
    /// Holds the daemon's main thread up for `ms` milliseconds when it next gets to `point`.
    pub fn hold_up(&mut self, id: u64, point: Point, ms: u64) {
        if let Some(daemon) = self.host(id).daemon.as_mut().filter(|daemon| !daemon.stopped) {
            daemon.hold_up = HoldUp::Coming { point, span: ms * MS };
        }
    }

    /// Perhaps holds a daemon up. These choices have their own random numbers, so that they do not change other faults.
    pub(crate) fn hold_up_fault(&mut self, id: u64) {
        let mut random = Random::new(self.plan.seed ^ self.time.rotate_left(32));
        let point = random.pick(&Point::ALL);
        if self.faults.pause && random.one_in(100) {
            self.hold_up(id, point, random.pick(&[60, 300, 900, 2000, 6000]));
        }
    }

    /// The pulse of a history with [`crate::Plan::splits_off_leader`]. Clients act on all hosts but the leader.
    pub(crate) fn split_off_pulse(&mut self) {
        self.watch_paths();
        let Some(leader) = self.ids().find(|id| self.leads(*id)) else { return };
        for id in self.ids().filter(|id| *id != leader) {
            if self.random.one_in(2) {
                self.client_acts(id);
            }
        }
        if self.severed.is_empty() && self.random.one_in(20) {
            let holder = self.random.between(1, self.hosts.len() as u64);
            // Mostly take the point at which an old time could meet new input.
            let point = if self.random.one_in(4) { self.random.pick(&Point::ALL) } else { Point::BetweenReads };
            self.split_off_held_leader(leader, holder, point);
        }
    }

    /// Holds the leader up for longer than the bound, and cuts it and `holder` off from a majority. The leader has no
    /// watchdog armed, so it outlives its lease, and is the only node that answers the fenced holder.
    fn split_off_held_leader(&mut self, leader: u64, holder: u64, point: Point) {
        const BEYOND_BOUND_MS: u64 = 9000;
        if self.host(leader).watchdog.is_some() || self.host(holder).watchdog.is_none() {
            return;
        }
        self.counts.increment("held leaders split off");
        self.hold_up(leader, point, BEYOND_BOUND_MS);
        for other in self.ids().filter(|other| ![leader, holder].contains(other)) {
            self.cut_path(leader, other);
            self.cut_path(holder, other);
        }
        self.after(BEYOND_BOUND_MS * MS + 2 * SECOND, Happening::PathsMended);
    }

    /// Begins a turn with `event`. Returns the event, unless the thread is held up among its reads.
    pub(crate) fn hold_up_reads(&mut self, id: u64, event: Event, now: Now) -> Option<Event> {
        let daemon = self.host(id).daemon.as_mut()?;
        let (reads_before, span) = match daemon.hold_up {
            HoldUp::Coming { point: Point::BetweenReads, span } => (1, span),
            HoldUp::Coming { point: Point::AfterReads, span } => (2, span),
            _ => return Some(event),
        };
        daemon.hold_up = HoldUp::Reading(InterruptedReads {
            reads_before,
            arrived_before: vec![event],
            time_before: now,
            arrived_meanwhile: Vec::new(),
            time_after: now,
        });
        self.stop_main_thread(id, span);
        None
    }

    /// Carries out the actions of a turn and begins its write. Returns false if the thread is held up among them.
    pub(crate) fn finish_turn(&mut self, id: u64, mut actions: Vec<Action>, write: Option<Write>) -> bool {
        let interruption = match self.host(id).daemon.as_ref().map(|daemon| &daemon.hold_up) {
            Some(HoldUp::Coming { point, span }) => {
                actions.iter().position(|action| point.precedes(action)).map(|at| (at, *span))
            }
            _ => None,
        };
        let Some((at, span)) = interruption else {
            self.perform(id, actions);
            self.begin_write(id, write.map(Job::Log));
            return true;
        };
        let later = actions.split_off(at);
        self.perform(id, actions);
        if let Some(daemon) = self.host(id).daemon.as_mut() {
            daemon.hold_up = HoldUp::Acting { actions: later, write };
            self.stop_main_thread(id, span);
        }
        false
    }

    /// The thread that feeds the watchdog goes on, for as long as its last order allows.
    fn stop_main_thread(&mut self, id: u64, span: u64) {
        let Some(daemon) = self.host(id).daemon.as_mut() else { return };
        daemon.stopped = true;
        let run = daemon.run;
        self.counts.increment("main threads held up");
        self.trace.note(self.time, || format!("n{id}'s main thread is held up for {} ms", span / MS));
        self.after(span, Happening::Resume { host: id, run });
    }

    /// Completes the turn in which the thread was held up. Events that it has not read stay in the daemon's inbox.
    pub(crate) fn end_hold_up(&mut self, id: u64, now: Now) {
        let Some(daemon) = self.host(id).daemon.as_mut() else { return };
        match std::mem::take(&mut daemon.hold_up) {
            HoldUp::None | HoldUp::Coming { .. } => {}
            HoldUp::Reading(mut reads) => {
                reads.arrived_meanwhile = std::mem::take(&mut daemon.inbox);
                reads.time_after = now;
                let (events, read_at) = read_input(&mut reads);
                daemon.inbox = reads.arrived_meanwhile;
                self.take_turn(id, read_at, events);
            }
            HoldUp::Acting { actions, write } => {
                self.finish_turn(id, actions, write);
            }
        }
    }
}

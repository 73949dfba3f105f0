//! Enrolled domains. Each host runs the same two keepers as in production, and the real engines of the cluster.
//!
//! Everything around the keepers is simulated: guests that mirror their data to volumes on two hosts, the gates in
//! front of these volumes, and the steps of `xen-domctl`. When a simulated guest boots, it waits for all its disks. A
//! real guest might start without one, and vg-keeper could record that only a moment later. One domain has a
//! volume that its host mirrors instead, see [`raid`].

mod calls;
mod create;
mod guests;
mod heal;
mod mirror;
mod moves;
mod persons;
mod raid;
mod reach;
mod vg_keeper;
mod xen_keeper;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use md_format::Superblock;
use nines_proto::ctl::{Outcome, Status};
use xen_plan::{Cause, Situation};

use crate::clock::{MS, SECOND};
use crate::world::{Happening, World};
use create::{Create, Release};
use guests::Guest;
use mirror::Gate;
pub use mirror::{Volume, volumes};
use moves::Move;
pub use raid::Disk;
use vg_keeper::Round;

/// The enrolled domains. Each has a disk on two hosts.
pub const DOMAINS: [&str; 3] = ["app", "db", "web"];

/// The enrolled domains on a host, and what its keepers and commands are doing.
#[derive(Debug, Default)]
pub struct Kept {
    pub guests: BTreeMap<String, Guest>,
    /// The gates in front of the copies, by volume.
    gates: BTreeMap<String, Gate>,
    raid: raid::Raid,
    /// Domains whose guest has ended, and why. Their volumes and locks are not free yet.
    ended: BTreeMap<String, Cause>,
    /// The host has left the cluster, but its domains still run.
    has_left: bool,
    /// Since when the host's cable to the public network has been unplugged.
    unplugged: Option<u64>,
    storage: Option<reach::Broken>,
    /// When the host last did not reach some disk.
    missed_disk: Option<u64>,
    /// Domains that a command works on. Other commands refuse them.
    guards: BTreeSet<String>,
    /// What each program does when its call is answered, by connection.
    calls: BTreeMap<u64, Next>,
    /// The answer to a call that cluster-join answers at once.
    answer: Option<Outcome>,
    xen_keeper: xen_plan::Keeper,
    /// The cluster state that xen-keeper read in its last round.
    last_read: Option<(Status, Situation)>,
    /// The domains for which the present run of xen-keeper has started a command.
    orders: BTreeSet<String>,
    vg_keeper: ::vg_keeper::decide::rounds::Rounds,
    /// Domains that vg-keeper has paused.
    paused: BTreeMap<String, bool>,
    /// What vg-keeper last read from each copy, and when.
    superblocks: BTreeMap<String, (u64, Superblock)>,
}

/// What a program does when its call is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    Nothing,
    /// The answer comes at once, and the caller takes it from `Kept::answer`.
    Read,
    Create(String, Create),
    Release(String, Release),
    Move(String, Move),
    Heal(String),
    Round(Round),
    /// This run of vg-tool continues at `stage`. `then` is the step of `xen-domctl create` that waits for it, if any.
    Legs {
        run: u64,
        stage: raid::Stage,
        then: Option<Create>,
    },
}

/// An event of an enrolled domain, of a keeper or of a command on a host.
#[derive(Debug, PartialEq, Eq)]
pub enum What {
    /// xen-keeper begins a round: it reads the state of the cluster and of its host.
    Look,
    /// vg-keeper begins a round.
    Round,
    /// The guest with this number writes the next record.
    Write { domain: String, number: u64 },
    /// The guest with this number notices a newly attached disk.
    Added { volume: String, number: u64 },
    /// The guest with this number has finished the resync of this volume.
    Resynced { volume: String, number: u64 },
    /// `xen-domctl heal` begins to attach the stale copies of this domain.
    Heal { domain: String },
    /// An administrator makes the host leave the cluster, but its domains still run.
    Leave,
    /// A call gets no answer in time.
    TooLate { connection: u64 },
    /// A program continues after a call or a pause. There is no outcome after a pause, or if the call got no answer.
    GoOn(Next, Option<Outcome>),
}

impl World {
    /// Starts the keepers of a host that has just booted.
    pub(crate) fn keepers_start(&mut self, id: u64) {
        if self.plan.kept {
            let after = self.extra_random.between(200 * MS, 2 * SECOND);
            self.kept_after(id, after, What::Look);
            self.kept_after(id, after, What::Round);
        }
    }

    fn kept_after(&mut self, id: u64, span: u64, what: What) {
        let boot = self.host(id).boot;
        self.after(span, Happening::Kept { host: id, boot, what });
    }

    pub(crate) fn kept_happens(&mut self, id: u64, boot: u64, what: What) {
        if self.host(id).boot != boot || !self.host(id).on {
            return;
        }
        match what {
            What::Look => self.xen_keeper_looks(id),
            What::Round => self.vg_keeper_begins(id),
            What::Write { domain, number } => self.guest_writes(id, &domain, number),
            What::Added { volume, number } => self.copy_is_added(id, &volume, number),
            What::Resynced { volume, number } => self.copy_is_resynced(id, &volume, number),
            What::Heal { domain } => self.heal_copies(id, &domain),
            What::Leave => self.leaves(id),
            What::TooLate { connection } => self.stop_waiting(id, connection),
            What::GoOn(next, outcome) => self.go_on(id, next, outcome),
        }
    }

    fn go_on(&mut self, id: u64, next: Next, outcome: Option<Outcome>) {
        match next {
            Next::Nothing | Next::Read => {}
            Next::Create(domain, stage) => self.create_goes_on(id, domain, stage, outcome),
            Next::Release(domain, stage) => self.release_goes_on(id, domain, stage, outcome),
            Next::Move(domain, stage) => self.move_goes_on(id, domain, stage, outcome),
            Next::Heal(domain) => self.heal_goes_on(id, &domain, outcome),
            Next::Legs { run, stage, then } => self.legs_go_on(id, run, (stage, then), outcome),
            Next::Round(stage) => self.round_goes_on(id, stage, outcome),
        }
    }

    /// The simulation's time on a monotonic clock.
    fn uptime(&self) -> Duration {
        Duration::from_micros(self.time)
    }

    /// The seconds since 1970 that this host's clock shows. It may be wrong.
    fn unix(&mut self, id: u64) -> u64 {
        let time = self.time;
        self.host(id).clock.read(0, time).unix
    }
}

/// The name of a host in cluster.conf.
fn name(id: u64) -> String {
    format!("n{id}")
}

/// The id of the host with this name.
fn id(name: &str) -> u64 {
    name.trim_start_matches('n').parse().unwrap_or_default()
}

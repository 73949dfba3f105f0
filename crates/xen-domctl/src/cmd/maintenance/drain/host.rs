//! The state machine with which node-drain empties this host. It begins a maintenance, waits while the domains move
//! away, stops those that are left, and then waits until no other host needs this host's disks. This file does no I/O.

use nines_cli::Exit;

use super::steps::{Action, Event, Kind, Owned, Quorum, Running};
use crate::cmd::maintenance::emptiness::{Emptiness, State};

/// How long to wait for quorum. An election or a restart of cluster-join may be under way.
const QUORUM_WAIT_SECONDS: u64 = 10;
/// How long to wait for a migration to begin. xen-keeper begins the next one at once.
const QUEUED_WAIT_SECONDS: u64 = 30;
/// How long to wait although no host has room. One may be just freeing memory.
const NO_ROOM_WAIT_SECONDS: u64 = 10;
/// How long the other hosts may take to go on without this host's disks.
const DISKS_WAIT_SECONDS: u64 = 60;
/// How long a resync may show no progress. Its record has whole percents, and is renewed about once a minute.
const RESYNC_STALL_SECONDS: u64 = 180;
/// systemd cuts the power 30 minutes after a shutdown has begun. This leaves four minutes for the rest of it.
const SHUTDOWN_SECONDS: u64 = 1560;

/// The options of node-drain(8).
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// How many seconds all migrations together may take. `None`: no limit.
    pub moves: Option<u64>,
    /// How many seconds a migration may make no progress.
    pub stall: u64,
    /// How many seconds a guest may take to shut down.
    pub stop: u64,
    /// The host loses its power in any case.
    pub is_going_down: bool,
}

/// The draining of this host.
pub struct Drain {
    limits: Limits,
    phase: Phase,
    node: String,
    /// See [`Self::halt`].
    halts: bool,
    is_in_maintenance: bool,
    /// The state of the maintenance, as it was last read.
    seen: Emptiness,
    /// The lines that were last printed about the maintenance.
    told: Vec<String>,
    /// When the last progress was seen.
    last_progress: u64,
    /// The progress of the resyncs that need this host's disks, in percent, as it was last read.
    resyncs: Vec<u8>,
    has_started_keeper: bool,
    /// The migrations were cancelled since the last progress, because they had stalled.
    has_called_off: bool,
    /// The failed migrations were given their second try.
    has_ordered_again: bool,
}

/// What the last action was for.
#[derive(Clone)]
enum Phase {
    Begin,
    Quorum,
    Looking,
    Ordering,
    Moving,
    Listing,
    ListingOwned(Vec<Running>),
    Checking,
    Deactivating,
    Disks { has_failed: bool },
    StoppingAll,
}

impl Drain {
    pub fn new(mut limits: Limits) -> Self {
        // The moves get what is left after three waits for guests, but at least ten minutes.
        let left = SHUTDOWN_SECONDS.saturating_sub(3 * limits.stop).max(600);
        if limits.is_going_down && limits.moves.is_none() {
            limits.moves = Some(left);
        }
        Self {
            limits,
            phase: Phase::Begin,
            node: String::new(),
            halts: false,
            is_in_maintenance: false,
            seen: Emptiness::default(),
            told: Vec::new(),
            last_progress: 0,
            resyncs: Vec::new(),
            has_started_keeper: false,
            has_called_off: false,
            has_ordered_again: false,
        }
    }

    /// All hosts go down. So nothing moves, and no maintenance begins: it would make this host's copies stale after the
    /// next boot.
    pub fn halt(&mut self) {
        self.halts = true;
    }

    /// The next actions, `now` seconds after the start. The last list ends with [`Action::End`].
    pub fn step(&mut self, now: u64, event: Event) -> Vec<Action> {
        let may_move = self.limits.moves.is_none_or(|limit| now < limit);
        match (self.phase.clone(), event) {
            (Phase::Begin, _) => self.go(Phase::Quorum, [Action::AskQuorum]),
            (Phase::Quorum, Event::Quorum(Some(Quorum { node, .. }))) if self.halts => {
                self.node = node;
                self.stop_domains()
            }
            (Phase::Quorum, Event::Quorum(Some(Quorum { node, is_quorate: true }))) => {
                self.node = node;
                self.go(Phase::Looking, [Action::Look])
            }
            (Phase::Quorum, _) if may_move && now < QUORUM_WAIT_SECONDS => vec![Action::Pause, Action::AskQuorum],
            (Phase::Quorum, Event::Quorum(Some(Quorum { node, is_quorate: false }))) => {
                self.node = node;
                saying("no domain can move, because the cluster has no majority", self.stop_domains())
            }
            (Phase::Quorum, _) => self.stop_all("cluster-join does not answer"),

            (Phase::Looking, Event::Looked(Some(seen))) => {
                let actions = if seen.on { vec![Action::Order] } else { vec![Action::Mark(true), Action::Order] };
                self.seen = seen;
                self.go(Phase::Ordering, actions)
            }
            (Phase::Ordering, Event::Done) => {
                self.is_in_maintenance = true;
                self.last_progress = now;
                if may_move { self.go(Phase::Moving, [Action::Look]) } else { self.stop_domains() }
            }
            (Phase::Ordering, Event::Refused) if !self.limits.is_going_down => {
                let why = "nothing was changed: wait for the other copy, or shut these domains down first";
                saying(why, vec![Action::Mark(false), Action::End(Exit::No)])
            }
            (Phase::Looking | Phase::Ordering, _) if self.limits.is_going_down => self.stop_domains(),
            (Phase::Looking | Phase::Ordering, _) => {
                end(Exit::Error, "the maintenance could not begin, so the domains stay")
            }
            (Phase::Moving, Event::Looked(seen)) if may_move => self.await_moves(now, seen),
            (Phase::Moving, _) => self.stop_domains(),

            (Phase::Listing, Event::Running(Some(all))) => self.go(Phase::ListingOwned(all), [Action::ListOwned]),
            (Phase::ListingOwned(all), Event::Owned(Some(own))) => {
                // After a migration xen-domctl still removes the old domain, and needs the cluster for that.
                let stop = Action::Stop(to_stop(all, &own));
                self.go(Phase::Checking, [stop, Action::AwaitCommands(None), Action::ListRunning])
            }
            (Phase::Listing | Phase::ListingOwned(_), _) => self.stop_all("the domains cannot be listed"),
            (Phase::StoppingAll, Event::Done) => vec![Action::End(Exit::Ok)],
            (Phase::StoppingAll, _) => vec![Action::End(Exit::Error)],

            // A host without locks can leave the cluster, and is not fenced.
            (Phase::Checking, Event::Running(Some(all))) if all.is_empty() => {
                self.go(Phase::Deactivating, [Action::Deactivate])
            }
            (Phase::Checking, Event::Running(Some(all))) => {
                let names: Vec<_> = all.into_iter().map(|guest| guest.name).collect();
                end(Exit::No, format!("these domains are still here: {}", names.join(" ")))
            }
            (Phase::Checking, _) => end(Exit::Error, "whether domains still run is not known: see xl list"),
            (Phase::Deactivating, Event::Done) if self.is_in_maintenance => {
                self.last_progress = now;
                self.go(Phase::Disks { has_failed: false }, [Action::Look])
            }
            (Phase::Deactivating, Event::Done) => end(Exit::Ok, format!("{}: runs no domain", self.node)),
            (Phase::Deactivating, _) => saying(
                "volumes may still be active, and then the host is fenced when it goes down: see vg-tool lvs",
                self.step(now, Event::Done),
            ),
            (Phase::Disks { .. }, Event::Looked(Some(seen))) => self.await_disks(now, &seen),
            (Phase::Disks { has_failed: false }, _) => self.go(Phase::Disks { has_failed: true }, [Action::Look]),
            (Phase::Disks { has_failed: true }, _) => {
                end(Exit::Error, "runs no domain, but whether other hosts need its disks is not known")
            }
        }
    }

    fn go(&mut self, phase: Phase, actions: impl IntoIterator<Item = Action>) -> Vec<Action> {
        self.phase = phase;
        actions.into_iter().collect()
    }

    /// Waits while xen-keeper moves the domains away, as long as that makes progress.
    fn await_moves(&mut self, now: u64, seen: Option<Emptiness>) -> Vec<Action> {
        let mut actions = Vec::new();
        if let Some(seen) = seen {
            if seen.domains.iter().all(|domain| domain.state == State::Arrives) {
                return self.stop_domains();
            }
            actions = self.tell(&seen);
            // Nothing but the keeper moves the domains.
            let is_first = !self.has_started_keeper;
            if is_first {
                self.has_started_keeper = true;
                actions.push(Action::StartKeeper);
            }
            let states = |of: &Emptiness| of.domains.iter().map(|it| (it.name.clone(), it.state)).collect::<Vec<_>>();
            if is_first || states(&seen) != states(&self.seen) || seen.migrations != self.seen.migrations {
                self.last_progress = now;
                self.has_called_off = false;
            }
            self.seen = seen;
        }

        let has = |state| self.seen.domains.iter().any(|domain| domain.state == state);
        let stall_limit = match self.seen.migrations.iter().map(|migration| migration.allowance).max() {
            Some(allowance) => self.limits.stall + allowance,
            None if has(State::Moves) => self.limits.stall,
            None => self.limits.stall.min(if has(State::Queued) { QUEUED_WAIT_SECONDS } else { NO_ROOM_WAIT_SECONDS }),
        };
        if now - self.last_progress >= stall_limit {
            let is_moving = !self.seen.migrations.is_empty();
            if is_moving && !self.has_called_off {
                self.has_called_off = true;
                actions.push(Action::CallOff(None));
            } else if !is_moving && has(State::Failed) && !self.has_ordered_again {
                self.has_ordered_again = true;
                actions.extend(saying("trying the failed moves once more", vec![Action::Order]));
            } else {
                return actions.into_iter().chain(self.stop_domains()).collect();
            }
            self.last_progress = now;
        }
        actions.into_iter().chain([Action::Pause, Action::Look]).collect()
    }

    /// The keeper ends first. It would begin the next migration, or start again what is shut down here.
    fn stop_domains(&mut self) -> Vec<Action> {
        self.go(Phase::Listing, [Action::StopKeeper, Action::ListRunning])
    }

    /// For domains that cannot be listed. If the host goes down, they must not simply lose their power.
    fn stop_all(&mut self, why: &str) -> Vec<Action> {
        if !self.limits.is_going_down {
            return end(
                Exit::Error,
                format!(
                    "{why}, so the domains stay: see xl list; after node-drain --end, this host takes domains again"
                ),
            );
        }
        // A keeper would take these guests for powered off by themselves, and would leave them off.
        let actions = self.go(Phase::StoppingAll, [Action::StopKeeper, Action::XlShutdown(None, self.limits.stop)]);
        saying(format!("{why}: shutting all domains down"), actions)
    }

    /// The other hosts stop using this host's disks only when no domain runs here.
    fn await_disks(&mut self, now: u64, seen: &Emptiness) -> Vec<Action> {
        let resyncs: Vec<u8> = seen.needed.iter().filter_map(|needed| needed.resync_percent).collect();
        if resyncs != self.resyncs {
            self.resyncs = resyncs;
            self.last_progress = now;
        }
        let is_passing = seen.needed.iter().any(|needed| needed.passing);
        let next = if self.awaits_resync(now) || (is_passing && now - self.last_progress < DISKS_WAIT_SECONDS) {
            self.go(Phase::Disks { has_failed: false }, [Action::Pause, Action::Look])
        } else if seen.needs_only_vote() && !seen.hands_vote_over {
            end(Exit::No, "domains of other hosts will stop without its vote")
        } else if seen.needs_only_vote() && self.limits.is_going_down {
            end(Exit::Ok, format!("{}: runs no domain; cluster-join hands its vote over", self.node))
        } else if seen.needs_only_vote() {
            end(Exit::No, "domains of other hosts need its vote: do not cut its power, but shut it down or reboot it")
        } else if !seen.needed.is_empty() {
            end(Exit::No, "domains of other hosts will wait for its disks")
        } else if !seen.empty {
            end(Exit::No, format!("is not empty: see xen-domctl maintenance {}", self.node))
        } else {
            end(Exit::Ok, format!("{}: runs no domain", self.node))
        };
        self.tell(seen).into_iter().chain(next).collect()
    }

    /// Whether a shutdown goes on waiting for a copy that would replace one on this host. That comes after the moves, so
    /// it takes no time from them. Without a shutdown, the admin can try again later.
    fn awaits_resync(&self, now: u64) -> bool {
        let Limits { moves, stop, is_going_down, .. } = self.limits;
        let deadline = moves.map_or(SHUTDOWN_SECONDS, |moves| (moves + 3 * stop).min(SHUTDOWN_SECONDS));
        let advances = !self.resyncs.is_empty() && now - self.last_progress < RESYNC_STALL_SECONDS;
        is_going_down && advances && now < deadline
    }

    /// Prints the reasons that the last call has not printed.
    fn tell(&mut self, seen: &Emptiness) -> Vec<Action> {
        let former = std::mem::replace(&mut self.told, seen.reasons());
        self.told.iter().filter(|line| !former.contains(line)).cloned().map(Action::Say).collect()
    }
}

/// The guests to stop: the domains whose lock this host has, and all others that xl lists.
fn to_stop(all: Vec<Running>, own: &[Owned]) -> Vec<(String, Kind)> {
    let strangers =
        all.into_iter().filter(|guest| !guest.is_half_moved && own.iter().all(|it| it.id != Some(guest.id)));
    own.iter().map(|it| (it.name.clone(), it.kind)).chain(strangers.map(|guest| (guest.name, Kind::Stranger))).collect()
}

fn saying(what: impl Into<String>, actions: Vec<Action>) -> Vec<Action> {
    std::iter::once(Action::Say(what.into())).chain(actions).collect()
}

fn end(exit: Exit, why: impl Into<String>) -> Vec<Action> {
    saying(why, vec![Action::End(exit)])
}

//! A **feed** is the thread that keeps the twin of one guest up to date, on the guest's host. It reads checkpoints from
//! `xl remus`, sends them to the twin, and then releases the disk writes and packets that were held back for them.
//!
//! [`machine`] decides the order of the steps, and this file carries them out.

mod first_copy;
pub mod guest;
mod leak;
pub mod link;
pub mod machine;
mod record;
mod remus;
mod rings;

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nines_cli::log;
use xen_host::blkfront::TRIES;
use xen_host::blkfront::frontend::Frontend;
use xen_host::notes::{Mark, RunDir};
use xen_host::pause::throttle::Throttle;
use xen_host::program::Program;
use xen_host::xl::Xl;
use xen_host::{processor, standby, xl};

use crate::budget::{KEPT_CHECKPOINT_BYTES, Share};
use crate::disks::{self, Disks};
use crate::message::{Kind, MAX_CHECKPOINT, Start};
use crate::packets::{self, Plug};
use guest::Guest;
use link::{Canceller, HOLD_TIMEOUT, Link};
use machine::Step;
use record::Record;
use remus::{Part, READ_AHEAD, Remus};
use rings::Rings;

/// Time between two tries of a step.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How often the disks are checked while no checkpoint comes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of long pauses in a row that ends a twin. A single one may be the failure of a disk.
const MAX_LATE_CHECKPOINTS: u32 = 3;
/// vg-tool waits up to a minute for a group's lock.
const VG_TOOL_TIMEOUT: Duration = Duration::from_secs(120);

/// The settings for a new twin.
#[derive(Debug)]
pub struct FeedPlan {
    /// The name of this host.
    pub from: String,
    /// The name of the twin's host.
    pub to: String,
    /// Where xen-standby listens on the twin's host.
    pub address: SocketAddr,
    /// How long the guest runs between two checkpoints, in milliseconds.
    pub epoch: u32,
    /// The guest's disks.
    pub frontends: Vec<Frontend>,
    /// Keeps domain 0's memory reserved as long as the feed runs.
    pub _share: Share,
}

/// Why a twin was given up. The daemon decides from it when to try again.
#[derive(Debug)]
pub struct Failure {
    pub error: anyhow::Error,
    /// How long the twin has lasted after its first copy. `Duration::MAX` if it has lasted until a renewal.
    pub lasted: Duration,
}

/// The context of an error that has cost the guest nothing, because the twin's host has not accepted the twin. It has
/// the name of that host.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TwinNotAccepted(pub String);

/// The feed of the guest `name`.
#[derive(Debug)]
pub struct Feed {
    pub run: RunDir,
    pub name: String,
    pub guest: Guest,
    pub canceller: Arc<Canceller>,
}

/// What exists only until the twin is given up.
struct Running<'a> {
    remus: Remus,
    link: Link,
    disks: Disks,
    plug: Plug,
    record: Record,
    rings: Rings,
    plan: &'a FeedPlan,
    /// The changed pages of the checkpoint that is being taken.
    memory: Vec<u8>,
    /// The state of the guest's CPUs in that checkpoint.
    state: Vec<u8>,
    previous_epoch_began: Instant,
    epoch_began: Instant,
    /// When the first copy was complete.
    copied: Instant,
    /// How long the guest may stand still for a checkpoint.
    max_pause: Duration,
    /// For how many checkpoints in a row the guest has standstill still longer than `max_pause`.
    late: u32,
}

impl Feed {
    /// Runs until the guest is as it was without a twin. Without a `plan`, only ends the feed of a killed daemon.
    /// Returns why the twin has failed, unless the feed was cancelled.
    pub fn run(&self, plan: Option<&FeedPlan>) -> Option<Failure> {
        let mut revision = 0;
        let mut failure = None;
        let mut was_renewed = false;
        while let Some(next) = self.keep_twin(plan, revision, &mut failure) {
            revision = next;
            was_renewed = true;
        }
        if let Err(error) = self.run.unmark(&self.name, Mark::Standby) {
            log(format_args!("{}: {error:#}", self.name));
        }
        if was_renewed && let Some(failure) = &mut failure {
            failure.lasted = Duration::MAX;
        }
        failure
    }

    /// Makes one twin, whose record replaces that `revision`, and gives it up in the end. If the twin is to be renewed at
    /// once, returns the revision of the record that says so.
    fn keep_twin(&self, plan: Option<&FeedPlan>, revision: u64, failure: &mut Option<Failure>) -> Option<u64> {
        let Self { run, name, guest, canceller } = self;
        let mut step = if plan.is_some() { Step::FIRST } else { Step::AFTER_KILL };
        let mut running = None;
        let mut logged = String::new();
        let mut renew_on = None;
        let mut renewal = None;
        while step != Step::Done {
            let result = match (step, &mut running) {
                (Step::GiveUp, _) => {
                    canceller.close();
                    running = None;
                    match record::revoke(name, renew_on) {
                        Ok(revision) => {
                            renewal = revision;
                            Ok(())
                        }
                        Err(error) => {
                            Err(error.context("cannot abandon the twin, so the guest's output is still held back"))
                        }
                    }
                }
                (Step::ReleaseAllWrites, _) => disks::release_all(run, name, &guest.volumes),
                (Step::ReleaseAllPackets, _) => packets::release_all(guest.id),
                (Step::Resume, _) => guest.resume(run, name),
                (_, None) => match self.copy(plan, revision) {
                    Ok(copied) => {
                        running = Some(copied);
                        Ok(())
                    }
                    Err(error) => Err(error),
                },
                (_, Some(running)) => self.keep_up(step, running),
            };

            let next = step.next(result.is_ok());
            match result {
                Ok(()) => {}
                Err(error) if error.is::<leak::Leaked>() => {
                    log(format_args!("{name}: its twin is renewed, to free leaked memory: {error}"));
                    renew_on = plan.map(|plan| &*plan.to);
                }
                Err(error) if next == Step::GiveUp && step != next => {
                    let cancelled = canceller.check().err();
                    log(format_args!("{name}: has no twin: {:#}", cancelled.as_ref().unwrap_or(&error)));
                    let lasted = running.as_ref().map_or(Duration::ZERO, |it| it.copied.elapsed());
                    *failure = if cancelled.is_some() { None } else { Some(Failure { error, lasted }) };
                }
                Err(error) => {
                    let text = format!("{error:#}");
                    if text != logged {
                        log(format_args!("{name}: {text}"));
                        logged = text;
                    }
                    thread::sleep(RETRY_DELAY);
                }
            }
            step = next;
        }
        renewal
    }

    /// Makes the twin, prepares to hold the guest's output, and sends all memory once.
    fn copy<'a>(&self, plan: Option<&'a FeedPlan>, revision: u64) -> anyhow::Result<Running<'a>> {
        let plan = plan.context("no host is chosen for its twin")?;
        let Self { run, name, guest, canceller } = self;
        leak::cut_log(name);
        let domain = run.require(name)?;
        let start = Start {
            id: fs::read_to_string("/proc/sys/kernel/random/uuid")?.trim_end().into(),
            from: plan.from.clone(),
            config: domain.to_xl(),
            memory: guest.memory,
            cpu: processor::of_departing_guest(name, guest.id),
            queues: Frontend::queues(&plan.frontends),
            epoch: plan.epoch,
        };
        let mut link = Link::open(plan.address, &start, canceller).with_context(|| TwinNotAccepted(plan.to.clone()))?;

        let rings = Rings::of(&guest.row()?, &plan.frontends)?;
        Program::named("modprobe").run(&["nbd"], VG_TOOL_TIMEOUT, None)?;
        let paths = standby::disks(&domain)?.into_iter().map(xl::utf8).collect::<anyhow::Result<Vec<_>>>()?;
        let vg_tool = Program::from_env("VG_TOOL", "vg-tool").with_variable(replica::gate::FOR_STANDBY, "1");
        vg_tool.run(&[&["lvchange", "--gate"], &paths[..]].concat(), VG_TOOL_TIMEOUT, None)?;
        let epoch = Duration::from_millis(plan.epoch.into());
        let disks = Disks::make(run, name, &guest.volumes, &plan.frontends[0].back_end(guest.id), epoch)?;
        let plug = Plug::make(guest.id)?;

        let max_pause = record::max_pause(name)?;
        let throttle = Throttle::new(Xl::from_env(), run.clone(), name.clone(), &guest.row()?)?;
        let remus = Remus::start(run, name, guest.id, plan.epoch)?;
        let remus = first_copy::send(name, remus, &mut link, throttle, max_pause)?;

        let record = Record::new(&plan.to, &start.id, revision);
        let now = Instant::now();
        Ok(Running {
            remus,
            link,
            disks,
            plug,
            record,
            rings,
            plan,
            memory: Vec::new(),
            state: Vec::new(),
            previous_epoch_began: now,
            epoch_began: now,
            copied: now,
            max_pause,
            late: 0,
        })
    }

    /// Carries out a step that needs a running twin: those from `Hold` to `Record`.
    fn keep_up(&self, step: Step, running: &mut Running<'_>) -> anyhow::Result<()> {
        match step {
            Step::Hold => {
                running.plug.hold()?;
                Ok(running.disks.hold()?)
            }
            Step::Checkpoint => self.checkpoint(running),
            Step::Commit => {
                let epoch = running.disks.buffer().ended();
                running.link.send_memory(&running.memory)?;
                running.link.send(Kind::State, &running.state)?;
                running.link.send(Kind::Writes, &epoch.journal)?;
                running.link.commit()
            }
            Step::ReleaseWrites => Ok(running.disks.release_epoch()?),
            Step::ReleasePackets => Ok(running.plug.release_epoch()?),
            _ => running.record.write(&self.name, running.previous_epoch_began.elapsed()),
        }
    }

    /// Takes checkpoints until one can end the epoch. A checkpoint from which the guest could not resume its disk
    /// requests (see [`rings`]) does not end the epoch. Its memory is sent with the next one.
    fn checkpoint(&self, running: &mut Running<'_>) -> anyhow::Result<()> {
        let Running { remus, disks, plug, rings, memory, state, plan, .. } = running;
        let epoch = Duration::from_millis(plan.epoch.into());
        let mut until = Instant::now() + HOLD_TIMEOUT + epoch;
        // xl has let the guest run for one epoch since the last checkpoint, however long its commit has taken.
        let standstill = running.epoch_began.elapsed().saturating_sub(epoch);
        running.late = if standstill > running.max_pause { running.late + 1 } else { 0 };
        ensure!(
            running.late < MAX_LATE_CHECKPOINTS,
            "the guest changes so much memory that each checkpoint takes longer than --max-pause"
        );

        // If xl has ended, its pipe shows that.
        let status = fs::read_to_string(format!("/proc/{}/status", remus.pid)).unwrap_or_default();
        leak::check(&status, || record::quorate_client().is_some())?;

        memory.clear();
        memory.shrink_to(KEPT_CHECKPOINT_BYTES);
        let mut tried = 0;
        loop {
            self.canceller.check()?;
            disks.check()?;
            ensure!(
                !remus.is_overdue(until, tried)?,
                "the guest's I/O has not come to rest for {} s; does it use NFS, CIFS, iSCSI or FUSE?",
                HOLD_TIMEOUT.as_secs()
            );
            rings.count();
            if !remus.writes_within(POLL_INTERVAL)? {
                continue;
            }

            tried += 1;
            // The rings may cost an epoch several checkpoints, which take longer than the timeout if epochs are long.
            let extension = if tried < TRIES { 2 * epoch } else { Duration::ZERO };
            until = until.max(Instant::now() + extension);
            let mut ends_epoch = false;
            if remus.is_narrow {
                disks.buffer().pace.is_suspended = true;
                ends_epoch = rings.can_resume(tried)?;
                disks.buffer().pace.is_suspended = false;
            }
            if ends_epoch {
                plug.end_epoch()?;
                disks.buffer().end_epoch()?;
                running.previous_epoch_began = running.epoch_began;
                running.epoch_began = Instant::now();
            }

            let before = memory.len();
            state.clear();
            remus.checkpoint(|part| {
                match part {
                    Part::Memory(bytes) => memory.extend_from_slice(bytes),
                    Part::State(bytes) => state.extend_from_slice(bytes),
                }
                ensure!(
                    memory.len() <= MAX_CHECKPOINT,
                    "the guest changes over {} MiB between two checkpoints",
                    MAX_CHECKPOINT >> 20
                );
                Ok(())
            })?;
            ensure!(
                memory.len() - before > READ_AHEAD,
                "the guest may have resumed before its checkpoint was complete"
            );
            if ends_epoch {
                return Ok(());
            }
        }
    }
}

//! The main loop: checks the gates after each device-mapper event and at intervals, and does what [`Rounds`] decides.

mod gates;

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_cli::{NotYet, Pulse, Ready, log, now, wait_until_there};
use nines_sys::dm::{CONTROL, Control};
use nines_sys::poll::poll_until;
use nines_sys::proc::{signal_fd, unblock_signals};
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use nix::time::{ClockId, clock_gettime};
use transport::Disk;

use crate::act::error_table::restore;
use crate::act::guest_md::Pauses;
use crate::act::mirrors::{Mirrors, Refreshes, hold, tables_with_gaps};
use crate::act::reconnect::{close_exchanged, close_idle, revive};
use crate::act::resync_speed::Throttle;
use crate::act::{
    bad_sectors, dead_disks, deny, error_recovery, failed_flushes, grown_volumes, pending_moves, remote_commands, vouch,
};
use crate::cluster::Cluster;
use crate::cluster::stalls::{Finder, Stalls};
use crate::daemon::gates::Watched;
use crate::decide::gates::Step;
use crate::decide::rounds::{Gates, Rounds};
use crate::watch::dm_events::Events;
use crate::watch::labels::Labels;
use crate::watch::labels::report::Report;
use crate::watch::mirror_tables::Volumes;
use crate::watch::resync_gaps::Gaps;

/// Time between two rounds (passes of the main loop) when nothing happens.
const ROUND: Duration = Duration::from_secs(1);
/// Time between two rounds while a gate queues the failed I/O of a guest.
const HURRY: Duration = Duration::from_millis(250);
/// Time between two rounds while all volumes are raid1 over NVMe/TCP, and nothing happens to them. Each of their failures
/// is an event, so these rounds only compare the speeds of the disks.
const CALM: Duration = Duration::from_secs(5);
/// Time between two looks at whether a vg-tool has ended, or at the kernel's events while tables change.
const SOON: Duration = Duration::from_millis(100);
/// A round reads all volumes. So what can wait does so for this many times the processor time of the last one.
const GATHER: u32 = 20;
/// How long the driver may take to find a disk again, before a guest continues without that disk.
const FOUND: Duration = Duration::from_secs(3);

pub fn run(socket: Option<&Path>, ready_fd: Option<u32>) -> anyhow::Result<()> {
    let socket = socket.map(Path::to_owned);
    let signals = signal_fd(&[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP])?;
    let open = || match Control::open() {
        Ok(control) => Ok(control),
        // The kernel's module for device-mapper is loaded when the first volume is activated.
        Err(error) => Err(NotYet(format!("{CONTROL}: {error}")).into()),
    };
    Ready::new(ready_fd).announce().context("ready-fd")?;
    let targets = dead_disks::start(socket.clone()).context("cannot start the thread that watches remote disks")?;
    deny::start(socket.clone()).context("cannot start the thread that denies fenced hosts")?;
    error_recovery::start().context("cannot start the thread that limits the disks' time for bad sectors")?;
    grown_volumes::start(socket.clone()).context("cannot start the thread that reloads grown volumes")?;
    let stalls = Stalls::start(socket.clone()).context("cannot start the thread that reports stalled volumes")?;
    pending_moves::start(socket.clone(), stalls.clone())
        .context("cannot start the thread that finishes pending moves")?;
    let has_lost_cache = failed_flushes::start(socket.clone(), stalls.clone())
        .context("cannot start the thread that watches for failed flushes")?;
    remote_commands::start(socket.clone())
        .context("cannot start the thread that runs other hosts' vg-tool commands")?;
    vouch::start(socket.clone()).context("cannot start the thread that vouches for NVMe/TCP connections")?;
    let report = Report::start(socket.clone()).context("cannot start the thread that reports wrong disks")?;
    thread::spawn(load_modules);
    let pause = || {
        // Without device-mapper no volume is active, so what stood still before a reboot has ended.
        stalls.tell(Finder::Gates, []);
        stalls.tell(Finder::SlowDisks, []);
        sleep(&signals, None, Instant::now() + ROUND).map(|woken| woken != Woken::Signal)
    };
    let Some(control) = wait_until_there(open, pause)? else { return Ok(()) };
    bad_sectors::finish_earlier(&control)
        .context("cannot resume the devices that the previous vg-keeper left suspended")?;
    let mut daemon = Daemon {
        control,
        cluster: Cluster::new(socket.clone()),
        started: Instant::now(),
        keeper: Rounds::default(),
        pauses: Pauses::read().context("cannot read the list of paused guests")?,
        watched: Watched::new(stalls),
        healing: None,
        labels: Labels::default(),
        targets,
        report,
        mirrors: Mirrors::default(),
        refreshes: Refreshes::default(),
        disks: Vec::new(),
        events: Events::default(),
        gaps: Gaps::new(),
        has_lost_cache,
    };
    daemon.watched.sectors.begin_trace();
    let mut throttle = Throttle::new();
    let mut pulse = Pulse::start("vg-keeper", socket.as_deref());
    loop {
        // Arm the poll before the round, so that a device-mapper event during the round also ends the wait below.
        let began = processor_time();
        daemon.events.has_failure(&daemon.control).context(CONTROL)?;
        let mut rest = daemon.round()?;
        // Closing a disk takes time for each of its volumes, so do it only when no step is due for a guest. It fails
        // while a volume is being deactivated; the next round retries.
        if !rest.pause.is_zero() {
            let closed = close_idle(&daemon.control, &mut daemon.labels)
                .and_then(|is_unfinished| close_exchanged(&daemon.control, &mut daemon.labels).map(|()| is_unfinished));
            match closed {
                Ok(true) => rest.pause = Duration::ZERO,
                Ok(false) => {}
                Err(error) => {
                    log(format_args!("cannot hold the I/O of volumes on a disk that is down or exchanged: {error}"));
                }
            }
        }
        throttle.adjust(&daemon.control, rest.pause == CALM);
        pulse.beat();
        if daemon.rest(&signals, &rest, processor_time().saturating_sub(began))? == Woken::Signal {
            daemon.watched.sectors.end();
            pulse.end();
            return Ok(());
        }
    }
}

/// Loads the kernel modules for gates, mirrors and Xen's back ends in advance. Otherwise the first start of a domain,
/// which may be a failover, would wait for them. Debian leaves the back ends to udev, and xl gives up after ten seconds
/// if udev is busy. What fails here is still loaded on demand.
fn load_modules() {
    let mut command = Command::new("modprobe");
    command
        .args(["-aq", "dm-multipath", "dm-round-robin", "dm-delay", "dm-raid", "raid1", "xen-blkback", "xen-netback"])
        .stdin(Stdio::null())
        .stderr(Stdio::null());
    let _ = unblock_signals(&mut command).status();
}

/// What this thread has used so far.
fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

fn working_disks() -> Vec<Disk> {
    Disk::all().into_iter().filter(|disk| !disk.is_down()).collect()
}

#[derive(PartialEq, Eq)]
enum Woken {
    Signal,
    Event,
    Time,
}

/// The wait until the next round.
struct Rest {
    pause: Duration,
    /// A guest waits for a disk.
    is_urgent: bool,
    /// A copy is stale.
    is_degraded: bool,
    /// Each failure is an event, so no look has to find one.
    has_events: bool,
}

/// Waits for a device-mapper event or a signal, at most until `until`.
fn sleep(signals: &SignalFd, control: Option<&Control>, until: Instant) -> anyhow::Result<Woken> {
    let mut fds = vec![PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
    fds.extend(control.map(|control| PollFd::new(control.as_fd(), PollFlags::POLLIN)));
    poll_until(&mut fds, Some(until))?;
    Ok(match fds.iter().position(|fd| fd.any() == Some(true)) {
        Some(0) => Woken::Signal,
        Some(_) => Woken::Event,
        None => Woken::Time,
    })
}

struct Daemon {
    control: Control,
    cluster: Cluster,
    started: Instant,
    keeper: Rounds,
    pauses: Pauses,
    watched: Watched,
    /// The thread that waits for `xen-domctl heal`.
    healing: Option<JoinHandle<io::Result<Output>>>,
    labels: Labels,
    targets: dead_disks::Targets,
    report: Report,
    mirrors: Mirrors,
    refreshes: Refreshes,
    /// The remote disks that worked at the last round.
    disks: Vec<Disk>,
    events: Events,
    gaps: Gaps,
    /// A record has been changed for a failed flush.
    has_lost_cache: Arc<AtomicBool>,
}

impl Daemon {
    /// Waits until the next round is due, or something has changed. A failure and a waiting guest end the wait within [`SOON`].
    /// Other changes are gathered, in proportion to the `cost` of the last round.
    fn rest(&mut self, signals: &SignalFd, rest: &Rest, cost: Duration) -> anyhow::Result<Woken> {
        let is_pressing = rest.is_urgent || !rest.has_events || self.mirrors.is_pressing(&self.refreshes);
        let gathered = Instant::now() + if is_pressing { Duration::ZERO } else { (cost * GATHER).min(CALM) };
        let mut until = Instant::now() + rest.pause;
        if !rest.pause.is_zero() {
            until = until.max(gathered);
        }
        loop {
            let look = if self.refreshes.is_running() {
                SOON
            } else if rest.is_urgent {
                HURRY
            } else {
                ROUND
            };
            let woken = sleep(signals, Some(&self.control), until.min(Instant::now() + look))?;
            if woken == Woken::Signal || Instant::now() >= until || self.refreshes.has_ended() {
                return Ok(woken);
            }
            if woken == Woken::Event {
                let began = processor_time();
                if rest.is_urgent || self.events.has_failure(&self.control).context(CONTROL)? {
                    return Ok(woken);
                }
                until = until.min(gathered);
                // Even that look grows with the devices, and more tables are about to follow.
                thread::sleep((processor_time().saturating_sub(began) * GATHER).min(SOON));
            }
            if working_disks() != self.disks || self.has_lost_cache.load(Relaxed) {
                return Ok(Woken::Event);
            }
            // What a refresh changes can wait for its end.
            let follows = rest.is_urgent || rest.is_degraded && !self.refreshes.is_running();
            if follows && until > gathered && self.cluster.has_changed() {
                until = gathered;
            }
        }
    }

    /// How long to wait after a round that has left nothing to do.
    fn pause(&self, gates: &Gates, volumes: &Volumes, is_settled: bool) -> Rest {
        let is_urgent = gates.values().any(|seen| seen.gate.is_waiting());
        // Nothing but a look tells what a guest's md has done, that an AoE address has got another disk, or that a migration
        // has left a volume parked.
        let has_events = gates.keys().all(|id| self.keeper.view.known.mirrors_with(id).next().is_some())
            && self.disks.iter().all(Disk::needs_flushes)
            && !self.watched.sectors.is_busy()
            && volumes.parked.is_empty();
        let pause = match (is_urgent, has_events) {
            (true, false) => HURRY,
            (false, true) if is_settled && !gates.is_empty() && volumes.are_still() => CALM,
            _ => ROUND,
        };
        Rest { pause, is_urgent, has_events, is_degraded: self.keeper.is_degraded(gates) }
    }

    /// Looks at the gates and does what is due.
    fn round(&mut self) -> anyhow::Result<Rest> {
        let former = std::mem::replace(&mut self.disks, working_disks());
        for disk in self.disks.iter().filter(|disk| !former.contains(disk)) {
            self.keeper.note_new_disk(self.started.elapsed(), disk.owner().as_deref());
            self.refreshes.forget_pauses();
        }
        if let Some(thread) = self.healing.take_if(|thread| thread.is_finished()) {
            self.healed(thread);
        }
        self.report.tell(
            restore(&self.control, &mut self.labels).context("cannot restore the volumes' device-mapper tables")?,
        );
        if self.refreshes.collect() | self.has_lost_cache.swap(false, Relaxed) {
            self.keeper.forget_news();
        }
        let (gates, volumes) = (self.look()?, self.volumes());
        // Block volumes that have lost a leg before asking the cluster, because its answer may take seconds.
        self.hold(&gates, &volumes);
        self.mirrors.note_turns(&volumes, &mut self.refreshes);
        self.watched.tend(&self.control, self.started.elapsed(), &self.keeper, (&gates, &volumes.mirrored));
        if self.keeper.view.quorate && self.watched.sectors.record(&self.control, &mut self.cluster) {
            self.keeper.forget_news();
        }
        if self.keeper.is_degraded(&gates) && !self.cluster.has_changed() {
            self.keeper.note_unchanged(self.started.elapsed());
        }
        if volumes.parked.is_empty() && self.gaps.is_empty() && (gates.is_empty() || self.can_rest(&gates, &volumes)) {
            return Ok(self.pause(&gates, &volumes, !self.mirrors.has_healing_left()));
        }
        // A later gap may be in a table that is newer than the record and the tables of this round.
        let known_gaps = self.gaps.position();
        let news = self.cluster.read();
        self.keeper.learn(self.started.elapsed(), news);
        // Activate the parked volumes (placeholders that queue I/O) of this host's domains. xen-domctl normally does
        // that after a migration, but it may have been killed.
        for (_, path) in
            volumes.parked.iter().filter(|(id, _)| self.keeper.view.quorate && self.keeper.view.known.is_needed(id))
        {
            self.refreshes.unpark(path);
        }
        self.watched.locate(&self.control, self.started.elapsed(), &self.keeper.view.known);
        // The cluster may have taken seconds to answer, so the gates are read again.
        let (mut gates, mut volumes) = (self.look()?, self.volumes());
        // This loop ends, because each step changes the record or the gates of a mirrored volume.
        while self.mirrors.keep(
            (&self.control, &mut self.cluster, &mut self.refreshes, &self.watched.sectors),
            &mut self.keeper.view,
            (&gates, &volumes),
        ) {
            (gates, volumes) = (self.look()?, self.volumes());
        }
        if self.keeper.view.quorate {
            self.gaps.keep_only(known_gaps, &tables_with_gaps(&volumes.mirrored, &self.keeper.view.known, &gates));
        }
        self.hold(&gates, &volumes);
        let steps = self.steps(&gates);
        let done = self.perform_all(&steps, &gates);
        // Once a copy is recorded as stale it may be failed. Its guest waits for that, so do not wait for a new round.
        let is_new = |step: &Step| matches!(step, Step::Fail { .. }) && !steps.contains(step);
        let following: Vec<_> = self.steps(&gates).into_iter().filter(is_new).collect();
        self.perform_all(&following, &gates);
        if !done {
            self.watched.reread(&self.control, &self.keeper, &gates);
        }
        let rest = self.pause(&gates, &volumes, false);
        // If a step was done, further steps may be due now.
        Ok(Rest { pause: if done { Duration::ZERO } else { rest.pause }, ..rest })
    }

    fn can_rest(&self, gates: &Gates, volumes: &Volumes) -> bool {
        !self.watched.sectors.is_busy()
            && self.keeper.can_rest(self.started.elapsed(), now(), gates, self.pauses.domains())
            && Mirrors::can_rest(volumes, &self.keeper.view, gates, &self.refreshes)
    }

    fn steps(&self, gates: &Gates) -> Vec<Step> {
        self.keeper.steps(self.started.elapsed(), now(), gates, self.pauses.domains())
    }

    /// Performs the steps, and logs their errors. Returns whether any step has changed something.
    fn perform_all(&mut self, steps: &[Step], gates: &Gates) -> bool {
        let mut done = false;
        for step in steps {
            match self.perform(step, gates) {
                Ok(performed) => done |= performed,
                // A failed step is not retried here: the next round decides again what to do.
                Err(error) => log(format_args!("{error:#}")),
            }
        }
        done
    }

    /// Notes the result of a finished `xen-domctl heal`, and logs its error unless that was logged last time.
    fn healed(&mut self, thread: JoinHandle<io::Result<Output>>) {
        let ailment = match thread.join() {
            Ok(Ok(output)) if output.status.success() => None,
            // Drop vg-tool's warnings about a missing disk, because it repeats them at each call.
            Ok(Ok(output)) => {
                let text = String::from_utf8_lossy(&output.stderr);
                Some(text.lines().filter(|line| !line.contains("WARNING: ")).collect::<Vec<_>>().join("\n"))
            }
            Ok(Err(error)) => Some(format!("cannot run xen-domctl heal: {error}")),
            Err(_) => Some("internal error: the thread that runs xen-domctl heal has crashed".into()),
        };
        if self.keeper.healed(ailment.as_deref()) {
            log(format_args!("{}", ailment.unwrap_or_default()));
        }
    }

    fn look(&mut self) -> io::Result<Gates> {
        self.watched.look(&self.control, self.started, &mut self.keeper, &self.targets)
    }

    fn volumes(&mut self) -> Volumes {
        let mut volumes = Volumes::read(&self.control);
        self.gaps.mark(&mut volumes);
        volumes
    }

    /// Blocks the volumes from which the kernel has dropped a leg, until the loss is recorded.
    fn hold(&mut self, gates: &Gates, volumes: &Volumes) {
        hold(&self.control, &mut self.keeper, gates, &volumes.mirrored);
        self.watched.sectors.call_off(|id| self.keeper.is_held(id));
    }

    fn perform(&mut self, step: &Step, gates: &Gates) -> anyhow::Result<bool> {
        match step {
            Step::Record { domain, record, why } => {
                let written = self.cluster.record(&mut self.keeper.view, domain, record);
                if written {
                    log(format_args!("{domain}: {why}"));
                } else {
                    self.keeper.forget_news();
                }
                return Ok(written);
            }
            Step::Fail { id } => {
                self.watched
                    .sectors
                    .fail(&self.control, &gates[id].gate)
                    .with_context(|| format!("cannot make the I/O of copy {id} return errors"))?;
            }
            Step::Revive { ids } => {
                let ids = &ids.iter().filter(|id| !self.watched.sectors.has_gate(id)).cloned().collect::<Vec<_>>();
                if ids.is_empty() {
                    return Ok(false);
                }
                // Wait only briefly if quorum or the disk's host is lost: the guests may be allowed to run degraded at
                // any moment, and must not wait for this attempt then.
                let view = &self.keeper.view;
                let is_away = |id: &String| gates[id].home.as_ref().is_some_and(|home| view.known.is_away(home));
                let patience = if !view.quorate || ids.iter().any(is_away) { HURRY } else { FOUND };
                let failed: Vec<_> = ids.iter().map(|id| &gates[id].gate).collect();
                let revived = revive(&self.control, &mut self.labels, &failed, patience);
                // Read the clock after the attempt, so that the retry interval counts from the attempt's end.
                self.keeper.revived(self.started.elapsed(), ids);
                let mut revived = revived.context("cannot retry the failed disks of mirrors")?;
                failed.iter().filter(|gate| !revived.contains(gate)).for_each(|gate| self.keeper.missed(&gate.id));
                // A host that has lost its disk's cache records that before it serves the disk again.
                if !revived.is_empty() && Disk::all().iter().any(Disk::needs_flushes) {
                    let news = self.cluster.read();
                    self.keeper.learn(self.started.elapsed(), news);
                    revived.retain(|gate| !self.keeper.view.known.must_leave(&gate.id));
                }
                for gate in revived {
                    if self.keeper.blames_outage(&gate.id) && self.watched.open(&self.control, gate).is_ok() {
                        continue;
                    }
                    // The rescue opens the gate when it has looked for a bad sector.
                    let known = (&self.keeper.view.known, gates);
                    self.watched
                        .sectors
                        .rescue(&self.control, known, gate, None)
                        .context("cannot check a failed copy for bad sectors")?;
                }
            }
            Step::Pause { domain, why } => {
                self.pauses.pause(domain)?;
                log(format_args!("{domain}: paused: {why}"));
            }
            Step::Resume { domain } => {
                self.pauses.resume(domain)?;
                log(format_args!("{domain}: unpaused"));
            }
            Step::Heal { domain } => {
                if !self.keeper.heals(self.started.elapsed(), domain) {
                    return Ok(false);
                }
                let mut command = Command::new("xen-domctl");
                command.args(["heal", "--kept", domain]).env_remove(nines_cli::LOG).stdin(Stdio::null());
                self.healing = Some(thread::spawn(move || unblock_signals(&mut command).output()));
                return Ok(false);
            }
        }
        Ok(true)
    }
}

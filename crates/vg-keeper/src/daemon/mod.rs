//! The main loop: checks the gates after each device-mapper event and at intervals, and does what [`Rounds`] decides.
//! One pass of the loop is called a round. [`run`] also starts the threads that work beside the loop.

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
use replica::gate::Gate;
use transport::Disk;

use crate::act::error_table::restore;
use crate::act::guest_md::Pauses;
use crate::act::mirrors::{Handles, Mirrors, Refreshes, hold, tables_with_gaps};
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
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two rounds while a gate queues the failed I/O of a guest.
const URGENT_ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// Time between two rounds while all volumes are raid1 over NVMe/TCP, and nothing happens to them. Each of their failures
/// is an event, so these rounds only compare the speeds of the disks.
const IDLE_ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two checks of whether a vg-tool has ended, or of the kernel's events while tables change.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A round reads all volumes, which costs CPU time. So after a change that is not urgent, the next round is delayed by
/// this many times the CPU time of the last round, and handles all changes of that time together.
const GATHER_FACTOR: u32 = 20;
/// How long the driver may take to find a disk again, before a guest continues without that disk.
const REVIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts all threads, and runs the main loop until a signal ends it.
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
        sleep(&signals, None, Instant::now() + ROUND_INTERVAL).map(|woken| woken != Woken::Signal)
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
        let began = cpu_time();
        // Arm the poll before the round, so that a device-mapper event during the round also ends the wait below.
        daemon.events.has_failure(&daemon.control).context(CONTROL)?;
        let mut wait = daemon.round()?;
        // Closing a disk takes time for each of its volumes, so do it only when no step is due for a guest. It fails
        // while a volume is being deactivated; the next round retries.
        if !wait.pause.is_zero() {
            match daemon.close_disks() {
                Ok(true) => wait.pause = Duration::ZERO,
                Ok(false) => {}
                Err(error) => {
                    log(format_args!("cannot hold the I/O of volumes on a disk that is down or exchanged: {error}"));
                }
            }
        }
        throttle.adjust(&daemon.control, wait.pause == IDLE_ROUND_INTERVAL);
        pulse.beat();

        let cost = cpu_time().saturating_sub(began);
        if daemon.wait_for_next_round(&signals, &wait, cost)? == Woken::Signal {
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

/// The CPU time that this thread has used so far.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

fn working_disks() -> Vec<Disk> {
    Disk::all().into_iter().filter(|disk| !disk.is_down()).collect()
}

/// What has ended a wait.
#[derive(PartialEq, Eq)]
enum Woken {
    Signal,
    Event,
    Time,
}

/// The wait until the next round.
struct Wait {
    pause: Duration,
    /// A guest waits for a disk.
    is_urgent: bool,
    /// A copy is stale.
    is_degraded: bool,
    /// Each failure is an event, so no round has to search for one.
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

/// The state of the main loop.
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
    /// Waits until the next round is due, or something has changed. A failure and a waiting guest end the wait within
    /// [`POLL_INTERVAL`]. Other changes are gathered, in proportion to the `cost` of the last round.
    fn wait_for_next_round(&mut self, signals: &SignalFd, wait: &Wait, cost: Duration) -> anyhow::Result<Woken> {
        let must_not_delay = wait.is_urgent || !wait.has_events || self.mirrors.is_urgent(&self.refreshes);
        let delay = if must_not_delay { Duration::ZERO } else { (cost * GATHER_FACTOR).min(IDLE_ROUND_INTERVAL) };
        let gathered = Instant::now() + delay;
        let mut until = Instant::now() + wait.pause;
        if !wait.pause.is_zero() {
            until = until.max(gathered);
        }
        loop {
            let poll_interval = if self.refreshes.is_running() {
                POLL_INTERVAL
            } else if wait.is_urgent {
                URGENT_ROUND_INTERVAL
            } else {
                ROUND_INTERVAL
            };
            let woken = sleep(signals, Some(&self.control), until.min(Instant::now() + poll_interval))?;
            if woken == Woken::Signal || Instant::now() >= until || self.refreshes.has_ended() {
                return Ok(woken);
            }
            if woken == Woken::Event {
                let began = cpu_time();
                if wait.is_urgent || self.events.has_failure(&self.control).context(CONTROL)? {
                    return Ok(woken);
                }
                until = until.min(gathered);
                // Even that check grows with the devices, and more tables are about to follow.
                thread::sleep((cpu_time().saturating_sub(began) * GATHER_FACTOR).min(POLL_INTERVAL));
            }
            if working_disks() != self.disks || self.has_lost_cache.load(Relaxed) {
                return Ok(Woken::Event);
            }
            // What a refresh changes can wait for its end.
            let polls_cluster = wait.is_urgent || (wait.is_degraded && !self.refreshes.is_running());
            if polls_cluster && until > gathered && self.cluster.has_changed() {
                until = gathered;
            }
        }
    }

    /// How long to wait after a round that has left nothing to do. `is_settled`: the round had no need to ask the
    /// cluster, and no volume waits for a refresh.
    fn pause(&self, gates: &Gates, volumes: &Volumes, is_settled: bool) -> Wait {
        let is_urgent = gates.values().any(|seen| seen.gate.is_waiting());
        // Only a round finds out what a guest's md has done, that an AoE address has got another disk, or that a migration
        // has left a volume parked.
        let has_events = gates.keys().all(|id| self.keeper.view.known.mirrors_with(id).next().is_some())
            && self.disks.iter().all(Disk::needs_flushes)
            && !self.watched.sectors.is_busy()
            && volumes.parked.is_empty();
        let pause = match (is_urgent, has_events) {
            (true, false) => URGENT_ROUND_INTERVAL,
            (false, true) if is_settled && !gates.is_empty() && volumes.are_all_idle() => IDLE_ROUND_INTERVAL,
            _ => ROUND_INTERVAL,
        };
        Wait { pause, is_urgent, has_events, is_degraded: self.keeper.is_degraded(gates) }
    }

    /// Closes the disks that are down or exchanged. Returns true if that has to go on after the next round.
    fn close_disks(&mut self) -> io::Result<bool> {
        let is_unfinished = close_idle(&self.control, &mut self.labels)?;
        close_exchanged(&self.control, &mut self.labels)?;
        Ok(is_unfinished)
    }

    /// Takes note of the disks that have appeared, and of what other threads have done since the last round.
    fn collect_changes(&mut self) -> anyhow::Result<()> {
        let former = std::mem::replace(&mut self.disks, working_disks());
        for disk in self.disks.iter().filter(|disk| !former.contains(disk)) {
            self.keeper.note_new_disk(self.started.elapsed(), disk.owner().as_deref());
            self.refreshes.forget_pauses();
        }
        if let Some(thread) = self.healing.take_if(|thread| thread.is_finished()) {
            self.healed(thread);
        }
        let wrong_disks =
            restore(&self.control, &mut self.labels).context("cannot restore the volumes' device-mapper tables")?;
        self.report.tell(wrong_disks);

        let has_refreshed = self.refreshes.collect();
        let has_lost_cache = self.has_lost_cache.swap(false, Relaxed);
        if has_refreshed || has_lost_cache {
            self.keeper.forget_news();
        }
        Ok(())
    }

    /// Reads the gates and does what is due.
    fn round(&mut self) -> anyhow::Result<Wait> {
        self.collect_changes()?;
        let gates = self.read_gates()?;
        let volumes = self.read_volumes();
        // Block volumes that have lost a leg before asking the cluster, because its answer may take seconds.
        self.hold(&gates, &volumes);
        self.mirrors.note_turns(&volumes, &mut self.refreshes);
        self.watched.check_sectors_and_stalls(
            &self.control,
            self.started.elapsed(),
            &self.keeper,
            &gates,
            &volumes.mirrored,
        );
        if self.keeper.view.quorate {
            let has_recorded = self.watched.sectors.record(&self.control, &mut self.cluster);
            if has_recorded {
                self.keeper.forget_news();
            }
        }
        if self.keeper.is_degraded(&gates) && !self.cluster.has_changed() {
            self.keeper.note_unchanged(self.started.elapsed());
        }
        let needs_cluster = !volumes.parked.is_empty() || !self.gaps.is_empty();
        if !needs_cluster && (gates.is_empty() || self.can_rest(&gates, &volumes)) {
            return Ok(self.pause(&gates, &volumes, !self.mirrors.has_healing_left()));
        }

        // A later gap may be in a table that is newer than the record and the tables of this round.
        let known_gaps = self.gaps.position();
        self.read_cluster();
        self.unpark(&volumes);
        self.watched.locate(&self.control, self.started.elapsed(), &self.keeper.view.known);
        let (gates, volumes) = self.keep_mirrors()?;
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

        let wait = self.pause(&gates, &volumes, false);
        // If a step was done, further steps may be due now.
        Ok(Wait { pause: if done { Duration::ZERO } else { wait.pause }, ..wait })
    }

    fn read_cluster(&mut self) {
        let news = self.cluster.read();
        self.keeper.learn(self.started.elapsed(), news);
    }

    /// Activates the parked volumes (placeholders that queue I/O) of this host's domains. xen-domctl normally does that
    /// after a migration, but it may have been killed.
    fn unpark(&mut self, volumes: &Volumes) {
        let view = &self.keeper.view;
        for (id, path) in &volumes.parked {
            if view.quorate && view.known.is_needed(id) {
                self.refreshes.unpark(path);
            }
        }
    }

    /// Performs the steps of the mirrored volumes until none is due, and returns the gates and tables as they are then. It
    /// reads them first, because the cluster may have taken seconds to answer.
    fn keep_mirrors(&mut self) -> io::Result<(Gates, Volumes)> {
        // This loop ends, because each step changes the record or the gates of a mirrored volume.
        loop {
            let gates = self.read_gates()?;
            let volumes = self.read_volumes();
            let handles = Handles {
                control: &self.control,
                cluster: &mut self.cluster,
                refreshes: &mut self.refreshes,
                sectors: &self.watched.sectors,
            };
            let has_changed = self.mirrors.keep(handles, &mut self.keeper.view, &gates, &volumes);
            if !has_changed {
                return Ok((gates, volumes));
            }
        }
    }

    /// Whether nothing is due, so that the round can end without asking the cluster.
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
        let failure = match thread.join() {
            Ok(Ok(output)) if output.status.success() => None,
            // Drop vg-tool's warnings about a missing disk, because it repeats them at each call.
            Ok(Ok(output)) => {
                let text = String::from_utf8_lossy(&output.stderr);
                Some(text.lines().filter(|line| !line.contains("WARNING: ")).collect::<Vec<_>>().join("\n"))
            }
            Ok(Err(error)) => Some(format!("cannot run xen-domctl heal: {error}")),
            Err(_) => Some("internal error: the thread that runs xen-domctl heal has crashed".into()),
        };
        let is_new = self.keeper.healed(failure.as_deref());
        if is_new {
            log(format_args!("{}", failure.unwrap_or_default()));
        }
    }

    fn read_gates(&mut self) -> io::Result<Gates> {
        self.watched.read_gates(&self.control, self.started, &mut self.keeper, &self.targets)
    }

    fn read_volumes(&mut self) -> Volumes {
        let mut volumes = Volumes::read(&self.control);
        self.gaps.mark(&mut volumes);
        volumes
    }

    /// Blocks the volumes from which the kernel has dropped a leg, until the loss is recorded.
    fn hold(&mut self, gates: &Gates, volumes: &Volumes) {
        hold(&self.control, &mut self.keeper, gates, &volumes.mirrored);
        self.watched.sectors.cancel(|id| self.keeper.is_held(id));
    }

    /// Returns whether the step has changed something.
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
                let ids: Vec<_> = ids.iter().filter(|id| !self.watched.sectors.has_gate(id)).cloned().collect();
                if ids.is_empty() {
                    return Ok(false);
                }
                for gate in self.reconnect(&ids, gates)? {
                    self.reopen(gate, gates)?;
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
                self.start_healing(domain);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Tries to reconnect the disks behind the gates `ids`. Returns the gates that may be opened.
    fn reconnect<'a>(&mut self, ids: &[String], gates: &'a Gates) -> anyhow::Result<Vec<&'a Gate>> {
        // Wait only briefly if quorum or the disk's host is lost: the guests may be allowed to run degraded at any
        // moment, and must not wait for this attempt then.
        let view = &self.keeper.view;
        let is_away = |id: &String| gates[id].home.as_ref().is_some_and(|home| view.known.is_away(home));
        let timeout = if !view.quorate || ids.iter().any(is_away) { URGENT_ROUND_INTERVAL } else { REVIVE_TIMEOUT };
        let failed: Vec<_> = ids.iter().map(|id| &gates[id].gate).collect();
        let revived = revive(&self.control, &mut self.labels, &failed, timeout);
        // Read the clock after the attempt, so that the retry interval counts from the attempt's end.
        self.keeper.revived(self.started.elapsed(), ids);

        let mut revived = revived.context("cannot retry the failed disks of mirrors")?;
        for gate in failed.iter().filter(|gate| !revived.contains(gate)) {
            self.keeper.note_unreachable(&gate.id);
        }
        // A host that has lost its disk's cache records that before it serves the disk again.
        if !revived.is_empty() && Disk::all().iter().any(Disk::needs_flushes) {
            self.read_cluster();
            revived.retain(|gate| !self.keeper.view.known.must_leave(&gate.id));
        }
        Ok(revived)
    }

    /// Opens a gate whose disk is back. Unless an outage explains the failure, a rescue first searches for a bad sector.
    fn reopen(&mut self, gate: &Gate, gates: &Gates) -> anyhow::Result<()> {
        if self.keeper.blames_outage(&gate.id) {
            let opened = self.watched.open(&self.control, gate);
            if opened.is_ok() {
                return Ok(());
            }
        }
        self.watched
            .sectors
            .rescue(&self.control, &self.keeper.view.known, gates, gate, None)
            .context("cannot check a failed copy for bad sectors")
    }

    /// Starts `xen-domctl heal`, unless it runs already for any domain.
    fn start_healing(&mut self, domain: &str) {
        let may_start = self.keeper.heals(self.started.elapsed(), domain);
        if may_start {
            let mut command = Command::new("xen-domctl");
            command.args(["heal", "--kept", domain]).env_remove(nines_cli::LOG).stdin(Stdio::null());
            self.healing = Some(thread::spawn(move || unblock_signals(&mut command).output()));
        }
    }
}

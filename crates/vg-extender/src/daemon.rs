//! The main loop: waits for device-mapper's events, and keeps a thread for each space. A space is something that can
//! fill up: a snapshot, or the data or the metadata of a thin pool.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nines_cli::{No, NotYet, Pulse, Ready, log, wait_until_there};
use nines_sys::dm::{CONTROL, Control};
use nines_sys::file::open_lock;
use nines_sys::poll::poll_until;
use nines_sys::proc::{lock_memory, run_realtime, signal_fd};
use nix::fcntl::{Flock, FlockArg};
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;

use crate::Args;
use crate::holds::{Hold, Holds};
use crate::spaces::Space;
use crate::watch::Watch;

const RUN: &str = "/run/vg-extender";
/// The longest time between two scans of the device-mapper devices.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

pub fn run(args: &Args) -> anyhow::Result<()> {
    let signals = signal_fd(&[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP])?;
    let folder = Path::new(RUN);
    let lock = fs::create_dir_all(folder).and_then(|()| open_lock(&folder.join("lock"))).context(RUN)?;
    let Ok(_lock) = Flock::lock(lock, FlockArg::LockExclusiveNonblock) else {
        return Err(No("another vg-extender runs on this host".into()).into());
    };
    let locked = lock_memory();
    let prioritised = run_realtime();
    if let Err(error) = locked.and(prioritised) {
        log(format_args!(
            "cannot lock memory or get real-time priority: {error}: on a busy host a snapshot may overflow"
        ));
    }
    Ready::new(args.ready_fd).announce().context("ready-fd")?;

    // The kernel's module for device-mapper is loaded when the first volume is activated.
    let open = || Control::open().map_err(|error| NotYet(format!("{CONTROL}: {error}")).into());
    let Some(control) = wait_until_there(open, || wait(&signals, None))? else { return Ok(()) };
    ensure!(control.version().context(CONTROL)? >= (4, 45, 0), "{CONTROL}: Linux 5.13 or later is needed");

    let (holds, inherited_holds) = Holds::open(&folder.join("held"), Control::open().context(CONTROL)?).context(RUN)?;
    let served = serve(&control, &signals, &holds, inherited_holds, Duration::from_secs(args.hold.into()));
    let resumed = holds.end().context("resume");
    served.and(resumed)
}

/// Runs until a signal arrives. `inherited_holds` are the devices that an earlier run has left suspended. `max_hold` is
/// the longest time that writers wait for one extension.
fn serve(
    control: &Control,
    signals: &SignalFd,
    holds: &Arc<Holds>,
    mut inherited_holds: Vec<Arc<Hold>>,
    max_hold: Duration,
) -> anyhow::Result<()> {
    let mut threads: BTreeMap<Space, JoinHandle<()>> = BTreeMap::new();
    let mut pulse = Pulse::start("vg-extender", None);
    loop {
        // Arm the event notification before the scan, so that any later event ends the wait below.
        control.await_event().context(CONTROL)?;
        let (starting, started) = mpsc::channel();
        threads.retain(|_, thread| !thread.is_finished());
        for space in Space::all(&control.list().context(CONTROL)?) {
            if let Some(thread) = threads.get(&space) {
                thread.thread().unpark();
            } else {
                let thread =
                    Watch::start(space.clone(), Arc::clone(holds), max_hold, starting.clone()).context("thread")?;
                threads.insert(space, thread);
            }
        }
        if !inherited_holds.is_empty() {
            // Keep the devices that an earlier run has suspended until the new threads have checked their spaces.
            drop(starting);
            let _ = started.recv_timeout(SCAN_INTERVAL);
            inherited_holds.clear();
        }
        pulse.beat();
        let keeps_running = wait(signals, Some(control.as_fd()))?;
        if !keeps_running {
            pulse.end();
            return Ok(());
        }
    }
}

/// Waits for a signal or an event, at most for one round. Returns whether the daemon keeps running.
fn wait(signals: &SignalFd, events: Option<BorrowedFd<'_>>) -> anyhow::Result<bool> {
    let mut fds: Vec<_> =
        events.into_iter().chain([signals.as_fd()]).map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
    poll_until(&mut fds, Some(Instant::now() + SCAN_INTERVAL))?;
    Ok(signals.read_signal()?.is_none())
}

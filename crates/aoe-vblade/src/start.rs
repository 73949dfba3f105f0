//! The startup of a target, up to the point where it serves.
//!
//! If a person or a script starts the target and something is wrong, the target prints the error and exits. Under
//! init(8) that is bad: init would restart it ten times in a moment, and then not at all for minutes. So under init the
//! target waits for disks and interfaces that do not exist yet.
//!
//! The target never waits for an address that another disk uses. If it waited, it would take over the address as soon
//! as the host of the other disk reboots.

use std::io::Write;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_cli::{Pulse, Ready, log};
use nines_sys::poll::poll_until;
use nines_sys::proc::signal_fd;
use nix::poll::{PollFd, PollFlags};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use nix::unistd::getppid;

use crate::args::{ExportOptions, Options, Source, table};
use crate::control::Control;
use crate::labels::{OtherDisk, TooEarly};
use crate::missing::{Reminder, missing};
use crate::sandbox::Sandbox;
use crate::serve::{AddressTaken, DiskTaken, Server, Setup};
use crate::state_files::StateFolder;

/// How often to look for missing files and interfaces.
const SEARCH_INTERVAL: Duration = Duration::from_millis(100);
/// How often to retry a disk that another process has claimed. The interval is long, because each attempt opens the
/// disk, and udev then examines it.
const CLAIM_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How a step of the startup has ended, if it has not failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Startup {
    Complete,
    EndedBySignal,
}

/// Starts the target, and serves until a signal ends the process.
///
/// # Errors
/// Something is wrong with the options, the table, a disk or an interface, or the address is taken.
pub fn serve(options: Options) -> anyhow::Result<()> {
    let Options { exports, process } = options;
    raise_descriptors();
    let ready = Ready::new(process.ready_fd).open().context("ready")?;
    let signals = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGUSR1];
    let signals = signal_fd(&signals).context("signalfd")?;
    let (exports, table) = match exports {
        Source::One(export) => (vec![export], None),
        Source::Table(path) => (table::read(&path)?, Some(path)),
    };

    let mut sandbox = Sandbox::default();
    if let Some(table) = &table {
        sandbox = sandbox.with_table(table, exports.iter().map(|export| export.opening.path.as_path()));
    }
    if let Some(folder) = &process.state {
        sandbox = sandbox.with_state(folder);
    }
    if let Some(socket) = &process.control {
        sandbox = sandbox.with_control(socket);
    }
    let sandbox = if process.no_sandbox { None } else { Some(sandbox) };

    let control = process.control.as_deref().map(Control::open).transpose()?;
    let state = process.state.as_deref().map(StateFolder::open).transpose()?;
    let buffers = exports.iter().map(|export| usize::from(export.buffers)).sum();
    let setup = Setup { engine: process.engine, control, state, table, buffers };
    let mut server = Server::new(setup, &signals)?;
    // Only the target of a cluster's host has a table and a state. Its pulse is a heartbeat, by which cluster-join
    // detects a hung event loop. The pulse must begin before the sandbox closes.
    let is_clustered = server.has_table() && process.state.is_some();
    let mut pulse = if is_clustered { Pulse::start("aoe-vblade", None) } else { Pulse::default() };
    match start(&mut server, &exports, sandbox.as_ref(), &signals) {
        Ok(Startup::Complete) => {}
        Ok(Startup::EndedBySignal) => {
            pulse.end();
            return Ok(());
        }
        Err(error) => {
            // Waiting for an administrator is no hang.
            pulse.end();
            drop(server);
            return give_up(error, &signals);
        }
    }

    server.advertise();
    ready.announce().context("ready")?;
    nines_cli::never_wait_for_stderr();
    server.run(&signals, &mut pulse)
}

/// Raises the limit of open files: an export needs up to four, and a table may have a thousand exports.
pub(crate) fn raise_descriptors() {
    if let Ok((_, most)) = getrlimit(Resource::RLIMIT_NOFILE) {
        // If the limit cannot be raised, the last exports of a long table are not served, and an error is logged.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, most, most);
    }
}

/// Prepares everything that is needed to serve.
fn start(
    server: &mut Server,
    exports: &[ExportOptions],
    sandbox: Option<&Sandbox>,
    signals: &SignalFd,
) -> anyhow::Result<Startup> {
    if server.has_table() {
        for export in exports {
            // If one disk of a table cannot be served, the others are served all the same.
            if let Err(error) = server.open(export) {
                log(format_args!("{}: not served: {error:#}", export.address));
            }
        }
        server.claim()?;
    } else {
        for export in exports {
            if open(server, export, signals)? == Startup::EndedBySignal {
                return Ok(Startup::EndedBySignal);
            }
        }
    }

    if let Some(sandbox) = sandbox {
        sandbox.confine();
    }
    server.launch()?;
    server.serve()?;

    let mut stdout = nines_cli::stdout();
    for line in server.lines() {
        // Ignore a write error: the disk is served even if stdout is closed.
        let _ = writeln!(stdout, "pid {}: {line}", std::process::id());
    }
    let _ = stdout.flush();
    if let Some(sandbox) = sandbox {
        sandbox.seal();
    }
    Ok(Startup::Complete)
}

/// Opens the single export. If init started the target, waits for a missing disk or interface.
fn open(server: &mut Server, export: &ExportOptions, signals: &SignalFd) -> anyhow::Result<Startup> {
    let by_init = is_started_by_init();
    let address = export.address;
    let mut logged = String::new();
    let mut reminder = Reminder::default();
    loop {
        let awaited = if by_init { missing(export) } else { None };
        let (obstacle, pause) = match awaited {
            Some(missing) => (missing, SEARCH_INTERVAL),
            None => match server.open(export).and_then(|()| server.claim()) {
                Err(error) if by_init && error.is::<DiskTaken>() => (format!("{error:#}"), CLAIM_RETRY_DELAY),
                Err(error) if error.is::<TooEarly>() => (error.to_string(), CLAIM_RETRY_DELAY),
                // Keep running, so that the control socket can report why nothing is served.
                Err(error) if by_init && error.is::<OtherDisk>() => {
                    log(format_args!("{address}: not served until SIGHUP: {error}"));
                    return Ok(Startup::Complete);
                }
                other => return other.map(|()| Startup::Complete),
            },
        };
        if obstacle != logged {
            log(format_args!("{address}: waiting: {obstacle}"));
            logged = obstacle;
            reminder = Reminder::default();
        } else if reminder.is_due(Instant::now()) {
            log(format_args!(
                "{address}: still waiting: {obstacle}; check the names in the line that starts this target"
            ));
        }
        let must_exit = await_signal(signals, Some(pause))?;
        if must_exit {
            return Ok(Startup::EndedBySignal);
        }
    }
}

/// Handles a failed start. If init started the target and another disk uses the address, the process serves nothing and
/// waits for a signal instead of exiting, because an administrator has to act first.
///
/// # Errors
/// The error that the start has failed with.
fn give_up(error: anyhow::Error, signals: &SignalFd) -> anyhow::Result<()> {
    if !is_started_by_init() || !error.is::<AddressTaken>() {
        return Err(error);
    }
    log(format_args!("{error:#}; not served until SIGHUP"));
    let must_exit = await_signal(signals, None)?;
    if must_exit { Ok(()) } else { Err(error) }
}

fn is_started_by_init() -> bool {
    getppid().as_raw() == 1
}

/// Waits up to `most` for a signal. Returns whether the signal ends the target; SIGHUP ends only the wait.
fn await_signal(signals: &SignalFd, most: Option<Duration>) -> anyhow::Result<bool> {
    let until = most.map(|most| Instant::now() + most);
    loop {
        let _ = poll_until(&mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)], until);
        while let Some(info) = signals.read_signal()? {
            match Signal::try_from(info.ssi_signo.cast_signed()) {
                Ok(Signal::SIGHUP) => return Ok(false),
                Ok(Signal::SIGUSR1) => {}
                _ => return Ok(true),
            }
        }
        if until.is_some_and(|until| Instant::now() >= until) {
            return Ok(false);
        }
    }
}

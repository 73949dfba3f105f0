//! `xend start|stop|restart|status`. Xen has had no xend since 4.5. `xen-domctl receive` and `xen-keeper` do its work
//! of receiving and watching domains. As with xend, domains keep running while these daemons are stopped.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Parser, Subcommand};
use nines_cli::{Exit, log};
use nines_sys::poll::Polling;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use xen_host::monitor::log_folder;
use xen_host::notes::{RunDir, remove};
use xen_host::presence::{BY_XEND, Byte, Daemon, stop_file};

/// Each daemon has a file in which it locks single bytes ([`Byte`]). The holder of such a lock shows the daemon's
/// state.
const DAEMONS: [Daemon; 2] = [Daemon::Receive, Daemon::Keeper];
/// How long a daemon may take to end. `receive` first finishes the migrations that have got the source's "go".
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long init may take to start a daemon again, and how long a new daemon may take to get ready.
const START_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The exit status of `status` for a service that does not run, as in the Linux Standard Base.
const NOT_RUNNING: u8 = 3;

/// Start and stop the daemons that receive and watch Xen domains
///
/// These are `xen-domctl receive` and `xen-keeper`. Domains run on while they are stopped.
#[derive(Debug, Parser)]
#[command(name = "xend", version)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Clone, Copy, Subcommand)]
pub(crate) enum Verb {
    /// Start the daemons that do not run
    Start,
    /// End the daemons; if init starts them again, they wait for `start`
    Stop,
    /// Stop the daemons, and start them again
    Restart,
    /// Show whether the daemons run; the exit status is 3 if one does not
    Status,
}

/// Runs the program.
///
/// # Errors
/// A daemon does not start or does not end.
pub fn main(args: &Args) -> anyhow::Result<Exit> {
    run(args.verb)
}

pub(crate) fn run(verb: Verb) -> anyhow::Result<Exit> {
    let run = RunDir::open()?;
    if matches!(verb, Verb::Status) {
        return status(&run);
    }
    // Take a lock, because two concurrent commands could both start the same daemon.
    let _alone =
        Flock::lock(File::create(run.hidden("xend.lock"))?, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
    if matches!(verb, Verb::Stop | Verb::Restart) {
        stop(&run)?;
    }
    if matches!(verb, Verb::Start | Verb::Restart) {
        start(&run)?;
    }
    Ok(Exit::Ok)
}

fn status(run: &RunDir) -> anyhow::Result<Exit> {
    let mut out = nines_cli::stdout();
    let mut exit = Exit::Ok;
    for daemon in DAEMONS {
        let name = daemon.name();
        match daemon.file(run)?.holder(Byte::Works)? {
            Some(pid) => writeln!(out, "{name}: runs, pid {pid}")?,
            None => {
                writeln!(out, "{name}: {}", if stop_file(run).exists() { "stopped" } else { "does not run" })?;
                exit = Exit::Code(NOT_RUNNING);
            }
        }
    }
    Ok(exit)
}

/// Stops the daemons and creates the stop file, which lists the daemons that init is expected to start again.
fn stop(run: &RunDir) -> anyhow::Result<()> {
    let mut supervised = String::new();
    for daemon in DAEMONS {
        let file = daemon.file(run)?;
        if file.holder(Byte::Present)?.is_some() && file.holder(Byte::Unsupervised)?.is_none() {
            supervised.extend([daemon.name(), "\n"]);
        }
    }
    OpenOptions::new().create(true).append(true).open(stop_file(run))?.write_all(supervised.as_bytes())?;
    for daemon in DAEMONS {
        let file = daemon.file(run)?;
        while let Some(pid) = file.holder(Byte::Works)? {
            // Errors are ignored, because the process may just have ended.
            let _ = kill(pid, Signal::SIGTERM);
            let has_ended = becomes_true_within(STOP_TIMEOUT, || Ok(file.holder(Byte::Works)? != Some(pid)))?;
            if !has_ended {
                bail!("{}: process {pid} has not ended after {} s", daemon.name(), STOP_TIMEOUT.as_secs());
            }
        }
    }
    Ok(())
}

fn start(run: &RunDir) -> anyhow::Result<()> {
    let supervised = fs::read_to_string(stop_file(run)).unwrap_or_default();
    remove(&stop_file(run))?;
    for daemon in DAEMONS {
        let file = daemon.file(run)?;
        let is_expected = supervised.lines().any(|name| name == daemon.name()) || file.holder(Byte::Present)?.is_some();
        let limit = if is_expected { START_TIMEOUT } else { Duration::ZERO };
        let runs = becomes_true_within(limit, || Ok(file.holder(Byte::Works)?.is_some()))?;
        if !runs {
            spawn(run, daemon).context(daemon.name())?;
        }
    }
    Ok(())
}

fn spawn(run: &RunDir, daemon: Daemon) -> anyhow::Result<()> {
    let path = log_folder().join("xend.log");
    let open =
        || fs::create_dir_all(log_folder()).and_then(|()| OpenOptions::new().create(true).append(true).open(&path));
    let messages = open().with_context(|| path.display().to_string())?;
    // The ready notification goes to a file, not a pipe: the daemon may get ready long after this command has ended.
    let ready = File::create(run.hidden("xend.ready"))?;
    remove(&run.hidden("xend.ready"))?;

    let mut words = daemon.name().split(' ');
    let mut command = Command::new(std::env::current_exe()?.with_file_name(words.next().unwrap_or_default()));
    command.args(words).args(["--ready-fd", "1"]).env(BY_XEND, "1").current_dir("/");
    let mut child =
        command.env(nines_cli::LOG, "time").stdin(Stdio::null()).stdout(ready.try_clone()?).stderr(messages).spawn()?;

    let is_ready =
        becomes_true_within(START_TIMEOUT, || Ok(ready.metadata()?.len() > 0 || child.try_wait()?.is_some()))?;
    if let Some(status) = child.try_wait()? {
        bail!("has ended at once with {status}; see {}", path.display());
    }
    if !is_ready {
        log(format_args!("{}: runs, but is not ready yet; see {}", daemon.name(), path.display()));
    }
    Ok(())
}

/// Polls `is_done`, and returns whether it became true within `limit`.
fn becomes_true_within(limit: Duration, is_done: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<bool> {
    Polling::new(limit, POLL_INTERVAL).try_until(is_done)
}

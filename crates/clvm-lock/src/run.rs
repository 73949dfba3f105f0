//! Runs the command under the lock: starts it, passes signals on to it, and stops it if the lock is lost.

use std::ffi::OsString;
use std::fs::File;
use std::io::IsTerminal;
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_proto::ctl::{CONNECTION_VARIABLE, Granted};
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::signalfd::SignalFd;
use nix::sys::stat::fstat;
use nix::unistd::{Pid, getpgid, getpgrp, tcgetpgrp};

/// If the lock is lost, how long the command has between SIGTERM and SIGKILL.
const KILL_DELAY: Duration = Duration::from_secs(2);
/// The signals that are passed on to the command.
pub const FORWARDED: [Signal; 3] = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP];

/// How the command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// The command ended by itself, with this status for the shell.
    With(u8),
    /// The command was stopped, because the lock was lost.
    LockLost,
    /// The command did not start: 127 if it does not exist, otherwise 126.
    NotStarted(u8),
}

/// The command, as the shell would start it. Its environment contains facts about the lock.
///
/// `client` is the connection to which the lock belongs. The inode number of its socket is in the environment too. If
/// this process is killed, cluster-join uses the number to find the programs that the command has left running.
///
/// # Errors
/// The number of the connection cannot be read.
pub fn command(
    argv: &[OsString],
    shell: Option<&str>,
    resource: &str,
    lock: &Granted,
    client: &impl AsFd,
) -> anyhow::Result<Command> {
    let mut command = match (shell, argv.split_first()) {
        (None, Some((program, arguments))) => {
            let mut command = Command::new(program);
            command.args(arguments);
            command
        }
        (line, _) => {
            let mut command = Command::new("/bin/sh");
            command.arg("-c").arg(line.unwrap_or_default());
            command
        }
    };

    command.env("CLUSTER_LOCK_RESOURCE", resource).env("CLUSTER_LOCK_GENERATION", lock.generation.to_string());
    command.env(CONNECTION_VARIABLE, fstat(client).context("fstat")?.st_ino.to_string());
    command.env_remove("CLUSTER_LOCK_VALUE").env_remove("CLUSTER_LOCK_VALUE_STATE");
    if let Some((value, valid)) = &lock.value {
        let state = if *valid { "valid" } else { "doubtful" };
        command.env("CLUSTER_LOCK_VALUE", value).env("CLUSTER_LOCK_VALUE_STATE", state);
    }

    // The command gets its own process group, so that everything that it starts can be stopped with it. At a terminal
    // it stays in the group of this program, because it has to be in the foreground there.
    if !std::io::stdin().is_terminal() && !in_foreground() {
        command.process_group(0);
    }
    nines_sys::proc::unblock_signals(&mut command);
    // If this process is killed, the lock becomes free soon after that. So the command has to end too.
    nines_sys::proc::die_with_parent(&mut command, Signal::SIGKILL);
    Ok(command)
}

/// Whether this process is in the foreground of a terminal, as in a pipeline. A command in the background would be
/// stopped when it asks for a password at the terminal.
fn in_foreground() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(&terminal).is_ok_and(|group| group == getpgrp()))
}

/// Runs `command` until it ends, or until the lock is lost. `lock` is the connection to which the lock belongs.
/// cluster-join sends nothing over it while the command runs. So a readable connection is a broken connection, and the
/// lock is lost.
///
/// `signals` must deliver [`FORWARDED`] and SIGCHLD.
///
/// # Errors
/// The kernel refuses to poll or wait.
pub fn run(command: &mut Command, lock: &impl AsFd, signals: &SignalFd) -> anyhow::Result<Ended> {
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            nines_cli::log(format_args!("{}: {error}", command.get_program().to_string_lossy()));
            let code = if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 };
            return Ok(Ended::NotStarted(code));
        }
    };

    // If the command shares this program's process group, the terminal sends it signals such as Ctrl-C directly. They
    // must not be forwarded a second time.
    let shares_terminal = getpgid(i32::try_from(child.id()).ok().map(Pid::from_raw)) == Ok(getpgrp());
    let mut kill_at: Option<Instant> = None;
    let mut lost = false;
    loop {
        let mut fds = vec![PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        if !lost {
            fds.push(PollFd::new(lock.as_fd(), PollFlags::POLLIN));
        }
        poll_until(&mut fds, kill_at).context("poll")?;
        let broken = fds.get(1).and_then(PollFd::revents).is_some_and(|flags| !flags.is_empty());
        while let Some(signal) = signals.read_signal().context("signalfd")? {
            let typed = shares_terminal && signal.ssi_code == nix::libc::SI_KERNEL;
            if !typed && let Some(signal) = FORWARDED.iter().find(|known| **known as u32 == signal.ssi_signo) {
                signal_to(&child, *signal);
            }
        }
        // Check for the command's exit first: a lock that is lost at the same moment does not count as lost.
        if let Some(status) = child.try_wait().context("cannot wait for the command")? {
            if lost {
                signal_to(&child, Signal::SIGKILL);
            }
            return Ok(if lost { Ended::LockLost } else { Ended::With(code(status)) });
        }
        if broken {
            lost = true;
            nines_cli::log(format_args!("the lock is lost, because cluster-join has ended: stopping the command"));
            signal_to(&child, Signal::SIGTERM);
            kill_at = Some(Instant::now() + KILL_DELAY);
        }
        if kill_at.is_some_and(|at| Instant::now() >= at) {
            nines_cli::log(format_args!("the command did not stop within {} seconds: killed", KILL_DELAY.as_secs()));
            signal_to(&child, Signal::SIGKILL);
            let _ = child.kill();
            kill_at = None;
        }
    }
}

/// Sends a signal to the command's process group, or to the command itself if it has no group of its own.
fn signal_to(child: &Child, signal: Signal) {
    let Ok(pid) = i32::try_from(child.id()) else { return };
    // The process group id equals the command's pid, and stays reserved while any process is in the group. The pid
    // itself is reserved only until this program has waited for the command, and may then be reused. SIGKILL may be
    // sent that late, so it goes only to the group.
    if killpg(Pid::from_raw(pid), signal).is_err() && signal != Signal::SIGKILL {
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

/// The exit status, as the shell shows it.
fn code(status: ExitStatus) -> u8 {
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
    u8::try_from(code & 0xff).unwrap_or(u8::MAX)
}

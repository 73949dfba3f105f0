//! Extends the snapshots and thin pools that are active on this host before they are full. If a snapshot fills faster
//! than it can be extended, its writers wait.
//!
//! ```text
//! decide   when to extend, to hold writers, and to check again      (no clock, device or program)
//! spaces   the kernel's snapshots and pools, and how full they are
//! holds    suspends and resumes writers, also after a restart
//! watch    checks one space, and runs vg-tool for it                (a thread for each space)
//! daemon   waits for device-mapper's events, and starts the threads
//! ```
#![forbid(unsafe_code)]

mod daemon;
mod decide;
mod holds;
mod spaces;
mod watch;

use clap::Parser;
use nines_cli::Exit;

/// Extend snapshots and thin pools before they are full.
///
/// Runs in the foreground; start it from inittab or systemd on every host that has snapshots or thin pools. It needs no
/// configuration: it finds those that are active, and runs `vg-tool lvextend` for them while their group has space.
#[derive(Debug, Parser)]
#[command(name = "vg-extender", version, about)]
pub struct Args {
    /// Longest time that writers wait for one extension of a snapshot; 0: they never wait
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    hold: u32,
    /// File descriptor that gets a newline when the daemon is ready
    #[arg(long, value_name = "N")]
    ready_fd: Option<u32>,
}

/// Runs the daemon until a signal ends it.
///
/// # Errors
/// Another vg-extender runs, or device-mapper cannot be used.
pub fn main(args: &Args) -> anyhow::Result<Exit> {
    nines_cli::never_wait_for_stderr();
    daemon::run(args)?;
    Ok(Exit::Ok)
}

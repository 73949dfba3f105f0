//! Tells the kernel's lock manager, the DLM, which hosts are in each of its lockspaces. GFS2 and lvmlockd need that.
//!
//! ```text
//! decide      lockspaces and keys in, actions out                   (no clock, kernel or cluster)
//! kernel      the DLM's files in sysfs and configfs, and its events
//! cluster     reads and writes the keys through cluster-join
//! overdue     triggers the fencing of a member that has shut down while mounted
//! targets     waits for a dead host's last writes
//! posix       serves the fcntl(2) locks of GFS2                     (a thread)
//! daemon      the loop around them
//! ```
#![forbid(unsafe_code)]

mod cluster;
mod daemon;
pub mod decide;
mod kernel;
mod overdue;
mod posix;
mod targets;

use std::path::PathBuf;

use clap::Parser;
use dlm_host::presence;
use nines_cli::{Exit, No};

/// Run the kernel's lock manager in the cluster.
///
/// Runs in the foreground; start it from inittab or systemd on every host that mounts GFS2. While it does not run, the
/// shared file systems of this host stand still.
#[derive(Debug, Parser)]
#[command(name = "cluster-dlm", version, about)]
pub struct Args {
    /// Control socket of cluster-join [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Fail a mount that has waited this long for the other hosts
    #[arg(long, value_name = "SECS", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    timeout: u32,
    /// File descriptor that gets a newline when file systems can be mounted
    #[arg(long, value_name = "N")]
    ready_fd: Option<u32>,
}

/// Runs the daemon until a signal ends it.
///
/// # Errors
/// Another cluster-dlm runs, or the kernel's DLM cannot be used.
pub fn main(args: &Args) -> anyhow::Result<Exit> {
    nines_cli::never_wait_for_stderr();
    let Some(presence) = presence::Presence::take()? else {
        return Err(No("another cluster-dlm runs on this host".into()).into());
    };
    daemon::run(args, &presence)?;
    Ok(Exit::Ok)
}

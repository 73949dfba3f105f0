//! Watches the mirror copies of running domains. If the disk of a copy fails, vg-keeper records the copy as stale, and
//! only then does the guest get the error. When the disk is back, vg-keeper has it attached to the guest again, and
//! records the copy as in sync once the guest has resynced it.
//!
//! A copy is "stale" when it has missed writes, and "in sync" otherwise. Each copy has a gate in front of it, which
//! queues failed requests (see [`replica::gate`]). A "round" is one pass of the main loop.
//!
//! The modules are layers, from the bottom up: `decide`, `cluster`, `watch`, `act` and `daemon`. None imports a later one.
#![forbid(unsafe_code)]

mod act;
mod cluster;
mod daemon;
pub mod decide;
mod log_once;
mod watch;

use std::path::PathBuf;

pub use act::bad_sectors::failed_read;
use clap::Parser;
use nines_cli::{Exit, No};
pub use watch::failed_requests::Failure;

/// Watch the mirrors of this host's guests, and record which copies are in sync.
///
/// Runs in the foreground; start it from inittab or systemd on every host that runs domains. From then on xen-domctl
/// puts gates in front of volumes that a guest mirrors.
#[derive(Debug, Parser)]
#[command(name = "vg-keeper", version, about)]
pub struct Args {
    /// Control socket of cluster-join [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// File descriptor that gets a newline when the daemon is ready
    #[arg(long, value_name = "N")]
    ready_fd: Option<u32>,
}

/// Runs the daemon until a signal ends it.
///
/// # Errors
/// Another vg-keeper runs, or device-mapper cannot be used.
pub fn main(args: &Args) -> anyhow::Result<Exit> {
    nines_cli::never_wait_for_stderr();
    let Some(_keeper) = replica::KeeperLock::take()? else {
        return Err(No("another vg-keeper runs on this host".into()).into());
    };
    daemon::run(args.socket.as_deref(), args.ready_fd)?;
    Ok(Exit::Ok)
}

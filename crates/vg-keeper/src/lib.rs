//! Watches the mirror copies of running domains. If the disk of a copy fails, vg-keeper records the copy as stale, and
//! only then does the guest get the error. When the disk is back, vg-keeper has it attached to the guest again, and
//! records the copy as in sync once the guest has resynced it.
//!
//! ```text
//! look        reads each copy, and its guest's superblock       (a thread for each copy)
//! decide      gates, copies and records in, steps out           (no clock, disk or cluster)
//! guest_md    the part of that for a guest's own mirror
//! keeper      what is remembered from one round to the next     (no clock, disk or cluster)
//! known       the records, and which domains are on this host   (no clock, disk or cluster)
//! silence     when nobody waits for a silent disk any longer    (no clock, disk or cluster)
//! pace        when a copy is too slow, or a driver hangs        (no clock, disk or cluster)
//! load        the kernel's counters of requests
//! sectors     writes bad sectors again from another copy        (threads)
//! flushes     has the copies on a disk overwritten that has lost its cache  (a thread)
//! kernel_log  the errors that only the kernel's log tells of
//! stalls      tells the cluster what stands still               (a thread)
//! disks       keeps remote disks warm, and fails the dead ones     (a thread)
//! deny        has this host's targets ignore fenced hosts   (a thread)
//! elsewhere   reloads volumes that other hosts have extended    (a thread)
//! groups      has vg-tool move data, and update returned disks  (a thread)
//! orders      runs vg-tool for commands on other hosts          (a thread)
//! cluster     reads and writes the records through cluster-join
//! mirrors     the same for the volumes that this host mirrors
//! revive      gets back a disk that the driver has given up
//! refusing    keeps the table of a volume until its disks are back
//! labels      knows these disks from others, and reports those     (threads)
//! throttle    slows resyncs down while guests write
//! trouble     logs an error that keeps coming back only once
//! gates       collects what is known about each gate, for a round
//! daemon      the loop around them
//! ```
#![forbid(unsafe_code)]

mod cluster;
mod daemon;
pub mod decide;
mod deny;
mod disks;
mod elsewhere;
mod events;
mod flushes;
mod gates;
mod groups;
mod guest_md;
mod keeper;
mod kernel_log;
pub mod known;
mod labels;
mod load;
mod look;
mod mirrors;
mod orders;
mod pace;
mod refusing;
mod revive;
mod sectors;
pub mod silence;
mod stalls;
mod throttle;
mod trouble;

use std::path::PathBuf;

use clap::Parser;
pub use keeper::{Gates, Rounds};
pub use kernel_log::Failure;
pub use load::Load;
pub use mirrors::decide as legs;
use nines_cli::{Exit, No};
pub use sectors::failed_read;

/// Keep the copies of this host's domains, and record which ones are current.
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
    daemon::run(args)?;
    Ok(Exit::Ok)
}

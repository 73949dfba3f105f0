//! The daemon that keeps the cluster's domains running. Each host runs one. The crate `xen-plan` decides; this program
//! observes, writes the cluster's keys and runs `xen-domctl`. Begin with `serve.rs`, the main loop.
//!
//! Terms of this crate:
//! - A **look** is one pass of the main loop.
//! - A **listing** is the output of `xen-domctl list` for this host. It is slow to get, so several looks share one.
//! - A **report** is the key in which a host's keeper tells the other keepers what it has observed.
//! - A **defect** is a fault of the host itself in that report, such as a full disk.
//! - A **stall** is a period in which a guest's domain exists, but the guest does not work. It counts as downtime.
//! - A **probe** is a TCP connection to a port of the guest, which shows that the guest works.
//! - A domain's **guard** is a local lock that `xen-domctl` holds while it works on the domain.
#![forbid(unsafe_code)]

mod activity;
mod alive;
mod booting;
mod cause;
mod commands;
mod cpus;
mod disk_limits;
mod freshness;
mod guests;
mod host;
mod listing;
mod lives;
mod machine;
mod network;
mod news;
mod notify;
mod old_enrolments;
mod overdue;
mod packages;
mod parts;
mod ports;
mod probes;
mod reported;
mod restarts;
mod rings;
mod room;
mod scarcity;
mod serve;
mod shutdowns;
mod signs;
mod smart;
mod stalls;
mod tending;
mod trials;
mod vlans;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Keep the cluster's domains running
///
/// Domains are enrolled with `xen-domctl enroll`. When their host is fenced, the keepers start them on other hosts.
/// A domain that crashes or hangs is started again. Every host runs one keeper, in the foreground, from inittab:
///
///   xk:2:respawn:/usr/sbin/xen-keeper
#[derive(Debug, Parser)]
#[command(name = "xen-keeper", version, about, verbatim_doc_comment)]
struct Args {
    /// Control socket of cluster-join [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// File descriptor that gets a newline when the keeper is ready
    #[arg(long, value_name = "N")]
    ready_fd: Option<u32>,
}

#[must_use]
pub fn main() -> ExitCode {
    nines_cli::never_wait_for_stderr();
    nines_cli::run_parsed("xen-keeper", |args: Args| serve::serve(args.socket, args.ready_fd))
}

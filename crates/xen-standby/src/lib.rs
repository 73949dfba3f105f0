//! Fault tolerance: a guest has a paused copy on another host, its **twin**, and goes on there without a boot when its
//! host dies. On the guest's host, a thread called the **feed** keeps the twin up to date.
//!
//! `xl remus` suspends the guest several times a second, and writes what has changed: a **checkpoint**. The time between
//! two checkpoints is an **epoch**. The guest's output of an epoch is held until the twin has the checkpoint at its end.
//!
//! ```text
//! serve     starts and ends the feeds and the twins of this host
//! rest      when a guest gets its next twin, and why it has none
//! budget    how many feeds and twins domain 0 can hold
//! feed      the guest's host: takes checkpoints, and releases output
//! twin      the other host: keeps the last checkpoint, and runs it after a failover
//! disks     holds writes
//! packets   holds packets
//! ```
#![forbid(unsafe_code)]

mod budget;
pub mod disks;
mod feed;
pub mod message;
mod packets;
mod rest;
mod serve;
mod twin;
#[cfg(test)]
mod world;

use std::process::ExitCode;

use clap::Parser;

/// A connection ends when the other host has taken nothing for these seconds.
const SILENCE_TIMEOUT_SECONDS: u32 = 25;

/// Keep paused twins of guests on other hosts
///
/// A domain that is enrolled with `xen-domctl enroll --standby` then goes on without a boot when its host dies.
/// Every host runs this daemon, in the foreground, from inittab:
///   xs:2:respawn:/usr/sbin/xen-standby
#[derive(Debug, Clone, Copy, Parser)]
#[command(name = "xen-standby", version, about, verbatim_doc_comment)]
struct Args {
    /// How many milliseconds a guest runs between two checkpoints
    #[arg(long, value_name = "MS", default_value_t = 200, value_parser = clap::value_parser!(u32).range(10..=5000))]
    epoch: u32,
    /// TCP port of this daemon on all hosts
    #[arg(long, default_value_t = 8003)]
    port: u16,
    /// File descriptor that gets a newline when the daemon is ready
    #[arg(long, value_name = "N")]
    ready_fd: Option<u32>,
}

#[must_use]
pub fn main() -> ExitCode {
    nines_cli::never_wait_for_stderr();
    nines_cli::run_parsed("xen-standby", serve::serve)
}

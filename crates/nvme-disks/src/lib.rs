//! Exports this host's disks with the kernel's NVMe target, and connects those of the other hosts. No data passes here.
//!
//! The kernel's target keeps no order among requests, and checks who calls only when a connection is made. So each
//! connection gets a subsystem of its own, which admits nobody else afterwards. Removing that subsystem waits for its
//! requests, and comes before the host's next connection.
//!
//! ```text
//! table       /etc/cluster/exports
//! medium      an exported disk: its lock and its label
//! nvmet       the kernel's target, in configfs
//! target      admits hosts, shuts them out, and waits for their late writes
//! vouch       asks a host whether its connection is unbroken
//! lost_cache  what follows when a crash has emptied a disk's write cache
//! initiator   connects the disks of one other host
//! devices     their nodes in /dev/etherd
//! wire        what two of these daemons say to each other
//! hosts       cluster.conf, and the filter that lets only its hosts in
//! control     the control socket
//! state       what must outlast a reboot
//! daemon      the threads around them
//! ```
#![forbid(unsafe_code)]

mod control;
mod daemon;
mod devices;
mod hosts;
mod initiator;
mod lost_cache;
mod medium;
mod nvmet;
mod state;
pub mod table;
mod target;
mod vouch;
pub mod wire;

use std::io::Write;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use clap::Parser;
use nines_cli::{Exit, clean, log};
use transport::target::{SETTLE_TIMEOUT, Target};

/// Export this host's disks over NVMe/TCP, and connect those of the other hosts.
///
/// Runs in the foreground; start it from inittab or systemd. It exports only while /etc/cluster/transport says nvme.
/// `cluster-setup transport nvme' sets all that up. aoe-stat lists the connected disks.
#[derive(Debug, Parser)]
#[command(name = "nvme-disks", version)]
pub struct Args {
    /// The table of exports, as for aoe-vblade; SIGHUP reads it again
    #[arg(long, value_name = "FILE", default_value = "/etc/cluster/exports")]
    config: PathBuf,
    /// Only check that the table's lines can be exported over NVMe/TCP
    #[arg(long)]
    check: bool,
    /// Only print the running daemon's exports: address, disk, and the hosts that are connected
    #[arg(long, conflicts_with = "check")]
    list: bool,
    /// With --list: print one JSON object a line
    #[arg(long, requires = "list")]
    json: bool,
    /// File descriptor that gets a newline when the daemon is ready
    #[arg(long, value_name = "N")]
    ready_fd: Option<u32>,
}

/// # Errors
/// The table is wrong, or the daemon cannot start.
#[allow(clippy::needless_pass_by_value)] // as run_parsed calls it
pub fn main(args: Args) -> anyhow::Result<Exit> {
    if args.check {
        for line in table::read(&args.config)? {
            medium::check(&line.path).with_context(|| format!("{}: {}", line.export, line.path.display()))?;
        }
    } else if args.list {
        list(args.json)?;
    } else {
        daemon::run(&args)?;
    }
    Ok(Exit::Ok)
}

/// Prints the exports of the running daemon.
fn list(json: bool) -> anyhow::Result<()> {
    let socket = transport::nvme::socket();
    anyhow::ensure!(socket.exists(), nines_cli::No("the daemon does not run: systemctl start nvme-disks".into()));
    let mut out = nines_cli::stdout();
    let (served, _refused) = Target(socket).exports(SETTLE_TIMEOUT).map_err(anyhow::Error::msg)?;
    for it in served {
        let hosts: Vec<_> = nvmet::connections(&it.export).into_iter().map(|name| name.initiator).collect();
        if json {
            let line = serde_json::json!({ "export": it.export, "path": it.path, "hosts": hosts, "denied": it.denied });
            writeln!(out, "{line}")?;
        } else {
            writeln!(out, "{}\t{}\t{}", it.export, clean(&it.path), hosts.join(","))?;
        }
    }
    Ok(out.flush()?)
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Logs an error of something that is tried again and again, unless it is the `last` one too.
fn log_once(last: &mut String, what: &str, result: anyhow::Result<()>) {
    let text = result.err().map(|error| format!("{error:#}")).unwrap_or_default();
    if !text.is_empty() && text != *last {
        log(format_args!("{what}: {}", clean(&text)));
    }
    *last = text;
}

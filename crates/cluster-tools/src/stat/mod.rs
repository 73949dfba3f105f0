//! `cluster-stat`: shows whether the cluster is healthy, what it waits for, and which command helps.

mod availability;
mod brief;
mod causes;
mod changes;
mod check;
pub(crate) mod cman;
mod domains;
mod files;
mod load;
mod log;
mod metrics;
mod narrow;
pub(crate) mod page;
mod picture;
mod repeats;
mod screen;
mod survey;
mod tables;
mod terminal;
pub(crate) mod view;
mod watch;
mod wrong_disks;

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use clap::{Parser, Subcommand};
use nines_cli::Exit;
use nines_proto::ctl::Client;

use view::View;

/// Show the state of the cluster.
#[derive(Debug, Parser)]
#[command(name = "cluster-stat", version, about = "Show the state of the cluster")]
struct Args {
    /// Print one JSON object a line
    #[arg(long, global = true)]
    json: bool,
    /// Keep watching: full screen on a terminal, otherwise print a line for each change
    #[arg(long, value_name = "SECS", global = true, num_args = 0..=1, require_equals = true,
        default_missing_value = "1", value_parser = seconds)]
    watch: Option<Duration>,
    /// List locks instead of members
    #[arg(long)]
    locks: bool,
    /// cluster-join's socket [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH", global = true)]
    socket: Option<PathBuf>,
    /// Write a page with the whole cluster into this file, for a web server; - is standard output
    #[arg(long, value_name = "FILE", conflicts_with_all = ["json", "watch", "locks"])]
    html: Option<PathBuf>,
    /// Write metrics for Prometheus into this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["json", "watch", "locks"])]
    metrics: Option<PathBuf>,
    /// Print one line, and exit as a Nagios plugin does: 0 ok, 1 warning, 2 critical, 3 unknown
    #[arg(long, conflicts_with_all = ["watch", "locks", "html", "metrics"])]
    check: bool,
    /// Run the programs in /etc/cluster/notify.d if the findings of --check have changed; xen-keeper does this
    #[arg(long, conflicts_with_all = ["json", "watch", "locks", "html", "metrics", "check"])]
    notify: bool,
    #[command(subcommand)]
    subject: Option<Subject>,
}

#[derive(Debug, Subcommand)]
#[command(disable_help_subcommand = true)]
enum Subject {
    /// Show the cluster in the format of `cman_tool status`
    Status,
    /// List the nodes in the format of `cman_tool nodes`; a terminal and --json also get their versions
    Nodes {
        /// Show the nodes' addresses
        #[arg(short, long)]
        all: bool,
    },
    /// List the services in the format of `cman_tool services`
    Services,
    /// The holders of each lock, and who waits for it
    Locks,
    /// Pending and past fencings, and the fence methods of each node
    Fences,
    /// The audit log: every decision, with who made it and why
    Log {
        /// Keep printing new records
        #[arg(short, long)]
        follow: bool,
        /// Only records since then: 90s, 15m, 2h, 3d, or a date such as 2026-11-22 14:00 (UTC)
        #[arg(long, value_name = "WHEN")]
        since: Option<String>,
        /// Only records of this kind: joined, lost, fenced, ...
        #[arg(long)]
        kind: Option<String>,
        /// Only records about this node
        #[arg(long)]
        node: Option<String>,
    },
    /// The versions of the configuration; the last one is in force
    Conf,
    /// Keys of the cluster's other programs
    Keys {
        /// Only keys that begin with this prefix
        #[arg(default_value = "")]
        prefix: String,
    },
    /// The state of the network links to each other node
    Links,
    /// How long each enrolled domain did not run, and why
    Availability {
        /// Only the time since then: 90s, 15m, 2h, 3d, or a date such as 2026-11-22 14:00 (UTC)
        #[arg(long, value_name = "WHEN")]
        since: Option<String>,
        /// Estimate the availability if each host fails COUNT times a year
        #[arg(long, value_name = "COUNT", value_parser = count)]
        failures: Option<f64>,
    },
    #[command(hide = true)]
    Forecast,
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "not a number of seconds".to_owned())?;
    if (0.1..=3600.0).contains(&seconds) {
        Ok(Duration::from_secs_f64(seconds))
    } else {
        Err("not within 0.1 to 3600 seconds".into())
    }
}

/// Parses the value of `--failures`: how often a host fails in a year.
fn count(text: &str) -> Result<f64, String> {
    text.parse().ok().filter(|count| (0.0..=1e6).contains(count)).ok_or_else(|| "not a number from 0 to 1000000".into())
}

#[must_use]
pub fn main() -> ExitCode {
    let is_plugin = std::env::args_os().any(|word| word == "--check");
    nines_cli::run("cluster-stat", || match nines_cli::parse() {
        Ok(args) => stat(args),
        Err(code) if code == ExitCode::SUCCESS => Ok(Exit::Ok),
        // With --check, a usage error must not exit with 2, which means CRITICAL to Nagios.
        Err(_) => Ok(if is_plugin { Exit::Code(check::UNKNOWN) } else { Exit::Error }),
    })
}

fn stat(args: Args) -> anyhow::Result<Exit> {
    let socket = args.socket.as_deref();
    if args.check || args.notify {
        if args.subject.is_some() {
            bail!("--check and --notify cannot be used together with a view");
        }
        return if args.check { check::check(socket, args.json) } else { check::notify(socket) };
    }
    if args.html.is_some() || args.metrics.is_some() {
        if args.subject.is_some() {
            bail!("--html and --metrics cannot be used together with a view");
        }
        files::write(socket, args.html.as_ref(), args.metrics.as_ref())?;
        return Ok(Exit::Ok);
    }

    let view = match args.subject {
        Some(_) if args.locks => bail!("--locks cannot be used together with a view"),
        Some(Subject::Log { follow, since, kind, node }) => {
            let since = since.as_deref().map(|when| log::since(when, nines_cli::now())).transpose()?;
            let filter = log::Filter { since, kind, node };
            return log::run(socket, &filter, follow || args.watch.is_some(), args.json);
        }
        Some(Subject::Forecast) => {
            crate::forecast::answer(&mut Client::connect(socket)?)?;
            return Ok(Exit::Ok);
        }
        Some(Subject::Status) => View::Status,
        Some(Subject::Nodes { all }) => View::Nodes { all, versions: std::io::stdout().is_terminal() },
        Some(Subject::Services) => View::Services,
        Some(Subject::Locks) => View::Locks,
        Some(Subject::Fences) => View::Fences,
        Some(Subject::Conf) => View::Conf,
        Some(Subject::Keys { prefix }) => View::Keys { prefix },
        Some(Subject::Links) => View::Links,
        Some(Subject::Availability { since, failures }) => {
            let since = since.as_deref().map(|when| log::since(when, nines_cli::now())).transpose()?;
            View::Availability { since: since.unwrap_or(0), failures }
        }
        None if args.locks => View::Locks,
        None => View::Screen { is_narrow: std::io::stdout().is_terminal() && !args.json },
    };
    if let Some(every) = args.watch {
        return watch::run(socket, &view, every, args.json);
    }

    let picture = view::take(&view, &mut Client::connect(socket)?, nines_cli::now())?;
    let mut out = nines_cli::stdout();
    if args.json {
        for line in &picture.json {
            writeln!(out, "{line}")?;
        }
    } else {
        out.write_all(picture.text.as_bytes())?;
    }
    out.flush()?;
    Ok(if picture.good { Exit::Ok } else { Exit::No })
}

#[cfg(test)]
mod tests;

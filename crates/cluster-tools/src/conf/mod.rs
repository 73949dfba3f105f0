//! `cluster-conf`: checks, changes and shows the cluster's configuration.

mod agents;
pub(crate) mod change;
mod check;
mod show;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::Write;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Parser, Subcommand};
use cluster_conf::file;
use nines_cli::{Exit, No};
use nines_proto::ctl::{Client, ClientError, ConfEntry, ErrorKind};

/// Check, change and show the cluster's configuration.
#[derive(Debug, Parser)]
#[command(name = "cluster-conf", version, about = "Check, change and show the cluster's configuration")]
struct Args {
    /// Print one JSON object a line
    #[arg(long, global = true)]
    json: bool,
    /// cluster-join's socket [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH", global = true)]
    socket: Option<PathBuf>,
    #[command(subcommand)]
    subject: Subject,
}

#[derive(Debug, Subcommand)]
#[command(disable_help_subcommand = true)]
enum Subject {
    /// Report the errors in a file, and warn about surprising settings
    Check {
        /// The file; - is standard input
        #[arg(default_value_os_t = file::path())]
        file: PathBuf,
        /// Also check the fence devices with their agents, which must be installed on this host
        #[arg(long)]
        agents: bool,
        /// Treat warnings as errors
        #[arg(long)]
        strict: bool,
        /// Do not look up the names of the nodes, because this host is not one of them
        #[arg(long)]
        no_lookup: bool,
    },
    /// Make a file the configuration of the whole cluster
    Update {
        /// The file; - is standard input
        #[arg(default_value_os_t = file::path())]
        file: PathBuf,
        /// Also check the fence devices with their agents, which must be installed on this host
        #[arg(long)]
        agents: bool,
    },
    /// Show the difference between the configuration and a file, or between two versions
    Diff {
        /// A file, or the number of a version [default: $CLUSTER_CONF or /etc/cluster/cluster.conf]
        what: Option<PathBuf>,
        /// The number of another version
        version: Option<u32>,
    },
    /// List the stored versions
    History,
    /// Print the configuration, or an earlier version of it
    Show { version: Option<u32> },
    /// Make an earlier version the configuration again, under a new number
    Rollback { version: u32 },
    /// Print the addresses of the nodes in cluster.conf as numbers, for `aoe-boot --guard`; status 1 if a name has none
    #[command(hide = true)]
    Addresses,
}

#[must_use]
pub fn main() -> ExitCode {
    nines_cli::run_parsed("cluster-conf", |args: Args| run(&args).map_err(refused))
}

/// Makes the program exit with status 1 if the cluster has refused the request. The status stays 2 if the caller lacks
/// permission, or if the daemon is stopping.
fn refused(error: anyhow::Error) -> anyhow::Error {
    let kind = error.downcast_ref::<ClientError>().and_then(ClientError::refusal).map(|refusal| refusal.kind);
    match kind {
        None | Some(ErrorKind::Denied | ErrorKind::Stopping) => error,
        Some(_) => No(format!("{error:#}")).into(),
    }
}

fn run(args: &Args) -> anyhow::Result<Exit> {
    let connect = || Client::connect(args.socket.as_deref()).map_err(anyhow::Error::from);
    match &args.subject {
        Subject::Check { file, agents, strict, no_lookup } => {
            let text = read(file)?;
            let check = |looks_up| {
                let installed = agents::Installed { runs_agents: *agents, looks_up: Cell::new(looks_up) };
                cluster_conf::check::check(&text, Some(&installed))
            };
            let report = check(!no_lookup);
            check::print(file, &report, args.json)?;
            // A name that does not resolve is this host's fault, not the file's, so --strict ignores that warning.
            let mut is_good = check::is_good(&report, *strict);
            if !is_good && *strict {
                let without_lookups = check(false);
                is_good = check::is_good(&without_lookups, *strict);
            }
            Ok(if is_good { Exit::Ok } else { Exit::No })
        }
        Subject::Update { file, agents } => change::update(&mut connect()?, file, *agents, args.json),
        Subject::Diff { what, version } => show::diff(&mut connect()?, what.as_deref(), *version, args.json),
        Subject::History => show::history(&mut connect()?, args.json),
        Subject::Show { version } => show::show(&mut connect()?, *version, args.json),
        Subject::Rollback { version } => change::rollback(&mut connect()?, *version, args.json),
        Subject::Addresses => print_addresses(),
    }
}

fn print_addresses() -> anyhow::Result<Exit> {
    let path = file::path();
    let text = file::read(&path)?;
    let conf = cluster_conf::Conf::parse(&path.display().to_string(), &text)?;
    let names = conf.nodes.iter().flat_map(|node| [Some(&node.name), node.altname.as_ref()]).flatten();
    let found: Vec<_> = names.map(|name| (name.as_str(), 0).to_socket_addrs()).collect();
    let exit = if found.iter().all(Result::is_ok) { Exit::Ok } else { Exit::No };
    let mut out = nines_cli::stdout();
    for address in found.into_iter().flatten().flatten().map(|it| it.ip().to_canonical()).collect::<BTreeSet<_>>() {
        match address {
            _ if address.is_loopback() || address.is_unspecified() => {}
            IpAddr::V4(address) => writeln!(out, "ip {:#010x}", address.to_bits())?,
            IpAddr::V6(address) => writeln!(out, "ip6 {:#034x}", address.to_bits())?,
        }
    }
    Ok(exit)
}

/// Reads a file, or standard input.
fn read(path: &Path) -> anyhow::Result<String> {
    if path == Path::new("-") { file::read_from(std::io::stdin().lock(), path) } else { file::read(path) }
}

/// The entry and its text. Fails if the daemon has not sent the text.
fn with_text(entry: ConfEntry) -> anyhow::Result<(ConfEntry, String)> {
    let text = entry.text.clone().with_context(|| {
        format!("version {}: cluster-join has not sent this version of cluster.conf", entry.version)
    })?;
    Ok((entry, text))
}

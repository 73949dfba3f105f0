//! `cman_tool`: joins and leaves the cluster, and shows its state.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use clap::{Parser, Subcommand, ValueEnum};
use cluster_conf::{Conf, file};
use nines_cli::{Exit, clean};
use nines_proto::ctl::{Client, Member};

use super::{deadline, print, start, wait_for_membership};
use crate::forecast::before_leaving;
use crate::stat::cman;
use crate::stat::view::{self, View};
use crate::{conf, leave};

/// How long leaving the cluster may take, in seconds, if `-t` is not given.
const LEAVE_TIMEOUT_SECONDS: u32 = 60;

/// Join, leave and show the cluster with the commands of cman.
#[derive(Debug, Parser)]
#[command(name = "cman_tool", version, disable_help_subcommand = true)]
struct Args {
    /// Wait until this host is a member, or until the daemon has ended
    #[arg(short, global = true)]
    wait: bool,
    /// Wait until the cluster is quorate
    #[arg(short, global = true)]
    quorum: bool,
    /// Stop waiting after SECS seconds, with exit status 2
    #[arg(short, global = true, value_name = "SECS")]
    time: Option<u32>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Join or create the cluster: start cluster-join, unless it is already running
    Join {
        /// This host's name in cluster.conf [default: the host name]
        #[arg(short, value_name = "NAME")]
        name: Option<String>,
    },
    /// Leave the cluster, unless this host holds locks
    Leave {
        /// With force, also if the guests of other hosts would stop; remove has no effect
        #[arg(value_parser = ["force", "remove"], value_name = "HOW")]
        how: Vec<String>,
    },
    /// Wait until this host is a member
    Wait,
    /// Show the cluster as this host sees it
    Status,
    /// List the nodes
    Nodes {
        /// Also show the nodes' addresses
        #[arg(short)]
        addresses: bool,
        /// Only this node
        #[arg(short, value_name = "NAME")]
        name: Option<String>,
        /// Only these fields, without a heading
        #[arg(short = 'F', value_delimiter = ',')]
        fields: Vec<Field>,
    },
    /// List the fence domain and the lockspaces, with their members
    Services,
    /// Show the version of the configuration
    Version {
        /// Apply cluster.conf to the cluster if it is not in force yet; it must have version NUMBER
        #[arg(short, value_name = "NUMBER", num_args = 0..=1, default_missing_value = "0")]
        reload: Option<u32>,
    },
    /// Check the number of expected votes; it follows from the configuration
    Expected {
        /// The number of expected votes
        #[arg(short = 'e')]
        votes: u32,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Field {
    Id,
    Name,
    Type,
    Addr,
    Votes,
}

#[must_use]
pub fn main() -> ExitCode {
    super::run("cman_tool", |args: Args| {
        let connect = || Client::connect(None);
        let until = deadline(args.time);
        match &args.verb {
            Verb::Join { name } => {
                join(name.as_deref())?;
                if args.wait || args.quorum { wait(args.quorum, until) } else { Ok(Exit::Ok) }
            }
            Verb::Leave { how } => {
                let mut client = connect()?;
                let remove = false;
                let force = how.iter().any(|word| word == "force");
                before_leaving(&mut client, remove, force)?;
                leave(&mut client, args.wait, args.time)
            }
            Verb::Wait => wait(args.quorum, until),
            Verb::Status => show(&View::Status),
            Verb::Nodes { addresses, name, fields } => nodes(&mut connect()?, *addresses, name.as_deref(), fields),
            Verb::Services => show(&View::Services),
            Verb::Version { reload: Some(number) } => reload(&mut connect()?, *number),
            Verb::Version { reload: None } => {
                let status = connect()?.status()?;
                print(&format!("{} config {}\n", cman::VERSION, status.config_version))
            }
            Verb::Expected { votes } => expected(&mut connect()?, *votes),
        }
    })
}

fn show(view: &View) -> anyhow::Result<Exit> {
    let mut client = Client::connect(None)?;
    let picture = view::take(view, &mut client, nines_cli::now())?;
    print(&picture.text)
}

fn wait(quorum: bool, until: Option<Instant>) -> anyhow::Result<Exit> {
    let is_member = wait_for_membership(quorum, until)?;
    Ok(if is_member { Exit::Ok } else { Exit::Code(2) })
}

fn join(name: Option<&str>) -> anyhow::Result<()> {
    let socket = std::env::var("CLUSTER_SOCKET").ok();
    let mut arguments = Vec::new();
    if let Some(socket) = &socket {
        arguments.extend(["--socket", socket]);
    }
    if let Some(name) = name {
        arguments.extend(["--node", name]);
    }
    let answers = || Client::connect(None).and_then(|mut client| client.status()).is_ok();
    start::ensure("cluster-join", &arguments, || Client::connect(None).is_ok(), answers)
}

fn leave(client: &mut Client, wait: bool, seconds: Option<u32>) -> anyhow::Result<Exit> {
    let seconds = match seconds {
        None | Some(0) => LEAVE_TIMEOUT_SECONDS,
        Some(seconds) => seconds,
    };
    let timeout = Duration::from_secs(seconds.into());
    let until = Instant::now() + timeout;
    match client.leave(false, false, Some(timeout)) {
        Err(error) if error.refusal().is_some() => bail!("Can't leave cluster: {error}; see cluster-leave"),
        other => other?,
    }
    if wait {
        leave::wait_for_end(client, until)?;
    }
    Ok(Exit::Ok)
}

fn nodes(client: &mut Client, addresses: bool, name: Option<&str>, fields: &[Field]) -> anyhow::Result<Exit> {
    let mut status = client.status()?;
    status.members.retain(|member| name.is_none_or(|name| member.name == name));
    ensure!(!status.members.is_empty(), "{}: no such node", name.unwrap_or_default());
    if fields.is_empty() {
        return print(&cman::nodes(&status, addresses, false));
    }
    let line = |member: &Member| {
        let field = |field: &Field| match field {
            Field::Id => member.id.to_string(),
            Field::Name => clean(&member.name).into_owned(),
            Field::Type => cman::letter(member.state).into(),
            Field::Addr => cman::address(member),
            Field::Votes => member.votes.to_string(),
        };
        fields.iter().map(field).collect::<Vec<_>>().join(" ") + " \n"
    };
    print(&status.members.iter().map(line).collect::<String>())
}

/// Distributes cluster.conf, unless the cluster has version `number` already. 0 means the version in the file.
fn reload(client: &mut Client, number: u32) -> anyhow::Result<Exit> {
    let present = client.status()?.config_version;
    if number != present {
        let path = file::path();
        let text = file::read(&path)?;
        let found = Conf::parse(&path.display().to_string(), &text)?;
        ensure!(
            number == 0 || number == found.version,
            "{}: has version {}, not {number}",
            path.display(),
            found.version
        );
        if client.conf(None)?.text != Some(found.text) {
            conf::change::distribute(client, &path)?;
        }
    }
    Ok(Exit::Ok)
}

fn expected(client: &mut Client, votes: u32) -> anyhow::Result<Exit> {
    let status = client.status()?;
    let expected = cman::expected_votes(&status, cman::conf(client).as_ref());
    ensure!(
        votes == expected,
        "can't set expected votes: the nodes of cluster.conf have {expected}, and with fewer two halves could both go on; \
         remove nodes with ccs_tool update, or see cluster-stat for what brings the quorum back"
    );
    Ok(Exit::Ok)
}

//! The command `cluster-fence`: fences a node, acknowledges that one is off, tests the fence devices, and
//! lists fencings.
#![forbid(unsafe_code)]

mod ack;
mod args;
mod ask;
mod show;
mod trial;
mod warnings;

pub use args::{Args, Command, Task};

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use cluster_conf::Conf;
use nines_cli::{Exit, log};
use nines_proto::ctl::{Client, ClientError, ErrorKind, Fences, Request, Value};
use trial::Trial;

/// The time limit of calls that the daemon answers without asking other nodes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

#[must_use]
pub fn main() -> ExitCode {
    nines_cli::run_parsed("cluster-fence", |args: Args| run(&args))
}

fn run(args: &Args) -> anyhow::Result<Exit> {
    let done = match args.task()? {
        Task::Fence { node, why } => ask::fence(args, &node, &why),
        Task::Acknowledge { nodes } => ack::acknowledge(args, &nodes),
        Task::Other(Command::List) => list(args, show::list),
        Task::Other(Command::History) => list(args, show::history),
        Task::Other(Command::Test { node, really }) => test(args, &node, really),
        Task::Other(Command::Unfence { node }) => unfence(args, &node),
    };
    match done {
        Err(error) => refused(error),
        done => done,
    }
}

/// Makes the program exit with status 1 if the cluster has refused the request. The status stays 2 if the caller lacks
/// permission, or if the daemon is stopping.
fn refused(error: anyhow::Error) -> anyhow::Result<Exit> {
    let refusal = error.downcast_ref::<ClientError>().and_then(ClientError::refusal);
    match refusal.map(|refusal| refusal.kind) {
        None | Some(ErrorKind::Denied | ErrorKind::Stopping) => Err(error),
        Some(_) => {
            log(format_args!("{error:#}"));
            Ok(Exit::No)
        }
    }
}

fn fences(client: &mut Client) -> anyhow::Result<Fences> {
    match client.call(Request::Fences, Some(REPLY_TIMEOUT))? {
        Value::Fences(fences) => Ok(fences),
        other => bail!("unexpected answer of cluster-join: {other:?}"),
    }
}

fn list(args: &Args, show: impl Fn(&Fences, bool) -> serde_json::Result<String>) -> anyhow::Result<Exit> {
    let fences = fences(&mut Client::connect(args.socket.as_deref())?)?;
    nines_cli::stdout().write_all(show(&fences, args.json)?.as_bytes())?;
    Ok(Exit::Ok)
}

/// `test NODE`: asks the node's fence devices for its state or, with `really`, power-cycles the node.
fn test(args: &Args, node: &str, really: bool) -> anyhow::Result<Exit> {
    let mut client = Client::connect(args.socket.as_deref())?;
    let mut trial = None;
    if really {
        let what = format!(
            "{node} will be switched off and on by its fence devices now. Mirror copies on its disks become\n\
             stale, and guests that have no other copy in sync wait until it is back.\n\
             A device that is wired wrongly switches another machine instead, perhaps this one with its guests."
        );
        let status = client.status()?;
        let mut lines = vec![what];
        lines.extend(warnings::of_fencing(args.socket.as_deref(), &status, node).lines);
        lines.extend(warnings::of_first_trial(&status, &fences(&mut client)?, node));
        ask::confirm(args, node, &lines.join("\n"))?;
        trial = Trial::prepare(&mut client, node)?;
    }

    match client.call(Request::FenceTest { node: node.into(), really }, None)? {
        Value::Tested(mut tested) => {
            let boot_timeout = args.timeout.map_or(trial::BOOT_TIMEOUT, Duration::from_secs);
            if tested.good
                && let Some(trial) = trial
                && let Some(why) = trial.watch(&mut client, boot_timeout)?
            {
                tested.good = false;
                tested.what = why;
            }
            let line = if args.json { serde_json::to_string(&tested)? } else { show::tested(node, &tested) };
            writeln!(nines_cli::stdout(), "{line}").context("stdout")?;
            Ok(if tested.good { Exit::Ok } else { Exit::No })
        }
        other => bail!("unexpected answer of cluster-join: {other:?}"),
    }
}

fn unfence(args: &Args, node: &str) -> anyhow::Result<Exit> {
    let mut client = Client::connect(args.socket.as_deref())?;
    let held = fences(&mut client)?.nodes.iter().any(|known| known.node == node && known.held);
    if !held && has_no_devices(&mut client, node)? {
        // Report this case here, because cluster-join would do nothing and still report success.
        log(format_args!(
            "{node}: this node is not kept out of the cluster, and has no <unfence> in cluster.conf: nothing to do"
        ));
        return Ok(Exit::No);
    }
    client.call(Request::Unfence { node: node.into() }, None)?;
    Ok(Exit::Ok)
}

/// Whether the configuration has `node`, but no `<unfence>` devices for it.
fn has_no_devices(client: &mut Client, node: &str) -> anyhow::Result<bool> {
    let Value::Conf(conf) = client.call(Request::Conf { version: None }, Some(REPLY_TIMEOUT))? else {
        return Ok(false);
    };
    let conf = Conf::parse("cluster.conf", &conf.text.unwrap_or_default())?;
    Ok(conf.nodes.iter().any(|known| known.name == node && known.unfence.is_empty()))
}

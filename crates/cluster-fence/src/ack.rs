//! `--ack`: an administrator confirms that a node is off.
//!
//! The confirmation contains the number of one fencing and the number of the node's run. The administrator sees both
//! numbers first, and the cluster checks them. So a confirmation that was meant for an earlier failure, or for another
//! node, has no effect.

use std::io::Write;

use anyhow::{Context, bail};
use nines_cli::{Exit, No, log};
use nines_proto::ctl::{Client, ClientError, ErrorKind, FenceOperation, Request, Value, utc};

use crate::ask::{attempts_so_far, confirm};
use crate::{Args, fences, warnings};

/// What an administrator has confirmed about one node.
struct Confirmed {
    /// The number of the fencing.
    operation: u64,
    /// The number of the node's run.
    incarnation: u64,
}

/// Acknowledges that `nodes` are off. Several nodes are allowed only on a host without a majority. They are then the
/// lost voters, without which this host goes on.
pub fn acknowledge(args: &Args, nodes: &[String]) -> anyhow::Result<Exit> {
    let mut client = Client::connect(args.socket.as_deref())?;
    if args.i_am_the_newest {
        let status = client.status()?;
        if !status.quorate {
            log(format_args!("{}", warnings::going_on_alone(&status, nodes)));
            if let Some(warning) = warnings::sole_voter(&status, nodes) {
                log(format_args!("{warning}"));
            }
        }
    }
    // Nothing is acknowledged before the administrator has confirmed all nodes.
    let mut confirmed = Vec::new();
    for node in nodes {
        confirmed.push(ask_to_confirm(args, &mut client, node)?);
    }

    let mut lines = Vec::new();
    for (node, Confirmed { operation, incarnation }) in nodes.iter().zip(confirmed) {
        let request = Request::FenceAck { node: node.into(), operation, incarnation, newest: args.i_am_the_newest };
        let answer = match client.call(request, None) {
            // The daemon answers "not quorate" until the last lost voter is acknowledged, so this is no error.
            Err(ClientError::Refused(no)) if no.kind == ErrorKind::Inquorate && Some(node) != nodes.last() => {
                Value::Done {}
            }
            answer => answer?,
        };
        lines.push(if args.json {
            serde_json::to_string(&answer)?
        } else {
            format!("{node}\tacknowledged\t{operation}")
        });
    }
    writeln!(nines_cli::stdout(), "{}", lines.join("\n")).context("stdout")?;
    Ok(Exit::Ok)
}

/// Asks the administrator to confirm that `node` is off.
fn ask_to_confirm(args: &Args, client: &mut Client, node: &str) -> anyhow::Result<Confirmed> {
    let pending = fences(client)?.pending;
    Ok(match chosen(args, node, &pending)? {
        Some(operation) => {
            confirm(args, node, &statement(operation))?;
            Confirmed { operation: operation.operation, incarnation: operation.incarnation }
        }
        // No fencing of this node is pending, so the administrator wants this host to go on alone, without a majority.
        // Without `--incarnation`, the last run of the node that this host has seen is used.
        None => {
            let members = client.status()?.members;
            let member = members.iter().find(|member| member.name == node);
            let seen = member.with_context(|| format!("{node} is not one of the cluster's nodes"))?.incarnation;
            let incarnation = args.incarnation.unwrap_or(seen);
            confirm(args, node, &alone(node, incarnation))?;
            Confirmed { operation: args.operation.unwrap_or_default(), incarnation }
        }
    })
}

/// The fencing to acknowledge, or `None` if this host should go on alone, without a majority.
fn chosen<'a>(args: &Args, node: &str, pending: &'a [FenceOperation]) -> anyhow::Result<Option<&'a FenceOperation>> {
    let of_node: Vec<_> = pending.iter().filter(|operation| operation.node == node).collect();
    let matches = |operation: &&&FenceOperation| {
        args.operation.is_none_or(|number| [operation.operation, operation.short_number()].contains(&number))
            && args.incarnation.is_none_or(|run| run == operation.incarnation)
    };
    let mut found = of_node.iter().filter(matches);
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(Some(only)),
        (Some(_), Some(_)) => bail!("{node}: several fencings are pending: choose one with --operation"),
        (None, _) if !of_node.is_empty() => {
            let pending: Vec<String> = of_node.iter().map(|operation| name(operation)).collect();
            Err(No(format!(
                "{node}: no such fencing is pending; the cluster waits for {}: nothing acknowledged",
                pending.join(", ")
            ))
            .into())
        }
        (None, _) if args.i_am_the_newest => Ok(None),
        (None, _) => {
            let nodes: Vec<&str> = pending.iter().map(|operation| operation.node.as_str()).collect();
            let others =
                if nodes.is_empty() { String::new() } else { format!(", only for that of {}", nodes.join(", ")) };
            let why = format!("{node}: the cluster does not wait for its fencing{others}: nothing to acknowledge");
            Err(No(why).into())
        }
    }
}

fn name(operation: &FenceOperation) -> String {
    format!("fencing {} of run {}", operation.short_number(), operation.incarnation)
}

/// The text that the administrator has to confirm about a pending fencing.
fn statement(operation: &FenceOperation) -> String {
    let FenceOperation { node, who, why, asked, .. } = operation;
    let tried = attempts_so_far(operation).map(|state| format!("\n  {state}")).unwrap_or_default();
    format!(
        "{node}: {}, asked for at {} by {who}: {why}{tried}\n{}",
        name(operation),
        utc(*asked),
        promise(node, operation.incarnation)
    )
}

/// The text that the administrator has to confirm on a host that starts alone.
fn alone(node: &str, incarnation: u64) -> String {
    format!("{node}: this host has no majority and will go on without {node}.\n{}", promise(node, incarnation))
}

fn promise(node: &str, incarnation: u64) -> String {
    let run = if incarnation == 0 { "every run of it".into() } else { format!("its run {incarnation}") };
    format!(
        "You confirm that {node} is off: that {run} has ended, and that nothing it started can\n\
         still write to a disk. Its locks and domains go to other hosts at once. If it is still\n\
         running, volumes will be destroyed."
    )
}

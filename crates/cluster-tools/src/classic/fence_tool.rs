//! `fence_tool`: `join` starts cluster-dlm and `leave` stops it, because in cman GFS could be mounted only after
//! `join`. There is no fence domain to join here: every member can fence and be fenced.

use std::fmt::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Parser, Subcommand};
use dlm_host::presence::{self, Stage};
use nines_cli::Exit;
use nines_proto::ctl::{Client, FenceEnd, Fences, Status};
use nines_sys::poll::Polling;
use nix::sys::signal::{Signal, kill};

use super::{deadline, is_present, print, start, wait_for_membership};

/// How long cluster-dlm may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Prepare this host for shared file systems, and show the fencing, with the commands of cman.
#[derive(Debug, Parser)]
#[command(name = "fence_tool", version, disable_help_subcommand = true)]
struct Args {
    /// Accepted; join and leave always wait
    #[arg(short = 'w', global = true)]
    _wait: bool,
    /// Stop waiting for quorum after SECS seconds; 0 waits forever
    #[arg(short, global = true, value_name = "SECS", default_value_t = 300)]
    time: u32,
    /// With ls: also print a line for each node
    #[arg(short, global = true)]
    nodes: bool,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Wait for a quorum, and start cluster-dlm unless it runs
    Join,
    /// Stop cluster-dlm, unless a file system needs it
    Leave,
    /// Show the members, and the nodes that are about to be fenced
    Ls,
}

#[must_use]
pub fn main() -> ExitCode {
    super::run("fence_tool", |args: Args| match args.verb {
        Verb::Join => join(args.time),
        Verb::Leave => leave().map(|()| Exit::Ok),
        Verb::Ls => {
            let mut client = Client::connect(None)?;
            let status = client.status()?;
            let fences = client.fences()?;
            print(&list(&status, &fences, args.nodes))
        }
    })
}

fn join(seconds: u32) -> anyhow::Result<Exit> {
    let is_quorate = wait_for_membership(true, deadline(Some(seconds)))?;
    if !is_quorate {
        return Ok(Exit::No);
    }
    let has_reached = |stage| presence::daemon(stage).is_ok_and(|pid| pid.is_some());
    start::ensure("cluster-dlm", &[], || has_reached(Stage::Runs), || has_reached(Stage::Ready))?;
    Ok(Exit::Ok)
}

fn leave() -> anyhow::Result<()> {
    let spaces = dlm_host::lockspaces();
    ensure!(spaces.is_empty(), "cannot leave due to active systems: found dlm lockspace {}", spaces.join(", "));
    if let Some(pid) = presence::daemon(Stage::Runs)? {
        kill(pid, Signal::SIGTERM).context("cluster-dlm")?;
        let is_gone = || presence::daemon(Stage::Runs).is_ok_and(|now| now != Some(pid));
        let has_ended = Polling::new(STOP_TIMEOUT, super::POLL_INTERVAL).until(is_gone);
        ensure!(has_ended, "cluster-dlm has not ended: see its log");
    }
    Ok(())
}

/// The output of `fence_tool ls`. With `all`, a line for each node follows.
fn list(status: &Status, fences: &Fences, all: bool) -> String {
    let id = |name: &str| status.members.iter().find(|member| member.name == name).map_or(0, |member| member.id);
    let members: Vec<_> = status.members.iter().filter(|member| is_present(member)).collect();
    let wait = if !fences.pending.is_empty() {
        "fencing"
    } else if !status.quorate {
        "quorum"
    } else {
        "none"
    };
    let mut text = format!(
        "fence domain\nmember count  {}\nvictim count  {}\nvictim now    {}\nmaster nodeid {}\nwait state    {wait}\n\
         members       {} \n",
        members.len(),
        fences.pending.len(),
        fences.pending.first().map_or(0, |operation| id(&operation.node)),
        status.leader.as_deref().map_or(0, id),
        members.iter().map(|member| member.id.to_string()).collect::<Vec<_>>().join(" "),
    );
    if all {
        text += "all nodes\n";
        for node in &status.members {
            let last = fences.history.iter().rfind(|operation| operation.node == node.name);
            let (master, how) = match last.and_then(|operation| operation.end.as_ref()) {
                Some(FenceEnd::Agent { by, .. }) => (id(by), "agent"),
                Some(FenceEnd::Watchdog) => (0, "agent_ext"),
                Some(FenceEnd::Acknowledged { .. }) => (0, "override"),
                Some(FenceEnd::Returned | FenceEnd::Void) => (0, "member"),
                None => (0, "none"),
            };
            let is_victim = fences.pending.iter().any(|operation| operation.node == node.name);
            let member = u8::from(is_present(node));
            let victim = u8::from(is_victim);
            // Writing to a string does not fail.
            let _ = writeln!(
                text,
                "nodeid {} member {member} victim {victim} last fence master {master} how {how}",
                node.id
            );
        }
    }
    text + "\n"
}

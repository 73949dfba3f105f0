//! `cluster-setup`: make a cluster over ssh, and add or replace hosts, disks and fence devices.
//!
//! Each command looks at all hosts, plans the steps that are still missing, and prints or runs them. It keeps no state of
//! its own, so the same command finishes an interrupted run. `host.sh` and the other shell files beside it have the
//! functions that run on the hosts.
//!
//! Terms of this crate:
//! - The **survey** is what a command has found on the hosts, and the **plan** is its list of steps.
//! - A **named** host or disk is one on the command line.
//! - A **witness** is a node that only votes. It has no guests and no data disk.
//! - A **trial** is a step that tests something, such as a network path or a fence device.
#![forbid(unsafe_code)]

mod alerts;
mod args;
mod etc_hosts;
mod facts;
mod fencing;
mod guests;
mod join;
mod network;
mod plan;
mod replace;
mod routes;
mod settings;
mod shell;
mod storage;
mod survey;
mod take_over;
mod transport;
mod trials;
mod turn;
mod xml;

use std::process::ExitCode;

use args::{Args, Command};
use nines_cli::Exit;

/// Runs the program.
#[must_use]
pub fn main() -> ExitCode {
    nines_cli::run_parsed("cluster-setup", |args: Args| {
        let adds = matches!(args.command, Command::Create { .. } | Command::Add { .. } | Command::Replace(_));
        // Only one command at a time may add machines or disks.
        let needs_turn = adds && args.write;
        let _turn = if needs_turn { turn::take()? } else { None };
        let plan = match &args.command {
            Command::Create { name, transport, hosts } => {
                let survey = survey::for_create(name, hosts)?;
                join::plan(&survey, hosts, *transport)?
            }
            Command::Add { hosts } => join::plan(&survey::for_add(hosts)?, hosts, None)?,
            Command::Replace(replacement) => replace::plan(replacement)?,
            Command::Transport { to } => transport::convert(&survey::members()?, *to)?,
            Command::Alerts { to } => alerts::plan(&survey::members()?, to)?,
            Command::Fence(device) => fencing::plan_device(&survey::members()?, device)?,
        };
        if needs_turn {
            turn::refuse_beside(plan.busy_host.as_deref())?;
        }
        plan.carry_out(args.write, args.json)?;
        Ok(Exit::Ok)
    })
}

/// Returns a refusal, with the exit status 1, unless the condition holds.
macro_rules! require {
    ($condition:expr, $($why:tt)+) => {
        anyhow::ensure!($condition, nines_cli::No(format!($($why)+)))
    };
}
use require;

//! `cluster-setup`: make a cluster over ssh, and add or replace hosts, disks and fence devices.
//!
//! Each command looks at all hosts, plans the steps that are still missing, and prints or runs them. It keeps no state of
//! its own, so the same command finishes an interrupted run. `host.sh` has all that runs on the hosts.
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
        let needs_turn = adds && args.write;
        let _turn = if needs_turn { turn::take()? } else { None };
        let plan = match &args.command {
            Command::Create { name, transport, hosts } => {
                join::plan(&survey::for_create(name, hosts)?, hosts, *transport)?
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

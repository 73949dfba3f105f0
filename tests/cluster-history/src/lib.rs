//! Records the calls of a cluster's clients with their answers, and checks whether the answers are consistent: whether
//! a single lock table and a single list of keys could have given them, in some order of the calls. (This is called
//! linearizable.) For tests; not installed.
//!
//! [`record`] is the format on disk, and [`drive`] makes records with real daemons. [`search`] looks for an
//! order, [`locks`] and [`registers`] define which orders are possible, and [`check`] combines them.
#![forbid(unsafe_code)]

pub mod check;
pub mod drive;
pub mod locks;
pub mod record;
pub mod registers;
pub mod search;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::bail;
use clap::{Parser, Subcommand};
use nines_cli::Exit;

/// Record what clients of a cluster saw, and check that it is consistent.
#[derive(Debug, Parser)]
#[command(name = "cluster-history", version)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run clients that use locks and keys until SIGTERM, and write one record for each to DIR
    Run(drive::Options),
    /// Exit with 0 if the records are consistent, with 1 if not
    Check {
        /// Records, or a folder with records
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
}

#[must_use]
pub fn main() -> ExitCode {
    nines_cli::run_parsed("cluster-history", |args: Args| run(&args))
}

fn run(args: &Args) -> anyhow::Result<Exit> {
    match &args.command {
        Command::Run(options) => drive::run(options),
        Command::Check { paths } => {
            let history = record::read(paths)?;
            if history.operations.is_empty() {
                bail!("{}: no operations", paths[0].display());
            }
            let report = check::check(&history);
            nines_cli::stdout().write_all(report.text(&history).as_bytes())?;
            Ok(match report.verdict() {
                check::Verdict::Good => Exit::Ok,
                check::Verdict::Bad => Exit::No,
                check::Verdict::Undecided => Exit::Error,
            })
        }
    }
}

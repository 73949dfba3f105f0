//! `ccs_tool update`: installs a new `cluster.conf` on the whole cluster, with the command line and the output of Red Hat's
//! tool of that name. It does the same as `cluster-conf update`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Parser, Subcommand};
use nines_proto::ctl::Client;

use crate::conf::change::distribute;

/// Change the cluster's configuration with the command of ccsd.
#[derive(Debug, Parser)]
#[command(name = "ccs_tool", version, disable_help_subcommand = true)]
struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Make a file the configuration of the whole cluster
    Update {
        /// A cluster.conf with a higher config_version
        file: PathBuf,
    },
}

/// Returns the former version, and the new one.
fn update(file: &Path) -> anyhow::Result<(u32, u32)> {
    let mut client = Client::connect(None)?;
    let from = client.status()?.config_version;
    let to = distribute(&mut client, file)?;
    Ok((from, to))
}

#[must_use]
pub fn main() -> ExitCode {
    super::run("ccs_tool", |Args { verb: Verb::Update { file } }| {
        let (from, to) = update(&file).context("Failed to update config file")?;
        super::print(&format!("Config file updated from version {from} to {to}\n\nUpdate complete.\n"))
    })
}

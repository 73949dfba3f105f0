//! `aoe-stat --target`: prints the counters of this host's targets, which it reads over their control sockets.

mod ask;
mod prometheus;
mod table;

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};

use nines_cli::getopt::Grammar;
use nines_cli::{Exit, log};
use nines_proto::aoe::client;
use nines_proto::aoe::control::FOLDER;
use nines_proto::aoe::statistics::{Export, Interface};
use serde::Serialize;

/// The counters of one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub socket: PathBuf,
    pub exports: Vec<Export>,
    pub interfaces: Vec<Interface>,
}

/// Whether these arguments ask for targets instead of devices.
#[must_use]
pub fn is_requested(arguments: &[OsString]) -> bool {
    arguments.iter().any(|argument| argument == "--target")
}

/// Runs the program. The exit status is 1 if a target does not answer, or if there is none.
///
/// # Errors
/// The command line is wrong, the sockets' folder cannot be read, or standard output is closed.
pub fn run(arguments: &[OsString]) -> anyhow::Result<Exit> {
    let line = (Grammar { letters: "", names: &["target", "json", "prometheus"] }).parse(arguments)?;
    let given = |name: &str| line.options.iter().any(|option| option.name == name);
    if given("json") && given("prometheus") {
        anyhow::bail!("use only one of --json and --prometheus");
    }
    let mut sockets: Vec<PathBuf> = line.operands.into_iter().map(PathBuf::from).collect();
    if sockets.is_empty() {
        sockets = client::sockets(Path::new(FOLDER))?;
        if sockets.is_empty() {
            log(format_args!("{FOLDER}: no aoe-vblade listens there; start it with --control {FOLDER}/NAME.sock"));
            return Ok(Exit::No);
        }
    }
    let mut reports = Vec::new();
    let mut exit = Exit::Ok;
    for socket in sockets {
        match ask::statistics(&socket) {
            Ok(report) => reports.push(report),
            Err(error) => {
                log(format_args!("{}: {error:#}", socket.display()));
                exit = Exit::No;
            }
        }
    }
    let text = match (given("json"), given("prometheus")) {
        (true, _) => json(&reports)?,
        (_, true) => prometheus::text(&reports),
        _ => table::text(&reports),
    };
    nines_cli::stdout().write_all(text.as_bytes())?;
    Ok(exit)
}

#[derive(Serialize)]
struct Line<'t, T> {
    socket: String,
    #[serde(flatten)]
    what: &'t T,
}

/// Formats one object a line: the exports of each target, then its interfaces.
fn json(reports: &[Report]) -> anyhow::Result<String> {
    fn line<T: Serialize>(socket: &Path, what: &T) -> serde_json::Result<String> {
        serde_json::to_string(&Line { socket: socket.display().to_string(), what }).map(|line| line + "\n")
    }
    let mut text = String::new();
    for Report { socket, exports, interfaces } in reports {
        for export in exports {
            text.push_str(&line(socket, export)?);
        }
        for interface in interfaces {
            text.push_str(&line(socket, interface)?);
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests;

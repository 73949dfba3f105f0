//! Volume groups and logical volumes in LVM2's format, with locks in the cluster.
//!
//! One program with LVM2's commands. The name of the program, or else its first argument, selects the command.
//!
//! The folders are layers, listed here from top to bottom. A file may use its own layer and those below it;
//! `tests/node/walls.sh` checks that. Three types appear everywhere: a `Session` is one run of a command, a `World` is
//! the result of a scan of all disks, and a `Stop` is the error that ends a command.
//!
//! ```text
//! commands   one file for each command, and the help
//! reports    pvs, vgs, lvs, and the display commands
//! changes    locks a group, and changes it in one transaction
//! devices    activates volumes with device-mapper
//! cluster    locks, and the cluster's records
//! disks      labels, groups and bytes on the disks
//! args       the command line, lvm.conf, messages and exit codes
//! ```
#![forbid(unsafe_code)]

mod args;
mod changes;
mod cluster;
mod commands;
mod devices;
mod disks;
mod reports;

use std::path::Path;

use nines_cli::Exit;

use crate::args::stop::{NO_COMMAND, OK, Result, Stop};
use crate::args::{options, say};
use crate::changes::session::Session;
use crate::commands::{help, selection};

/// Runs the command.
///
/// # Errors
/// stdout is closed.
pub fn main() -> anyhow::Result<Exit> {
    let line: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let program = line.first().map_or("vg-tool", String::as_str);
    let args = line.get(1..).unwrap_or_default();
    let called = Path::new(program).file_name().and_then(|name| name.to_str()).unwrap_or("vg-tool");
    let code = match dispatch(called, args) {
        Ok(code) => code,
        Err(stop) => {
            complain(&stop);
            stop.code
        }
    };
    Ok(if code == OK { Exit::Ok } else { Exit::Code(code) })
}

/// Prints the error that ended the command. As with LVM2, a line from getopt is not indented.
fn complain(stop: &Stop) {
    match stop.message.split_once('\n') {
        Some((first, rest)) if stop.is_from_getopt => {
            eprintln!("{first}");
            say::error(rest);
        }
        _ => say::error(&stop.message),
    }
}

/// Finds the command and runs it. `called` is the file name under which the program was started. Returns the exit code.
fn dispatch(called: &str, args: &[String]) -> Result<u8> {
    if let Some(command) = commands::find(called) {
        return run(command, args);
    }
    let mut args = args;
    // Accept `vg-tool lvm lvs` as another form of `lvm lvs`.
    if called != "lvm" && args.first().is_some_and(|word| word == "lvm") {
        args = &args[1..];
    }
    let Some((word, rest)) = args.split_first() else {
        help::overview();
        return Ok(NO_COMMAND);
    };
    let word = Path::new(word).file_name().and_then(|name| name.to_str()).unwrap_or(word);
    let find = |name: &str| commands::find(name).ok_or_else(|| no_such_command(name));
    match (word, rest.first()) {
        ("help" | "--help" | "-h", None) => help::overview(),
        ("help", Some(name)) => help::command(find(name)?),
        ("--version", _) if called != "lvm" => help::own_version(),
        ("version" | "--version", _) => help::version(),
        _ => return run(find(word)?, rest),
    }
    Ok(OK)
}

fn no_such_command(name: &str) -> Stop {
    let hint = say::hint("", name, commands::COMMANDS.iter().map(|command| command.name));
    let end = if hint.is_empty() { ".  Try 'lvm help'." } else { &hint };
    Stop::new(NO_COMMAND, format_args!("No such command{end}"))
}

fn run(command: &'static commands::Command, args: &[String]) -> Result<u8> {
    let options = options::parse(command.name, &[command.options, &[selection::options(command.name)]].concat(), args)?;
    if options.has("help") {
        help::command(command);
        return Ok(OK);
    }
    if reports::help(&options) {
        return Ok(OK);
    }
    if options.has("version") {
        help::version();
        return Ok(OK);
    }
    let line = std::iter::once(command.name).chain(args.iter().map(String::as_str)).collect::<Vec<_>>().join(" ");
    let session = Session::new(command.name, options, line)?;
    selection::run(command, session)
}

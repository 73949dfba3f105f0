//! Code that all programs share: exit codes, error lines, readiness notification, and escaping of text for terminals.
//!
//! stdout has the program's data. stderr is for people, and every line on it has the form `program: object: cause`.
#![forbid(unsafe_code)]

mod boot;
mod cause;
mod clean;
mod clock;
mod destination;
mod encoding;
pub mod getopt;
mod lines;
mod log;
pub mod pulse;
mod ready;
mod shell;
mod spelling;
mod stdout;
mod table;
mod waiting;
mod words;

pub use boot::{NotYet, wait_until_there};
pub use cause::cause;
pub use clean::{clean, clean_json};
pub use clock::{now, rest_after};
pub use destination::LOG;
pub use encoding::{decode, is_utf16};
pub use lines::each_line;
pub use log::{log, never_wait_for_stderr, set_program, warn, warn_of_stranger};
pub use nines_proto::ctl::age;
pub use pulse::Pulse;
pub use ready::{Announcement, Ready};
pub use shell::shell_quoted;
pub use spelling::did_you_mean;
pub use stdout::{Stdout, StdoutClosed, is_stdout_closed, stdout, wait_readable};
pub use table::{aligned, record};
pub use waiting::with_wait_notice;
pub use words::words;

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;

use nix::errno::Errno;

/// The exit status of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Done, or the answer is yes.
    Ok,
    /// The answer is no: not found, lock held, not a member.
    No,
    /// The command line is wrong, or something failed. The reason has been printed.
    Error,
    /// Another exit status, for instance that of a command which the program has run.
    Code(u8),
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        match exit {
            Exit::Ok => Self::SUCCESS,
            Exit::No => Self::from(1),
            Exit::Error => Self::from(2),
            Exit::Code(code) => Self::from(code),
        }
    }
}

/// The answer "no" and its reason. A program that fails with this error exits with status 1 instead of 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct No(pub String);

/// Runs a program's `main`, prints its error as `program: object: cause`, and returns the exit code. If the reader of
/// standard output has ended, as in `| head`, the exit code is 0.
pub fn run(program: &'static str, main: impl FnOnce() -> anyhow::Result<Exit>) -> ExitCode {
    set_program(program);
    match main() {
        Ok(exit) => exit.into(),
        Err(error) if is_stdout_closed(&error) => ExitCode::SUCCESS,
        Err(error) => {
            report(&error);
            if error.downcast_ref::<No>().is_some() { Exit::No.into() } else { Exit::Error.into() }
        }
    }
}

/// As [`run`], for a `main` that takes the command line from [`parse`].
pub fn run_parsed<P: clap::Parser>(program: &'static str, main: impl FnOnce(P) -> anyhow::Result<Exit>) -> ExitCode {
    set_program(program);
    match parse() {
        Ok(args) => run(program, || main(args)),
        Err(code) => code,
    }
}

/// Logs the error that ends the program.
pub fn report(error: &anyhow::Error) {
    let text = format!("{error:#}");
    // Look for the errno's message in the text, because many errors keep only the message of their cause.
    let is_denied = [Errno::EACCES, Errno::EPERM].iter().any(|errno| text.contains(errno.desc()));
    let hint = if is_denied && !nix::unistd::geteuid().is_root() { "; this needs root" } else { "" };
    log::at(destination::Priority::Error, format_args!("{text}{hint}"));
}

/// Rewrites `PROGRAM help ARGS` as `PROGRAM ARGS --help`. Returns `None` for any other command line.
#[must_use]
pub fn as_help(words: &[OsString]) -> Option<Vec<OsString>> {
    let [program, first, rest @ ..] = words else { return None };
    (first == "help").then(|| [std::slice::from_ref(program), rest, &["--help".into()]].concat())
}

/// Parses the command line with clap: help and version go to stdout with exit 0, a usage error
/// goes to stderr with exit 2. The word `help` is `--help` where it has no other meaning.
///
/// # Errors
/// The command line was wrong or asked for help, which has been printed. The error is the exit code.
pub fn parse<P: clap::Parser>() -> Result<P, ExitCode> {
    let words: Vec<_> = std::env::args_os().collect();
    let mut parsed = P::try_parse_from(&words);
    if parsed.is_err()
        && let Some(words) = as_help(&words)
    {
        parsed = P::try_parse_from(words);
    }
    parsed.map_err(|error| print(&error))
}

/// Prints clap's help, version or usage error, and returns the exit code for it.
#[must_use]
pub fn print(message: &clap::Error) -> ExitCode {
    exit_code_after(&message.print(), message.use_stderr())
}

/// The exit code after printing a usage error (`is_usage`), or after printing the help or the version.
fn exit_code_after(result: &io::Result<()>, is_usage: bool) -> ExitCode {
    match result {
        _ if is_usage => Exit::Error.into(),
        // The reader of the help may end early, as in `--help | head`.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            log(format_args!("standard output: {error}"));
            Exit::Error.into()
        }
        _ => ExitCode::SUCCESS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;

    #[test]
    fn a_broken_pipe_is_a_failure_unless_it_is_standard_output() {
        let ended = |error: io::Error| run("test", || Err(anyhow::Error::from(error).context("somewhere")));
        assert_eq!(ended(io::ErrorKind::BrokenPipe.into()), ExitCode::from(2));
        assert_eq!(ended(StdoutClosed.into()), ExitCode::SUCCESS);
    }

    #[test]
    fn a_no_survives_its_context() {
        let error = Err::<(), _>(No("held by xen2".into())).context("V_vg").unwrap_err();
        assert!(error.downcast_ref::<No>().is_some());
        assert_eq!(format!("{error:#}"), "V_vg: held by xen2");
    }

    #[test]
    fn help_that_a_full_disk_does_not_take_is_a_failure() {
        assert_eq!(exit_code_after(&Err(io::ErrorKind::StorageFull.into()), false), ExitCode::from(2));
        assert_eq!(exit_code_after(&Err(io::ErrorKind::BrokenPipe.into()), false), ExitCode::SUCCESS);
        assert_eq!(exit_code_after(&Ok(()), true), ExitCode::from(2));
    }
}

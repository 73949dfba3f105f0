//! Cluster locks for the shell: takes a lock, runs a command and gives the lock back, or keeps the lock in a session.
#![forbid(unsafe_code)]

mod args;
mod hold;
mod list;
mod run;

pub use args::Command;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use args::Run;
use nines_cli::{Exit, log};
use nines_proto::ctl::{Client, ClientError, ErrorKind, MAX_NOTE, Whose, one_line};
use nix::sys::signal::Signal;
use run::Ended;

/// The exit status if the lock was lost while the command ran.
const LOST: u8 = 125;

#[must_use]
pub fn main() -> ExitCode {
    nines_cli::set_program("clvm-lock");
    let words: Vec<OsString> = std::env::args_os().collect();
    match Command::parse(&words) {
        Ok(command) => nines_cli::run("clvm-lock", || match &command {
            Command::Run(args) => lock_and_run(args),
            Command::Take(args) => hold::take(args),
            Command::Convert(args) => hold::convert(args),
            Command::Drop(args) => hold::give_back(args),
            Command::List(args) => list::list(args),
        }),
        Err(error) => nines_cli::print(&error),
    }
}

/// Logs a refused call, and returns the exit status: `conflict` if the lock is in use, cannot be granted now or is not
/// held; otherwise the status of an error.
fn refused(error: ClientError, conflict: u8) -> anyhow::Result<Exit> {
    let ClientError::Refused(failure) = error else { return Err(error.into()) };
    log(format_args!("{failure}"));
    match failure.kind {
        ErrorKind::Busy
        | ErrorKind::Timeout
        | ErrorKind::Inquorate
        | ErrorKind::Deadlock
        | ErrorKind::NotHeld
        | ErrorKind::Cancelled => Ok(Exit::Code(conflict)),
        _ => Ok(Exit::Error),
    }
}

fn lock_and_run(args: &Run) -> anyhow::Result<Exit> {
    let mode = args.mode();
    let resource = &args.resource;
    let asked = Instant::now();
    let mut client = Client::connect(args.ask.at.socket.as_deref())?;
    // If the lock takes a while, the user is told what this program waits for.
    let describe_wait = || Client::describe_lock_holder(args.ask.at.socket.as_deref(), resource);
    let lock = || client.lock_as(Whose::Connection, resource, mode, args.ask.wait_ms(), &purpose(args));
    let lock = match nines_cli::with_wait_notice(describe_wait, lock) {
        Ok(lock) => lock,
        Err(error) => return refused(error, args.ask.conflict_exit_code),
    };
    if args.verbose {
        let took = asked.elapsed().as_secs_f64();
        log(format_args!("{resource}: {mode} after {took:.6} seconds, generation {}", lock.generation));
    }

    // From here on, signals are forwarded to the command. Before this point, a signal ends this program as usual.
    let watched: Vec<Signal> = run::FORWARDED.into_iter().chain([Signal::SIGCHLD]).collect();
    let signals = nines_sys::proc::signal_fd(&watched)?;
    let mut command = run::command(&args.argv, args.command.as_deref(), resource, &lock, &client)?;
    let ended = run::run(&mut command, &client, &signals)?;
    if ended == Ended::LockLost {
        return Ok(Exit::Code(LOST));
    }
    let value = if ended == Ended::With(0) { args.value.as_deref() } else { None };
    give_back(args, &mut client, value);
    Ok(match ended {
        Ended::With(code) | Ended::NotStarted(code) => Exit::Code(code),
        Ended::LockLost => Exit::Code(LOST),
    })
}

/// Releases the lock and waits for the confirmation, because the next command in a script must find the lock free.
/// After a timeout, the lock becomes free when the connection closes.
fn give_back(args: &Run, client: &mut Client, value: Option<&str>) {
    let given = client.unlock_as(Whose::Connection, &args.resource, value, Some(Duration::from_secs(10)));
    match given {
        Ok(()) if args.verbose => log(format_args!("{}: the lock is given back", args.resource)),
        Ok(()) => {}
        Err(error) => log(format_args!("{}: cannot release the lock: {error}", args.resource)),
    }
}

/// The note on the lock, such as `pid 17: dd if=...`. Other clients see it when the lock is refused to them.
fn purpose(args: &Run) -> String {
    let mut text = format!("pid {}:", std::process::id());
    match &args.command {
        Some(line) => text += &format!(" {line}"),
        None => {
            for word in &args.argv {
                text += &format!(" {}", word.to_string_lossy());
            }
        }
    }
    note(&text)
}

/// Turns a text into a lock note: one line of at most `MAX_NOTE` bytes.
fn note(text: &str) -> String {
    one_line(text, MAX_NOTE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn a_note_is_short_and_printable() {
        let long = "ü".repeat(300);
        let args = Run::try_parse_from(["clvm-lock", "r", "--", "a\nb", &long]).unwrap();
        let note = purpose(&args);
        assert!(note.len() <= MAX_NOTE && note.contains(": a b ü"), "{note}");
    }
}

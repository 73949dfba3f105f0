//! The commands `take`, `convert` and `drop`. They handle locks that stay after clvm-lock has ended. Such a lock
//! belongs to a named session or to the host itself.

use std::io::Write;
use std::time::Duration;

use nines_cli::Exit;
use nines_proto::ctl::{Client, Granted, Whose};

use crate::args::{Convert, GiveBack, Owner, Take};
use crate::{note, refused};

impl Owner {
    fn whose(&self) -> Whose<'_> {
        self.session.as_deref().map_or(Whose::Host, Whose::Session)
    }
}

/// Takes a lock. It is not an error if the owner already holds it.
pub fn take(args: &Take) -> anyhow::Result<Exit> {
    let mut client = Client::connect(args.ask.at.socket.as_deref())?;
    let whose = args.owner.whose();
    let note = note(args.note.as_deref().unwrap_or_default());
    match client.lock_as(whose, &args.resource, args.mode(), args.ask.wait_ms(), &note) {
        Ok(granted) => print(granted),
        Err(error) => refused(error, args.ask.conflict_exit_code),
    }
}

pub fn convert(args: &Convert) -> anyhow::Result<Exit> {
    let mut client = Client::connect(args.ask.at.socket.as_deref())?;
    let whose = args.owner.whose();
    let value = args.value.as_deref();
    match client.convert_as(whose, &args.resource, args.mode(), args.ask.wait_ms(), value) {
        Ok(granted) => print(granted),
        Err(error) => refused(error, args.ask.conflict_exit_code),
    }
}

pub fn give_back(args: &GiveBack) -> anyhow::Result<Exit> {
    let mut client = Client::connect(args.at.socket.as_deref())?;
    let deadline = Duration::from_secs(30);
    match client.unlock_as(args.owner.whose(), &args.resource, args.value.as_deref(), Some(deadline)) {
        Ok(()) => Ok(Exit::Ok),
        Err(error) => refused(error, 1),
    }
}

/// Prints `GENERATION`, or `GENERATION VALUE valid|doubtful` if the lock has a value block.
fn print(granted: Granted) -> anyhow::Result<Exit> {
    let mut out = nines_cli::stdout();
    match granted.value {
        None => writeln!(out, "{}", granted.generation)?,
        Some((value, valid)) => {
            let state = if valid { "valid" } else { "doubtful" };
            writeln!(out, "{} {value} {state}", granted.generation)?;
        }
    }
    out.flush()?;
    Ok(Exit::Ok)
}

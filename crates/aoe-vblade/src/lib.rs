//! Export a file or block device over ATA over Ethernet.
//!
//! [`target`] decides the answer to each frame, and does no I/O. [`order`] decides which requests run at the same time,
//! and [`commit`] which writes share a flush. [`store`] is the disk, [`interface`] the network, and [`serve`] the loop
//! between them.
#![forbid(unsafe_code)]

pub mod address_locks;
pub mod args;
pub mod ata;
pub mod commit;
pub mod control;
pub mod denied;
pub mod doubles;
pub mod export;
pub mod interface;
pub mod labels;
pub mod missing;
pub mod order;
pub mod sandbox;
pub mod serve;
pub mod slots;
pub mod start;
pub mod state_files;
pub mod stats;
pub mod store;
pub mod target;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;

use nines_cli::{Exit, log};

use args::{HELP, Invocation, USAGE, UsageError};

/// The program. Its exit status is 1 for every error, as with vblade.
///
/// # Errors
/// The help, the version or the usage line cannot be written.
pub fn main() -> anyhow::Result<Exit> {
    let words: Vec<OsString> = std::env::args_os().collect();
    let mut arguments = nines_cli::as_help(&words).unwrap_or(words).into_iter();
    let name = arguments.next().unwrap_or_default();
    let name = Path::new(&name).file_name().map_or("aoe-vblade".into(), |name| name.to_string_lossy());
    match args::parse(arguments) {
        Ok(Invocation::Help) => writeln!(nines_cli::stdout(), "usage: {name} {USAGE}\n{}", HELP.trim_end())?,
        Ok(Invocation::Version) => writeln!(nines_cli::stdout(), "aoe-vblade {}", env!("CARGO_PKG_VERSION"))?,
        Ok(Invocation::Serve(options)) => {
            if let Err(error) = start::serve(*options) {
                nines_cli::report(&error);
                return Ok(Exit::Code(1));
            }
        }
        Err(UsageError(message)) => {
            if let Some(message) = message {
                log(format_args!("{message}"));
            }
            writeln!(io::stderr(), "usage: {name} {USAGE}")?;
            return Ok(Exit::Code(1));
        }
    }
    Ok(Exit::Ok)
}

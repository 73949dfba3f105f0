//! The aoe- programs, which find and watch ATA over Ethernet devices.
//!
//! They behave like those of aoetools 36: scripts depend on their output, messages and exit statuses.
#![forbid(unsafe_code)]

pub mod aoemask;
pub mod cfg;
pub mod dead;
pub mod deadsecs;
pub mod discover;
pub mod exchange;
pub mod flush;
pub mod interfaces;
pub mod mkdevs;
pub mod ping;
pub mod revalidate;
pub mod roundtrip;
pub mod sancheck;
pub mod signals;
pub mod smart;
pub mod stat;
pub mod survey;
pub mod target;
pub mod version;
pub mod warm;

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::process::ExitCode;

use nines_cli::{Exit, did_you_mean, report};

/// Returns `original` if this process was called by that name, through a link, and `usual` otherwise. Under its
/// original name a program behaves exactly like the aoetools version.
#[must_use]
pub fn called(usual: &'static str, original: &'static str) -> &'static str {
    let name = std::env::args_os().next().map(std::path::PathBuf::from);
    let name = name.as_deref().and_then(std::path::Path::file_name);
    if name == Some(OsStr::new(original)) { original } else { usual }
}

/// Runs a program. Handles `--help`, `help` and `--version` if one of them is the only argument. After an error the
/// exit status is 1, as in aoetools.
pub fn main(name: &'static str, help: &str, run: impl FnOnce(&[OsString]) -> anyhow::Result<Exit>) -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    nines_cli::run(name, || {
        match arguments.as_slice() {
            [only] if only == "--help" || only == "help" => nines_cli::stdout().write_all(help.as_bytes())?,
            [only] if only == "--version" => writeln!(nines_cli::stdout(), "{name} {}", env!("CARGO_PKG_VERSION"))?,
            arguments => match run(arguments) {
                Ok(exit) => return Ok(exit),
                Err(error) if nines_cli::is_stdout_closed(&error) => return Err(error),
                Err(error) => {
                    report(&error);
                    return Ok(Exit::No);
                }
            },
        }
        Ok(Exit::Ok)
    })
}

/// Refuses a misspelling of a long option in `help`. Without this check, some programs would ignore the word or use it
/// as a pattern, as the programs of aoetools do.
fn refuse_mistyped(arguments: &[OsString], help: &str) -> anyhow::Result<()> {
    let options = || help.lines().filter_map(|line| line.strip_prefix("  --")?.split(' ').next());
    let words = arguments.iter().filter_map(|word| word.to_str()?.strip_prefix("--")?.split('=').next());
    for word in words.take_while(|word| !word.is_empty()) {
        // getopt accepts any prefix of an option's name, so a prefix is not a misspelling.
        if options().any(|name| name.starts_with(word)) {
            continue;
        }
        let hint = did_you_mean("--", word, options());
        anyhow::ensure!(hint.is_empty(), "--{word}: no such option{hint}");
    }
    Ok(())
}

//! aoe-revalidate: makes the driver read a device's size again.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};

use aoe_driver::{control, paths};
use nines_cli::{Exit, log};

pub const HELP: &str = "usage: aoe-revalidate e{major}.{minor}

Make the aoe driver read the device's size again, for example after it has
grown.

  --help     print this
  --version  print the version
";

/// Runs the program.
///
/// # Errors
/// Standard error is closed.
pub fn run(arguments: &[OsString]) -> anyhow::Result<Exit> {
    let named = arguments.join(OsStr::new(" "));
    if named.is_empty() {
        writeln!(io::stderr(), "Usage: aoe-revalidate e{{major}}.{{minor}}")?;
        return Ok(Exit::No);
    }
    let node = paths::etherd().join("revalidate");
    if !control::writable(&node) {
        log(format_args!("{} does not exist or is not writeable", node.display()));
        return Ok(Exit::No);
    }
    if !control::ready(&node) {
        return Ok(Exit::No);
    }
    let mut command = named.into_encoded_bytes();
    command.push(b'\n');
    if let Err(error) = control::write(&node, &command) {
        log(format_args!("revalidate failed"));
        log(format_args!("{error:#}"));
        return Ok(Exit::No);
    }
    Ok(Exit::Ok)
}

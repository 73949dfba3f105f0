//! aoe-flush: makes the driver forget devices that are down or are named, or fail devices whose targets are dead.

use std::ffi::OsString;
use std::io::{self, Write};
use std::time::Duration;

use anyhow::Context;
use aoe_driver::in_use;
use aoe_driver::sysfs::{self, Device};
use aoe_driver::{control, paths};
use nines_cli::getopt::{self, Grammar};
use nines_cli::{Exit, log};

use crate::{dead, deadsecs};

pub const HELP: &str = "usage: aoe-flush [-a | eX.Y ...]
       aoe-flush --dead [--timeout SECS] eX.Y ...

Make the aoe driver forget the devices that are down, with -a all devices that
are not in use, or the named devices. A device stays if it is mounted, mapped or
used by a guest. With --dead, make the driver fail these devices although they
are in use, because their targets are dead.

  -a              forget all devices that are not in use
  --dead          fail present and later requests, as after aoe_deadsecs
  --timeout SECS  how long the driver may take for that [default: 30]
  --help          print this
  --version       print the version
";

/// The default for --timeout. The driver fails a device only when it retransmits a frame, and it retransmits only after
/// the estimated round trip time. For a new device that estimate is 15 seconds.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the program.
///
/// # Errors
/// sysfs cannot be read.
pub fn run(arguments: &[OsString]) -> anyhow::Result<Exit> {
    if let [read, node] = arguments
        && read == dead::READ
    {
        return Ok(dead::read_one(node));
    }
    crate::refuse_mistyped(arguments, HELP)?;
    deadsecs::restore_leftover();
    if arguments.iter().any(|argument| argument == "--dead") {
        return fail(arguments);
    }
    if !control::ready(&paths::etherd().join("flush")) {
        return Ok(Exit::No);
    }
    let commands: Vec<Vec<u8>> = match arguments.first().map(|first| first.as_encoded_bytes()) {
        None | Some(b"") => vec![control::DOWN.to_vec()],
        Some(b"-a") => vec![b"all".to_vec()],
        Some(_) => {
            if known(arguments)?.is_none() {
                return Ok(Exit::No);
            }
            let used: Vec<_> =
                arguments.iter().filter(|name| in_use(name)).map(|name| name.to_string_lossy()).collect();
            if !used.is_empty() {
                let names = used.join(" ");
                log(format_args!(
                    "{names}: in use: nothing is flushed; if the target is dead, type: aoe-flush --dead {names}"
                ));
                return Ok(Exit::No);
            }
            // The driver compares only as many bytes as it gets. Without the final NUL, e0.1 would also mean e0.10.
            arguments.iter().map(|name| [name.as_encoded_bytes(), b"\0"].concat()).collect()
        }
    };

    let mut exit = Exit::Ok;
    for command in commands {
        if let Err(error) = control::flush(&command) {
            log(format_args!("flush failed"));
            log(format_args!("{error:#}"));
            exit = Exit::No;
        }
    }
    Ok(exit)
}

/// Returns all devices of the driver. If one of `names` is not among them, prints an error and returns `None`.
fn known(names: &[OsString]) -> anyhow::Result<Option<Vec<Device>>> {
    let devices = sysfs::devices(&paths::sysfs()).map_err(|error| anyhow::Error::msg(error.to_string()));
    let devices = devices.context("sysfs")?;
    let mut unknown = false;
    for name in names.iter().filter(|name| !devices.iter().any(|device| *name == device.name.as_str())) {
        writeln!(io::stderr(), "aoe-flush Error: \"{}\" is not an aoe device", name.to_string_lossy())?;
        unknown = true;
    }
    Ok(if unknown { None } else { Some(devices) })
}

/// Runs `aoe-flush --dead`.
fn fail(arguments: &[OsString]) -> anyhow::Result<Exit> {
    let line = (Grammar { letters: "", names: &["dead", "timeout:"] }).parse(arguments)?;
    let timeout = line.options.iter().rev().find(|option| option.name == "timeout");
    let timeout = timeout.map(|option| getopt::seconds(&option.value).context("--timeout")).transpose()?;
    anyhow::ensure!(!line.operands.is_empty(), "--dead: which devices? Name them, as in aoe-flush --dead e0.1");
    let Some(devices) = known(&line.operands)? else { return Ok(Exit::No) };
    let names: Vec<String> = line.operands.iter().map(|name| name.to_string_lossy().into_owned()).collect();
    dead::fail(&names, &devices, timeout.unwrap_or(DEFAULT_TIMEOUT))
}

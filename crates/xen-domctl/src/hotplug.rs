//! `xen-domctl hotplug SCRIPT ACTION`, which runs in place of Xen's hotplug scripts: see [`xen_host::hotplug`]. It runs for
//! each disk and NIC while the guest waits, so it needs neither the cluster nor the parser of the other commands.

use std::path::Path;

use anyhow::bail;
use nines_cli::Exit;
use xen_host::hotplug::{Outcome, stand_in};

/// With any other status than [`Exit::Ok`], the script runs.
///
/// # Errors
/// What could not be done.
pub fn main() -> anyhow::Result<Exit> {
    let arguments: Vec<_> = std::env::args_os().skip(2).collect();
    let [script, action] = &arguments[..] else { bail!("only Xen's hotplug scripts run `xen-domctl hotplug'") };
    match stand_in(Path::new(script), &action.to_string_lossy())? {
        Outcome::Done => Ok(Exit::Ok),
        Outcome::LeftToScript => Ok(Exit::No),
    }
}

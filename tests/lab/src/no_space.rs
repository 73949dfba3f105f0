//! QEMU pauses a host without a word when this machine has no room for a disk's image. That would look like a host that
//! hangs. So a process watches each host, and then switches the whole lab off.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use nines_cli::log;
use nix::sys::signal::Signal;

use crate::process::{self, Process};
use crate::state::{Lab, Node};
use crate::{host, monitor};

/// The name of the monitor's socket that only this process uses.
pub const SOCKET: &str = "events";

/// Starts the process for a host that is on. It writes to `log`, and ends with the host.
///
/// # Errors
/// It cannot be started.
pub fn start(lab: &Lab, node: Node, log: &Path) -> Result<()> {
    let output = File::options().append(true).open(log).with_context(|| log.display().to_string())?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("watch").arg(lab.sockets(node)).process_group(0);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(output).spawn().context("watch")?;
    // `lab power` runs on, and would collect zombies.
    std::thread::spawn(move || child.wait());
    Ok(())
}

/// Watches the host that has these sockets. If `LAB_OWNER` has the number of a process, that gets SIGUSR1 first.
///
/// # Errors
/// A host does not end.
pub fn watch(sockets: &Path) -> Result<()> {
    let owner = std::env::var("LAB_OWNER").ok().and_then(|pid| Process::with_number(pid.parse().ok()?));
    let Ok(disk) = monitor::wait_for_no_space(&sockets.join(SOCKET)) else { return Ok(()) };
    process::signal(owner.as_slice(), Signal::SIGUSR1);
    log(format_args!("{disk}: this machine has no space for the image, so all hosts are switched off"));
    host::cut_power(sockets.parent().unwrap_or(sockets))
}

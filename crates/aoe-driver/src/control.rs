//! Sends commands to the kernel's aoe driver. The driver has a character device in /dev/etherd for each kind of
//! command, such as `discover` and `flush`, and each write is one command.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use anyhow::Context;
use nines_cli::{Exit, log};
use nix::fcntl::{Flock, FlockArg};
use nix::unistd::{AccessFlags, access};

use crate::paths;

/// Whether the file exists and this process may write it.
#[must_use]
pub fn writable(path: &Path) -> bool {
    access(path, AccessFlags::W_OK).is_ok()
}

/// Writes the command with one write(2).
///
/// # Errors
/// The kernel refuses the command.
pub fn write(path: &Path, command: &[u8]) -> anyhow::Result<()> {
    let file = OpenOptions::new().write(true).truncate(true).open(path);
    file.and_then(|mut file| file.write_all(command)).with_context(|| path.display().to_string())
}

/// The command for [`flush`] that removes all devices that are down and closed.
pub const DOWN: &[u8] = b"\n";

/// Makes the driver remove devices. One process at a time does so, because the driver has no lock of its own here: one
/// call could free a device that another call still uses.
///
/// # Errors
/// The kernel refuses the command.
pub fn flush(command: &[u8]) -> anyhow::Result<()> {
    let path = paths::etherd().join("flush");
    let what = || path.display().to_string();
    let file = OpenOptions::new().write(true).open(&path).with_context(what)?;
    let locked = Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| std::io::Error::from(errno));
    locked.with_context(what)?.write_all(command).with_context(what)
}

/// Whether the path is a character device that this process may write. If not, prints what is wrong.
#[must_use]
pub fn ready(path: &Path) -> bool {
    let shown = path.display();
    if !writable(path) {
        log(format_args!("{shown} does not exist or is not writeable."));
        return false;
    }
    if !path.metadata().is_ok_and(|metadata| metadata.file_type().is_char_device()) {
        log(format_args!("{shown} is not a character device file"));
        log(format_args!("use udev or aoe-mkdevs to create it"));
        return false;
    }
    true
}

/// Writes the command to a character device, or prints what is wrong with the device.
///
/// # Errors
/// The kernel refuses the command.
pub fn command(path: &Path, command: &[u8]) -> anyhow::Result<Exit> {
    if !ready(path) {
        return Ok(Exit::No);
    }
    write(path, command)?;
    Ok(Exit::Ok)
}

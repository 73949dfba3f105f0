//! The kernel's aoe driver, as programs see it: its control devices, its parameters, and its devices in sysfs.
#![forbid(unsafe_code)]

pub mod control;
pub mod paths;
pub mod sysfs;

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;

use nix::fcntl::OFlag;

/// Whether a mount, a mapping, a RAID or a guest uses the device. The driver does not check this when it is told to
/// flush a device by name: it flushes the device, and the device's requests fail.
#[must_use]
pub fn in_use(name: &OsStr) -> bool {
    if name.to_str().is_some_and(sysfs::has_guest) {
        return true;
    }
    let flags = OFlag::O_EXCL | OFlag::O_NONBLOCK;
    let opened = OpenOptions::new().read(true).custom_flags(flags.bits()).open(paths::etherd().join(name));
    opened.is_err_and(|error| error.raw_os_error() == Some(nix::libc::EBUSY))
}

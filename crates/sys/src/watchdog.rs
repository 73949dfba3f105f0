//! Watchdog devices: their options and their timeouts (kernel `uapi/linux/watchdog.h`).

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::sys::stat::{major, minor};

mod ioctl {
    /// `struct watchdog_info`.
    #[repr(C)]
    #[derive(Debug, Default)]
    pub struct Info {
        pub options: u32,
        pub firmware_version: u32,
        pub identity: [u8; 32],
    }

    nix::ioctl_read!(wdioc_getsupport, b'W', 0, Info);
    nix::ioctl_readwrite!(wdioc_settimeout, b'W', 6, libc::c_int);
    nix::ioctl_read!(wdioc_gettimeout, b'W', 7, libc::c_int);
    nix::ioctl_read!(wdioc_getpretimeout, b'W', 9, libc::c_int);
}

/// Closing the device disarms it only after a `V` was written (`WDIOF_MAGICCLOSE`).
pub const MAGIC_CLOSE: u32 = 0x0100;
/// The timeout can be set (`WDIOF_SETTIMEOUT`).
pub const SETS_TIMEOUT: u32 = 0x0080;

/// The driver's options, or `None` for a file that is not a watchdog.
///
/// # Errors
/// The driver does not answer.
pub fn options(file: &File) -> io::Result<Option<u32>> {
    let mut info = ioctl::Info::default();
    // SAFETY: WDIOC_GETSUPPORT writes one struct watchdog_info through the pointer, which is to `info`.
    match unsafe { ioctl::wdioc_getsupport(file.as_raw_fd(), &raw mut info) } {
        Ok(_) => Ok(Some(info.options)),
        Err(Errno::ENOTTY) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Sets the timeout: the seconds from the last keepalive to the reset. Returns the timeout that the driver chose.
///
/// # Errors
/// The driver refuses the time.
pub fn set_timeout(file: &File, seconds: i32) -> io::Result<i32> {
    let mut value: libc::c_int = seconds;
    // SAFETY: WDIOC_SETTIMEOUT reads and writes one int through the pointer, which is to `value`.
    unsafe { ioctl::wdioc_settimeout(file.as_raw_fd(), &raw mut value) }?;
    Ok(value)
}

/// The watchdog's timeout: the seconds from the last keepalive to the reset.
///
/// # Errors
/// The driver does not report them.
pub fn timeout(file: &File) -> io::Result<i32> {
    let mut value: libc::c_int = 0;
    // SAFETY: WDIOC_GETTIMEOUT writes one int through the pointer, which is to `value`.
    unsafe { ioctl::wdioc_gettimeout(file.as_raw_fd(), &raw mut value) }?;
    Ok(value)
}

/// How many seconds before the reset the driver panics the kernel or raises an interrupt. 0: it does neither.
///
/// # Errors
/// The driver has no pretimeout.
pub fn pretimeout(file: &File) -> io::Result<i32> {
    let mut value: libc::c_int = 0;
    // SAFETY: WDIOC_GETPRETIMEOUT writes one int through the pointer, which is to `value`.
    unsafe { ioctl::wdioc_getpretimeout(file.as_raw_fd(), &raw mut value) }?;
    Ok(value)
}

/// Whether the watchdog at `path` keeps running after it is closed, even if a `V` was written before (`nowayout`).
/// Returns false if sysfs does not know the device.
#[must_use]
pub fn cannot_be_stopped(path: &Path) -> bool {
    attribute(path, "nowayout").is_some_and(|text| text.trim() == "1")
}

/// The shortest timeout that the driver takes, in seconds. Linux shows it since version 5.14.
#[must_use]
pub fn shortest_timeout(path: &Path) -> Option<u64> {
    let seconds: u64 = attribute(path, "min_timeout")?.trim().parse().ok()?;
    // A driver without a limit has 0 there.
    Some(seconds.max(1))
}

/// The text of the device's file `name` in sysfs.
fn attribute(path: &Path, name: &str) -> Option<String> {
    // If stat(2) fails, the device cannot be opened either, so the result does not matter.
    let device = fs::metadata(path).map_or(0, |metadata| metadata.rdev());
    let place = match (major(device), minor(device)) {
        // /dev/watchdog is the legacy node of watchdog0. It has its own device number, 10:130.
        (10, 130) => format!("/sys/class/watchdog/watchdog0/{name}"),
        (major, minor) => format!("/sys/dev/char/{major}:{minor}/{name}"),
    };
    fs::read_to_string(place).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_not_a_watchdog_is_recognized() {
        let null = File::open("/dev/null").unwrap();
        assert_eq!(options(&null).unwrap(), None);
        assert_eq!(shortest_timeout(Path::new("/dev/null")), None);
        assert!(set_timeout(&null, 5).is_err());
        assert!(timeout(&null).is_err() && pretimeout(&null).is_err());
        assert!(!cannot_be_stopped(Path::new("/dev/null")) && !cannot_be_stopped(Path::new("/nonexistent")));
    }
}

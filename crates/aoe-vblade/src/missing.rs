//! Finds out whether something that an export needs does not exist yet: an interface, a file, a device or its medium.
//! After a boot, a target may start before all disks are found and all arrays are assembled.

use std::path::Path;
use std::time::{Duration, Instant};

use nines_sys::packet::link::Link;
use nix::errno::Errno;
use nix::sys::stat::{SFlag, major, minor, stat};

use crate::args::ExportOptions;

/// The time until the first reminder in the log. A booting host has found all its disks by then.
const FIRST_REMINDER_DELAY: Duration = Duration::from_secs(60);
/// The time between all further reminders.
const REMINDER_INTERVAL: Duration = Duration::from_secs(3600);

/// Names the first thing that an export needs and that does not exist yet, with the reason. `None`: all exist.
#[must_use]
pub fn missing(options: &ExportOptions) -> Option<String> {
    let path = &options.opening.path;
    if let Err(error) = std::fs::metadata(path)
        && error.raw_os_error() == Some(Errno::ENOENT as i32)
    {
        return Some(format!("{}: {}", path.display(), nines_cli::cause(&error)));
    }
    if is_without_medium(path) {
        return Some(format!("{}: no medium, or not assembled", path.display()));
    }
    let is_gone =
        |name: &&String| Link::named(name).is_err_and(|error| error.raw_os_error() == Some(Errno::ENODEV as i32));
    options.interfaces.iter().find(is_gone).map(|name| format!("{name}: {}", Errno::ENODEV.desc()))
}

/// Whether a device has size 0. The size comes from sysfs, to avoid opening the device at every check.
fn is_without_medium(path: &Path) -> bool {
    let Ok(found) = stat(path) else { return false };
    let is_device = SFlag::from_bits_truncate(found.st_mode) & SFlag::S_IFMT == SFlag::S_IFBLK;
    if !is_device {
        return false;
    }
    let size =
        std::fs::read_to_string(format!("/sys/dev/block/{}:{}/size", major(found.st_rdev), minor(found.st_rdev)));
    size.is_ok_and(|size| size.trim() == "0")
}

/// Decides when to log again that something is missing. A mistyped name would otherwise cause a silent, endless wait.
#[derive(Debug)]
pub struct Reminder {
    due: Instant,
}

impl Default for Reminder {
    fn default() -> Self {
        Self { due: Instant::now() + FIRST_REMINDER_DELAY }
    }
}

impl Reminder {
    /// Whether a reminder is due now. If so, the next one is due an hour later.
    pub fn is_due(&mut self, now: Instant) -> bool {
        let is_due = now >= self.due;
        if is_due {
            self.due = now + REMINDER_INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reminder_is_due_after_a_minute_and_then_every_hour() {
        let mut reminder = Reminder::default();
        let start = Instant::now();
        let due: Vec<u64> =
            (0..8000).filter(|seconds| reminder.is_due(start + Duration::from_secs(*seconds))).collect();
        assert!(matches!(due[..], [60 | 61, 3660 | 3661, 7260 | 7261]), "{due:?}");
    }
}

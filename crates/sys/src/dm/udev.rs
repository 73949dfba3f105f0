//! Events for udev when a device is created or removed: flags for udev's rules, and a count of the events that
//! they have not handled yet. libdevmapper calls this count a cookie.
//!
//! The count is a System V semaphore. The ioctl passes the lower half of its key to the kernel, which passes it to
//! udev. The last rule for device-mapper (`95-dm-notify.rules`) decrements the semaphore.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

/// The upper half of every cookie's key (libdevmapper, `DM_COOKIE_MAGIC`).
const MAGIC: i32 = 0x0d4d;
/// The folders with udev's rules.
const RULES: [&str; 4] = ["/etc/udev/rules.d", "/run/udev/rules.d", "/usr/lib/udev/rules.d", "/lib/udev/rules.d"];

unsafe extern "C" {
    /// semop(2) with a time limit; the libc crate lacks it.
    fn semtimedop(id: libc::c_int, operations: *mut libc::sembuf, count: usize, limit: *const libc::timespec) -> i32;
}

/// The event number that udev gets with a device: the upper half has flags for its rules (libdevmapper.h,
/// `DM_UDEV_*`), the lower half a cookie or 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event(pub(super) u32);

impl Event {
    /// udev creates no nodes or links for the device. The caller creates them.
    pub const OURS: Self = Self(0x004f_0000);
    /// udev creates the device's nodes and links, and deletes them when any program removes the device. udev does not
    /// scan the device's content.
    pub const NAMED: Self = Self(0x004c_0000);
    /// As `NAMED`, for a hidden device: it gets a name in /dev/mapper only.
    pub const HIDDEN: Self = Self(0x004e_0000);

    /// Adds `cookie` to the event, so that udev decrements the cookie's count when it has handled the event.
    #[must_use]
    pub fn counted(self, cookie: &Cookie) -> Self {
        Self(self.0 | u32::from(cookie.base))
    }
}

/// Counts the events that udev has not handled yet. Dropping it removes the semaphore. If the program is killed, the
/// semaphore stays until `dmsetup udevcomplete_all`.
#[derive(Debug)]
pub struct Cookie {
    id: libc::c_int,
    base: u16,
}

impl Cookie {
    /// Whether udev runs and has the rule that decrements the semaphore.
    #[must_use]
    pub fn is_answered() -> bool {
        Path::new("/run/udev/control").exists()
            && RULES.iter().any(|folder| Path::new(folder).join("95-dm-notify.rules").exists())
    }

    /// Creates a new semaphore with a count of zero.
    ///
    /// # Errors
    /// The kernel has no room for another semaphore.
    pub fn new() -> io::Result<Self> {
        let first = std::process::id().to_le_bytes();
        let first = u16::from_le_bytes([first[0], first[1]]);
        for base in (0..u16::MAX).map(|tried| first.wrapping_add(tried)).filter(|base| *base != 0) {
            let key = (MAGIC << 16) | i32::from(base);
            // SAFETY: semget takes three numbers and touches no memory of ours.
            let id = unsafe { libc::semget(key, 1, libc::IPC_CREAT | libc::IPC_EXCL | 0o600) };
            if id >= 0 {
                return Ok(Self { id, base });
            }
            let error = io::Error::last_os_error();
            if error.raw_os_error() != Some(libc::EEXIST) {
                return Err(error);
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    /// Increments the count, for an event that is about to be sent.
    ///
    /// # Errors
    /// Another process has removed the semaphore.
    pub fn expect(&self) -> io::Result<()> {
        self.change(1, None)
    }

    /// Decrements the count again, because an expected event will not be sent.
    ///
    /// # Errors
    /// Another process has removed the semaphore.
    pub fn retract(&self) -> io::Result<()> {
        self.change(-1, Some(Duration::ZERO))
    }

    /// Waits until udev has handled every event, or until somebody removes the semaphore.
    ///
    /// # Errors
    /// `TimedOut`: udev has not handled all events within `limit`.
    pub fn wait(self, limit: Duration) -> io::Result<()> {
        match self.change(0, Some(limit)) {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EIDRM | libc::EINVAL)) => Ok(()),
            other => other,
        }
    }

    /// Adds `by` to the count. With 0, waits until the count is zero.
    fn change(&self, by: i16, limit: Option<Duration>) -> io::Result<()> {
        let until = limit.map(|limit| Instant::now() + limit);
        loop {
            let mut operation = libc::sembuf { sem_num: 0, sem_op: by, sem_flg: 0 };
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let left = left.map(|left| libc::timespec {
                tv_sec: libc::time_t::try_from(left.as_secs()).unwrap_or(libc::time_t::MAX),
                tv_nsec: left.subsec_nanos().into(),
            });
            let left = left.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
            // SAFETY: one operation and, unless it is null, one timespec, both alive until it returns.
            let result = unsafe { semtimedop(self.id, &raw mut operation, 1, left) };
            if result == 0 {
                return Ok(());
            }
            let error = io::Error::last_os_error();
            match error.raw_os_error() {
                Some(libc::EINTR) => {}
                Some(libc::EAGAIN) => return Err(io::ErrorKind::TimedOut.into()),
                _ => return Err(error),
            }
        }
    }
}

impl Drop for Cookie {
    fn drop(&mut self) {
        // SAFETY: IPC_RMID takes no fourth argument and touches no memory of ours.
        unsafe { libc::semctl(self.id, 0, libc::IPC_RMID) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_is_waited_for_until_every_event_is_handled() {
        let cookie = Cookie::new().unwrap();
        let other = Cookie::new().unwrap();
        assert_ne!(cookie.base, other.base);
        assert_eq!(Event::NAMED.counted(&cookie).0 & 0xffff, u32::from(cookie.base));
        cookie.expect().unwrap();
        cookie.expect().unwrap();
        cookie.retract().unwrap();
        let id = cookie.id;
        let base = cookie.base;
        let udev = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(50));
            // Does the same as dmsetup-udevcomplete(8).
            let theirs = std::mem::ManuallyDrop::new(Cookie { id, base });
            theirs.retract().unwrap();
        });
        let asked = Instant::now();
        cookie.wait(Duration::from_secs(60)).unwrap();
        assert!(asked.elapsed() >= Duration::from_millis(40));
        udev.join().unwrap();

        other.expect().unwrap();
        let id = other.id;
        assert_eq!(other.wait(Duration::from_millis(10)).unwrap_err().kind(), io::ErrorKind::TimedOut);
        let gone = std::mem::ManuallyDrop::new(Cookie { id, base: 0 });
        assert!(gone.expect().is_err(), "the semaphore stays");
    }
}

//! Chooses where a program's log lines go, and whether each line gets a time or a priority.

use std::io::{Write, stderr};
use std::os::unix::net::UnixDatagram;

use nines_proto::ctl::utc;
use nix::sys::stat::{FileStat, SFlag, fstat, makedev};

/// The environment variable that chooses where log lines go: `syslog`, `time` or `stderr`.
pub const LOG: &str = "FIVENINES_LOG";
const SYSLOG: &str = "/dev/log";
/// The facility `daemon` of syslog(3).
const DAEMON: u8 = 3 << 3;

/// The levels of syslog(3).
#[derive(Debug, Clone, Copy)]
pub enum Priority {
    Error = 3,
    Warning = 4,
    Notice = 5,
}

/// Where log lines go, and what is put before each.
#[derive(Debug)]
pub enum Destination {
    Stderr,
    /// stderr is a file, so each line gets the time.
    Time,
    /// stderr leads to systemd's journal, which takes the priority from the start of the line.
    Journal,
    /// The socket is created at the start, because a sandbox may forbid new sockets later.
    Syslog(UnixDatagram),
}

fn is_journal(stderr: &FileStat) -> bool {
    std::env::var("JOURNAL_STREAM").is_ok_and(|stream| stream == format!("{}:{}", stderr.st_dev, stderr.st_ino))
}

/// Detects a child of sysvinit: its stderr is /dev/console, and it has no controlling terminal.
fn is_console_of_init(stderr: &FileStat) -> bool {
    let is_console = stderr.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFCHR.bits() && stderr.st_rdev == makedev(5, 1);
    is_console && std::fs::File::open("/dev/tty").is_err()
}

impl Destination {
    /// Chooses the destination from [`LOG`] or, if that is not set, from what stderr is connected to.
    pub fn find() -> Self {
        let wanted = std::env::var(LOG).unwrap_or_default();
        let file = fstat(stderr()).ok();
        match wanted.as_str() {
            "syslog" => Self::syslog(),
            "time" => Self::Time,
            "" if file.as_ref().is_some_and(is_journal) => Self::Journal,
            "" if file.as_ref().is_some_and(is_console_of_init) => Self::syslog(),
            _ => Self::Stderr,
        }
    }

    fn syslog() -> Self {
        let Ok(socket) = UnixDatagram::unbound() else { return Self::Stderr };
        match socket.set_nonblocking(true) {
            Ok(()) => Self::Syslog(socket),
            Err(_) => Self::Stderr,
        }
    }

    /// Sends the text to syslog if the log goes there. Returns whether the text was sent.
    pub fn send_to_syslog(&self, priority: Priority, text: &str) -> bool {
        let Self::Syslog(socket) = self else { return false };
        socket.send_to(format!("<{}>{}", DAEMON + priority as u8, text.trim_end()).as_bytes(), SYSLOG).is_ok()
    }

    /// Writes the lines to stderr in one `write`.
    pub fn write(&self, priority: Priority, text: &str) {
        let start = match self {
            Self::Time => format!("{} ", utc(crate::now())),
            Self::Journal => format!("<{}>", priority as u8),
            Self::Stderr | Self::Syslog(_) => String::new(),
        };
        let lines: String = text.split_inclusive('\n').flat_map(|line| [start.as_str(), line]).collect();
        // If stderr is closed, there is no other place to report that.
        let _ = stderr().lock().write_all(lines.as_bytes());
    }
}

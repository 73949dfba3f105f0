//! Chooses where a program's log lines go (their "home"), and whether each line gets a time or a priority.

use std::io::{Write, stderr};
use std::os::unix::net::UnixDatagram;

use nines_proto::ctl::utc;
use nix::sys::stat::{SFlag, fstat, makedev};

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

#[derive(Debug)]
pub enum Home {
    Stderr,
    /// stderr is a file, so each line gets the time.
    Time,
    /// stderr leads to systemd's journal, which takes the priority from the start of the line.
    Journal,
    /// The socket is created at the start, because a sandbox may forbid new sockets later.
    Syslog(UnixDatagram),
}

impl Home {
    pub fn find() -> Self {
        let (wanted, file) = (std::env::var(LOG).unwrap_or_default(), fstat(stderr()).ok());
        let is_journal = |file: nix::libc::stat| {
            std::env::var("JOURNAL_STREAM").is_ok_and(|stream| stream == format!("{}:{}", file.st_dev, file.st_ino))
        };
        // Detects a child of sysvinit: its stderr is /dev/console, and it has no controlling terminal.
        let is_inits = |file: nix::libc::stat| {
            let is_console =
                file.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFCHR.bits() && file.st_rdev == makedev(5, 1);
            is_console && std::fs::File::open("/dev/tty").is_err()
        };
        let syslog = || {
            let socket = UnixDatagram::unbound().and_then(|socket| socket.set_nonblocking(true).map(|()| socket));
            socket.map_or(Self::Stderr, Self::Syslog)
        };
        match wanted.as_str() {
            "syslog" => syslog(),
            "time" => Self::Time,
            "" if file.is_some_and(is_journal) => Self::Journal,
            "" if file.is_some_and(is_inits) => syslog(),
            _ => Self::Stderr,
        }
    }

    /// Sends the text to syslog if the log goes there. Returns whether the text was sent.
    pub fn sends(&self, priority: Priority, text: &str) -> bool {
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

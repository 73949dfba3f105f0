//! Prints messages on stderr, after the program's name. A daemon writes them to its log: see [`Destination`].

use std::fmt::Arguments;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::destination::{Destination, Priority};

static DESTINATION: OnceLock<Destination> = OnceLock::new();
static PROGRAM: OnceLock<&'static str> = OnceLock::new();
static NEVER_WAITS: AtomicBool = AtomicBool::new(false);
static LOST_LINES: AtomicU64 = AtomicU64::new(0);

/// Sets the program's name, which begins every line of [`log`], and completes its PATH. Later calls change nothing.
pub fn set_program(name: &'static str) {
    let is_first_call = PROGRAM.set(name).is_ok();
    if is_first_call {
        nines_sys::proc::complete_path();
    }
    DESTINATION.get_or_init(Destination::find);
}

/// After this call, [`log`] drops a line if writing it to stderr would block, and later logs how many were dropped.
/// Otherwise a stopped console, or a pipe that nobody reads, would block a daemon.
pub fn never_wait_for_stderr() {
    NEVER_WAITS.store(true, Ordering::Relaxed);
}

/// Whether a line can be written without waiting. This is true for files that cannot be polled.
fn is_writable(stderr: &impl AsFd) -> bool {
    let mut fds = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
    poll(&mut fds, PollTimeout::ZERO) != Ok(0)
}

/// Writes one `program: message` line to stderr in one `write`, so that lines of several processes that share a log
/// file do not mix. Control characters other than newline and tab are escaped, because the message may contain bytes
/// from a file or another host.
pub fn log(message: Arguments<'_>) {
    at(Priority::Notice, message);
}

/// Like [`log`], but with the priority of a warning. Use it to report that something does not work.
pub fn warn(message: Arguments<'_>) {
    at(Priority::Warning, message);
}

/// Like [`warn`], for a refused network connection. Anybody who reaches a port can cause those, so only 20 such lines
/// in ten minutes are logged.
pub fn warn_of_stranger(message: Arguments<'_>) {
    const MAX_LINES: u32 = 20;
    const COUNTING_PERIOD: Duration = Duration::from_secs(600);
    /// When the period began, and its lines so far.
    static LOGGED: Mutex<Option<(Instant, u32)>> = Mutex::new(None);
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    logged.take_if(|(since, _)| since.elapsed() >= COUNTING_PERIOD);
    let (_, count) = logged.get_or_insert_with(|| (Instant::now(), 0));
    *count = count.saturating_add(1);
    if *count < MAX_LINES {
        warn(message);
    } else if *count == MAX_LINES {
        warn(format_args!("{message}; further refused callers are not logged for ten minutes"));
    }
}

/// Like [`log`], with this priority.
pub fn at(priority: Priority, message: Arguments<'_>) {
    let program = PROGRAM.get().map_or_else(String::new, |program| format!("{program}: "));
    let mut line = program.clone();
    for c in message.to_string().chars() {
        if c.is_control() && c != '\n' && c != '\t' {
            line.extend(c.escape_default());
        } else {
            line.push(c);
        }
    }
    line.push('\n');
    let destination = DESTINATION.get().unwrap_or(&Destination::Stderr);

    let is_sent = destination.send_to_syslog(priority, &line);
    if is_sent {
        return;
    }
    if NEVER_WAITS.load(Ordering::Relaxed) && !is_writable(&std::io::stderr()) {
        LOST_LINES.fetch_add(1, Ordering::Relaxed);
        return;
    }
    let lost = LOST_LINES.swap(0, Ordering::Relaxed);
    if lost > 0 {
        line = format!("{program}{lost} lines are missing here, because standard error was blocked\n{line}");
    }
    destination.write(priority, &line);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write, pipe};

    #[test]
    fn a_pipe_that_nobody_reads_takes_no_line() {
        let (mut reader, mut writer) = pipe().unwrap();
        let mut written = 0;
        while is_writable(&writer) {
            written += writer.write(&[0; 4096]).unwrap();
        }
        assert!(written >= 4096);
        reader.read_exact(&mut vec![0; written]).unwrap();
        assert!(is_writable(&writer));
    }
}

//! Logs why a domain has ended soon after its arrival. xl silently removes a guest that crashes, and by then the source
//! has reported a successful migration.

use std::fs;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use nines_cli::log;
use nines_sys::poll::poll_until;
use nines_sys::proc::open_process;
use nix::poll::{PollFd, PollFlags};
use xen_host::identity::Identity;
use xen_host::monitor;
use xen_host::notes::RunDir;
use xen_host::xl::Xl;

use crate::whereabouts;

/// If a domain ends later than this after its arrival, the migration is not the cause.
const WATCH_PERIOD: Duration = Duration::from_secs(600);
/// How many lines from the end of xl's log are logged. The reason for the end is not in the very last line.
const LOGGED_LINES: usize = 4;

/// Waits until the domain ends, but no longer than [`WATCH_PERIOD`].
///
/// # Errors
/// The domain cannot be watched.
pub fn watch(xl: &Xl, socket: Option<&Path>, run: &RunDir, name: &str) -> anyhow::Result<()> {
    let Some(monitor) = monitor::of(name)? else { return Ok(()) };
    let xl_log = fs::read_link(format!("/proc/{monitor}/fd/1"))?;
    let process = open_process(monitor)?;
    let arrived = Instant::now();
    // xl's monitor process ends with the domain, but also when the domain migrates again.
    let ended = poll_until(&mut [PollFd::new(process.as_fd(), PollFlags::POLLIN)], Some(arrived + WATCH_PERIOD))?;
    if !ended {
        return Ok(());
    }
    let identity = Identity::of(run, name)?.by_uuid();
    let is_gone = xl.find(&identity)?.is_empty();
    if is_gone && whereabouts::is_ours(socket, name) {
        let seconds = arrived.elapsed().as_secs();
        log(format_args!("{name}: ended {seconds} s after its arrival; {}", last_lines(&xl_log)));
    }
    Ok(())
}

fn last_lines(file: &Path) -> String {
    let text = fs::read(file).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<_> = text.lines().collect();
    format!("{} ends with: {}", file.display(), lines[lines.len().saturating_sub(LOGGED_LINES)..].join("; "))
}

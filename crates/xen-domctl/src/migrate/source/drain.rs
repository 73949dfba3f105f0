//! Waits until the last writes of a suspended guest are on its disks, and flushes them.
//!
//! The guest does not wait for these writes. On the destination its front end repeats every unanswered request, and may
//! then write newer data to the same blocks. An old write from this host must not land after that. Also, the guest's
//! next flush goes to the destination, so it does not reach the write cache of this host's disk.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use nines_cli::No;
use nines_proto::records::{Access, Use};
use nix::sys::stat::{major, minor};
use replica::gate::Gate;
use xen_host::domain::Domain;

use crate::cluster::registry::AOE;
use crate::gates::gates;
use crate::migrate::waits::spawn_named;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How many polls in a row must find no request in flight. One is not enough: the back end may still take requests from
/// its ring, and the kernel does not report when it has finished.
const QUIET_POLLS: u32 = 5;

/// Waits until no request to any of `disks` is under way, and flushes them. Files are only flushed.
///
/// # Errors
/// Names the first disk that is not ready within `limit`, or one of the `volumes` whose gate is closed.
pub fn drain(disks: &[PathBuf], volumes: &[Use], limit: Duration) -> Result<(), String> {
    let counters = with_counters(disks);
    wait_until_idle(&counters, limit, || check_gates(&gates(volumes)))?;
    flush(disks, limit)
}

/// Waits until no request of an ended domain is under way to the AoE disks that it uses without a volume. A zombie can
/// have such requests, and they must not land after the writes of the domain's next run.
pub fn await_bare_disks(domain: &Domain, limit: Duration) -> Result<(), No> {
    let own = domain.disks.iter().filter(|disk| disk.access == Access::Write).filter_map(|disk| disk.path());
    let bare: Vec<_> = own.filter(|path| path.starts_with(AOE)).map(Path::to_path_buf).collect();
    let counters = with_counters(&bare);
    if counters.is_empty() {
        return Ok(());
    }
    wait_until_idle(&counters, limit, || Ok(())).map_err(No)
}

/// Flushes all disks in parallel. A flush cannot be interrupted, so its thread is abandoned after `limit`.
fn flush(disks: &[PathBuf], limit: Duration) -> Result<(), String> {
    let until = Instant::now() + limit;
    let mut results = Vec::new();
    for disk in disks {
        results.push(start_flush(disk.clone()).map_err(|error| format!("cannot flush its disks: {error}"))?);
    }

    for (disk, result) in disks.iter().zip(results) {
        match result.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok(Ok(())) => {}
            // A missing disk needs no flush, because the guest has written nothing to it.
            Ok(Err(error)) if error.kind() == ErrorKind::NotFound => {}
            Ok(Err(error)) => return Err(format!("{}: cannot flush: {error}", disk.display())),
            Err(_) => return Err(format!("{}: is not flushed after {} s", disk.display(), limit.as_secs())),
        }
    }
    Ok(())
}

/// Flushes a disk in a thread. The channel gets the result.
fn start_flush(disk: PathBuf) -> io::Result<mpsc::Receiver<io::Result<()>>> {
    let (done, result) = mpsc::channel();
    spawn_named("flush", move || {
        let flushed = File::open(disk).and_then(|file| file.sync_data());
        let _ = done.send(flushed);
    })?;
    Ok(result)
}

/// Refuses a migration while a gate holds requests or was failed. A held request would be sent when the disk is back,
/// after newer writes from the destination. And a failed copy would accept requests again on the destination.
pub fn check_gates(gates: &[(&Use, Gate)]) -> Result<(), String> {
    // Report a lasting cause before a temporary one, whose message tells the user to try again.
    if let Some((used, _)) = gates.iter().find(|(_, gate)| gate.holds && gate.failed) {
        return Err(format!("{}: requests wait for its disk", used.volume));
    }
    match gates.iter().find(|(_, gate)| !gate.holds) {
        Some((used, _)) => Err(format!("{}: this copy has just been dropped from the mirror; try again", used.volume)),
        None => Ok(()),
    }
}

/// Waits as [`drain`] does, for pairs of a disk and the file with its counters. An error of `check` ends the wait.
fn wait_until_idle(
    counters: &[(&PathBuf, PathBuf)],
    limit: Duration,
    check: impl Fn() -> Result<(), String>,
) -> Result<(), String> {
    let until = Instant::now() + limit;
    let mut quiet = 0;
    while quiet < QUIET_POLLS {
        let is_late = Instant::now() >= until;
        match counters.iter().find(|(_, counter)| is_busy(counter)) {
            Some((disk, _)) if is_late => {
                let seconds = limit.as_secs();
                return Err(format!("{}: writes have been under way for more than {seconds} s", disk.display()));
            }
            Some(_) => {
                check()?;
                quiet = 0;
            }
            None => quiet += 1,
        }
        thread::sleep(POLL_INTERVAL);
    }
    check()
}

/// Pairs each block device among `disks` with its [`counter`].
fn with_counters(disks: &[PathBuf]) -> Vec<(&PathBuf, PathBuf)> {
    let mut counters = Vec::new();
    for disk in disks {
        if let Some(counter) = counter(disk) {
            counters.push((disk, counter));
        }
    }
    counters
}

/// The sysfs file in which the kernel counts a disk's requests in flight.
fn counter(disk: &Path) -> Option<PathBuf> {
    let metadata = fs::metadata(disk).ok().filter(|metadata| metadata.file_type().is_block_device())?;
    let device = metadata.rdev();
    Some(format!("/sys/dev/block/{}:{}/inflight", major(device), minor(device)).into())
}

/// Whether any reads or writes are in flight. A disk that is gone has no counter file, and is not busy.
fn is_busy(counter: &Path) -> bool {
    let text = fs::read_to_string(counter).unwrap_or_default();
    text.split_whitespace().any(|number| number != "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_under_way_is_waited_for_and_not_for_ever() {
        let folder = tempfile::tempdir().unwrap();
        let counter = folder.path().join("inflight");
        for (text, busy) in [("       0        0\n", false), ("       0        3\n", true), ("1 0", true), ("", false)]
        {
            fs::write(&counter, text).unwrap();
            assert_eq!(is_busy(&counter), busy, "{text}");
        }
        let disk = PathBuf::from("/dev/vg/web");
        let counters = [(&disk, counter.clone())];
        fs::write(&counter, "0 2\n").unwrap();
        let why = wait_until_idle(&counters, Duration::from_millis(50), || Ok(())).unwrap_err();
        assert!(why.starts_with("/dev/vg/web: writes have been under way"), "{why}");
        let done = thread::spawn(move || {
            thread::sleep(Duration::from_millis(100));
            fs::write(&counter, "0 0\n").unwrap();
            Instant::now()
        });
        wait_until_idle(&counters, Duration::from_secs(60), || Ok(())).unwrap();
        assert!(Instant::now() > done.join().unwrap());
        // A file has no counters, nor has a missing disk.
        drain(&[folder.path().into(), "/nonexistent".into()], &[], Duration::from_secs(60)).unwrap();
    }

    #[test]
    fn a_flush_that_fails_or_hangs_calls_the_move_off() {
        let why = flush(&["/dev/null".into()], Duration::from_secs(60)).unwrap_err();
        assert!(why.starts_with("/dev/null: cannot flush: Invalid argument"), "{why}");
        // A FIFO simulates a hanging disk: opening it blocks until there is a writer.
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join("disk");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert!(flush(&[pipe], Duration::ZERO).unwrap_err().ends_with("disk: is not flushed after 0 s"));
    }

    #[test]
    fn a_closed_gate_calls_the_move_off_without_a_wait() {
        let counter = tempfile::NamedTempFile::new().unwrap();
        let disk = PathBuf::from("/dev/vg/web");
        let used = Use::alone("vg/web".parse().unwrap());
        let with = |inflight: &str, failed, holds| {
            fs::write(&counter, inflight).unwrap();
            let gates = [(&used, Gate { size: 0, id: String::new(), path: (253, 1), failed, holds })];
            wait_until_idle(&[(&disk, counter.path().into())], Duration::from_secs(60), || check_gates(&gates))
        };
        assert_eq!(with("0 0", false, true), Ok(()));
        for inflight in ["0 0", "0 2"] {
            assert_eq!(with(inflight, true, true).unwrap_err(), "vg/web: requests wait for its disk");
        }
        assert!(with("0 0", true, false).unwrap_err().contains("dropped from the mirror"));
    }

    #[test]
    fn requests_that_wait_are_named_before_a_copy_that_was_failed() {
        let [copy, single] = ["vg/m1", "vg/single"].map(|volume| Use::alone(volume.parse().unwrap()));
        let gate = |holds| Gate { size: 0, id: String::new(), path: (253, 1), failed: true, holds };
        let why = check_gates(&[(&copy, gate(false)), (&single, gate(true))]).unwrap_err();
        assert_eq!(why, "vg/single: requests wait for its disk");
    }
}

//! Finds out why a domain has ended. xl writes the reason to its log of that domain.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::time::SystemTime;

use xen_host::monitor::{is_log, log_folder};
use xen_host::notes::{Mark, RunDir, noted_at};
use xen_plan::Cause;

/// How much of the log's end is read, in bytes.
const TAIL_LENGTH: u64 = 16 << 10;
/// `SHUTDOWN_watchdog`.
const WATCHDOG: u8 = 4;

/// An end of a domain in xl's log.
#[derive(Debug, PartialEq, Eq)]
enum End {
    Destroyed,
    /// It has shut down, with this code of Xen's `public/sched.h`.
    Reason(u8),
}

/// Why `domain` has ended on this host.
#[must_use]
pub fn of(domain: &str) -> Cause {
    if RunDir::from_env().marked(domain, Mark::Hung).is_some() {
        return Cause::Crashed;
    }
    read(&present_log(domain))
}

/// Whether xl's log says that Xen's watchdog has ended `domain`.
#[must_use]
pub fn is_watchdog(domain: &str) -> bool {
    last_end(&present_log(domain)) == Some(End::Reason(WATCHDOG))
}

/// The end of xl's log of the domain's last run. Empty if there is no such log.
fn present_log(domain: &str) -> String {
    noted_at(domain).and_then(|started| newest_log(&log_folder(), domain, started)).unwrap_or_default()
}

/// Reads the end of the newest log, unless that log is older than `started`. After an interrupted start, the newest
/// log belongs to an earlier run, which a person may have ended.
fn newest_log(folder: &Path, domain: &str, started: SystemTime) -> Option<String> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let logs = files.filter(|file| is_log(file, domain));
    let dated_logs = logs.filter_map(|log| {
        let written = fs::metadata(&log).ok()?.modified().ok()?;
        Some((written, log))
    });
    let (written, newest) = dated_logs.max()?;
    if written < started {
        return None;
    }
    end_of(&newest).ok()
}

fn end_of(log: &Path) -> std::io::Result<String> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_LENGTH)))?;
    let mut bytes = Vec::new();
    file.take(TAIL_LENGTH).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Finds in the text of xl's log why the domain has ended.
fn read(text: &str) -> Cause {
    match last_end(text) {
        Some(End::Reason(0)) => Cause::PoweredOff,
        Some(End::Reason(1)) => Cause::Rebooted,
        // Code 2 is "suspended": a person has saved the domain, or destroyed it after a failed migration.
        Some(End::Destroyed | End::Reason(2)) => Cause::Destroyed,
        Some(End::Reason(3 | WATCHDOG)) => Cause::Crashed,
        Some(End::Reason(_)) | None => Cause::Unknown,
    }
}

/// The texts are those of `tools/xl/xl_vmcontrol.c` in Xen 4.17.
fn last_end(text: &str) -> Option<End> {
    text.lines().rev().find_map(|line| {
        if line.contains("has been destroyed") {
            return Some(End::Destroyed);
        }
        let (_, rest) = line.split_once("reason code ")?;
        let code = rest.split_whitespace().next()?;
        code.parse().ok().map(End::Reason)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_folder(folder: &Path, domain: &str, started: SystemTime) -> Cause {
        read(&newest_log(folder, domain, started).unwrap_or_default())
    }

    #[test]
    fn the_last_end_in_the_log_counts() {
        let end = |code| {
            format!(
                "Domain 4 has shut down, reason code {code} 0x{code}\nAction for shutdown reason code {code} is destroy\n\
                 Domain 4 needs to be cleaned up: destroying the domain\nDone. Exiting now\n"
            )
        };
        let rebooted = end(1) + "Done. Rebooting now\nWaiting for domain g (domid 5) to die [pid 7]\n";
        assert_eq!(read(&end(0)), Cause::PoweredOff);
        assert_eq!(read(&(rebooted.clone() + &end(3))), Cause::Crashed);
        assert_eq!(read(&end(4)), Cause::Crashed);
        assert_eq!(last_end(&(end(3) + &end(4))), Some(End::Reason(WATCHDOG)));
        assert_eq!(read(&(rebooted.clone() + &end(2))), Cause::Destroyed, "saved");
        assert_eq!(read(&(rebooted + "Domain 5 has been destroyed.\n")), Cause::Destroyed);
        assert_eq!(read("Waiting for domain g (domid 4) to die [pid 7]\n"), Cause::Unknown);
    }

    #[test]
    fn a_domain_without_a_log_has_ended_for_an_unknown_reason() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(in_folder(folder.path(), "g", SystemTime::UNIX_EPOCH), Cause::Unknown);
        fs::write(folder.path().join("xl-g.log"), "x\n".repeat(20_000) + "reason code 3 0x3\n").unwrap();
        assert_eq!(in_folder(folder.path(), "g", SystemTime::UNIX_EPOCH), Cause::Crashed);
        fs::rename(folder.path().join("xl-g.log"), folder.path().join("xl-g.log.1")).unwrap();
        assert_eq!(in_folder(folder.path(), "g", SystemTime::UNIX_EPOCH), Cause::Crashed, "the log was rotated");
        let later = SystemTime::now() + std::time::Duration::from_secs(1);
        assert_eq!(in_folder(folder.path(), "g", later), Cause::Unknown, "the log is from an earlier run");
    }
}

//! Finds out why a domain has ended. xl writes the reason to its log of that domain.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::time::SystemTime;

use xen_host::monitor::{is_log, log_folder};
use xen_host::notes::{Mark, RunDir, noted_at};
use xen_plan::Cause;

/// How much of the log's end is read, in bytes.
const END: u64 = 16 << 10;

/// Why `domain` has ended on this host.
#[must_use]
pub fn of(domain: &str) -> Cause {
    if RunDir::from_env().marked(domain, Mark::Hung).is_some() {
        return Cause::Crashed;
    }
    noted_at(domain).map_or(Cause::Unknown, |started| in_folder(&log_folder(), domain, started))
}

/// Reads the cause from the newest log, unless that log is older than `started`. After an interrupted start, the newest
/// log belongs to an earlier run, which a person may have ended.
fn in_folder(folder: &Path, domain: &str, started: SystemTime) -> Cause {
    let files = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let logs = files.filter(|file| is_log(file, domain));
    let newest = logs.filter_map(|log| Some((fs::metadata(&log).ok()?.modified().ok()?, log))).max();
    let newest = newest.filter(|(written, _)| *written >= started);
    newest.and_then(|(_, log)| end_of(&log).ok()).map_or(Cause::Unknown, |text| read(&text))
}

fn end_of(log: &Path) -> std::io::Result<String> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(END)))?;
    let mut bytes = Vec::new();
    file.take(END).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Finds in the text of xl's log why the domain has ended. If it has ended several times, the last end counts. The
/// reason codes are those of Xen's `public/sched.h`, the texts those of `tools/xl/xl_vmcontrol.c` in Xen 4.17.
fn read(text: &str) -> Cause {
    let cause = |line: &str| {
        if line.contains("has been destroyed") {
            return Some(Cause::Destroyed);
        }
        let code = line.split_once("reason code ")?.1.split_whitespace().next()?;
        Some(match code {
            "0" => Cause::PoweredOff,
            "1" => Cause::Rebooted,
            // Code 2 is "suspended": a person has saved the domain, or destroyed it after a failed migration.
            "2" => Cause::Destroyed,
            "3" | "4" => Cause::Crashed,
            _ => Cause::Unknown,
        })
    };
    text.lines().rev().find_map(cause).unwrap_or(Cause::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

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

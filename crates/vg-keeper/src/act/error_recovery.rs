//! Limits how long this host's disks try to read a bad sector (SCT Error Recovery Control). A desktop disk tries for minutes
//! and answers nothing else meanwhile, so its mirrors would drop all its legs for one sector.
//!
//! A disk forgets the limit with its power. So it is set whenever a disk appears below an export, of either transport.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io, thread};

use nines_cli::log;
use nines_sys::child::output;
use serde_json::Value;
use transport::folder::below;
use transport::target::Target;

/// Disks for RAID come with this limit, and the transports give a silent disk 8 seconds or more.
const LIMIT_DECISECONDS: u64 = 70;
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const SMARTCTL_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the thread. It ends with the process.
///
/// # Errors
/// The system allows no more threads.
pub fn start() -> io::Result<()> {
    thread::Builder::new().name("recovery".into()).spawn(run).map(drop)
}

fn run() {
    let mut done = BTreeSet::new();
    loop {
        for (disk, disk_sequence) in exported_disks() {
            if done.contains(&(disk.clone(), disk_sequence.clone())) {
                continue;
            }
            if try_to_limit(&disk) {
                done.insert((disk, disk_sequence));
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// The SCSI and SATA disks below this host's exports, each with its `diskseq`, which changes when it is plugged in again.
fn exported_disks() -> Vec<(PathBuf, String)> {
    let targets = Target::all().unwrap_or_default();
    let exports = targets.iter().filter_map(|target| target.exports(POLL_INTERVAL).ok()).flat_map(|(served, _)| served);
    let folders = exports.flat_map(|export| below(Path::new(&export.path)));
    let disk = |folder: PathBuf| {
        let disk_sequence = fs::read_to_string(folder.join("diskseq")).unwrap_or_default();
        Some((Path::new("/dev").join(folder.file_name()?), disk_sequence))
    };
    folders.filter(|folder| folder.join("device/scsi_disk").exists()).filter_map(disk).collect()
}

/// Sets the limit of one disk, and logs the result. Returns false if smartctl is not installed, or has timed out.
fn try_to_limit(disk: &Path) -> bool {
    match limit(|setting| smartctl(disk, setting)) {
        Some(Outcome::Set) => log(format_args!("{}: now gives up on a bad sector within 7 seconds", disk.display())),
        Some(Outcome::Refused) => {
            log(format_args!("{}: refuses a time limit for bad sectors, so one may cost its legs", disk.display()));
        }
        Some(Outcome::Unchanged) => {}
        None => return false,
    }
    true
}

/// Runs `smartctl --json -l SETTING` for the disk. `None`: smartctl could not be run, or has timed out.
fn smartctl(disk: &Path, setting: &str) -> Option<Value> {
    let ended = output(Command::new("smartctl").args(["--json", "-l", setting]).arg(disk), 1 << 16, SMARTCTL_TIMEOUT);
    let (_status, answer) = ended.ok()??;
    Some(serde_json::from_slice(&answer).unwrap_or_default())
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    /// The disk has no such setting, or has short limits already.
    Unchanged,
    Set,
    Refused,
}

/// Shortens the disk's limits if they are off or too long. `smartctl` returns the answer to
/// `smartctl --json -l SETTING`. `None`: smartctl gave no answer.
fn limit(mut smartctl: impl FnMut(&str) -> Option<Value>) -> Option<Outcome> {
    let before = smartctl("scterc")?;
    if before["ata_sct_erc"].is_null() || !short_limits(&before).contains(&None) {
        return Some(Outcome::Unchanged);
    }
    let [read, write] = short_limits(&before).map(|limit| limit.unwrap_or(LIMIT_DECISECONDS));
    smartctl(&format!("scterc,{read},{write}"))?;
    let after = smartctl("scterc")?;
    Some(if short_limits(&after).contains(&None) { Outcome::Refused } else { Outcome::Set })
}

/// The disk's limits for reads and for writes. `None`: that limit is off, or too long.
fn short_limits(answer: &Value) -> [Option<u64>; 2] {
    ["read", "write"]
        .map(|kind| answer["ata_sct_erc"][kind]["deciseconds"].as_u64().filter(|it| *it <= LIMIT_DECISECONDS))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answer(read: u64, write: u64) -> Value {
        let timer =
            |time| if time == 0 { json!({"enabled": false}) } else { json!({"enabled": true, "deciseconds": time}) };
        json!({"ata_sct_erc": {"read": timer(read), "write": timer(write)}})
    }

    #[test]
    fn a_missing_or_long_limit_is_set_and_a_short_one_stays() {
        for (before, after, set, outcome) in [
            (answer(0, 0), answer(70, 70), Some("scterc,70,70"), Outcome::Set),
            (answer(30, 900), answer(30, 70), Some("scterc,30,70"), Outcome::Set),
            (answer(0, 0), answer(0, 0), Some("scterc,70,70"), Outcome::Refused),
            (answer(70, 20), Value::Null, None, Outcome::Unchanged),
            (json!({}), Value::Null, None, Outcome::Unchanged),
        ] {
            let mut asked = Vec::new();
            let found = limit(|setting| {
                asked.push(setting.to_owned());
                Some(if asked.len() == 1 { before.clone() } else { after.clone() })
            });
            assert_eq!((found, asked.get(1).map(String::as_str)), (Some(outcome), set));
        }
    }
}

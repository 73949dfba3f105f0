//! Asks smartctl(8), if it is installed, which of this host's disks are about to fail, or are wearing out.

use std::io::ErrorKind;
use std::process::{Command, Stdio};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use nines_proto::records::{Defect, DefectCause, FailingDisk};
use nines_sys::child;
use serde_json::Value;

use crate::news::{News, tell};

const SCAN_INTERVAL: Duration = Duration::from_secs(3600);
/// Timeout for smartctl. It is long because a failing disk may answer slowly.
const SMARTCTL_TIMEOUT: Duration = Duration::from_secs(60);
/// smartctl's exit status for a disk that sleeps, or cannot be opened.
const UNREAD: i32 = 2;
/// The bit of its exit status for a command that the disk has failed. Some disks always fail one, and answer the others.
const COMMAND_FAILED: i32 = 1 << 2;
/// The bit of its exit status for "DISK FAILING".
const FAILING: i32 = 1 << 3;
/// A report lists at most this many disks, because the size of a key is limited.
const MAX_DISKS: usize = 16;
/// An SSD is worn when it has used this many percent of its rated writes.
const WORN_PERCENT: u64 = 90;
/// The ATA attributes whose value counts an SSD's life down from 100. Their numbers differ between vendors.
/// `Media_Wearout_Indicator` is not among them, because some vendors count it up.
const LIFE_ATTRIBUTES: [&str; 3] = ["Wear_Leveling_Count", "SSD_Life_Left", "Percent_Lifetime_Remain"];

#[derive(Debug, Clone, Default)]
pub struct Health {
    /// The disks that are about to fail, each as `smartctl's arguments # (model, serial)`.
    pub failing: Vec<String>,
    pub worn: Vec<Defect>,
}

#[derive(Debug, Clone, Default)]
struct Scan {
    health: Health,
    silent: Vec<Silent>,
}

/// A disk that is there, and gave no verdict.
#[derive(Debug, Clone)]
struct Silent {
    disk: String,
    /// `None` if it did not even tell that. After a reboot, another disk may have its name.
    model: Option<String>,
}

impl Silent {
    fn is(&self, failing: FailingDisk<'_>) -> bool {
        failing.arguments == self.disk && (self.model.is_none() || failing.model == self.model.as_deref())
    }

    fn has(&self, defect: &Defect) -> bool {
        let own = FailingDisk { arguments: &self.disk, model: self.model.as_deref() };
        defect.command == show_command(&self.disk) && (self.model.is_none() || defect.serial() == own.serial())
    }
}

/// The command that shows what SMART knows about a disk.
fn show_command(disk: &str) -> String {
    format!("smartctl -a {disk}")
}

/// The result of the last scan, which a thread repeats. `None` before the first scan, and after a failed one.
#[derive(Debug)]
pub struct Smart(Arc<Mutex<Option<Scan>>>);

impl Smart {
    pub fn start(news: Sender<News>) -> Self {
        let found = Arc::<Mutex<_>>::default();
        let place = Arc::clone(&found);
        thread::spawn(move || {
            loop {
                let found = scan();
                *place.lock().unwrap_or_else(PoisonError::into_inner) = found;
                tell(&news);
                thread::sleep(SCAN_INTERVAL);
            }
        });
        Self(found)
    }

    /// `reported` is from this host's last report. What it says of a disk stands until that disk answers, or is gone.
    pub fn health(&self, reported: Health) -> Health {
        let Some(Scan { mut health, silent }) = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone() else {
            return reported;
        };
        for stored in reported.failing {
            if silent.iter().any(|disk| disk.is(FailingDisk::parse(&stored))) {
                health.failing.push(stored);
            }
        }
        for defect in reported.worn {
            if silent.iter().any(|disk| disk.has(&defect)) {
                health.worn.push(defect);
            }
        }
        health.failing.truncate(MAX_DISKS);
        health.worn.truncate(MAX_DISKS);
        health
    }
}

/// Returns smartctl's exit status and output. `None` if it could not start, did not end in time, or crashed. If it is not
/// installed, the status is 0 and the output is empty.
fn smartctl(arguments: &[&str]) -> Option<(i32, String)> {
    let mut command = Command::new("smartctl");
    command.args(arguments).stderr(Stdio::null());
    let (status, output) = match child::output(&mut command, 1 << 20, SMARTCTL_TIMEOUT) {
        Ok(Some(ended)) => ended,
        Err(error) if error.kind() == ErrorKind::NotFound => Default::default(),
        Ok(None) | Err(_) => return None,
    };
    let code = status.code()?;
    Some((code, String::from_utf8_lossy(&output).into_owned()))
}

fn scan() -> Option<Scan> {
    let (_, disks) = smartctl(&["--scan"])?;
    let mut found = Health::default();
    let mut silent = Vec::new();
    // Each line has the arguments for one disk: `/dev/sda -d scsi # /dev/sda, SCSI device`.
    for line in disks.lines() {
        let words: Vec<_> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        // Most disks of the type `scsi` are SATA disks, which smartctl finds out only if it is given no type.
        let disk = if words.ends_with(&["-d", "scsi"]) { &words[..words.len() - 2] } else { &words[..] };
        let options = ["--info", "--health", "--attributes", "--json", "--nocheck=standby"];
        let (status, answer) = smartctl(&[&options, disk].concat()).unwrap_or((UNREAD, String::new()));
        let disk = disk.join(" ");
        let model = model(&answer);
        let named = |between: &str| model.as_ref().map_or_else(|| disk.clone(), |it| format!("{disk}{between}{it}"));
        if status & FAILING != 0 {
            found.failing.push(named(" # "));
        } else if let Some(wear) = wear(&answer) {
            let what = format!("SMART says that {} {wear}", named(" "));
            let command = show_command(&disk);
            found.worn.push(Defect { cause: DefectCause::DiskWorn, what, command });
        } else if status == UNREAD || (status & COMMAND_FAILED != 0 && !has_attributes(&answer)) {
            silent.push(Silent { disk, model });
        }
    }
    Some(Scan { health: found, silent })
}

fn model(answer: &str) -> Option<String> {
    let answer: Value = serde_json::from_str(answer).ok()?;
    let name = answer["model_name"].as_str().or(answer["scsi_model_name"].as_str())?;
    let serial = answer["serial_number"].as_str()?;
    Some(format!("({name:.40}, serial {serial:.40})"))
}

fn has_attributes(answer: &str) -> bool {
    let tables = ["ata_smart_attributes", "nvme_smart_health_information_log"];
    serde_json::from_str::<Value>(answer).is_ok_and(|answer| tables.iter().any(|name| answer.get(name).is_some()))
}

/// The signs of age in smartctl's JSON. A disk's own verdict comes only when it is nearly dead.
fn wear(answer: &str) -> Option<String> {
    let answer: Value = serde_json::from_str(answer).ok()?;
    let table = || answer["ata_smart_attributes"]["table"].as_array().into_iter().flatten();
    let pending =
        table().find(|row| row["name"] == "Current_Pending_Sector").and_then(|row| row["raw"]["value"].as_u64());
    if let Some(count) = pending.filter(|count| *count > 0) {
        return Some(format!("has sectors that it cannot read ({count} pending)"));
    }

    let life = table().filter(|row| LIFE_ATTRIBUTES.iter().any(|name| row["name"] == *name));
    // Some SSDs have the value 0 from their first day.
    let ata = life.filter_map(|row| row["value"].as_u64()).filter(|left| *left > 0).map(|left| 100 - left.min(100));
    let nvme = answer["nvme_smart_health_information_log"]["percentage_used"].as_u64();
    let used = ata.chain(nvme).chain(answer["scsi_percentage_used_endurance_indicator"].as_u64()).max()?;
    (used >= WORN_PERCENT).then(|| format!("has used {used} % of its rated writes"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_kind_of_disk_is_known_by_its_model_and_serial() {
        for key in ["model_name", "scsi_model_name"] {
            assert_eq!(model(&json!({key: "X1", "serial_number": "7"}).to_string()).as_deref(), Some("(X1, serial 7)"));
        }
    }

    #[test]
    fn a_finding_stays_with_a_silent_disk_unless_another_disk_has_taken_its_name() {
        let failing = FailingDisk::parse("/dev/sda # (X1, serial 7)");
        let worn = Defect {
            cause: DefectCause::DiskWorn,
            what: "SMART says that /dev/sda (X1, serial 7) has used 93 % of its rated writes".into(),
            command: "smartctl -a /dev/sda".into(),
        };
        for (disk, model, stays) in [
            ("/dev/sda", Some("(X1, serial 7)"), true),
            ("/dev/sda", None, true),
            ("/dev/sda", Some("(X1, serial 8)"), false),
            ("/dev/sdb", None, false),
        ] {
            let silent = Silent { disk: disk.into(), model: model.map(str::to_owned) };
            assert_eq!(silent.is(failing), stays, "{silent:?}");
            assert_eq!(silent.has(&worn), stays, "{silent:?}");
        }
    }

    #[test]
    fn wear_and_pending_sectors_are_found_on_each_kind_of_disk() {
        let ata = |name: &str, value: u64, raw: u64| json!({"ata_smart_attributes": {"table": [{"name": name, "value": value, "raw": {"value": raw}}]}});
        let nvme = |used: u64| json!({"nvme_smart_health_information_log": {"percentage_used": used}});
        for (answer, wanted) in [
            (ata("Current_Pending_Sector", 200, 8), Some("has sectors that it cannot read (8 pending)")),
            (ata("Current_Pending_Sector", 200, 0), None),
            (ata("Wear_Leveling_Count", 7, 2800), Some("has used 93 % of its rated writes")),
            (ata("Wear_Leveling_Count", 200, 0), None),
            (ata("SSD_Life_Left", 0, 0), None),
            (ata("Media_Wearout_Indicator", 1, 0), None),
            (ata("Power_On_Hours", 1, 90000), None),
            (nvme(89), None),
            (nvme(120), Some("has used 120 % of its rated writes")),
            (json!({"scsi_percentage_used_endurance_indicator": 90}), Some("has used 90 % of its rated writes")),
            (json!([]), None),
        ] {
            assert_eq!(wear(&answer.to_string()).as_deref(), wanted, "{answer}");
        }
    }
}

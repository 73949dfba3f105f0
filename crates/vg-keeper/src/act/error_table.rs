//! Makes a volume close its disks while they are down, and reconnects it when they are back.
//!
//! A remote disk that its driver has failed works again only after all users have closed it. So the volume gets a
//! device-mapper table of the type `error`, which refuses all requests and has no disk open. The real table is kept in
//! a file until the same disks are back.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use lvm2_format::name::split_dm_name;
use nines_proto::records::WrongDisk;
use nines_sys::blk;
use nines_sys::dm::{By, Control, Event, Target};
use nines_sys::file::replace;
use replica::gate::BEHIND;
use replica::mapped;
use transport::folder::{is_down, present};

use crate::act::reconnect::disks;
use crate::watch::labels::{Labels, Place, Verdict};

/// The folder with the real tables of the volumes that refuse all requests. Each file is named after the device's uuid.
const TABLES: &str = "/run/vg-keeper";
/// How long a round of the main loop waits for a label read. A later round collects the result of a slower disk.
const LABEL_TIMEOUT: Duration = Duration::from_millis(100);

/// A table, with the device numbers and the sysfs folder of each disk. A disk may come back with other numbers.
#[derive(Debug, PartialEq, Eq)]
pub struct Mapping {
    /// For each disk: its `major:minor` as the table has it, and its folder in sysfs.
    disks: Vec<(String, PathBuf)>,
    table: Vec<Target>,
}

impl Mapping {
    /// Reads the active table of the device `uuid`, and the disks in it.
    ///
    /// # Errors
    /// The device is gone.
    pub fn of(control: &Control, uuid: &str) -> io::Result<Self> {
        let numbered = |disk: PathBuf| Ok((number(&disk)?, disk));
        let disks = disks(control, uuid)?.into_iter().map(numbered).collect::<io::Result<_>>()?;
        Ok(Self { disks, table: control.table(By::Uuid(uuid), false)? })
    }

    /// The form in which the mapping is stored in a file. [`Self::parse`] reads it.
    fn text(&self) -> String {
        let disks = self.disks.iter().map(|(number, disk)| format!("disk {number} {}\n", disk.display()));
        let target = |Target { start, length, kind, params }: &Target| format!("{start} {length} {kind} {params}\n");
        disks.chain(self.table.iter().map(target)).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let mut mapping = Self { disks: Vec::new(), table: Vec::new() };
        for line in text.lines() {
            let mut words = line.splitn(4, ' ');
            let first = words.next()?;
            let second = words.next()?;
            let third = words.next()?;
            if first == "disk" {
                mapping.disks.push((second.into(), third.into()));
                continue;
            }
            let start = first.parse().ok()?;
            let length = second.parse().ok()?;
            mapping.table.push(Target { start, length, kind: third.into(), params: words.next()?.into() });
        }
        Some(mapping)
    }

    /// The table with the present numbers of its disks. `None`: a disk is still away.
    fn renumbered(&self, number: impl Fn(&Path) -> Option<String>) -> Option<Vec<Target>> {
        let numbers: Vec<_> = self.disks.iter().map(|(old, disk)| Some((old, number(disk)?))).collect::<Option<_>>()?;
        let target = |target: &Target| {
            let present = |word| numbers.iter().find(|(old, _)| *old == word).map_or(word, |(_, new)| new.as_str());
            Target { params: target.params.split(' ').map(present).collect::<Vec<_>>().join(" "), ..target.clone() }
        };
        Some(self.table.iter().map(target).collect())
    }

    /// For each disk, whether it is the one that the device `uuid` was made on.
    pub fn verdicts(&self, labels: &mut Labels, uuid: &str, timeout: Duration) -> Vec<Verdict> {
        let verdict = |(number, disk): &(String, PathBuf)| {
            if is_down(disk) {
                labels.forget(disk);
                return Verdict::Unread;
            }
            labels.recognise(Place { uuid, table: &self.table, disk, number }, timeout)
        };
        self.disks.iter().map(verdict).collect()
    }
}

/// Returns the line of a table without its flush sink, if its disk now has a write cache. The sink is a local device
/// that takes the flushes of a disk without a cache. A disk that is back over another transport may have one.
fn with_real_flushes(target: Target) -> Target {
    let place: Vec<_> = target.params.split(' ').take(2).collect();
    let cache = || blk::queue(&Path::new("/sys/dev/block").join(place[0]), "write_cache");
    if target.kind != "delay" || cache().is_none_or(|cache| cache != "write back") {
        return target;
    }
    // `linear` would pass on requests for zeros, which NVMe/TCP cuts short.
    Target { params: format!("{} 0", place.join(" ")), ..target.clone() }
}

/// The `major:minor` of the disk with this folder in sysfs.
fn number(disk: &Path) -> io::Result<String> {
    Ok(fs::read_to_string(disk.join("dev"))?.trim_end().to_owned())
}

/// Whether the device has the table that refuses all requests.
pub fn refuses(control: &Control, uuid: &str) -> bool {
    control.table(By::Uuid(uuid), false).is_ok_and(|table| table.first().is_some_and(|target| target.kind == "error"))
}

/// Gives a volume a table that refuses all requests, and keeps its own table in a file.
///
/// # Errors
/// Device-mapper refuses a step.
pub fn refuse(control: &Control, uuid: &str) -> io::Result<()> {
    let _lock = mapped::lock()?;
    // vg-tool is changing the device's extents, so its table must not be saved now. A later round closes the disk.
    if mapped::held().iter().any(|held| held == uuid) {
        return Ok(());
    }

    let mapping = Mapping::of(control, uuid)?;
    let length = mapping.table.iter().map(|target| target.length).sum();
    fs::create_dir_all(TABLES)?;
    replace(&Path::new(TABLES).join(uuid), 0o600, |file| file.write_all(mapping.text().as_bytes()))?;
    load(control, uuid, &[Target { start: 0, length, kind: "error".into(), params: String::new() }])
}

/// Restores the real tables of volumes whose disks are back, also if an earlier vg-keeper has replaced the tables.
/// Returns the wrong disks that have appeared instead, each with the name of its volume.
///
/// # Errors
/// The folder cannot be read.
pub fn restore(control: &Control, labels: &mut Labels) -> io::Result<Vec<(WrongDisk, String)>> {
    let entries = match fs::read_dir(TABLES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut wrong = Vec::new();
    let mut successors = BTreeMap::new();
    for entry in entries {
        let path = entry?.path();
        let Some(uuid) = path.file_name().and_then(|name| name.to_str()).filter(|name| name.starts_with("LVM-")) else {
            continue;
        };
        // The volume may have been deactivated and activated meanwhile. Then it has its real table already.
        if refuses(control, uuid) {
            let Some(mut mapping) = Mapping::parse(&fs::read_to_string(&path)?) else { continue };
            for (_, disk) in &mut mapping.disks {
                *disk = successors.entry(disk.clone()).or_insert_with(|| present(disk)).clone();
            }
            let verdicts = mapping.verdicts(labels, uuid, LABEL_TIMEOUT);
            for verdict in &verdicts {
                if let Verdict::Other(disk) = verdict {
                    wrong.push((disk.clone(), volume(control, uuid).unwrap_or_else(|| uuid.into())));
                }
            }
            if verdicts.iter().any(|verdict| *verdict != Verdict::Same) {
                continue;
            }

            let Some(table) = mapping.renumbered(|disk| number(disk).ok()) else { continue };
            let table: Vec<_> = table.into_iter().map(with_real_flushes).collect();
            if load(control, uuid, &table).is_err() {
                continue;
            }
        }
        fs::remove_file(&path)?;
    }
    Ok(wrong)
}

/// The volume that a device belongs to, as VG/LV.
pub fn volume(control: &Control, uuid: &str) -> Option<String> {
    let name = control.status(By::Uuid(uuid)).ok()??.name;
    let layers = [BEHIND, "-real", "-cow"].into_iter().filter(|layer| uuid.contains(layer));
    let plain_name = layers.fold(&name[..], |name, layer| name.strip_suffix(layer).unwrap_or(name));
    let (vg, lv) = split_dm_name(plain_name)?;
    Some(format!("{vg}/{lv}"))
}

fn load(control: &Control, uuid: &str, table: &[Target]) -> io::Result<()> {
    let by = By::Uuid(uuid);
    let read_only = control.status(by)?.is_some_and(|info| info.read_only);
    control.load(by, table, read_only)?;
    // Suspend the device without freezing a file system on it. `resume` alone would freeze the file system before it
    // changes the table, and that can wait for the disk for ever.
    control.suspend(by, false)?;
    control.resume(by, Event::OURS).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_is_back_under_another_number_is_found_by_its_name() {
        let text = "disk 152:16 /sys/devices/virtual/block/etherd!e0.1\ndisk 7:0 /sys/devices/virtual/block/loop0\n\
                    0 8192 delay 152:16 2048 0 152:16 2048 0 7:0 0 0\n8192 16 linear 152:16 99\n";
        let mapping = Mapping::parse(text).unwrap();
        assert_eq!(mapping.text(), text);
        let numbers = |disk: &Path| Some(if disk.ends_with("loop0") { "7:0" } else { "152:32" }.to_owned());
        let told: Vec<_> = mapping.renumbered(numbers).unwrap().into_iter().map(|target| target.params).collect();
        assert_eq!(told, ["152:32 2048 0 152:32 2048 0 7:0 0 0", "152:32 99"]);
        assert_eq!(mapping.renumbered(|_| None), None);
        assert_eq!(Mapping::parse("0 8192 linear"), None);
    }
}

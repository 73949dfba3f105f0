//! Gets back a disk behind a gate that the aoe driver has given up.
//!
//! The driver uses such a disk again only after everybody has closed it (its state is `down,closewait` until then). So
//! each volume on the disk gets a table that refuses all requests, and its own table back when the driver has found the
//! disk. Guests on volumes with gates notice nothing, because their requests wait in the gates. Volumes without gates
//! refuse all requests anyway while their disk is away.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use copies::gate::{BEHIND, Gate};
use nines_sys::child::output;
use nines_sys::dm::{By, Control, Event, Target};
use nines_sys::file::replace;

/// While a volume has the table that refuses all requests, its own table is in a file of this folder. The file's name
/// is the uuid of the volume's device.
const TABLES: &str = "/run/vg-keeper";
const LOOK: Duration = Duration::from_millis(50);
/// How long aoe-discover may take to send its question.
const ASKED: Duration = Duration::from_secs(5);

/// Tries to get back the disks behind these gates. Then sends the waiting requests to the disks that are back. The
/// driver has the time `patience` to find them.
///
/// # Errors
/// Device-mapper refuses a step.
pub fn revive(control: &Control, gates: &[&Gate], patience: Duration) -> io::Result<()> {
    let path = |gate: &Gate| format!("LVM-{}{BEHIND}", gate.id);
    for gate in gates {
        for disk in data_disks(control, &path(gate))? {
            if is_down(&disk) {
                close(control, whole(&disk))?;
            }
        }
    }
    let is_away = |gate: &&&Gate| layers(control, &path(gate)).iter().any(|uuid| refuses(control, uuid));
    if gates.iter().any(|gate| is_away(&gate)) {
        let _ = output(&mut Command::new("aoe-discover"), 0, ASKED);
        let until = Instant::now() + patience;
        while gates.iter().any(|gate| is_away(&gate)) && Instant::now() < until {
            thread::sleep(LOOK);
            restore(control)?;
        }
    }
    gates.iter().filter(|gate| !is_away(gate)).try_for_each(|gate| gate.open(control))
}

/// The folders in /sys/block of the disks and partitions that a volume's table uses.
fn disks(control: &Control, uuid: &str) -> io::Result<Vec<PathBuf>> {
    let folder = |(major, minor)| fs::canonicalize(format!("/sys/dev/block/{major}:{minor}"));
    control.deps(By::Uuid(uuid))?.into_iter().map(folder).collect()
}

/// The uuid of a device, if it belongs to device-mapper.
fn uuid_of(device: &Path) -> Option<String> {
    Some(fs::read_to_string(device.join("dm/uuid")).ok()?.trim_end().to_owned())
}

/// A volume's device, and the hidden devices of its group below it. A volume with a snapshot has such layers.
fn layers(control: &Control, uuid: &str) -> Vec<String> {
    // `LVM-` and the id of the group.
    let is_layer = |other: &String| other.get(..36) == uuid.get(..36);
    let below = disks(control, uuid).unwrap_or_default().into_iter().filter_map(|device| uuid_of(&device));
    [uuid.to_owned()].into_iter().chain(below.filter(is_layer).flat_map(|layer| layers(control, &layer))).collect()
}

/// As [`disks`], for the disks that have the data of a volume and its layers.
fn data_disks(control: &Control, uuid: &str) -> io::Result<Vec<PathBuf>> {
    let (layers, mut found) = (layers(control, uuid), Vec::new());
    for layer in &layers {
        let table = control.table(By::Uuid(layer), false)?;
        for disk in disks(control, layer)? {
            let is_other = uuid_of(&disk).is_some_and(|uuid| layers.contains(&uuid))
                || fs::read_to_string(disk.join("dev")).is_ok_and(|number| is_sink(&table, number.trim_end()));
            if !is_other && !found.contains(&disk) {
                found.push(disk);
            }
        }
    }
    Ok(found)
}

/// For each disk of the volume `id` the Ethernet address of its AoE target, or none if the disk is in this host.
///
/// # Errors
/// The volume is gone.
pub fn targets(control: &Control, id: &str) -> io::Result<Vec<Option<String>>> {
    let mac = |disk: PathBuf| fs::read_to_string(whole(&disk).join("mac")).ok();
    let disks = data_disks(control, &format!("LVM-{id}{BEHIND}"))?;
    Ok(disks.into_iter().map(|disk| mac(disk).map(|text| text.trim().to_owned())).collect())
}

/// The addresses of the volume's AoE disks, such as `e0.1`.
///
/// # Errors
/// The volume is gone.
pub fn exports(control: &Control, id: &str) -> io::Result<BTreeSet<String>> {
    let address = |disk: &PathBuf| Some(whole(disk).file_name()?.to_str()?.strip_prefix("etherd!")?.to_owned());
    Ok(data_disks(control, &format!("LVM-{id}{BEHIND}"))?.iter().filter_map(address).collect())
}

/// Whether the device with this number gets only the flushes of a table, and has none of its data. vg-tool adds such a
/// device of this host to volumes on AoE disks.
fn is_sink(table: &[Target], number: &str) -> bool {
    table.iter().any(|target| target.kind == "delay" && target.params.split(' ').nth(6) == Some(number))
}

/// The folder of the disk itself, if this is the folder of a partition.
fn whole(disk: &Path) -> &Path {
    disk.parent().filter(|_| disk.join("partition").exists()).unwrap_or(disk)
}

/// The uuids of the devices that are built on a disk or its partitions. A device that does not belong to device-mapper
/// has an empty one.
///
/// # Errors
/// The disk is gone.
pub fn holders(disk: &Path) -> io::Result<Vec<String>> {
    let parts = fs::read_dir(disk)?.flatten().map(|entry| entry.path()).filter(|part| part.join("partition").exists());
    let mut uuids = Vec::new();
    for folder in parts.chain([disk.to_owned()]) {
        for holder in fs::read_dir(folder.join("holders"))? {
            let uuid = fs::read_to_string(holder?.path().join("dm/uuid")).unwrap_or_default();
            uuids.push(uuid.trim_end().to_owned());
        }
    }
    // A volume may lie on several partitions.
    uuids.sort();
    uuids.dedup();
    Ok(uuids)
}

/// Whether the aoe driver has given up this disk. Disks of other drivers have no file `state`, and count as working.
fn is_down(disk: &Path) -> bool {
    fs::read_to_string(whole(disk).join("state")).is_ok_and(|state| state.starts_with("down"))
}

/// Closes the disks that the driver has given up although no request waits at a gate. An idle volume would keep such a
/// disk from coming back, and with it the copies that were let go.
///
/// # Errors
/// Device-mapper refuses a step.
pub fn close_idle(control: &Control) -> io::Result<()> {
    for entry in fs::read_dir("/sys/block")?.flatten() {
        let disk = entry.path();
        if entry.file_name().as_encoded_bytes().starts_with(b"etherd!")
            && is_down(&disk)
            && holders(&disk)?.iter().all(|uuid| is_shielded(control, uuid))
        {
            close(control, &disk)?;
        }
    }
    Ok(())
}

/// Whether nobody sees the errors of this device: it is a volume that is behind a gate, or that only such devices have
/// open, or nobody.
pub fn is_shielded(control: &Control, uuid: &str) -> bool {
    let is_closed = || {
        let Ok(Some(info)) = control.status(By::Uuid(uuid)) else { return false };
        let above = holders(Path::new(&format!("/sys/dev/block/{}:{}", info.major, info.minor))).unwrap_or_default();
        usize::try_from(info.open_count) == Ok(above.len()) && above.iter().all(|uuid| is_shielded(control, uuid))
    };
    uuid.starts_with("LVM-") && (uuid.ends_with(BEHIND) || is_closed())
}

/// Gives all volumes on a disk a table that refuses all requests, so that nobody has the disk open.
fn close(control: &Control, disk: &Path) -> io::Result<()> {
    let devices = holders(disk)?;
    // If something other than a volume has the disk open as well, the disk would stay open, so the volumes keep their
    // tables.
    if devices.iter().all(|uuid| uuid.starts_with("LVM-")) {
        devices.iter().try_for_each(|uuid| refuse(control, uuid))?;
    }
    Ok(())
}

fn refuses(control: &Control, uuid: &str) -> bool {
    control.table(By::Uuid(uuid), false).is_ok_and(|table| table.first().is_some_and(|target| target.kind == "error"))
}

/// Gives a volume a table that refuses all requests, and keeps its own table in a file. The file begins with a line for
/// each disk of the table, because the disk may have another number when it is back.
fn refuse(control: &Control, uuid: &str) -> io::Result<()> {
    let table = control.table(By::Uuid(uuid), false)?;
    let length = table.iter().map(|target| target.length).sum();
    let mut text = String::new();
    for disk in disks(control, uuid)? {
        text += &format!("disk {} {}\n", fs::read_to_string(disk.join("dev"))?.trim_end(), disk.display());
    }
    for Target { start, length, kind, params } in &table {
        text += &format!("{start} {length} {kind} {params}\n");
    }
    fs::create_dir_all(TABLES)?;
    replace(&Path::new(TABLES).join(uuid), 0o600, |file| file.write_all(text.as_bytes()))?;
    load(control, uuid, &[Target { start: 0, length, kind: "error".into(), params: String::new() }])
}

/// Gives volumes their own tables again if their disks are back, also if an earlier vg-keeper has replaced the tables.
///
/// # Errors
/// The folder cannot be read.
pub fn restore(control: &Control) -> io::Result<()> {
    let entries = match fs::read_dir(TABLES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let Some(uuid) = path.file_name().and_then(|name| name.to_str()).filter(|name| name.starts_with("LVM-")) else {
            continue;
        };
        // The volume may have been deactivated and activated again meanwhile. Then it has its own table already.
        let is_done = !refuses(control, uuid) || {
            let table = kept(&fs::read_to_string(&path)?, |disk| {
                let number = fs::read_to_string(disk.join("dev")).ok()?;
                (!is_down(disk)).then(|| number.trim_end().to_owned())
            });
            table.is_some_and(|table| load(control, uuid, &table).is_ok())
        };
        if is_done {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Reads a volume's own table from the file that [`refuse`] has written. A disk may have another number now, which
/// replaces the old one in the table. `None`: a disk is still away.
fn kept(text: &str, number: impl Fn(&Path) -> Option<String>) -> Option<Vec<Target>> {
    let mut numbers = Vec::new();
    let mut table = Vec::new();
    for line in text.lines() {
        let mut words = line.splitn(4, ' ');
        let (first, second, third) = (words.next()?, words.next()?, words.next()?);
        if first == "disk" {
            numbers.push((second, number(Path::new(third))?));
            continue;
        }
        let present = |word: &str| {
            let moved = numbers.iter().find(|(old, _)| *old == word);
            moved.map_or_else(|| word.to_owned(), |(_, new)| new.clone())
        };
        let params: Vec<_> = words.next()?.split(' ').map(present).collect();
        let (start, length) = (first.parse().ok()?, second.parse().ok()?);
        table.push(Target { start, length, kind: third.into(), params: params.join(" ") });
    }
    Some(table)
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
    fn the_sink_for_flushes_is_not_a_disk_of_the_volume() {
        let table = kept("0 8192 delay 152:16 2048 0 152:16 2048 0 7:0 0 0", |_| None).unwrap();
        assert!(is_sink(&table, "7:0") && !is_sink(&table, "152:16"));
    }

    #[test]
    fn a_disk_that_is_back_under_another_number_is_found_by_its_name() {
        let text = "disk 152:16 /sys/devices/virtual/block/etherd!e0.1\ndisk 7:0 /sys/devices/virtual/block/loop0\n\
                    0 8192 delay 152:16 2048 0 152:16 2048 0 7:0 0 0\n8192 16 linear 152:16 99\n";
        let numbers = |disk: &Path| Some(if disk.ends_with("loop0") { "7:0" } else { "152:32" }.to_owned());
        let told: Vec<_> = kept(text, numbers).unwrap().into_iter().map(|target| target.params).collect();
        assert_eq!(told, ["152:32 2048 0 152:32 2048 0 7:0 0 0", "152:32 99"]);
        assert_eq!(kept(text, |_| None), None);
        assert_eq!(kept("0 8192 linear", |_| None), None);
    }
}

//! Reconnects a disk behind a gate after the driver has marked it as down.
//!
//! Such a disk works again only for those who have closed it, and it may come back with other numbers. So
//! each volume on the disk gets an `error` table, and its real table again when the driver has found the disk. Guests
//! on volumes with gates notice nothing, because their requests wait in the gates. Volumes without gates fail all
//! requests anyway while their disk is down. No request goes to a disk again before its label has been checked.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use nines_sys::dm::{By, Control, Target};
use nines_sys::poll::Polling;
use replica::gate::{BEHIND, Gate};
use transport::Disk;
use transport::folder::{self, is_down, uuid as uuid_of, whole};

use crate::act::error_table::{Mapping, refuse, refuses, restore};
use crate::watch::labels::{Labels, Verdict};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// For how long [`close_idle`] may keep the main loop from the gates.
const CLOSE_TIME_SLICE: Duration = Duration::from_millis(500);

/// Tries to reconnect the disks behind these gates, and returns the gates whose disks are there. `timeout` is how long
/// the driver may take to find the disks.
///
/// # Errors
/// Device-mapper refuses a step.
pub fn revive<'a>(
    control: &Control,
    labels: &mut Labels,
    gates: &[&'a Gate],
    timeout: Duration,
) -> io::Result<Vec<&'a Gate>> {
    let mut disks = BTreeSet::new();
    for gate in gates {
        disks.extend(data_disks(control, &gate.behind_uuid())?);
    }
    for disk in disks.iter().filter(|disk| is_down(disk)) {
        close(control, labels, whole(disk), None)?;
    }

    let is_away = |gate: &Gate| layers(control, &gate.behind_uuid()).iter().any(|uuid| refuses(control, uuid));
    if gates.iter().any(|gate| is_away(gate)) {
        transport::discover();
        let polling = Polling::new(timeout, POLL_INTERVAL);
        while gates.iter().any(|gate| is_away(gate)) && polling.again() {
            restore(control, labels)?;
        }
    }

    // Check the labels even if a disk was never away: during a disk swap, its target keeps answering, with errors.
    let mut back = Vec::new();
    for gate in gates.iter().copied().filter(|gate| !is_away(gate)) {
        if layers(control, &gate.behind_uuid()).iter().all(|uuid| has_same_disks(control, labels, uuid, timeout)) {
            back.push(gate);
        }
    }
    Ok(back)
}

/// Reads the labels of the disks of the device `uuid`. Returns whether it was made on these disks.
fn has_same_disks(control: &Control, labels: &mut Labels, uuid: &str, timeout: Duration) -> bool {
    let Ok(mapping) = Mapping::of(control, uuid) else { return false };
    mapping.verdicts(labels, uuid, timeout).iter().all(|verdict| *verdict == Verdict::Same)
}

/// The folders of the disks and partitions that a volume's table uses.
pub fn disks(control: &Control, uuid: &str) -> io::Result<Vec<PathBuf>> {
    control.deps(By::Uuid(uuid))?.into_iter().map(folder::of).collect()
}

/// A volume's device, and the hidden devices of its group below it. A volume with a snapshot has such layers.
fn layers(control: &Control, uuid: &str) -> Vec<String> {
    // The first 36 characters of a uuid are `LVM-` and the id of the volume group.
    let is_layer = |other: &String| other.get(..36) == uuid.get(..36);
    let below = disks(control, uuid).unwrap_or_default().into_iter().filter_map(|device| uuid_of(&device));
    let mut all = vec![uuid.to_owned()];
    for layer in below.filter(is_layer) {
        all.extend(layers(control, &layer));
    }
    all
}

/// Like [`disks`], but returns only the disks that hold data of the volume or of its hidden layers.
fn data_disks(control: &Control, uuid: &str) -> io::Result<Vec<PathBuf>> {
    let layers = layers(control, uuid);
    let mut found = Vec::new();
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

/// For each disk of the volume `id`, the name by which the transport knows its host (see [`Disk::owner`]), or `None`
/// for a local disk.
///
/// # Errors
/// The volume is gone.
pub fn targets(control: &Control, id: &str) -> io::Result<Vec<Option<String>>> {
    let disks = data_disks(control, &format!("LVM-{id}{BEHIND}"))?;
    Ok(disks.iter().map(|disk| Disk::of(disk)?.owner()).collect())
}

/// The addresses of the volume's remote disks, such as `e0.1`.
///
/// # Errors
/// The volume is gone.
pub fn exports(control: &Control, id: &str) -> io::Result<BTreeSet<String>> {
    let address = |disk: &PathBuf| Some(Disk::of(disk)?.address().to_owned());
    Ok(data_disks(control, &format!("LVM-{id}{BEHIND}"))?.iter().filter_map(address).collect())
}

/// Whether the device `number` is the table's flush sink: a local device that gets only the flushes and holds no data.
/// vg-tool adds a flush sink to volumes on disks without a write cache.
fn is_sink(table: &[Target], number: &str) -> bool {
    table.iter().any(|target| target.kind == "delay" && target.params.split(' ').nth(6) == Some(number))
}

/// The uuids of the devices built on a disk or its partitions. The uuid is empty for a device outside device-mapper.
///
/// # Errors
/// The disk is gone.
pub fn holders(disk: &Path) -> io::Result<Vec<String>> {
    let mut uuids: Vec<_> = folder::users(disk)?.into_iter().map(|(uuid, _)| uuid).collect();
    // A volume may lie on several partitions.
    uuids.sort();
    uuids.dedup();
    Ok(uuids)
}

/// Closes the disks that the driver has given up, even if no request waits at a gate. Otherwise an idle volume would
/// keep the disk open, and neither the disk nor its failed copies could come back. That takes time for each volume, and
/// guests come first. So it returns true if the main loop has to call it again after a round.
///
/// # Errors
/// Device-mapper refuses a step.
pub fn close_idle(control: &Control, labels: &mut Labels) -> io::Result<bool> {
    let until = Instant::now() + CLOSE_TIME_SLICE;
    for disk in Disk::all().into_iter().filter(Disk::is_down) {
        // An error means that the disk was removed meanwhile.
        let Ok(users) = holders(&disk.folder) else { continue };
        let shielded = users.iter().filter(|uuid| is_shielded(control, uuid)).count();
        let are_all_shielded = shielded == users.len();
        let may_close = are_all_shielded || (shielded > 0 && disk.needs_flushes());
        if !may_close {
            continue;
        }
        let is_finished = close(control, labels, &disk.folder, Some(until))?;
        if !is_finished {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Closes the disks that were swapped while they were open. aoe-vblade with `--state` prevents such a swap by itself.
///
/// # Errors
/// Device-mapper refuses a step.
pub fn close_exchanged(control: &Control, labels: &mut Labels) -> io::Result<()> {
    let listed: BTreeSet<_> = control.list()?.into_iter().filter_map(|device| device.uuid).collect();
    labels.tidy(|uuid| listed.contains(uuid) || !matches!(control.status(By::Uuid(uuid)), Ok(None)));
    for disk in Disk::all().into_iter().filter(|disk| !disk.is_down()).map(|disk| disk.folder) {
        for (uuid, part) in folder::users(&disk)? {
            if uuid.starts_with("LVM-") && labels.has_changed(&uuid, &part) && !refuses(control, &uuid) {
                refuse(control, &uuid)?;
            }
        }
    }
    Ok(())
}

/// Whether I/O errors of this device reach no user. That is true for a volume behind a gate, for an unused volume, and
/// for a volume that only such devices use.
pub fn is_shielded(control: &Control, uuid: &str) -> bool {
    if !uuid.starts_with("LVM-") {
        return false;
    }
    if uuid.ends_with(BEHIND) {
        return true;
    }
    let Ok(Some(info)) = control.status(By::Uuid(uuid)) else { return false };
    let above = holders(Path::new(&format!("/sys/dev/block/{}:{}", info.major, info.minor))).unwrap_or_default();
    usize::try_from(info.open_count) == Ok(above.len()) && above.iter().all(|uuid| is_shielded(control, uuid))
}

/// Gives all volumes on a disk a table that refuses all requests, so that nobody has the disk open. Returns false if it
/// has stopped early: at the time `until`, or, if there is such a time, because it has closed gates.
fn close(control: &Control, labels: &mut Labels, disk: &Path, until: Option<Instant>) -> io::Result<bool> {
    labels.forget(disk);
    let mut devices = holders(disk)?;
    if Disk::of(disk).is_some_and(|disk| disk.needs_flushes()) {
        // The disk may have lost writes. A table that refuses requests lets each flush succeed, so gates are closed first.
        // A user without a gate keeps the failed disk, and its errors.
        let mut gates = if devices.is_empty() { Vec::new() } else { Gate::all(control)? };
        gates.retain(|gate| devices.contains(&gate.behind_uuid()));
        gates.iter().try_for_each(|gate| gate.close(control))?;
        if until.is_some() && gates.iter().any(|gate| !gate.failed) {
            return Ok(false);
        }
        devices.retain(|uuid| is_shielded(control, uuid));
    } else if !devices.iter().all(|uuid| uuid.starts_with("LVM-")) {
        // Something other than a volume has the disk open, so it would stay open anyway.
        return Ok(true);
    }

    for uuid in &devices {
        refuse(control, uuid)?;
        // A device that vg-tool holds keeps its table, and must not keep the main loop busy.
        if until.is_some_and(|until| Instant::now() >= until) && refuses(control, uuid) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sink_for_flushes_is_not_a_disk_of_the_volume() {
        let table = [Target {
            start: 0,
            length: 8,
            kind: "delay".into(),
            params: "152:16 2048 0 152:16 2048 0 7:0 0 0".into(),
        }];
        assert!(is_sink(&table, "7:0") && !is_sink(&table, "152:16"));
    }
}

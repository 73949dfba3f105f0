//! Identifies remote disks by their LVM2 labels. A driver assumes that the disk at an address is always the same, so
//! after a disk was swapped, a volume would read and write the wrong disk. vg-keeper checks the label to prevent that.

mod dying;
mod luks;
pub mod reach;
mod read;
pub mod report;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use lvm2_format::identity::Life;
use lvm2_format::{Id, Identity, Mapping, Vg};
use nines_proto::records::WrongDisk;
use nines_sys::dm::Target;
use replica::mapped;

use read::Readings;

/// The cached labels of the remote disks.
#[derive(Debug, Default)]
pub struct Labels {
    readings: Readings,
    /// When a disk's label was first seen to differ from the expected one, by the device's uuid and the disk's name.
    mismatches: BTreeMap<(String, String), Instant>,
}

/// The result of checking a disk's label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The disk is the same one that the device was created on.
    Same,
    /// Another disk is at this address now.
    Other(WrongDisk),
    /// The label cannot be read, because the disk returns errors or does not answer.
    Unread,
}

/// A disk in the table of a device.
#[derive(Debug, Clone, Copy)]
pub struct Place<'a> {
    /// The uuid of the device.
    pub uuid: &'a str,
    pub table: &'a [Target],
    /// The disk's folder in sysfs.
    pub disk: &'a Path,
    /// The disk's `major:minor`, as the table has it.
    pub number: &'a str,
}

/// The names of a remote disk.
struct Names {
    /// See [`transport::Disk::noted_name`].
    name: String,
    /// The disk's name, such as `e0.1`.
    address: String,
    /// The path of its device node.
    path: String,
}

/// The names of the disk with this folder in sysfs. `None` for a local disk, which cannot be swapped while it is open.
fn names(disk: &Path) -> Option<Names> {
    let disk = transport::Disk::of(disk)?;
    Some(Names { name: disk.noted_name(), address: disk.name.clone(), path: disk.device().display().to_string() })
}

impl Labels {
    /// Checks by its label that a disk is still the same after an outage. It waits up to `timeout` for the read.
    pub fn recognise(&mut self, place: Place<'_>, timeout: Duration) -> Verdict {
        let Some(Names { name, address, path }) = names(place.disk) else { return Verdict::Same };
        let noted = mapped::read(place.uuid).remove(&name);
        let Some(reading) = self.readings.get(&path, noted.is_none(), timeout) else { return Verdict::Unread };
        // If no identity was saved, take the PV id from the metadata. Reject a disk that is stamped as having reused
        // this id, because it may have replaced the disk on which the device was created.
        let from_metadata = || {
            let Some(Some(vg)) = &reading.group else { return None };
            let id = listed(vg, place)?;
            Some(Identity { id, life: Life::First })
        };
        if noted.or_else(from_metadata).is_some_and(|expected| expected.is(reading.identity)) {
            return Verdict::Same;
        }
        let [expected, found] = [noted, reading.identity].map(|identity| identity.map(|it| it.to_string()));
        Verdict::Other(WrongDisk { address, expected, found, ..WrongDisk::default() })
    }

    /// Whether another disk has appeared at the address of `disk` while the device `uuid` had it open. Also saves the
    /// disk's identity in the device's file (see `replica::mapped`), if that file does not list the disk yet.
    pub fn has_changed(&mut self, uuid: &str, disk: &Path) -> bool {
        let Some(Names { name, path, .. }) = names(disk) else { return false };
        let Some(reading) = self.readings.get(&path, false, Duration::ZERO) else { return false };
        let mut noted = mapped::read(uuid);
        let key = (uuid.to_owned(), name.clone());
        if noted.get(&name).is_some_and(|expected| expected.is(reading.identity)) {
            self.mismatches.remove(&key);
            return false;
        }

        // Wait for a newer read: this one may date from before the disk joined its group and the device was created.
        let first_mismatch = *self.mismatches.entry(key.clone()).or_insert_with(Instant::now);
        if reading.began <= first_mismatch {
            return false;
        }
        self.mismatches.remove(&key);
        if noted.contains_key(&name) {
            return true;
        }

        if let Some(identity) = reading.identity {
            noted.insert(name, identity);
        }
        // Ignore a write error: without the file, the group's metadata identifies the disk.
        let _ = mapped::write(uuid, &noted);
        false
    }

    /// Drops the cached labels of a disk and its partitions. Called when the driver has marked the disk as down.
    pub fn forget(&mut self, disk: &Path) {
        let Some(Names { path: whole, .. }) = names(disk) else { return };
        self.readings
            .forget(|path| path.strip_prefix(&whole).is_some_and(|rest| rest.is_empty() || rest.starts_with('p')));
    }

    /// Deletes the identity files of devices that are gone. Tools other than vg-tool leave these files behind.
    pub fn tidy(&mut self, exists: impl Fn(&str) -> bool) {
        self.mismatches.retain(|(uuid, _), _| exists(uuid));
        for note in std::fs::read_dir(mapped::FOLDER).into_iter().flatten().flatten() {
            if note.file_name().to_str().is_some_and(|uuid| uuid.starts_with("LVM-") && !exists(uuid)) {
                let _ = std::fs::remove_file(note.path());
            }
        }
    }
}

/// The id of the physical volume that belongs at this place of a volume's table, according to the metadata `vg`.
fn listed(vg: &Vg, Place { uuid, table, number, .. }: Place<'_>) -> Option<Id> {
    let ids = uuid.strip_prefix("LVM-")?.strip_prefix(vg.id.compact())?;
    let lv = vg.lvs.iter().find(|lv| ids.starts_with(lv.id.compact()))?;
    lv.segments.iter().find_map(|segment| {
        let Mapping::Striped { areas, .. } = &segment.mapping else { return None };
        // A striped segment may start with one table line per stripe, which names the disk and then the flush device.
        let lines = table.iter().skip_while(|target| target.start < u64::from(segment.start) * vg.extent_size);
        let numbers = lines.flat_map(|target| {
            let count = if target.kind == "striped" { areas.len() } else { 1 };
            target.params.split(' ').filter(|word| word.contains(':')).take(count)
        });
        let (area, _) = areas.iter().zip(numbers).find(|(_, word)| *word == number)?;
        Some(vg.pvs.iter().find(|pv| pv.key == area.on)?.id)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_says_which_disk_belongs_in_which_place_of_a_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/lvm/01-single.vgcfgbackup");
        let mut vg = Vg::parse(&std::fs::read(path).unwrap()).unwrap();
        let second = lvm2_format::Pv { key: "pv1".into(), id: Id::from_random([1; 32]), ..vg.pvs[0].clone() };
        vg.pvs.push(second);
        let Mapping::Striped { areas, .. } = &mut vg.lvs[0].segments[0].mapping else { panic!("a linear volume") };
        areas.push(lvm2_format::Area { on: "pv1".into(), extent: 0 });
        let line =
            |start, kind: &str, params: &str| Target { start, length: 128, kind: kind.into(), params: params.into() };
        let stripes = "2 128 152:16 2176 152:32 2176";
        let with_sink = [
            line(0, "delay", "152:16 2048 0 152:16 2048 0 7:0 0 0"),
            line(128, "delay", "152:32 2048 0 152:32 2048 0 7:0 0 0"),
            line(256, "striped", stripes),
        ];
        let uuid = format!("LVM-{}{}-path", vg.id.compact(), vg.lvs[0].id.compact());
        let foreign = uuid.replacen(vg.id.compact(), vg.pvs[1].id.compact(), 1);
        for table in [&[line(0, "striped", stripes)][..], &with_sink] {
            let of = |uuid: &str, number| listed(&vg, Place { uuid, table, disk: Path::new(""), number });
            let found = ["152:16", "152:32", "7:0"].map(|at| of(&uuid, at));
            assert_eq!(found, [Some(vg.pvs[0].id), Some(vg.pvs[1].id), None]);
            assert_eq!(of(&foreign, "152:16"), None, "another group");
        }
    }
}

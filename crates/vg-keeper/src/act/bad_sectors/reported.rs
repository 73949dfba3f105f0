//! Finds the bad sectors that a disk has reported to the kernel, and maps them to bytes of a volume.
//!
//! No gate queues a medium error (Linux, `blk_path_error`). A mirror with another copy then repairs the sector itself.
//! But with only one copy left the guest gets the error, and vg-keeper learns of it only from the kernel's log or
//! trace.

use std::fs;
use std::ops::Range;
use std::path::Path;

use nines_sys::dm::{By, Control, Target};
use replica::gate::Gate;
use replica::kernel_log::Gap;

use crate::watch::failed_requests::{Failure, Request};

/// The log names only the first sector of a request, which has at most this many bytes.
const MAX_REQUEST: u64 = 4 << 20;

/// A read that has failed.
#[derive(Debug, PartialEq, Eq)]
pub struct Reported {
    /// The name in sysfs of a whole disk, or of a gate. `None`: it may be any disk. Reading a good disk there costs little.
    disk: Option<String>,
    sector: u64,
}

impl Reported {
    /// The read that this line of the kernel's log tells of, if its error has passed the gates.
    pub fn of(line: &str) -> Option<Self> {
        if let Some(Gap { source, sector }) = Gap::parse(line) {
            return Some(Self { disk: Some(format!("dm-{source}")), sector });
        }
        match Failure::parse(line)? {
            Failure { device, request: Request::Read(sector), passes: true } => {
                Some(Self { disk: Some(device), sector })
            }
            _ => None,
        }
    }

    pub const fn on_any_disk(sector: u64) -> Self {
        Self { disk: None, sector }
    }

    /// The bytes of the gate's volume in which the bad sector lies. `None`: it is not in a linear part of that volume.
    pub(super) fn behind(&self, control: &Control, gate: &Gate) -> Option<Range<u64>> {
        let table = control.table(By::Uuid(&gate.behind_uuid()), false).ok()?;
        let own = control.status(By::Uuid(&gate.uuid())).ok()??;
        let sector = if self.disk == Some(format!("dm-{}", own.minor)) {
            self.sector
        } else {
            table.iter().find_map(|target| self.sector_in_volume(target))?
        };
        Some(sector * 512..sector * 512 + MAX_REQUEST)
    }

    /// The number of the sector in the volume, if this line of its table maps it.
    fn sector_in_volume(&self, target: &Target) -> Option<u64> {
        let mut words = target.params.split(' ');
        let on_device = self.sector_on_device(&Path::new("/sys/dev/block").join(words.next()?))?;
        let first: u64 = words.next()?.parse().ok()?;
        let offset = on_device.checked_sub(first).filter(|offset| *offset < target.length)?;
        Some(target.start + offset)
    }

    /// The number of the sector on the device with this folder in sysfs: the disk, a partition, or an md mirror of these.
    fn sector_on_device(&self, folder: &Path) -> Option<u64> {
        let number = |file: &Path| fs::read_to_string(file).ok()?.trim().parse::<u64>().ok();
        let folder = fs::canonicalize(folder).ok()?;
        if let Some(start) = number(&folder.join("start")) {
            // The device is a partition, and its parent is the whole disk.
            let on_disk = self.sector_on_device(folder.parent()?)?;
            return on_disk.checked_sub(start);
        }
        let through_member = |member: &Path| {
            let on_member = self.sector_on_device(&member.join("block"))?;
            let data_offset = number(&member.join("offset"))?;
            on_member.checked_sub(data_offset)
        };
        if let Some(in_array) = transport::folder::entries(folder.join("md")).find_map(|entry| through_member(&entry)) {
            return Some(in_array);
        }
        let is_this_disk = self.disk.as_ref().is_none_or(|disk| folder.ends_with(disk));
        is_this_disk.then_some(self.sector)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sector_is_followed_through_a_partition_and_a_mirror() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for (folder, file, text) in [("sda/sda3", "start", "1000\n"), ("md3/md/dev-sda3", "offset", "200\n")] {
            fs::create_dir_all(path(folder)).unwrap();
            fs::write(path(folder).join(file), text).unwrap();
        }
        std::os::unix::fs::symlink(path("sda/sda3"), path("md3/md/dev-sda3/block")).unwrap();
        let on_array = |disk: &str, sector| Reported { disk: Some(disk.into()), sector }.sector_on_device(&path("md3"));
        assert_eq!([on_array("sda", 1234), on_array("sda", 1100), on_array("sdb", 1234)], [Some(34), None, None]);
        assert_eq!(Reported::on_any_disk(1234).sector_on_device(&path("md3")), Some(34));
    }
}

//! The bad sectors that disks report as such. A medium error passes every gate (Linux, `blk_path_error`). A mirror then
//! mends the sector itself, but for a last copy the guest gets the error, and only the kernel's log tells.

use std::fs::{self, File};
use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nines_sys::dm::{By, Control, Target};
use nix::fcntl::OFlag;
use replica::gate::{BEHIND, Gate};

/// The log names only the first sector of a request, which has at most this many bytes.
const REQUEST: u64 = 4 << 20;
/// A round takes at most this many lines from the log.
const LINES: usize = 1000;

/// A read that has failed.
#[derive(Debug, PartialEq, Eq)]
pub struct Reported {
    /// The whole disk's name in sysfs.
    disk: String,
    sector: u64,
}

#[derive(Debug)]
pub struct KernelLog(Option<File>);

impl Default for KernelLog {
    fn default() -> Self {
        Self(File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open("/dev/kmsg").ok())
    }
}

impl KernelLog {
    /// What the kernel has reported since the last call.
    pub fn news(&mut self) -> Vec<Reported> {
        let mut line = [0; 8192];
        let next = || {
            let length = self.0.as_mut()?.read(&mut line).ok().filter(|length| *length > 0)?;
            Some(Reported::parse(&String::from_utf8_lossy(&line[..length])))
        };
        std::iter::from_fn(next).take(LINES).flatten().collect()
    }
}

impl Reported {
    /// The line is that of `blk_print_req_error` (Linux, `block/blk-mq.c`).
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let (disk, rest) = line.split_once(";critical medium error, dev ")?.1.split_once(", sector ")?;
        // nvme1c2n1 is the hidden path to the disk nvme1n1.
        let path = disk.strip_prefix("nvme").and_then(|rest| Some((rest.split_once('c')?.0, rest.split_once('n')?.1)));
        let disk = path.map_or_else(|| disk.into(), |(subsystem, namespace)| format!("nvme{subsystem}n{namespace}"));
        Some(Self { disk, sector: rest.split_once(" op 0x0:")?.0.parse().ok()? })
    }

    /// The bytes of the gate's volume in which the bad sector lies. `None`: it is not in a linear part of that volume.
    pub(super) fn behind(&self, control: &Control, gate: &Gate) -> Option<Range<u64>> {
        let table = control.table(By::Uuid(&format!("LVM-{}{BEHIND}", gate.id)), false).ok()?;
        let within = |Target { start, length, params, .. }: &Target| {
            let mut words = params.split(' ');
            let sector = self.on(&Path::new("/sys/dev/block").join(words.next()?))?;
            Some(start + sector.checked_sub(words.next()?.parse().ok()?).filter(|sector| sector < length)?)
        };
        table.iter().find_map(within).map(|sector| sector * 512..sector * 512 + REQUEST)
    }

    /// The number of the sector on the device with this folder in sysfs: the disk, a partition, or an md mirror of these.
    fn on(&self, folder: &Path) -> Option<u64> {
        let number = |file: &Path| fs::read_to_string(file).ok()?.trim().parse().ok();
        let folder = fs::canonicalize(folder).ok()?;
        if let Some(start) = number(&folder.join("start")) {
            return self.on(folder.parent()?)?.checked_sub(start);
        }
        let member = |member: &Path| self.on(&member.join("block"))?.checked_sub(number(&member.join("offset"))?);
        let in_array = || transport::folder::entries(folder.join("md")).find_map(|entry| member(&entry));
        folder.ends_with(&self.disk).then_some(self.sector).or_else(in_array)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_about_a_read_names_a_sector() {
        let line = "3,512,9000,-;critical medium error, dev nvme2c3n1, sector 22528 op 0x0:(READ) flags 0x0 phys_seg 1";
        let wanted = Reported { disk: "nvme2n1".into(), sector: 22528 };
        assert!((0..line.len()).all(|end| Reported::parse(&line[..end]).is_none_or(|read| read == wanted)));
        assert_eq!(Reported::parse(line), Some(wanted));
        assert_eq!(Reported::parse(&line.replace("0x0:(READ)", "0x1:(WRITE)")), None);
        for disk in ["sdc", "nvme0n1"] {
            assert_eq!(Reported::parse(&line.replace("nvme2c3n1", disk)).unwrap().disk, disk);
        }
    }

    #[test]
    fn a_sector_is_followed_through_a_partition_and_a_mirror() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for (folder, file, text) in [("sda/sda3", "start", "1000\n"), ("md3/md/dev-sda3", "offset", "200\n")] {
            fs::create_dir_all(path(folder)).unwrap();
            fs::write(path(folder).join(file), text).unwrap();
        }
        std::os::unix::fs::symlink(path("sda/sda3"), path("md3/md/dev-sda3/block")).unwrap();
        let on_array = |disk: &str, sector| Reported { disk: disk.into(), sector }.on(&path("md3"));
        assert_eq!([on_array("sda", 1234), on_array("sda", 1100), on_array("sdb", 1234)], [Some(34), None, None]);
    }
}

//! Detects writes to the disks of a saved domain. Reading whole disks would take too long. But a mount, a repair or a
//! restored backup changes a superblock, and superblocks are near the start or end of a disk or partition.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use md_format::{Medium, partitions};
use nines_proto::records::{Access, Fingerprint};
use nines_sys::blk;
use xen_host::domain::Domain;

use crate::volume::VolumeDisk;

/// How many bytes are read at the start. The superblock of btrfs is at 64 KiB, the first label of ZFS ends at 256 KiB.
const HEAD: u64 = 256 << 10;
/// How many bytes are read at the end. md's superblock of version 0.90 is within these.
const TAIL: u64 = 128 << 10;

/// The disks that only this domain writes to.
#[derive(Debug)]
pub struct Written {
    disks: Vec<WrittenDisk>,
}

#[derive(Debug)]
struct WrittenDisk {
    /// The guest's name for the disk, such as `xvda`.
    vdev: String,
    path: PathBuf,
}

impl Written {
    pub fn of(domain: &Domain, volume_disks: &[VolumeDisk]) -> Self {
        let mut disks = Vec::new();
        for (index, disk) in domain.disks.iter().enumerate().filter(|(_, disk)| disk.access == Access::Write) {
            let path = match volume_disks.iter().find(|found| found.disk == index) {
                Some(volume) => Some(Path::new(&volume.lv.path)),
                None => disk.path(),
            };
            if let Some(path) = path {
                disks.push(WrittenDisk { vdev: disk.vdev.clone(), path: path.to_owned() });
            }
        }
        Self { disks }
    }

    /// Reads a fingerprint of each disk that supports `O_DIRECT`.
    pub fn fingerprints(&self) -> anyhow::Result<Vec<Fingerprint>> {
        let mut fingerprints = Vec::new();
        for WrittenDisk { vdev, path } in &self.disks {
            if let Some(taken) = fingerprint(vdev, path, u64::MAX)? {
                fingerprints.push(taken);
            }
        }
        Ok(fingerprints)
    }

    /// The first disk that has changed since these fingerprints were taken. A disk may have grown.
    pub fn changed(&self, taken: &[Fingerprint]) -> anyhow::Result<Option<&Path>> {
        for WrittenDisk { vdev, path } in &self.disks {
            if let Some(then) = taken.iter().find(|then| then.vdev == *vdev)
                && fingerprint(vdev, path, then.size)?.is_some_and(|now| now != *then)
            {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }
}

/// The fingerprint of the first `size` bytes of a disk. `None`: the disk does not support `O_DIRECT`.
fn fingerprint(vdev: &str, path: &Path, size: u64) -> anyhow::Result<Option<Fingerprint>> {
    let read = |medium: blk::Disk| {
        let size = size.min(medium.size());
        Ok(Fingerprint { vdev: vdev.to_owned(), size, crc: crc(&medium, size)? })
    };
    match blk::Disk::open_to_read(path) {
        Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(None),
        opened => opened.and_then(read).map(Some).with_context(|| path.display().to_string()),
    }
}

fn crc(medium: &impl Medium, size: u64) -> io::Result<u32> {
    let mut crc = crc32fast::Hasher::new();
    let partitions = partitions::of(medium)?.into_iter().filter(|partition| partition.end <= size);
    for range in std::iter::once(0..size).chain(partitions) {
        let length = range.end - range.start;
        crc.update(&medium.read(range.start, HEAD.min(length))?);
        crc.update(&medium.read(range.end - TAIL.min(length), TAIL.min(length))?);
    }
    Ok(crc.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_any_superblock_shows_and_growth_does_not() {
        const MIB: usize = 1 << 20;
        let mut disk = vec![0; 4 * MIB];
        // One partition, from 1 MiB to 3 MiB.
        disk[450..462].copy_from_slice(&[0x83, 0, 0, 0, 0, 8, 0, 0, 0, 16, 0, 0]);
        disk[510..512].copy_from_slice(&[0x55, 0xaa]);
        let crc = |disk: &[u8]| crc(&disk, 4 << 20).unwrap();
        for at in [1024, 4096, MIB + 1024, MIB + 65536, 3 * MIB - 8192, 4 * MIB - 65536] {
            let mut changed = disk.clone();
            changed[at] = 1;
            assert_ne!(crc(&changed), crc(&disk), "{at}");
        }
        assert_eq!(crc(&[&disk[..], &[7; 4096]].concat()), crc(&disk));
    }
}

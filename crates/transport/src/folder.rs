//! Identifies a block device by a directory, called its folder, and finds the devices above and below it.
//!
//! Usually that is the device's directory in sysfs. An NVMe/TCP disk leaves sysfs when its connection breaks, while
//! volumes still have it open. So its folder is a directory that nvme-disks keeps for it, see [`nvme::Note`]. In both
//! kinds, the file `dev` has the major and minor numbers.

use std::collections::BTreeSet;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::libc::{major, minor};

use crate::{Disk, nvme};

/// The folder of the device with these numbers.
///
/// # Errors
/// There is no such device.
pub fn of((major, minor): (u32, u32)) -> io::Result<PathBuf> {
    let numbers = format!("{major}:{minor}");
    match fs::canonicalize(format!("/sys/dev/block/{numbers}")) {
        Ok(folder) => match Disk::of(&folder) {
            Some(remote) => Ok(remote.folder),
            None => Ok(folder),
        },
        Err(error) => match nvme::Note::all().iter().find(|note| note.numbers == numbers) {
            Some(note) => Ok(note.folder()),
            None => Err(error),
        },
    }
}

/// The folder of the disk that has taken the address of a failed one. Any other folder is returned as it is.
#[must_use]
pub fn present(folder: &Path) -> PathBuf {
    let Some(failed) = Disk::of(folder).filter(Disk::is_down) else { return folder.to_owned() };
    let successor = Disk::all().into_iter().find(|disk| disk.name == failed.name && !disk.is_down());
    successor.map_or_else(|| folder.to_owned(), |disk| disk.folder)
}

/// Whether the device is gone, or is a remote disk that its driver has given up.
#[must_use]
pub fn is_down(folder: &Path) -> bool {
    Disk::of(folder).map_or_else(|| !folder.exists(), |disk| disk.is_down())
}

/// For a partition, the folder of its disk. Any other folder is returned as it is.
#[must_use]
pub fn whole(folder: &Path) -> &Path {
    if folder.join("partition").exists() { folder.parent().unwrap_or(folder) } else { folder }
}

/// The block device at this path and all devices below it, as folders in sysfs. A partition counts as its disk.
#[must_use]
pub fn below(path: &Path) -> BTreeSet<PathBuf> {
    let mut disks = BTreeSet::new();
    let Ok(file) = fs::metadata(path) else { return disks };
    if !file.file_type().is_block_device() {
        return disks;
    }
    let link = format!("/sys/dev/block/{}:{}", major(file.rdev()), minor(file.rdev()));
    let Ok(top) = fs::canonicalize(link) else { return disks };
    let mut next = vec![top];
    while let Some(mut folder) = next.pop() {
        if folder.join("partition").exists() {
            folder.pop();
        }
        next.extend(entries(folder.join("slaves")).filter_map(|device| fs::canonicalize(device).ok()));
        disks.insert(folder);
    }
    disks
}

/// The uuid of a device, if it belongs to device-mapper.
#[must_use]
pub fn uuid(folder: &Path) -> Option<String> {
    line(&folder.join("dm/uuid"))
}

/// The uuids of the devices that are built on a disk, each with the folder of the disk or partition that it uses. The
/// uuid is empty for a device outside device-mapper.
///
/// # Errors
/// The disk is gone.
pub fn users(folder: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    Disk::of(folder).map_or_else(|| holders(folder), |disk| disk.driver.users(&disk))
}

/// As [`users`], for a folder in sysfs.
pub(crate) fn holders(disk: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let parts = fs::read_dir(disk)?.flatten().map(|entry| entry.path()).filter(|part| part.join("partition").exists());
    let mut users = Vec::new();
    for folder in parts.chain([disk.to_owned()]) {
        for holder in fs::read_dir(folder.join("holders"))? {
            users.push((uuid(&holder?.path()).unwrap_or_default(), folder.clone()));
        }
    }
    Ok(users)
}

/// The content of a file with one line, without the newline.
pub(crate) fn line(path: &Path) -> Option<String> {
    Some(fs::read_to_string(path).ok()?.trim_end().to_owned())
}

/// The paths in a folder. There are none if it cannot be read.
pub fn entries(folder: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

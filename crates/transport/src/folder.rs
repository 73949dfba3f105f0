//! Each block device has a folder, whose file `dev` has its numbers. That is its folder in sysfs, except for a remote
//! disk that leaves sysfs when it fails.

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
        Ok(folder) => Ok(Disk::of(&folder).map_or(folder, |disk| disk.folder)),
        Err(error) => nvme::Note::all().iter().find(|it| it.numbers == numbers).map(nvme::Note::folder).ok_or(error),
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
    let device = fs::metadata(path).ok().filter(|file| file.file_type().is_block_device()).map(|file| file.rdev());
    let folder = device.map(|number| format!("/sys/dev/block/{}:{}", major(number), minor(number)));
    let mut next: Vec<_> = folder.into_iter().filter_map(|folder| fs::canonicalize(folder).ok()).collect();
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

pub(crate) fn line(path: &Path) -> Option<String> {
    Some(fs::read_to_string(path).ok()?.trim_end().to_owned())
}

/// The paths in a folder. There are none if it cannot be read.
pub fn entries(folder: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

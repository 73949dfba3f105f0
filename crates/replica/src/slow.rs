//! Tells vg-tool which disks are slow. Each of its commands reads all disks, so one slow disk would hold up every start.
//!
//! vg-keeper reads the labels all the time anyway. For a slow disk it keeps the first block in a file, and a start takes
//! that instead of reading the disk. The file's name has the kernel's sequence number of the disk, which is never used twice.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

const FOLDER: &str = "/run/lvm/slow";
/// An older file is from a vg-keeper that has ended.
pub(crate) const NOTE_LIFETIME: Duration = Duration::from_secs(15);

/// The path of the file for the disk or partition with this folder in sysfs.
fn file(device: &Path) -> Option<PathBuf> {
    Some(Path::new(FOLDER).join(name(device)?))
}

/// The name of the file for the disk or partition with this folder in sysfs.
pub(crate) fn name(device: &Path) -> Option<String> {
    let read = |name: &str| fs::read_to_string(device.join(name)).ok();
    let numbers = read("dev")?;
    let sequence = read("diskseq").or_else(|| read("../diskseq"))?;
    Some(format!("{}@{}", numbers.trim(), sequence.trim()))
}

/// Whether any disk may be slow.
#[must_use]
pub fn is_any() -> bool {
    fs::read_dir(FOLDER).is_ok_and(|mut files| files.next().is_some())
}

/// The first block of the device with this folder in sysfs, if it is slow.
#[must_use]
pub fn first_block(device: &Path) -> Option<Vec<u8>> {
    let file = file(device)?;
    let age = fs::metadata(&file).ok()?.modified().ok()?.elapsed().ok()?;
    if age < NOTE_LIFETIME { fs::read(file).ok() } else { None }
}

/// Notes the first block of each slow device, by its folder in sysfs. All others are not slow.
///
/// # Errors
/// The folder cannot be written.
pub fn note(devices: &BTreeMap<PathBuf, Vec<u8>>) -> io::Result<()> {
    let files: BTreeMap<_, _> = devices.iter().filter_map(|(device, block)| Some((file(device)?, block))).collect();
    let former = fs::read_dir(FOLDER).into_iter().flatten().flatten().map(|entry| entry.path());
    former.filter(|file| !files.contains_key(file)).try_for_each(fs::remove_file)?;
    for (file, block) in files {
        let new = file.with_extension("new");
        fs::create_dir_all(FOLDER)?;
        fs::write(&new, block)?;
        fs::rename(new, file)?;
    }
    Ok(())
}

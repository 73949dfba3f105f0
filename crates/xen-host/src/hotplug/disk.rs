//! The work of the script `block`: it makes sure that nobody else uses a disk, and names its device to the back end.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use nines_sys::dm::{By, Control};
use nix::sys::stat::{major, minor};

use super::Outcome;
use crate::xenstore::{self, Writes};

/// The script searches the mounts and the other guests for the device. Each of those would have it open, so an unused
/// volume needs no search.
pub fn add(back_end: &str) -> anyhow::Result<Outcome> {
    let disk = target_of(back_end)?;
    if !is_unused_volume(&disk)? {
        return Ok(Outcome::LeftToScript);
    }
    let mut writes = Writes::default();
    connect_disk(&mut writes, back_end, &disk)?;
    writes.commit()?;
    Ok(Outcome::Done)
}

/// Only a file leaves something to remove: its loop device.
pub fn remove(back_end: &str) -> anyhow::Result<Outcome> {
    let disk = target_of(back_end)?;
    Ok(if device_number(&disk).is_some() { Outcome::Done } else { Outcome::LeftToScript })
}

/// Adds the keys on which the back end opens the block device `disk`.
pub fn connect_disk(writes: &mut Writes, back_end: &str, disk: &Path) -> anyhow::Result<()> {
    let node = fs::canonicalize(disk).with_context(|| disk.display().to_string())?;
    let device = device_number(&node).with_context(|| format!("{}: not a block device", disk.display()))?;
    writes.set(back_end, "physical-device", &format!("{:x}:{:x}", major(device), minor(device)));
    writes.set(back_end, "physical-device-path", &node.to_string_lossy());
    writes.set(back_end, "hotplug-status", "connected");
    Ok(())
}

fn target_of(back_end: &str) -> anyhow::Result<PathBuf> {
    let line = xenstore::run("read", &[format!("{back_end}/params")])?;
    Ok(line.trim_end_matches('\n').into())
}

/// `None`: there is no block device at that path.
fn device_number(path: &Path) -> Option<u64> {
    let status = fs::metadata(path).ok()?;
    status.file_type().is_block_device().then(|| status.rdev())
}

/// Other disks need the script's lock. Only a volume is claimed in the cluster, which keeps two simultaneous starts apart.
fn is_unused_volume(disk: &Path) -> anyhow::Result<bool> {
    let Some(device) = device_number(disk) else { return Ok(false) };
    let uuid_file = format!("/sys/dev/block/{}:{}/dm/uuid", major(device), minor(device));
    let Ok(uuid) = fs::read_to_string(uuid_file) else { return Ok(false) };
    if !uuid.starts_with("LVM-") {
        return Ok(false);
    }
    let status = Control::open()?.status(By::Uuid(uuid.trim_end()))?;
    Ok(status.is_some_and(|status| status.open_count == 0))
}

//! Finds block devices, decides which may be physical volumes, and reads and writes them without any cache.

mod devices_file;
mod exported;
mod filter;
pub mod foreign;
mod list;
pub mod md;
pub mod member;
pub mod sectors;
mod volumes;

pub use filter::Filter;
pub use list::{candidates, find, named};
pub use nines_sys::blk::Disk;

use std::fs;
use std::path::{Path, PathBuf};

/// A block device that may hold a physical volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// The name under which reports show the device.
    pub path: PathBuf,
    pub major: u32,
    pub minor: u32,
    /// The device's size in sectors.
    pub size: u64,
    /// The device's folder below /sys/block or /sys/class/block.
    pub sysfs: PathBuf,
    /// Set if another host has the disk.
    pub remote: Option<transport::Disk>,
    /// Set if the device is a component of another device. It is then not read, written or shown in a report.
    pub part_of: Option<member::Whole>,
}

impl Device {
    #[must_use]
    pub fn name(&self) -> String {
        self.path.to_string_lossy().into_owned()
    }

    /// The device's name in the notes of [`replica::mapped`].
    #[must_use]
    pub fn noted_name(&self) -> Option<String> {
        match &self.remote {
            Some(disk) => Some(disk.noted_name()),
            None => Some(self.sysfs.file_name()?.to_str()?.into()),
        }
    }

    /// LVM2 scans devices in the order of their numbers, with the lowest byte as the most significant one.
    #[must_use]
    pub fn scan_order(&self) -> [u8; 8] {
        nix::sys::stat::makedev(self.major.into(), self.minor.into()).to_le_bytes()
    }

    /// Whether this is a remote disk that the driver has removed since the scan. Another disk may have its numbers now.
    #[must_use]
    pub fn was_removed_since_scan(&self) -> bool {
        let has_numbers = || line(&self.sysfs.join("dev")) == Some(format!("{}:{}", self.major, self.minor));
        self.remote.is_some() && !(has_numbers() && transport::Disk::of(&self.sysfs) == self.remote)
    }

    /// See [`transport::Disk::most_zeros`].
    #[must_use]
    pub fn most_zeros(&self) -> Option<u64> {
        self.remote.as_ref()?.most_zeros()
    }

    /// Whether another device is built on this one.
    #[must_use]
    pub fn has_holders(&self) -> bool {
        !names(&self.sysfs.join("holders")).is_empty()
    }

    /// The address of a remote disk, such as `e0.1`, also if the device is a partition of it.
    #[must_use]
    pub fn remote_address(&self) -> Option<String> {
        self.remote.as_ref().map(|disk| disk.address().to_owned())
    }
}

/// The text of a one-line file, as in sysfs. `None`: it cannot be read.
fn line(path: &Path) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

fn number(path: &Path) -> Option<u64> {
    line(path)?.parse().ok()
}

/// The file names in a folder. Empty if the folder cannot be read.
fn names(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect()
}

//! Reads the AoE devices of the kernel's driver from sysfs.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nines_proto::aoe::{Address, Shelf, Slot};

use crate::paths;

/// One device. A field is `None` if sysfs does not have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// The device's name, such as `e1.0`.
    pub name: String,
    /// Minor number, as text.
    pub minor: Option<String>,
    /// Size in 512-byte sectors.
    pub sectors: Option<u64>,
    /// The local interfaces that reach the device, separated by commas.
    pub netif: Option<String>,
    /// Bytes of data in a frame.
    pub payload: Option<String>,
    /// The driver's state of the device, such as `up` or `down`.
    pub state: Option<String>,
}

/// The AoE devices in the sysfs that is mounted at `sysfs`, unsorted.
///
/// # Errors
/// The directory `block` cannot be read.
pub fn devices(sysfs: &Path) -> io::Result<Vec<Device>> {
    let mut devices = Vec::new();
    for entry in fs::read_dir(sysfs.join("block"))? {
        let entry = entry?;
        let file = entry.file_name().to_string_lossy().into_owned();
        if is_device(&file) {
            devices.push(device(&entry.path(), file.rsplit('!').next().unwrap_or(&file)));
        }
    }
    Ok(devices)
}

/// Whether this is the name of an AoE device, such as `etherd!e1.0`. A partition has a `p` in its name.
fn is_device(file: &str) -> bool {
    // The name must match the pattern `*e[0-9]*.[0-9]*`.
    let digit = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
    let numbered = |rest: &str| digit(rest) && rest.match_indices('.').any(|(at, _)| digit(&rest[at + 1..]));
    !file.contains('p') && file.match_indices('e').any(|(at, _)| numbered(&file[at + 1..]))
}

fn device(directory: &Path, name: &str) -> Device {
    let read = |file: &str| Some(fs::read_to_string(directory.join(file)).ok()?.trim_end_matches('\n').to_owned());
    Device {
        name: name.to_owned(),
        minor: read("dev").and_then(|numbers| Some(numbers.split(':').nth(1)?.to_owned())),
        sectors: read("size").and_then(|sectors| sectors.trim().parse().ok()),
        netif: read("netif"),
        payload: read("payload"),
        state: read("state"),
    }
}

/// The address in a device's name, such as `e1.0`; `None` for any other text.
#[must_use]
pub fn address(name: &str) -> Option<Address> {
    let (shelf, slot) = name.strip_prefix('e')?.split_once('.')?;
    let plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let address = Address { shelf: Shelf(shelf.parse().ok()?), slot: Slot(slot.parse().ok()?) };
    let is_valid = plain(shelf) && plain(slot) && !address.is_wild();
    is_valid.then_some(address)
}

/// The present state of a device: `up`, `down` or another one; empty if there is no such device.
#[must_use]
pub fn state(name: &str) -> String {
    fs::read_to_string(paths::device(name).join("state")).unwrap_or_default().trim_end().to_owned()
}

/// Whether the device or one of its partitions is the disk of a Xen guest on this host. A test with O_EXCL does not
/// detect a guest, because Xen's block back end does not open its devices exclusively.
#[must_use]
pub fn has_guest(name: &str) -> bool {
    let whole = paths::device(name);
    let files = entries(&whole).map(|partition| partition.join("dev")).chain([whole.join("dev")]);
    let numbers: Vec<_> = files.filter_map(|file| read_device_number(&file, 10)).collect();

    let backends = entries(&paths::sysfs().join("bus/xen-backend/devices"));
    let mut served = backends.filter_map(|backend| read_device_number(&backend.join("physical_device"), 16));
    served.any(|number| numbers.contains(&number))
}

/// Reads a file with `MAJOR:MINOR`.
fn read_device_number(file: &Path, radix: u32) -> Option<(u32, u32)> {
    let text = fs::read_to_string(file).ok()?;
    let (major, minor) = text.trim().split_once(':')?;
    let major = u32::from_str_radix(major, radix).ok()?;
    let minor = u32::from_str_radix(minor, radix).ok()?;
    Some((major, minor))
}

/// The paths in a directory. There are none if it cannot be read.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Whether the driver accepts requests for the device.
#[must_use]
pub fn is_up(name: &str) -> bool {
    state(name).starts_with("up")
}

/// The request counters of a device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// Requests that the driver has not finished.
    pub under_way: u64,
    /// Reads, writes, discards and flushes that have ended.
    pub ended: u64,
}

/// Reads the request counters of a device. They are zero if sysfs does not have them.
#[must_use]
pub fn load(name: &str) -> Load {
    let numbers = |file: &str| -> Vec<u64> {
        let text = fs::read_to_string(paths::device(name).join(file)).unwrap_or_default();
        text.split_whitespace().map(|word| word.parse().unwrap_or(0)).collect()
    };
    let stat = numbers("stat");
    // The fields of completed reads, writes, discards and flushes.
    let ended_fields = [0, 4, 11, 15];
    Load {
        under_way: numbers("inflight").iter().sum(),
        ended: ended_fields.iter().filter_map(|at| stat.get(*at)).sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_consists_of_two_numbers() {
        assert_eq!(address("e7.3").map(|address| address.to_string()), Some("e7.3".into()));
        for bad in ["e7", "e7.3p1", "7.3", "e65535.1", "e1.255", "e+1.2", "e1.+2", "e.1", "../e1.1", ""] {
            assert_eq!(address(bad), None, "{bad}");
        }
    }

    #[test]
    fn partitions_and_other_disks_are_not_aoe_devices() {
        for yes in ["etherd!e1.0", "etherd!e65534.254", "e0.0"] {
            assert!(is_device(yes), "{yes}");
        }
        for no in ["etherd!e1.0p1", "sda", "nvme0n1", "etherd!e1", "etherd!e.1", "etherd!e1.x", "dm-0", ""] {
            assert!(!is_device(no), "{no}");
        }
    }
}

//! Reads LVM2's devices file. If the file is in force, only the devices that it lists are used.

use lvm2_format::Id;
use lvm2_format::devices::{Entry, entries};

use super::{Device, line};
use crate::args::conf::{self, Conf};
use crate::args::stop::Result;

/// The text of the devices file.
#[derive(Debug)]
pub struct DevicesFile(String);

impl DevicesFile {
    /// Reads the file. `None`: lvm.conf asks for no devices file, or it does not exist. LVM2 uses all devices then.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn load(conf: &Conf) -> Result<Option<Self>> {
        let Some(path) = conf.devices_file() else { return Ok(None) };
        let text = conf::read(&path)?;
        Ok(text.map(Self))
    }

    /// Whether the file lists a device. `id` is the id in the device's label.
    pub fn lists(&self, device: &Device, id: Option<Id>) -> bool {
        entries(&self.0).any(|entry| names(entry, device, id))
    }
}

/// Whether an entry of the file identifies this device. Most id types are compared with a file in sysfs.
fn names(entry: Entry<'_>, device: &Device, id: Option<Id>) -> bool {
    let files: &[&str] = match entry.id_type {
        Some("sys_wwid") => &["device/wwid", "wwid"],
        Some("sys_serial") => &["device/serial", "serial"],
        Some("mpath_uuid" | "crypt_uuid" | "lvmlv_uuid") => &["dm/uuid"],
        Some("md_uuid") => &["md/uuid"],
        Some("loop_file") => &["loop/backing_file"],
        // AoE disks have the id type `devname`. Another disk may get the same name, so compare the PV id instead.
        _ => {
            return match entry.pv_id {
                Some(listed) => id.is_some_and(|id| id.compact() == listed),
                None => entry.dev_name == Some(&device.name()),
            };
        }
    };
    // The file lists a partition under the hardware id of its whole disk.
    let partition = line(&device.sysfs.join("partition"));
    let disk = if partition.is_some() { device.sysfs.join("..") } else { device.sysfs.clone() };
    // LVM2 replaces blanks with underscores. The number of underscores depends on its version.
    let plain = |text: &str| text.replace(|c: char| c == '_' || c.is_whitespace(), "");
    let own = files.iter().find_map(|file| line(&disk.join(file)).filter(|text| !text.is_empty()));
    entry.part == partition.as_deref() && own.is_some_and(|own| entry.id_name.map(plain) == Some(plain(&own)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A devices file as LVM2 2.03.16 writes it.
    const FILE: &str = "# LVM uses devices listed in this file.\nVERSION=1.1.3\n\
        IDTYPE=sys_wwid IDNAME=t10.ATA_____disk___7 DEVNAME=/dev/sdb2 PVID=. PART=2\n\
        IDTYPE=devname IDNAME=/dev/etherd/e0.1 DEVNAME=/dev/etherd/e0.1 PVID=Ez4dgGViE7PVC2RMuIGW8F70jE6rposy\n";

    #[test]
    fn a_device_is_known_by_its_hardware_or_else_by_its_label() {
        let sysfs = tempfile::tempdir().unwrap();
        fs::write(sysfs.path().join("wwid"), "t10.ATA     disk   7\n").unwrap();
        let device = |path: &str, partition: &str| {
            let sysfs = sysfs.path().join(partition);
            if !partition.is_empty() {
                fs::create_dir(&sysfs).unwrap();
                fs::write(sysfs.join("partition"), partition).unwrap();
            }
            Device { path: path.into(), major: 8, minor: 0, size: 0, sysfs, remote: None, part_of: None }
        };
        let first = device("/dev/sdb1", "1");
        let second = device("/dev/sdc2", "2");
        let whole = device("/dev/etherd/e0.1", "");
        let file = DevicesFile(FILE.into());
        let id = "Ez4dgGViE7PVC2RMuIGW8F70jE6rposy".parse().ok();
        assert!(file.lists(&second, None) && !file.lists(&first, None) && !file.lists(&whole, None));
        assert!(file.lists(&first, id) && !file.lists(&whole, Some(Id::from_random([1; 32]))));
        for length in 0..FILE.len() {
            assert!(!DevicesFile(FILE[..length].into()).lists(&first, None), "cut at {length}");
        }
    }
}

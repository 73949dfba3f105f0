//! Lists the block devices that belong to logical volumes, so that a scan for disks can skip them quickly.
//!
//! A host has many such devices: ten for each clustered raid1. One device-mapper call lists them all. Recognising them
//! through sysfs takes several calls for each, which would make every command slower with every guest on the host.

use std::collections::BTreeMap;
use std::path::Path;

use nines_sys::dm::Control;

/// The devices of logical volumes, as a map from the minor number to the major number. A device that is missing here
/// is still recognised through sysfs.
#[derive(Debug, Default)]
pub struct Volumes(BTreeMap<u32, u32>);

impl Volumes {
    pub fn list() -> Self {
        // Opening the control device would load the kernel's module.
        if !Path::new("/sys/class/misc/device-mapper").exists() {
            return Self::default();
        }
        let mut devices = Control::open().and_then(|control| control.list()).unwrap_or_default();
        devices.retain(|device| device.uuid.as_ref().is_some_and(|uuid| uuid.starts_with("LVM-")));
        Self(devices.into_iter().map(|device| (device.minor, device.major)).collect())
    }

    pub fn has(&self, (major, minor): (u32, u32)) -> bool {
        self.0.get(&minor) == Some(&major)
    }

    /// `name` is the kernel's, such as `dm-7`.
    pub fn has_name(&self, name: &str) -> bool {
        name.strip_prefix("dm-").and_then(|minor| minor.parse().ok()).is_some_and(|minor| self.0.contains_key(&minor))
    }
}

//! Lists what sysfs shows of the ways out of this host that no filter closes. `scripts/dist/seal` judges them: a change of
//! this list only makes it run. So the list has nothing that comes and goes with an ordinary guest.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Each entry of these folders counts.
const FOLDERS: [&str; 7] = [
    "kernel/dlm",
    "bus/pci/drivers/pciback",
    // libxl and qemu bind a guest's USB device to one of these.
    "bus/usb/drivers/usbback",
    "bus/usb/drivers/usbfs",
    "class/fc_host",
    "class/iscsi_host",
    // Such an adapter may get its disks later.
    "class/scsi_disk",
];
const BACKENDS: &str = "bus/xen-backend/devices";
const BACKEND_KINDS: [&str; 3] = ["qusb-", "vusb-", "vscsi-"];
const NVME_CONTROLLERS: &str = "class/nvme-fabrics/ctl";

/// A folder is missing as long as its driver is not loaded.
fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

pub fn list(sysfs: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for folder in FOLDERS {
        found.extend(entries(&sysfs.join(folder)).iter().map(|entry| entry.display().to_string()));
    }
    for backend in entries(&sysfs.join(BACKENDS)) {
        let name = backend.file_name().unwrap_or_default().to_string_lossy();
        if BACKEND_KINDS.iter().any(|kind| name.starts_with(kind)) {
            found.insert(name.into_owned());
        }
    }
    // A controller that connects again gets a new number, but its subsystem keeps its name.
    for controller in entries(&sysfs.join(NVME_CONTROLLERS)) {
        found.extend(fs::read_to_string(controller.join("subsysnqn")).ok());
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the list changes when this file appears.
    fn is_noticed(file: &str) -> bool {
        let sysfs = tempfile::tempdir().unwrap();
        let path = sysfs.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "text").unwrap();
        !list(sysfs.path()).is_empty()
    }

    #[test]
    fn what_the_hook_refuses_is_noticed_and_an_ordinary_guest_is_not() {
        for file in [
            "kernel/dlm/gfs",
            "bus/pci/drivers/pciback/0000:03:00.0",
            "bus/usb/drivers/usbfs/1-2:1.0",
            "bus/xen-backend/devices/qusb-4-0",
            "class/fc_host/host3",
            "class/iscsi_host/host4",
            "class/nvme-fabrics/ctl/nvme2/subsysnqn",
        ] {
            assert!(is_noticed(file), "{file}");
        }
        for file in ["bus/xen-backend/devices/vbd-4-51712", "bus/xen-backend/devices/vif-4-0"] {
            assert!(!is_noticed(file), "{file}");
        }
    }
}

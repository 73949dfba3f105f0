//! The paths of the kernel's AoE driver. Tests redirect them with three environment variables.

use std::ffi::OsStr;
use std::path::PathBuf;

fn variable_or(name: &str, otherwise: &str) -> PathBuf {
    std::env::var_os(name).filter(|value| !value.is_empty()).unwrap_or_else(|| otherwise.into()).into()
}

/// `$sysfs_dir`, or /sys.
#[must_use]
pub fn sysfs() -> PathBuf {
    variable_or("sysfs_dir", "/sys")
}

/// `$etherd_dir`, or /dev/etherd: the driver's device nodes.
#[must_use]
pub fn etherd() -> PathBuf {
    variable_or("etherd_dir", "/dev/etherd")
}

/// `$run_dir`, or /run: files that a reboot deletes.
#[must_use]
pub fn run() -> PathBuf {
    variable_or("run_dir", "/run")
}

/// The module parameter `aoe_deadsecs`: how many seconds the driver waits for a target before it fails the device.
#[must_use]
pub fn deadsecs() -> PathBuf {
    sysfs().join("module/aoe/parameters/aoe_deadsecs")
}

/// A device's directory in sysfs.
#[must_use]
pub fn device(name: &str) -> PathBuf {
    sysfs().join("block").join(format!("etherd!{name}"))
}

/// A device's file in debugfs.
#[must_use]
pub fn debug(name: &str) -> PathBuf {
    sysfs().join("kernel/debug/aoe").join(name)
}

/// The module parameter with the driver's list of interfaces.
#[must_use]
pub fn interface_list() -> PathBuf {
    sysfs().join("module/aoe/parameters/aoe_iflist")
}

/// The sysfs directory of a network interface. `None`: there is no such interface, or the name contains a slash.
#[must_use]
pub fn network_interface(name: &OsStr) -> Option<PathBuf> {
    let plain = !name.as_encoded_bytes().contains(&b'/') && name != "." && name != "..";
    let path = sysfs().join("class/net").join(name);
    (plain && path.is_dir()).then_some(path)
}

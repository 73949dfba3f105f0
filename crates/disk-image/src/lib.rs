//! Checks the disk images and OVAs that domu-new imports, and finds out what machine they describe. Their bytes are not
//! trusted, so everything is checked before qemu-img copies them.
//!
//! ```text
//! machine     what is imported: disks, memory, CPUs and NICs
//! ova, ovf    the archive of a virtual machine, and the description in it; `manifest` has its checksums
//! disk        one disk, checked and ready for qemu-img
//! format      the format of a file; `vmdk` reads the list of a split disk's files
//! beside      the other files in an image's folder: its parts, snapshots, and signs that its machine runs
//! partitions  whether the partitions fit the disk
//! qemu, nbd   QEMU's programs, which read the formats; `qcow2` checks what they miss
//! system      what is installed on a disk, read through `view`; `boot` decides how it boots
//! ```
#![forbid(unsafe_code)]

pub mod beside;
pub mod boot;
pub mod disk;
pub mod format;
pub mod machine;
pub mod manifest;
mod nbd;
pub mod ova;
pub mod ovf;
pub mod partitions;
pub mod qcow2;
mod qemu;
pub mod system;
mod view;
pub mod vmdk;

/// The address of one NIC as xl takes it, from any usual spelling.
#[must_use]
pub fn ethernet_address(text: &str) -> Option<String> {
    let digits = text.replace([':', '-', '.'], "");
    if digits.len() != 12 || digits.starts_with('+') {
        return None;
    }
    let number = u64::from_str_radix(&digits, 16).ok()?;
    let is_multicast = number >> 40 & 1 == 1;
    if number == 0 || is_multicast {
        return None;
    }
    Some(number.to_be_bytes().map(|byte| format!("{byte:02x}"))[2..].join(":"))
}

//! Reads from sysfs how much each guest of this host has read, written, sent and received. The counters belong to the
//! host's side of the guest's disks and NICs, so a reboot or a migration resets them.

use std::fs;
use std::path::{Path, PathBuf};

use crate::blkfront::frontend::BACK_ENDS;

/// A counter, as `(name, file, factor)`: its name in our output, its file in the device's folder `statistics`, and the
/// factor for the file's value, such as 512 to turn sectors into bytes.
pub type Counter = (&'static str, &'static str, u64);
pub const READS: Counter = ("reads", "rd_req", 1);
pub const WRITES: Counter = ("writes", "wr_req", 1);
pub const SENT_PACKETS: Counter = ("sent_packets", "rx_packets", 1);
/// All counters of a disk.
pub const DISK: [Counter; 4] = [("read_bytes", "rd_sect", 512), ("written_bytes", "wr_sect", 512), READS, WRITES];
/// All counters of a NIC. What the host's end of a NIC sends, the guest receives.
pub const CARD: [Counter; 4] = [
    ("received_bytes", "tx_bytes", 1),
    ("sent_bytes", "rx_bytes", 1),
    ("received_packets", "tx_packets", 1),
    SENT_PACKETS,
];

/// A disk or a NIC of the domain `id`.
#[derive(Debug)]
pub struct Device {
    pub id: u32,
    /// The device's number within its domain.
    pub number: String,
    folder: PathBuf,
}

impl Device {
    #[must_use]
    pub fn disks() -> Vec<Self> {
        Self::all(BACK_ENDS, "vbd-")
    }

    /// The NICs of all guests.
    #[must_use]
    pub fn cards() -> Vec<Self> {
        Self::all("/sys/class/net", "vif")
    }

    /// The entries such as `vbd-7-51712` and `vif7.0`. A NIC with another name has the device `vif-7-0`.
    fn all(folder: &str, prefix: &str) -> Vec<Self> {
        let device = |folder: PathBuf| {
            let named = fs::read_link(folder.join("device")).unwrap_or_else(|_| folder.clone());
            let numbers = named.file_name()?.to_str()?.strip_prefix(prefix)?.trim_start_matches('-');
            let (id, number) = numbers.split_once(['-', '.'])?;
            let id = id.parse().ok()?;
            let number = number.into();
            Some(Self { id, number, folder })
        };
        fs::read_dir(folder).into_iter().flatten().flatten().filter_map(|entry| device(entry.path())).collect()
    }

    /// The counter's present value. `None`: it cannot be read.
    #[must_use]
    pub fn count(&self, (_, file, factor): Counter) -> Option<u64> {
        let text = fs::read_to_string(self.folder.join("statistics").join(file)).ok()?;
        let value: u64 = text.trim().parse().ok()?;
        Some(value.saturating_mul(factor))
    }
}

/// The numbers of the device behind the back end with this folder, as `254:7`.
#[must_use]
pub fn device_behind(back_end: &Path) -> Option<String> {
    let device = fs::read_to_string(back_end.join("physical_device")).ok()?;
    let (major, minor) = device.trim().split_once(':')?;
    let major = u32::from_str_radix(major, 16).ok()?;
    let minor = u32::from_str_radix(minor, 16).ok()?;
    Some(format!("{major}:{minor}"))
}

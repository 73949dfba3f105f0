//! How many requests a block device has, from sysfs (Linux, `Documentation/block/stat.rst`).

use std::fs;
use std::path::{Path, PathBuf};

use nines_sys::dm::{By, Control};
use replica::gate::Gate;

use crate::decide::slow_copies::Load;

impl Load {
    /// The requests that go through a gate. vg-keeper's own go past it.
    pub(crate) fn of(control: &Control, gate: &Gate) -> Option<Self> {
        let device = control.status(By::Uuid(&gate.uuid())).ok()??;
        Self::of_numbers((device.major, device.minor))
    }

    /// The writes of a volume. Those that md holds back count only there, and not in the device with the legs.
    pub(crate) fn of_writes(control: &Control, id: &str) -> Option<Self> {
        let device = control.status(By::Uuid(&format!("LVM-{id}"))).ok()??;
        let folder = PathBuf::from(format!("/sys/dev/block/{}:{}", device.major, device.minor));
        let all = numbers_in(&folder.join("stat"))?;
        let in_flight = numbers_in(&folder.join("inflight"))?;
        Some(Self { ended: *all.get(4)?, millis: *all.get(7)?, under_way: *in_flight.get(1)? })
    }

    /// The requests that a gate has sent to its disk.
    pub(crate) fn behind(gate: &Gate) -> Option<Self> {
        Self::read(&gate.behind_in_sysfs())
    }

    pub(crate) fn of_numbers((major, minor): (u32, u32)) -> Option<Self> {
        Self::read(Path::new(&format!("/sys/dev/block/{major}:{minor}")))
    }

    /// `device` is a folder in sysfs.
    pub(crate) fn read(device: &Path) -> Option<Self> {
        let numbers = numbers_in(&device.join("stat"))?;
        let [reads, _, _, reading, writes, _, _, writing, under_way, ..] = numbers[..] else { return None };
        Some(Self { ended: reads.wrapping_add(writes), millis: reading.wrapping_add(writing), under_way })
    }
}

fn numbers_in(file: &Path) -> Option<Vec<u64>> {
    Some(fs::read_to_string(file).ok()?.split_whitespace().map_while(|word| word.parse().ok()).collect())
}

/// Whether a write has gone into the gate, and has not ended yet.
pub(crate) fn is_writing(gate: &Gate) -> bool {
    let text = folder(gate).and_then(|folder| fs::read_to_string(folder.join("inflight")).ok());
    text.is_none_or(|text| text.split_whitespace().nth(1) != Some("0"))
}

/// Whether the gate is still there, in front of the device with the numbers that it had.
pub(crate) fn exists(gate: &Gate) -> bool {
    folder(gate).is_some()
}

fn folder(gate: &Gate) -> Option<PathBuf> {
    let uuid = format!("LVM-{}\n", gate.id);
    let mut holders = fs::read_dir(gate.behind_in_sysfs().join("holders")).ok()?.flatten().map(|entry| entry.path());
    holders.find(|holder| fs::read_to_string(holder.join("dm/uuid")).is_ok_and(|own| own == uuid))
}

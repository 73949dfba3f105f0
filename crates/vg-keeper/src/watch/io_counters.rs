//! Reads the I/O counters of block devices from sysfs (Linux, `Documentation/block/stat.rst`). vg-keeper uses them to
//! find slow or hanging disks, and to wait until a device has no requests in flight. A function returns `None` if the
//! device is gone.

use std::fs;
use std::path::{Path, PathBuf};

use nines_sys::dm::{By, Control};
use replica::gate::Gate;

use crate::decide::slow_copies::Load;

impl Load {
    /// The counters of the requests that go through a gate. vg-keeper's own requests bypass the gate, and are not
    /// counted.
    pub(crate) fn of(control: &Control, gate: &Gate) -> Option<Self> {
        let device = control.status(By::Uuid(&gate.uuid())).ok()??;
        Self::of_numbers((device.major, device.minor))
    }

    /// The counters of a mirrored volume's writes. They come from its top device, because the writes that md holds back
    /// are not counted in the device with the legs.
    pub(crate) fn of_writes(control: &Control, id: &str) -> Option<Self> {
        let device = control.status(By::Uuid(&format!("LVM-{id}"))).ok()??;
        let folder = PathBuf::from(format!("/sys/dev/block/{}:{}", device.major, device.minor));
        let all = numbers_in(&folder.join("stat"))?;
        let in_flight = numbers_in(&folder.join("inflight"))?;
        let [_, _, _, _, writes, _, _, write_millis, ..] = all[..] else { return None };
        let [_, writes_in_flight, ..] = in_flight[..] else { return None };
        Some(Self { ended: writes, millis: write_millis, under_way: writes_in_flight })
    }

    /// The requests that a gate has sent to its disk.
    pub(crate) fn behind(gate: &Gate) -> Option<Self> {
        Self::read(&gate.behind_in_sysfs())
    }

    pub(crate) fn of_numbers((major, minor): (u32, u32)) -> Option<Self> {
        Self::read(Path::new(&format!("/sys/dev/block/{major}:{minor}")))
    }

    /// The counters of the device with this folder in sysfs.
    pub(crate) fn read(device: &Path) -> Option<Self> {
        let numbers = numbers_in(&device.join("stat"))?;
        let [reads, _, _, read_millis, writes, _, _, write_millis, under_way, ..] = numbers[..] else { return None };
        Some(Self { ended: reads.wrapping_add(writes), millis: read_millis.wrapping_add(write_millis), under_way })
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

/// The folder in sysfs of the gate's own device.
fn folder(gate: &Gate) -> Option<PathBuf> {
    let uuid = format!("LVM-{}\n", gate.id);
    let mut holders = fs::read_dir(gate.behind_in_sysfs().join("holders")).ok()?.flatten().map(|entry| entry.path());
    holders.find(|holder| fs::read_to_string(holder.join("dm/uuid")).is_ok_and(|own| own == uuid))
}

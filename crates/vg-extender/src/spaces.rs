//! Finds the spaces that can fill up (snapshots, and the data and metadata of pools) among device-mapper's devices, by
//! LVM2's uuids. It reads no LVM2 metadata.

use std::io;

use lvm2_format::family::full_store;
use lvm2_format::name::split_dm_name;
use nines_sys::dm::{By, Control, Listed, Usage};
use replica::gate::BEHIND;

use crate::decide::Fill;

/// The kernel copies up to this many chunks at a time (`snapshot_cow_threshold`), and allocates them in the store
/// first. A burst can be twice as large, because the kernel checks the limit before it accepts a request.
const COPIES: u64 = 2048;
/// The block size of a thin pool's metadata, in bytes.
const METADATA_BLOCK: u64 = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Snapshot,
    PoolData,
    PoolMetadata,
}

impl Kind {
    /// The suffix of the device-mapper name and uuid by which a space of this kind is recognised.
    fn suffix(self) -> &'static str {
        match self {
            Self::Snapshot => "-cow",
            Self::PoolData | Self::PoolMetadata => "-tpool",
        }
    }
}

/// Something that can fill up: a snapshot, or the data or the metadata of a thin pool.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Space {
    pub kind: Kind,
    /// The uuid of the volume, without a suffix.
    uuid: String,
}

/// The state of a snapshot or pool according to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Filling(Fill),
    /// A snapshot that has overflowed, or a pool that has failed.
    Lost,
    /// A snapshot that the kernel merges into its origin.
    Merging,
    /// The devices of the space are being created or removed.
    Changing,
}

impl Space {
    /// Finds the snapshots and thin pools among `devices`. A pool has two spaces: its data and its metadata.
    pub fn all(devices: &[Listed]) -> Vec<Self> {
        let uuids = devices.iter().filter_map(|device| device.uuid.as_deref()).filter(|uuid| uuid.starts_with("LVM-"));
        let spaces = |uuid: &str| {
            [Kind::Snapshot, Kind::PoolData, Kind::PoolMetadata]
                .map(|kind| Some(Self { kind, uuid: uuid.strip_suffix(kind.suffix())?.to_owned() }))
        };
        uuids.flat_map(spaces).flatten().collect()
    }

    /// The volume's name as `VG/LV`. `None`: the volume is no longer active.
    pub fn name(&self, control: &Control) -> io::Result<Option<String>> {
        let device = control.status(By::Uuid(&(self.uuid.clone() + self.kind.suffix())))?;
        // LVM2 leaves the suffix out of the name of a pool that has never had a volume.
        let names = device.and_then(|it| split_dm_name(it.name.strip_suffix(self.kind.suffix()).unwrap_or(&it.name)));
        Ok(names.map(|(vg, lv)| format!("{vg}/{lv}")))
    }

    /// The uuid of the device whose table has the snapshot or pool target.
    fn device(&self, control: &Control) -> io::Result<String> {
        if self.kind == Kind::Snapshot {
            behind_gate(control, &self.uuid)
        } else {
            Ok(self.uuid.clone() + self.kind.suffix())
        }
    }

    pub fn state(&self, control: &Control) -> io::Result<State> {
        let uuid = self.device(control)?;
        let table = control.table(By::Uuid(&uuid), false)?;
        let status = control.table(By::Uuid(&uuid), true)?;
        let ([table], [status]) = (table.as_slice(), status.as_slice()) else { return Ok(State::Changing) };
        // The size of a chunk in sectors is the fourth parameter of a snapshot, and the third one of a pool.
        let chunk = table.params.split(' ').nth(if self.kind == Kind::Snapshot { 3 } else { 2 });
        let chunk: u64 = chunk.and_then(|word| word.parse().ok()).unwrap_or_default();
        Ok(match (Usage::of(status), self.kind) {
            (Some(Usage::Snapshot { fill, .. }), Kind::Snapshot) => State::Filling(Fill {
                enough: full_store(table.length, chunk).saturating_mul(512),
                burst: Some(2 * COPIES * chunk * 512),
                ..in_bytes(fill.used, fill.total, 512)
            }),
            (Some(Usage::Pool { data, .. }), Kind::PoolData) => {
                State::Filling(in_bytes(data.used, data.total, chunk * 512))
            }
            (Some(Usage::Pool { metadata, .. }), Kind::PoolMetadata) => {
                State::Filling(in_bytes(metadata.used, metadata.total, METADATA_BLOCK))
            }
            (Some(Usage::Invalid | Usage::Failed), _) => State::Lost,
            (_, Kind::Snapshot) if table.kind == "error" => State::Merging,
            _ => State::Changing,
        })
    }

    /// The uuids of the devices whose writes fill a snapshot: its origin's and its own. None of them is a gate.
    pub fn writers(&self, control: &Control) -> io::Result<Vec<String>> {
        let own = self.device(control)?;
        let table = control.table(By::Uuid(&own), false)?;
        let real = table.first().and_then(|target| target.params.split(' ').next()).unwrap_or_default();
        let uuid = std::fs::read_to_string(format!("/sys/dev/block/{real}/dm/uuid"))?;
        match uuid.trim_end().strip_suffix("-real") {
            Some(origin) => {
                let origin = behind_gate(control, origin)?;
                Ok(vec![origin, own])
            }
            None => Ok(vec![own]),
        }
    }
}

/// A space without a largest size, whose blocks have `block` bytes.
fn in_bytes(used: u64, total: u64, block: u64) -> Fill {
    Fill { used: used.saturating_mul(block), total: total.saturating_mul(block), enough: u64::MAX, burst: None }
}

/// The uuid of the device behind a volume's gate. Without a gate, the uuid of the volume's own device.
fn behind_gate(control: &Control, uuid: &str) -> io::Result<String> {
    let behind = format!("{uuid}{BEHIND}");
    Ok(if control.status(By::Uuid(&behind))?.is_some_and(|info| info.live_table) { behind } else { uuid.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_one_space_and_a_pool_is_two() {
        let device =
            |uuid: &str| Listed { major: 253, minor: 0, name: String::new(), uuid: Some(uuid.into()), events: 0 };
        let devices =
            ["LVM-a", "LVM-a-real", "LVM-s", "LVM-s-cow", "LVM-p-pool", "LVM-p-tpool", "other-cow"].map(device);
        let found: Vec<_> = Space::all(&devices).into_iter().map(|space| (space.kind, space.uuid)).collect();
        let wanted = [(Kind::Snapshot, "LVM-s"), (Kind::PoolData, "LVM-p"), (Kind::PoolMetadata, "LVM-p")];
        assert_eq!(found, wanted.map(|(kind, uuid)| (kind, uuid.to_owned())));
    }
}

//! Activates and deactivates volumes: makes and removes their device-mapper devices. In a clustered
//! group a host locks a volume before it makes the devices, and unlocks it after it has removed them.
//!
//! ```text
//! family          on, off, gate, refresh: which volumes of a family are to be active
//! stack           the layers that these volumes need; `table`, `snapshot`, `thin` and `mirror` have those of each kind
//! legs            chooses the legs of a mirrored volume, and writes their record and metadata
//! moving          the device of a volume whose extents move to another disk
//! park            the device of a mirrored volume while its domain moves
//! dropped         chooses a leg when md and the cluster have each given up another one
//! discards        lets a mirror pass discards only if they leave its legs equal
//! ending          keeps the clean shutdown of a mirror from looking like a crash
//! written         where a mirrored volume was written since its last backup
//! settle          makes the kernel's devices agree with the layers
//! intent          lets the next command finish the work of a killed command
//! unfit           legs whose disks are there, but cannot be used now
//! reads           keeps the reads of a mirror on this host
//! gate            the device in which failed requests wait
//! flush           lets a volume take flushes on every host
//! bounded_calls   limits how long a device-mapper call waits for a gate
//! kernel          device-mapper and udev
//! ```

mod bounded_calls;
mod discards;
mod dropped;
mod ending;
mod family;
mod first;
mod flush;
pub mod gate;
mod intent;
mod kernel;
mod legs;
pub mod limits;
mod mirror;
mod moving;
mod nodes;
mod park;
mod reads;
mod settle;
mod signature;
mod snapshot;
mod stack;
mod table;
mod thin;
mod thin_check;
mod unfit;
mod wipe;
mod written;

use std::collections::HashMap;
use std::io;

use lvm2_format::name::dm_name;
use lvm2_format::{Lv, Vg};
use nines_sys::dm::{Info, Listed, Target, Usage};
use replica::mapped;

use crate::args::conf::Conf;
use crate::cluster::lock::Cluster;
use crate::disks::groups::{Group, World};
pub use first::FirstActivation;
pub use intent::Intent;
pub use kernel::{BlockedSignals, Kernel, Udev};
pub use mirror::{legs_uuid, numbers, top};
pub use moving::{Writes, held};
pub use nodes::Nodes;
pub use snapshot::{has_expired, is_merging};
pub use stack::{mappable, unmappable};
pub use table::targets;
pub use thin::TPOOL;
pub use wipe::{Search, clear_on_disk, clear_start, read_start_on_disk, wipe_signatures, write_start_on_disk};
pub use written::forget_writes;

/// The device-mapper calls that activation needs, each with the errors of its ioctl. Tests use a fake that records the
/// calls. `is_public` tells udev whether the device has a name in its group's folder.
pub trait Mapper {
    fn list(&self) -> io::Result<Vec<Listed>>;
    fn status(&self, uuid: &str) -> io::Result<Option<Info>>;
    fn create(&self, name: &str, uuid: &str) -> io::Result<()>;
    fn load(&self, uuid: &str, targets: &[Target], read_only: bool) -> io::Result<()>;
    /// Drops the inactive table: a table that is loaded, but not live yet.
    fn clear(&self, uuid: &str) -> io::Result<()>;
    fn suspend(&self, uuid: &str, freeze: bool) -> io::Result<()>;
    fn resume(&self, uuid: &str, is_public: bool) -> io::Result<Info>;
    fn rename(&self, old: &str, new: &str, is_public: bool) -> io::Result<()>;
    fn remove(&self, uuid: &str, is_public: bool) -> io::Result<()>;
    fn table(&self, uuid: &str) -> io::Result<Vec<Target>>;
    /// The status line of each target.
    fn state(&self, uuid: &str) -> io::Result<Vec<Target>>;
    fn message(&self, uuid: &str, text: &str) -> io::Result<String>;

    /// The disks that a device's table mapped when it was loaded, see [`mapped`].
    fn disks(&self, uuid: &str) -> mapped::Disks;
    fn note_disks(&self, uuid: &str, disks: &mapped::Disks) -> io::Result<()>;

    /// Whether a gate below the device has waiting requests.
    fn is_waiting(&self, _uuid: &str) -> bool {
        false
    }

    /// Waits a while until no gate below the device has waiting requests, so that the device can be suspended.
    fn await_gates(&self, _uuid: &str) -> io::Result<()> {
        Ok(())
    }

    /// Whether the start of a mirror was aborted because a leg failed, since the last call of this function.
    fn take_lost_leg(&self) -> bool {
        false
    }

    /// Whether this command has aborted the start of a mirror because the part with this id failed.
    fn has_failed_a_start(&self, _id: &str) -> bool {
        false
    }

    /// How full the device is. `None`: its target reports no usage.
    fn usage(&self, uuid: &str) -> io::Result<Option<Usage>> {
        Ok(self.state(uuid)?.first().and_then(Usage::of))
    }
}

/// The common prefix of the uuids of a volume's devices, as LVM2 makes it.
#[must_use]
pub fn dm_uuid(vg: &Vg, lv: &Lv) -> String {
    format!("LVM-{}", vg.id_of(lv))
}

/// The uuid of the device that has the volume's name. For a pool and its parts, this uuid has a suffix.
#[must_use]
pub fn own_uuid(vg: &Vg, lv: &Lv) -> String {
    let suffix = if lv.is_pool() {
        "-pool"
    } else if lv.name.ends_with("_tdata") {
        "-tdata"
    } else if lv.name.ends_with("_tmeta") {
        "-tmeta"
    } else {
        ""
    };
    dm_uuid(vg, lv) + suffix
}

/// The volume's top device, `VG-LV`, if the volume is active on this host.
///
/// # Errors
/// The kernel does not answer.
pub fn device(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<Option<Info>> {
    match mapper.status(&own_uuid(vg, lv))? {
        // Until a pool has its first volume, LVM2 gives the pool's name to the device with the `thin-pool` target.
        None if lv.is_pool() => {
            Ok(mapper.status(&(dm_uuid(vg, lv) + TPOOL))?.filter(|info| info.name == dm_name(&vg.name, &lv.name)))
        }
        found => Ok(found),
    }
}

/// The uuid of the device with the real table of an active volume: the device behind its gate, the device with a pool's
/// target, or else the volume's own device.
///
/// # Errors
/// The kernel does not answer.
pub fn working_uuid(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<Option<String>> {
    let suffix = if lv.is_pool() { TPOOL } else { replica::gate::BEHIND };
    for uuid in [dm_uuid(vg, lv) + suffix, own_uuid(vg, lv)] {
        if mapper.status(&uuid)?.is_some_and(|info| info.live_table) {
            return Ok(Some(uuid));
        }
    }
    Ok(None)
}

/// How full an active snapshot, pool or thin volume is. During a merge, the origin reports the snapshot's usage.
///
/// # Errors
/// The kernel does not answer.
pub fn usage(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<Option<Usage>> {
    // A status query to the pool would block until its disk is back.
    if vg.root(lv).is_pool() && gate::waits_below(mapper, vg, vg.root(lv))? {
        return Ok(None);
    }
    if let Some(snapshot) = vg.snapshot(lv)
        && working_uuid(mapper, vg, lv)?.is_some()
        && has_expired(mapper, vg, snapshot)?
    {
        return Ok(Some(Usage::Invalid));
    }
    let uuid = if lv.kind() == "thin" && !vg.snapshots_of(lv).is_empty() {
        let real = dm_uuid(vg, lv) + snapshot::REAL;
        mapper.status(&real)?.map(|_| real)
    } else {
        working_uuid(mapper, vg, lv)?
    };
    uuid.map_or(Ok(None), |uuid| mapper.usage(&uuid))
}

/// Whether the family of a volume has any device on this host.
///
/// # Errors
/// The kernel does not answer.
pub fn has_devices(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<bool> {
    for uuid in stack::possible(vg, vg.root(lv)) {
        if mapper.status(&uuid)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether requests wait in a gate inside the family.
pub fn is_waiting(mapper: &dyn Mapper, vg: &Vg, root: &Lv) -> bool {
    stack::possible(vg, root).iter().any(|uuid| mapper.is_waiting(uuid))
}

/// Checks that the devices of a family can be changed now.
///
/// # Errors
/// Requests wait in a gate inside the family.
pub fn await_gates(mapper: &dyn Mapper, vg: &Vg, root: &Lv) -> io::Result<()> {
    stack::possible(vg, root).iter().try_for_each(|uuid| mapper.await_gates(uuid))
}

/// The device-mapper devices of this host, read with a single list call.
#[derive(Debug)]
pub struct Devices {
    /// `None` if device-mapper cannot be used.
    by_uuid: Option<HashMap<String, Listed>>,
    /// Whether the list has every uuid. Older kernels list names only.
    complete: bool,
}

impl Devices {
    /// # Errors
    /// The kernel's list cannot be read.
    pub fn list(mapper: Option<&dyn Mapper>) -> io::Result<Self> {
        let Some(mapper) = mapper else { return Ok(Self { by_uuid: None, complete: false }) };
        let listed = mapper.list()?;
        let complete = listed.iter().all(|device| device.uuid.is_some());
        let named = listed.into_iter().filter_map(|device| Some((device.uuid.clone()?, device)));
        Ok(Self { by_uuid: Some(named.collect()), complete })
    }

    /// Whether a device with this uuid may exist: it is listed, or the kernel lists no uuids.
    #[must_use]
    pub fn may_have(&self, uuid: &str) -> bool {
        self.by_uuid.as_ref().is_some_and(|devices| !self.complete || devices.contains_key(uuid))
    }
}

/// Everything that is needed to activate and deactivate volumes of one group.
pub struct Activation<'a> {
    pub conf: &'a Conf,
    pub mapper: &'a dyn Mapper,
    pub nodes: &'a Nodes,
    pub world: &'a World,
    pub group: &'a Group,
    /// The cluster connection for volume locks. `None`: the group is not clustered, or the lock must not change.
    pub cluster: Option<&'a mut Cluster>,
    /// The admin's reason to activate a mirrored volume without an in-sync leg.
    pub accept_stale: Option<&'a str>,
    /// The volume is new, and all its legs hold zeros. So it needs no first resync.
    pub has_equal_legs: bool,
}

#[cfg(test)]
mod tests;

//! Activates and deactivates volumes: makes and removes their device-mapper devices. In a clustered
//! group a host locks a volume before it makes the device, and unlocks it after it has removed it.

mod first;
mod flush;
mod gate;
mod kernel;
mod nodes;
mod reload;
mod signature;
mod table;
mod wipe;

pub use first::FirstActivation;
pub use kernel::{Kernel, Udev};
pub use nodes::Nodes;
pub use table::targets;
pub use wipe::{clear_start, wipe_signatures};

use std::collections::HashMap;
use std::io;

use lvm2_format::name::dm_name;
use lvm2_format::roles::{Role, Roles};
use lvm2_format::{Lv, Mapping, Vg};
use nines_sys::dm::{Info, Listed, Target};

use crate::conf::Conf;
use crate::groups::{Group, World};
use crate::limits;
use crate::lock::{Cluster, LvMode};
use crate::stop::{Context, Result, Stop};

/// The device-mapper calls that activation needs. Tests have their own, which records the calls.
pub trait Mapper {
    /// # Errors
    /// As the ioctl.
    fn list(&self) -> io::Result<Vec<Listed>>;
    /// # Errors
    /// As the ioctl.
    fn status(&self, uuid: &str) -> io::Result<Option<Info>>;
    /// # Errors
    /// As the ioctl.
    fn create(&self, name: &str, uuid: &str) -> io::Result<()>;
    /// # Errors
    /// As the ioctl.
    fn load(&self, uuid: &str, targets: &[Target], read_only: bool) -> io::Result<()>;
    /// # Errors
    /// As the ioctl.
    fn resume(&self, uuid: &str) -> io::Result<Info>;
    /// # Errors
    /// As the ioctl.
    fn remove(&self, uuid: &str) -> io::Result<()>;
    /// # Errors
    /// As the ioctl.
    fn table(&self, uuid: &str) -> io::Result<Vec<Target>>;
}

/// The device-mapper uuid of a volume, as LVM2 makes it.
#[must_use]
pub fn dm_uuid(vg: &Vg, lv: &Lv) -> String {
    format!("LVM-{}{}", vg.id.compact(), lv.id.compact())
}

/// The volumes that have device-mapper devices, from one call that lists them all.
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

    #[must_use]
    pub fn is_known(&self) -> bool {
        self.by_uuid.is_some()
    }

    /// Whether a device with this uuid can exist.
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
    /// `None` if the group is not clustered, or the volume is to keep its lock.
    pub cluster: Option<&'a mut Cluster>,
}

impl Activation<'_> {
    /// Locks the volume in the cluster, then makes its device. Does nothing if lvm.conf leaves the volume
    /// to other hosts.
    ///
    /// # Errors
    /// The volume is of a kind that this program cannot map, another host has it active, or the kernel
    /// refuses the device. The volume is then unlocked again.
    pub fn on(&mut self, lv: &Lv, mode: LvMode) -> Result<()> {
        let vg = &self.group.vg;
        if !limits::may_activate(self.conf, vg, lv) {
            return Ok(());
        }
        mappable(vg, lv)?;
        let targets = targets(self.world, self.group, lv, flush::sink)?;
        if let Some(cluster) = self.cluster.as_deref_mut() {
            cluster.lock_lv(vg, lv, mode)?;
        }
        let read_only = self.is_read_only(lv);
        let made = make(self.mapper, self.nodes, vg, lv, &targets, read_only);
        let Err(stop) = made else { return Ok(()) };
        // If there is a device nevertheless, it may be in use and must keep its lock.
        let gone = matches!(self.mapper.status(&dm_uuid(vg, lv)), Ok(None));
        if let Some(cluster) = self.cluster.as_deref_mut().filter(|_| gone) {
            cluster.unlock_lv(vg, lv).map_err(|unlock| stop.clone().then(unlock.message))?;
        }
        Err(stop)
    }

    fn is_read_only(&self, lv: &Lv) -> bool {
        !lv.is_writeable() || !self.group.vg.is_writeable() || limits::is_read_only(self.conf, &self.group.vg, lv)
    }

    /// Puts a gate in front of a volume that is active here.
    ///
    /// # Errors
    /// The volume is not active, or the kernel refuses.
    pub fn gate(&mut self, lv: &Lv) -> Result<()> {
        let vg = &self.group.vg;
        let name = format!("{}/{}", vg.name, lv.name);
        if self.mapper.status(&dm_uuid(vg, lv)).at(&name)?.is_none() {
            return Err(Stop::failed(format_args!("Logical volume {name} is not active.")));
        }
        mappable(vg, lv)?;
        let targets = targets(self.world, self.group, lv, flush::sink)?;
        gate::add(self.mapper, vg, lv, &targets, self.is_read_only(lv))
            .at(format_args!("{name}: cannot put a gate in front of it (modprobe dm-multipath dm-round-robin?)"))
    }

    /// Removes the volume's device, then unlocks the volume in the cluster.
    ///
    /// # Errors
    /// The device is in use, or of a kind that this program cannot map.
    pub fn off(&mut self, lv: &Lv) -> Result<()> {
        let vg = &self.group.vg;
        let name = format!("{}/{}", vg.name, lv.name);
        let uuid = dm_uuid(vg, lv);
        if let Some(info) = self.mapper.status(&uuid).at(&name)? {
            if info.open_count > 0 {
                return Err(Stop::failed(format_args!("Logical volume {name} in use.")));
            }
            mappable(vg, lv)?;
            self.mapper.remove(&uuid).map_err(|error| {
                match nix::errno::Errno::from_raw(error.raw_os_error().unwrap_or_default()) {
                    nix::errno::Errno::EBUSY => Stop::failed(format_args!("Logical volume {name} in use.")),
                    _ => Stop::failed(format_args!("{name}: cannot remove its device: {error}")),
                }
            })?;
        }
        gate::remove(self.mapper, vg, lv).at(format_args!("{name}: cannot remove the device behind its gate"))?;
        self.nodes.remove(&vg.name, &lv.name).at(&name)?;
        match self.cluster.as_deref_mut() {
            Some(cluster) => cluster.unlock_lv(vg, lv),
            None => Ok(()),
        }
    }
}

/// Checks that this program can activate, deactivate and remove the volume.
///
/// # Errors
/// The volume is not linear or striped, or other volumes are built on it.
pub fn mappable(vg: &Vg, lv: &Lv) -> Result<()> {
    let name = format!("{}/{}", vg.name, lv.name);
    let role = Roles::of(vg).role(lv);
    let other = lv.segments.iter().find(|segment| !matches!(segment.mapping, Mapping::Striped { .. }));
    let kind = match (role, other) {
        (Role::Plain, None) if lv.status.has("LOCKED") => "pvmove".into(),
        (Role::Plain, None) => return Ok(()),
        (Role::Plain, Some(segment)) => segment.kind.clone(),
        (Role::Origin, _) => "snapshot origin".into(),
        (Role::Snapshot | Role::Merging, _) => "snapshot".into(),
        _ => return Err(Stop::failed(format_args!("Logical volume {name} is a part of another one."))),
    };
    Err(Stop::failed(format_args!("Logical volume {name} is of type {kind}, which vg-tool does not map; LVM2 does.")))
}

fn make(mapper: &dyn Mapper, nodes: &Nodes, vg: &Vg, lv: &Lv, targets: &[Target], read_only: bool) -> Result<()> {
    let name = format!("{}/{}", vg.name, lv.name);
    let uuid = dm_uuid(vg, lv);
    let info = match mapper.status(&uuid).at(&name)? {
        Some(info) if info.live_table && !info.suspended => info,
        found => {
            if found.is_none() {
                let created = mapper.create(&dm_name(&vg.name, &lv.name), &uuid);
                created.at(format_args!("{name}: cannot make its device"))?;
            }
            let live = found.is_some_and(|info| info.live_table);
            let loaded = mapper.load(&uuid, targets, read_only).and_then(|()| mapper.resume(&uuid));
            match loaded {
                Ok(info) => info,
                Err(error) => {
                    let stop = Stop::failed(format_args!("{name}: the kernel refuses its table: {error}"));
                    // The device has an older table and may be in use.
                    if live {
                        return Err(stop);
                    }
                    return Err(match mapper.remove(&uuid) {
                        Ok(()) => stop,
                        Err(undo) => stop.then(format_args!("{name}: cannot remove its device: {undo}")),
                    });
                }
            }
        }
    };
    nodes.add(&vg.name, &lv.name, info.major, info.minor).at(&name)
}

#[cfg(test)]
mod tests;

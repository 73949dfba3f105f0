//! Makes the kernel's devices match a list of layers, whatever state the devices are in. So the same steps activate a
//! volume, change it while it is in use, and finish the work of a killed command.

use std::collections::HashMap;
use std::time::Duration;

use lvm2_format::name::split_dm_name;
use lvm2_format::{Lv, Vg};
use nines_sys::dm::{Info, Target};
use nines_sys::poll::Polling;
use nix::errno::Errno;
use replica::mapped::{self, Disks};

use super::intent::{Fact, Intent};
use super::stack::{Layer, Table};
use super::thin::TPOOL;
use super::{Mapper, Nodes, gate};
use crate::args::stop::{Context, Result, Stop};

/// How long a removal retries while another program, such as vg-keeper or udev, has a hidden device open.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A change of the devices of one family.
pub struct Work<'a> {
    pub mapper: &'a dyn Mapper,
    pub nodes: &'a Nodes,
    pub intent: Intent,
}

/// What a layer's device needs from its volume: the mapping of the extents, their disks, and the read-only flag.
pub struct LayerData {
    /// The table for [`Table::Extents`].
    pub extents: Vec<Target>,
    /// The disks that `extents` maps.
    pub disks: Disks,
    pub read_only: bool,
}

impl Work<'_> {
    /// Creates the missing devices of `layers`, and reloads the devices whose table differs.
    ///
    /// # Errors
    /// The kernel refuses a step.
    pub fn build(
        &mut self,
        vg: &Vg,
        layers: &[Layer<'_>],
        own: impl Fn(&Layer<'_>) -> Result<LayerData>,
    ) -> Result<()> {
        // Build all tables first, so that a missing disk is noticed before any device has changed.
        let mappings = layers.iter().map(own).collect::<Result<Vec<_>>>()?;
        // Check against the disks of all layers: extents may move to another layer, such as behind a new gate.
        let disks: Disks = mappings.iter().flat_map(|own| own.disks.clone()).collect();
        layers.iter().try_for_each(|layer| self.check_disks(vg, layer, &disks))?;
        // The `major:minor` of each layer that is done, by uuid, for the tables of the layers above it.
        let mut numbers = HashMap::new();
        // The device of the previous layer, which a gate is built on.
        let mut last = (0, 0);
        for (layer, own) in layers.iter().zip(mappings) {
            let targets = match &layer.table {
                Table::Part if self.mapper.status(&layer.uuid).at(&layer.name)?.is_none_or(|it| !it.live_table) => {
                    continue;
                }
                Table::Extents | Table::Mirror | Table::Part => own.extents,
                Table::Gate(length) => vec![replica::gate::table(*length, last)],
                Table::Line(target) => {
                    let params = target
                        .params
                        .split(' ')
                        .map(|word| numbers.get(word).map_or(word, String::as_str))
                        .collect::<Vec<_>>()
                        .join(" ");
                    vec![Target { params, ..target.clone() }]
                }
            };
            let name = format!("{}/{}", vg.name, layer.lv.name);
            let info = self.layer(&name, layer, &targets, own.read_only)?;
            if !matches!(layer.table, Table::Part) {
                self.mapper.note_disks(&layer.uuid, &own.disks).at(&name)?;
            }
            last = (info.major, info.minor);
            numbers.insert(layer.uuid.as_str(), format!("{}:{}", info.major, info.minor));
            self.add_names(&info, layer.is_public).at(&name)?;
            if layer.uuid.ends_with(TPOOL) {
                self.deliver(vg, layer.lv)?;
            }
        }
        Ok(())
    }

    /// Refuses to switch an active device to a replacement disk, which has the original's id but not its data.
    fn check_disks(&self, vg: &Vg, layer: &Layer<'_>, disks: &Disks) -> Result<()> {
        let name = format!("{}/{}", vg.name, layer.lv.name);
        for former in self.mapper.disks(&layer.uuid).values() {
            if disks.values().any(|disk| disk.id == former.id && !former.is(Some(*disk)))
                && self.mapper.status(&layer.uuid).at(&name)?.is_some()
            {
                return Err(Stop::failed(format_args!(
                    "{name} is active on a former disk of PV {}, which has been replaced.",
                    former.id
                ))
                .then("The new disk has none of its data. Shut down its domain, or deactivate the volume first."));
            }
        }
        Ok(())
    }

    /// Creates, renames, reloads or resumes the device of one layer, as far as needed. Returns the device's status.
    fn layer(&mut self, name: &str, layer: &Layer<'_>, targets: &[Target], read_only: bool) -> Result<Info> {
        let mapper = self.mapper;
        let uuid = &layer.uuid;
        let found = mapper.status(uuid).at(name)?;
        match &found {
            None => mapper.create(&layer.name, uuid).at(format_args!("{name}: cannot make its device"))?,
            Some(info) => {
                if info.inactive_table {
                    mapper.clear(uuid).at(name)?;
                }
                if info.name != layer.name {
                    self.remove_names(info).at(name)?;
                    mapper.rename(&info.name, &layer.name, layer.is_public).at(name)?;
                }
            }
        }
        let Some(info) = found.filter(|info| info.live_table) else {
            return self.load(name, layer, targets, read_only).map_err(|stop| {
                match mapper.remove(uuid, layer.is_public) {
                    Ok(()) => stop,
                    Err(undo) => stop.then(format_args!("{name}: cannot remove its device: {undo}")),
                }
            });
        };
        if !self.is_current(layer, targets).at(name)? {
            self.intent.note(Fact::Reloaded, std::slice::from_ref(uuid))?;
            return self.load(name, layer, targets, info.read_only);
        }
        if info.suspended && self.intent.devices(Fact::Paused).contains(uuid) {
            return mapper.resume(uuid, layer.is_public).at(name);
        }
        Ok(Info { name: layer.name.clone(), ..info })
    }

    /// Whether the layer's device can keep its live table.
    fn is_current(&self, layer: &Layer<'_>, targets: &[Target]) -> std::io::Result<bool> {
        if layer.is_forced {
            return Ok(false);
        }
        if matches!(layer.table, Table::Mirror | Table::Part) {
            return Ok(true);
        }
        let live = self.mapper.table(&layer.uuid)?;
        if let Table::Gate(length) = &layer.table
            && gate::is_gate_table(&live)
        {
            return gate::stays(self.mapper, &layer.uuid, &live, *length);
        }
        if let Table::Line(target) = &layer.table
            && layer.follows
            && self.intent.devices(Fact::Reloaded).iter().any(|uuid| target.params.split(' ').any(|word| word == uuid))
        {
            return Ok(false);
        }
        let trimmed = |target: &Target| Target { params: target.params.trim_end().into(), ..target.clone() };
        Ok(live.iter().map(trimmed).eq(targets.iter().cloned()))
    }

    fn load(&mut self, name: &str, layer: &Layer<'_>, targets: &[Target], read_only: bool) -> Result<Info> {
        let refused = format!("{name}: the kernel refuses its device-mapper table");
        self.mapper.load(&layer.uuid, targets, read_only).at(&refused)?;
        layer.pauses.iter().try_for_each(|uuid| self.pause(uuid, true))?;
        // One call suspends the device, swaps the tables and resumes, so a crash cannot leave it suspended.
        self.mapper.resume(&layer.uuid, layer.is_public).at(&refused)
    }

    /// Suspends a device until [`Work::build`] reaches its layer. With `freeze`, a file system on the device is frozen
    /// first. Does nothing to a gate, or to a device that has no table yet.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn pause(&mut self, uuid: &String, freeze: bool) -> Result<()> {
        let Some(info) = self.mapper.status(uuid).at(uuid)?.filter(|info| info.live_table) else { return Ok(()) };
        if gate::is_gate_table(&self.mapper.table(uuid).at(&info.name)?) {
            return Ok(());
        }
        self.intent.note(Fact::Paused, std::slice::from_ref(uuid))?;
        self.mapper.suspend(uuid, freeze).at(format_args!("{}: cannot suspend the device", info.name))
    }

    /// Resumes the devices that are still suspended, each with its previous table.
    pub fn release(&self) {
        for uuid in self.intent.devices(Fact::Paused) {
            let Ok(Some(info)) = self.mapper.status(&uuid) else { continue };
            if !info.suspended {
                continue;
            }
            let resumed = self.mapper.clear(&uuid).and_then(|()| self.mapper.resume(&uuid, has_plain_uuid(&info)));
            if let Err(error) = resumed {
                crate::args::say::error(format_args!("WARNING: {} stays suspended: {error}", info.name));
            }
        }
    }

    /// Removes the devices of the family, except those of `layers`. It goes through `possible` from last to first.
    ///
    /// # Errors
    /// A device is in use.
    pub fn prune(&self, possible: &[String], layers: &[Layer<'_>]) -> Result<()> {
        self.needless(possible, layers).iter().try_for_each(|uuid| self.remove(uuid))
    }

    /// The devices that [`Self::prune`] removes, from the top down.
    pub fn needless(&self, possible: &[String], layers: &[Layer<'_>]) -> Vec<String> {
        let former = self.intent.devices(Fact::Member).into_iter().rev().filter(|uuid| !possible.contains(uuid));
        let all = possible.iter().rev().cloned().chain(former);
        all.filter(|uuid| layers.iter().all(|layer| layer.uuid != *uuid)).collect()
    }

    /// Removes a device with its names, if it exists.
    ///
    /// # Errors
    /// The device is in use.
    pub fn remove(&self, uuid: &str) -> Result<()> {
        let Some(info) = self.mapper.status(uuid).at(uuid)? else { return Ok(()) };
        // Remove the names first. If they outlived the device, they would point to the next device with its number.
        self.remove_names(&info).at(&info.name)?;
        let polling = Polling::new(if has_plain_uuid(&info) { Duration::ZERO } else { CLOSE_TIMEOUT }, RETRY_DELAY);
        loop {
            let Err(error) = self.mapper.remove(uuid, has_plain_uuid(&info)) else {
                mapped::release(uuid).at(&info.name)?;
                return self.mapper.note_disks(uuid, &Disks::new()).at(&info.name);
            };
            let is_busy = error.raw_os_error() == Some(Errno::EBUSY as i32);
            if is_busy && polling.again() {
                continue;
            }
            self.add_names(&info, has_path(&info)).at(&info.name)?;
            return Err(match split_dm_name(&info.name) {
                Some((vg, lv)) if is_busy => Stop::failed(format_args!("Logical volume {vg}/{lv} in use.")),
                _ => Stop::failed(format_args!("{}: cannot remove this device: {error}", info.name)),
            });
        }
    }

    fn add_names(&self, info: &Info, is_public: bool) -> std::io::Result<()> {
        match path_of(info) {
            Some((vg, lv)) if is_public => return self.nodes.add(&vg, &lv, info.major, info.minor),
            Some((vg, lv)) => self.nodes.remove_path(&vg, &lv)?,
            None => {}
        }
        self.nodes.add_mapper(&info.name, info.major, info.minor)
    }

    fn remove_names(&self, info: &Info) -> std::io::Result<()> {
        match path_of(info) {
            Some((vg, lv)) => self.nodes.remove(&vg, &lv),
            None => self.nodes.remove_mapper(&info.name),
        }
    }
}

/// Whether the device has a volume's uuid without a suffix: `LVM-` and two ids.
fn has_plain_uuid(info: &Info) -> bool {
    info.uuid.len() == 4 + 2 * 32
}

/// Whether the device may have the name `/dev/VG/LV`. A part of a pool has it while it is active by itself.
fn has_path(info: &Info) -> bool {
    let is_pool_part = info.uuid.ends_with("-tmeta") || info.uuid.ends_with("-tdata");
    has_plain_uuid(info) || (is_pool_part && info.read_only)
}

/// The group and the volume in the device's name `/dev/VG/LV`, if it may have one.
fn path_of(info: &Info) -> Option<(String, String)> {
    if has_path(info) { split_dm_name(&info.name) } else { None }
}

/// The volumes of a family that are active on this host, without hidden parts such as legs.
///
/// # Errors
/// The kernel does not answer.
pub fn active<'a>(mapper: &dyn Mapper, vg: &'a Vg, root: &'a Lv) -> Result<Vec<&'a Lv>> {
    let mut found = Vec::new();
    for lv in vg.with_dependents(root).into_iter().filter(|lv| vg.whole(lv).is_none()) {
        if super::device(mapper, vg, lv).at(&lv.name)?.is_some_and(|info| info.live_table) {
            found.push(lv);
        }
    }
    Ok(found)
}

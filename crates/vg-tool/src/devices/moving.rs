//! The device of a volume whose extents move (see [`crate::changes::moving`]). It keeps its table while the data is copied, so the
//! guest never waits for the destination. Device-mapper's statistics show where the guest has written meanwhile.

use std::ops::Range;

use lvm2_format::{Lv, Vg};
use nines_sys::dm::Target;
use replica::counters::{Area, areas, joined, regions};
use replica::mapped;

use super::intent::Intent;
use super::stack::{Layer, Stack, Table, possible};
use super::{Activation, Mapper, dm_uuid, flush, targets};
use crate::args::stop::{Context, Result, Stop};

/// Writes are counted in at most this many areas of a device. Each area costs the kernel about 100 bytes per CPU.
const MAX_AREAS: u64 = 8192;
/// The minimum size of a counted area, in sectors.
const SMALLEST_AREA: u64 = 64;

impl Activation<'_> {
    /// The uuid of the device that maps the extents of `lv`. `None`: the volume has no device here.
    ///
    /// # Errors
    /// The volume's devices are being changed, or their table differs from the metadata, as when a disk is missing.
    pub fn extents_device(&self, lv: &Lv) -> Result<Option<String>> {
        let vg = &*self.group.vg;
        let own = dm_uuid(vg, lv);
        let name = format!("{}/{}", vg.name, lv.name);
        let is_settled = Intent::unfinished(self.conf, vg)?.iter().all(|root| root.id != vg.root(lv).id);
        let mut has_devices = false;
        for uuid in possible(vg, vg.root(lv)).into_iter().filter(|uuid| uuid.starts_with(&own)) {
            let Some(info) = self.mapper.status(&uuid).at(&name)? else { continue };
            if is_settled && info.live_table && !info.suspended && self.maps(&uuid, lv)? {
                return Ok(Some(uuid));
            }
            has_devices = true;
        }
        if has_devices {
            return Err(Stop::failed(format_args!(
                "Cannot move {name}: its device is suspended, or does not match its metadata."
            )));
        }
        Ok(None)
    }

    /// Whether the device's live table maps exactly the extents that the metadata gives `lv`.
    fn maps(&self, uuid: &str, lv: &Lv) -> Result<bool> {
        let trimmed = |target: Target| Target { params: target.params.trim_end().into(), ..target };
        let wanted = targets(self.world, self.group, lv, flush::sink)?;
        Ok(self.mapper.table(uuid).at(&lv.name)?.into_iter().map(trimmed).eq(wanted))
    }

    /// Suspends the device `uuid` of `lv`. Only [`Activation::refresh`] resumes the device, and always with the extents
    /// that the metadata has at that time.
    ///
    /// # Errors
    /// The kernel refuses, or vg-keeper has just replaced the table because the disk is missing.
    pub fn hold(&self, lv: &Lv, uuid: &str) -> Result<()> {
        let vg = &*self.group.vg;
        mapped::hold(uuid).at(&lv.name)?;
        if !self.maps(uuid, lv)? {
            return Err(Stop::failed(format_args!("{}/{}: its disk is missing.", vg.name, lv.name)));
        }
        self.mapper.suspend(uuid, false).at(format_args!("{}/{}: cannot suspend the device", vg.name, lv.name))
    }

    /// Resumes the family's devices that [`Activation::hold`] has suspended. If a disk is missing by now, the device
    /// gets an error table for the gate or mirror above to handle, and stays marked as held until the disk is back.
    pub(super) fn end_holds(&self, root: &Lv) -> Result<()> {
        let vg = &*self.group.vg;
        for (uuid, lv) in held(vg).into_iter().filter(|(_, lv)| vg.root(lv).id == root.id) {
            let Some(info) = self.mapper.status(&uuid).at(&uuid)? else {
                mapped::release(&uuid).at(&uuid)?;
                continue;
            };
            let own = Stack::new(vg, self.mapper).own(lv, Table::Extents);
            let is_public = own.is_public && own.uuid == uuid;
            let mut layer = Layer { name: info.name, uuid: uuid.clone(), is_public, is_forced: info.suspended, ..own };
            let is_in_reach = self.own(&layer).is_ok();
            if !is_in_reach {
                layer.table = Table::line(vg.sectors(lv), "error", String::new());
            }
            self.begin(vg, root)?.build(vg, &[layer], |layer| self.own(layer))?;
            if is_in_reach {
                mapped::release(&uuid).at(&uuid)?;
            }
        }
        Ok(())
    }
}

/// The uuid and the volume of each device in the group that [`Activation::hold`] has marked as held.
#[must_use]
pub fn held(vg: &Vg) -> Vec<(String, &Lv)> {
    let with_volume = |uuid: String| vg.lvs.iter().find(|lv| uuid.starts_with(&dm_uuid(vg, lv))).map(|lv| (uuid, lv));
    mapped::held().into_iter().filter_map(with_volume).collect()
}

/// Counts the completed writes to a range of a device.
pub struct Writes<'a> {
    mapper: &'a dyn Mapper,
    pub uuid: String,
    /// The `program_id` under which device-mapper's statistics list the counted range.
    program: String,
    /// The id that the kernel has given to the counted range.
    region: String,
    /// The counters as they were last read.
    seen: Vec<Area>,
}

impl<'a> Writes<'a> {
    /// Starts counting the writes to `sectors` of the device. No other process may use the id `program` meanwhile.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn count(mapper: &'a dyn Mapper, uuid: String, program: String, sectors: &Range<u64>) -> Result<Self> {
        let mut writes = Self { mapper, uuid, program, region: String::new(), seen: Vec::new() };
        // Delete the counters that a killed command may have left.
        writes.delete()?;
        let length = sectors.end - sectors.start;
        let step = length.div_ceil(MAX_AREAS).next_power_of_two().max(SMALLEST_AREA);
        let create = format!("@stats_create {}+{length} {step} {}", sectors.start, writes.program);
        writes.region = writes.ask(&create)?.trim().to_owned();
        writes.seen = writes.read()?;
        Ok(writes)
    }

    /// Whether the counters still exist. They are lost if the device was removed and created again.
    #[must_use]
    pub fn is_unbroken(&self) -> bool {
        self.regions().is_ok_and(|regions| regions == [self.region.clone()])
    }

    /// The ranges of sectors that were written since the last call, in their order.
    ///
    /// # Errors
    /// The device was removed.
    pub fn since(&mut self) -> Result<Vec<Range<u64>>> {
        let now = self.read()?;
        if !self.is_unbroken() || now.len() != self.seen.len() {
            return Err(Stop::failed(format_args!(
                "{}: this volume was deactivated while its data was copied",
                self.uuid
            )));
        }
        let changed: Vec<_> = now
            .iter()
            .zip(&self.seen)
            .filter(|(a, b)| a.written != b.written)
            .map(|(a, _)| a.sectors.clone())
            .collect();
        self.seen = now;
        Ok(joined(&changed))
    }

    fn read(&self) -> Result<Vec<Area>> {
        let text = self.ask(&format!("@stats_print {}", self.region))?;
        areas(&text).ok_or("cannot parse device-mapper's statistics of writes during the move").at(&self.uuid)
    }

    fn regions(&self) -> Result<Vec<String>> {
        Ok(regions(&self.ask(&format!("@stats_list {}", self.program))?))
    }

    fn delete(&self) -> Result<()> {
        self.regions()?.iter().try_for_each(|region| self.ask(&format!("@stats_delete {region}")).map(drop))
    }

    fn ask(&self, message: &str) -> Result<String> {
        self.mapper.message(&self.uuid, message).at(format_args!("{}: {message}", self.uuid))
    }
}

impl Drop for Writes<'_> {
    fn drop(&mut self) {
        // If the deletion fails, the counters were already removed together with the device.
        let _ = self.delete();
    }
}

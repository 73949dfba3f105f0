//! Finds the guest's own LVM volume groups on its disks, and turns their linear and striped volumes into devices,
//! without the kernel. Other kinds of volume are reported as unsupported.

use std::cmp::Reverse;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use lvm2_format::mda::Header;
use lvm2_format::{Area, Id, Label, LabelError, Lv, Mapping, Region, Vg};
use md_format::Medium;

use super::{Assembled, Named, SECTOR};
use crate::device::{Device, Segment};

pub(super) struct PhysicalVolume {
    id: Id,
    device: Arc<Device>,
    /// The group, if this volume has a copy of its metadata.
    group: Option<Vg>,
}

impl PhysicalVolume {
    /// `start` is the first sectors of the device. `None`: it is no physical volume.
    pub(super) fn on(device: &Arc<Device>, start: &[u8]) -> anyhow::Result<Option<Self>> {
        let label = match Label::find(start) {
            Err(LabelError::Absent) => return Ok(None),
            label => label?,
        };
        let mut groups = Vec::new();
        for area in &label.metadata {
            groups.extend(read_group(device, area).context("its LVM metadata")?);
        }
        let group = groups.into_iter().max_by_key(|group| group.seqno);
        Ok(Some(Self { id: label.id, device: Arc::clone(device), group }))
    }
}

/// The group's metadata in one metadata area. `None`: the area is unused or empty.
fn read_group(device: &Device, area: &Region) -> anyhow::Result<Option<Vg>> {
    let header = Header::parse(area.offset, &device.read(area.offset, SECTOR)?)?;
    if header.is_ignored() {
        return Ok(None);
    }
    let Some(slot) = header.committed() else { return Ok(None) };
    let mut text = Vec::new();
    for range in header.ranges(slot.offset, slot.size)? {
        text.extend(device.read(range.start, range.end - range.start)?);
    }
    Ok(Some(Vg::parse(slot.check(&text)?)?))
}

pub(super) fn assemble(volumes: &[PhysicalVolume]) -> Vec<Assembled> {
    let mut groups: Vec<&Vg> = volumes.iter().filter_map(|volume| volume.group.as_ref()).collect();
    groups.sort_by_key(|group| (group.id.compact(), Reverse(group.seqno)));
    groups.dedup_by_key(|group| group.id);
    let mut assembled = Vec::new();
    for newest in groups {
        let [only] = &newest.pvs[..] else {
            assembled.extend(logical_volumes(newest, volumes));
            continue;
        };
        // Each copy of a group's only disk is a group of its own, with its own metadata.
        for copy in volumes.iter().filter(|volume| volume.id == only.id) {
            assembled.extend(logical_volumes(copy.group.as_ref().unwrap_or(newest), std::slice::from_ref(copy)));
        }
    }
    assembled
}

fn logical_volumes(group: &Vg, volumes: &[PhysicalVolume]) -> Vec<Assembled> {
    let is_pool = |lv: &Lv| lv.segments.iter().any(|segment| segment.kind().ends_with("-pool"));
    let assemble = |lv: &Lv| {
        let name = format!("lvm/{}-{}", group.name.replace('-', "--"), lv.name.replace('-', "--"));
        match map(group, lv, volumes) {
            Ok(device) => Assembled::Device(Named::whole(name, device)),
            Err(error) => Assembled::Unsupported { name, cause: error.to_string() },
        }
    };
    group.lvs.iter().filter(|lv| lv.is_visible() && !is_pool(lv)).map(assemble).collect()
}

fn map(group: &Vg, lv: &Lv, volumes: &[PhysicalVolume]) -> anyhow::Result<Arc<Device>> {
    ensure!(!is_being_merged(group, lv), "a snapshot is being merged into it");
    let bytes = |extents: u32| group.extent_size.saturating_mul(SECTOR).saturating_mul(extents.into());
    let stripe = |area: &Area| {
        let pv = group.pv(&area.on).context("it is being moved to another disk")?;
        let mut found = volumes.iter().filter(|volume| volume.id == pv.id);
        let volume = found.next().context("one of its disks is not in the backup")?;
        ensure!(found.next().is_none(), "one of its disks has a copy, and either may be the one in use");
        Ok((Arc::clone(&volume.device), pv.pe_start.saturating_mul(SECTOR).saturating_add(bytes(area.extent))))
    };
    let mut segments = Vec::new();
    for segment in &lv.segments {
        let Mapping::Striped { stripe_size, areas } = &segment.mapping else {
            bail!("it is a volume of the type {}", segment.kind())
        };
        let length = bytes(segment.count);
        let chunk = match stripe_size {
            _ if areas.len() == 1 => length,
            Some(sectors) => sectors.saturating_mul(SECTOR),
            None => bail!("its stripes have no size"),
        };
        segments.push(Segment { length, chunk, stripes: areas.iter().map(stripe).collect::<anyhow::Result<_>>()? });
    }
    Ok(Device::joined(segments))
}

/// Such a volume reads as its snapshot, although its extents still have other data.
fn is_being_merged(group: &Vg, origin: &Lv) -> bool {
    group.lvs.iter().flat_map(|lv| &lv.segments).any(|segment| match &segment.mapping {
        Mapping::Other(keys) => {
            let its_origin = keys.value("origin").and_then(|value| value.as_text());
            keys.value("merging_store").is_some() && its_origin == Some(origin.name.as_str())
        }
        Mapping::Striped { .. } => false,
    })
}

//! `pvck --repair`: writes the metadata areas and then the label of one disk, from a file with its group's metadata.

use std::path::Path;

use lvm2_edit::{changed_volumes, check_fit};
use lvm2_format::label::{EXTENSION_USED, EXTENSION_VERSION, Extension};
use lvm2_format::mda::Header;
use lvm2_format::{Label, Pv, Region, SECTOR, Vg};

use super::{Settings, Subject};
use crate::args::say::ask;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::in_use;
use crate::changes::opened::check_known;
use crate::changes::pv::layout::{ALIGNMENT, PAGE};
use crate::changes::session::Session;
use crate::changes::vg::regroup::{Area, text_of};
use crate::cluster::lock::Kind;
use crate::disks::backup;
use crate::disks::dev::member::check_whole;
use crate::disks::dev::{self, Device, Disk, foreign};
use crate::disks::groups::World;

/// Repairs the disk `path` from `file`, which is a backup or comes from `pvck --dump`.
///
/// # Errors
/// The file does not describe this disk, or is not the group's present metadata. Nothing was written then.
pub fn repair(session: &Session, path: &str, file: &str, settings: &Settings) -> Result<()> {
    let vg = Vg::parse(&backup::read(Path::new(file))?).at(file)?;
    session.check_access(&vg)?;
    check_known(&vg, "repair")?;
    let mut global = session.lock_global()?;
    let _lock = session.file_lock(&format!("V_{}", vg.name), Kind::Exclusive)?;
    let world = World::scan(&session.conf, &session.filter);
    let device = dev::find(&world.devices, path)?;
    let subject = Subject::open(path)?;
    let pv = described(&vg, &subject, settings)?;
    check_disk(session, &world, device, &vg, pv)?;
    in_use::check_active_are_in(session, global.cluster.as_mut(), &vg)?;
    let text = text(session, &world, &vg)?;
    let label = label(&subject, settings, &vg, pv);
    check_fit(&vg, pv, lvm2_edit::Disk { device: path, size: subject.size, label: &label })?;
    // The first four sectors are for the label.
    let mut areas = Vec::new();
    let mut free_from = 4 * SECTOR as u64;
    for &Region { offset, size } in &label.metadata {
        let is_aligned = offset % 512 == 0 && size % 512 == 0;
        if offset < free_from || !is_aligned || size < PAGE || offset.saturating_add(size) > subject.size {
            return Err(format!("cannot have a metadata area of {size} bytes at {offset}")).at(path);
        }
        free_from = offset + size;
        let header =
            subject.header(offset).ok().filter(|header| header.size == size).unwrap_or(Header::empty(offset, size));
        header.place(text.len() as u64).at(path)?;
        areas.push(Area { device, header });
        session.say.result(format_args!("Writing mda_header at {offset} mda{}", areas.len()));
    }
    session.say.result(format_args!("Writing pv_header uuid {} device_size {}", pv.id.compact(), label.device_size));
    if session.is_test {
        return Ok(());
    }
    if !session.options.has("yes") && !ask(format_args!("Write new LVM header to {path}?")) {
        return Err(Stop::failed(format_args!("{path} is not repaired.")));
    }
    for area in &mut areas {
        let slot = area.prepare(&text)?;
        area.commit(slot, None)?;
    }
    let disk = Disk::open_to_write(&device.path).at(path)?;
    disk.write(label.sector * SECTOR as u64, &label.encode().at(path)?).and_then(|()| disk.sync()).at(path)
}

/// Finds the disk in the file: by the id in `--settings`, else by its label, else by the name that it had.
fn described<'v>(vg: &'v Vg, subject: &Subject, settings: &Settings) -> Result<&'v Pv> {
    let id = settings.id.or(subject.label.as_ref().ok().map(|label| label.id));
    let mut pvs = vg.pvs.iter().filter(|pv| id.map_or(pv.device == subject.name, |id| pv.id == id));
    match (pvs.next(), pvs.next()) {
        (Some(only), None) => Ok(only),
        _ => Err(Stop::failed(format_args!("The file does not say which PV of VG {} is {}.", vg.name, subject.name))
            .then("Give its id with --settings pv_uuid=ID.")),
    }
}

fn check_disk(session: &Session, world: &World, device: &Device, vg: &Vg, pv: &Pv) -> Result<()> {
    let name = device.name();
    // A blank disk with a repaired label would count as an in-sync copy of every mirror on it.
    if vg.is_clustered() {
        return Err(Stop::failed(format_args!(
            "Cannot repair {name}: VG {} is clustered, so the cluster must learn whether this disk still has its data.",
            vg.name
        ))
        .then("For damaged metadata use vgck --updatemetadata.")
        .then("For a lost label use pvcreate --uuid --restorefile, and then vgcfgrestore --has-data."));
    }
    check_whole(&session.conf, device)?;
    session.filter.check_stays_listed(device, pv.id)?;
    // Refuse if another device has this id, or if this device has another id.
    if let Some(other) =
        world.pvs.iter().chain(&world.duplicates).find(|it| (it.label.id == pv.id) != (it.device == *device))
    {
        return Err(Stop::failed(format_args!(
            "{name} cannot be PV {}: {} has the label of PV {}.",
            pv.id,
            other.device.name(),
            other.label.id
        )));
    }
    match world.groups.iter().find(|group| group.vg.id != vg.id && group.vg.pvs.iter().any(|it| it.id == pv.id)) {
        Some(group) => Err(Stop::failed(format_args!("PV {name} is used by another VG, {}.", group.vg.name))),
        None if world.pv_on(device).is_none() => foreign::check(device),
        None => Ok(()),
    }
}

/// The text to write. If the group can be read, it is that of the other disks: LVM2 wants the same bytes on each.
fn text(session: &Session, world: &World, vg: &Vg) -> Result<Vec<u8>> {
    let areas = world.pvs.iter().flat_map(|found| found.areas.iter().map(move |area| (found, area)));
    let copies =
        areas.filter_map(|(found, area)| Some((found, area.header?, area.text.as_ref().filter(|it| it.id == vg.id)?)));
    let Some((found, header, now)) = copies.max_by_key(|(.., text)| text.seqno) else { return text_of(session, vg) };
    let name = found.device.name();
    if now.seqno != vg.seqno || now.is_clustered() || !changed_volumes(now, vg).is_empty() {
        return Err(Stop::failed(format_args!(
            "The file (seqno {}) differs from VG {} on {name} (seqno {}).",
            vg.seqno, now.name, now.seqno
        ))
        .then(format_args!("Repair with the file of 'pvck --dump metadata -f FILE {name}'. Then see vgcfgrestore.")));
    }
    Subject::open(&name)?.text(&header)
}

/// The new label. Its metadata areas are those of the settings, else of the old label, else those of pvcreate.
fn label(subject: &Subject, settings: &Settings, vg: &Vg, pv: &Pv) -> Label {
    let bytes =
        |(start, size): (u64, u64)| Region { offset: start.saturating_mul(512), size: size.saturating_mul(512) };
    let data = bytes((pv.pe_start, 0));
    let bootloader = pv.bootloader.map(bytes);
    let known: Vec<Region> = match &subject.label {
        Ok(label) => label.metadata.clone(),
        Err(_) => {
            let first = Region { offset: PAGE, size: bootloader.unwrap_or(data).offset.saturating_sub(PAGE) };
            let end = data.offset + u64::from(pv.pe_count) * vg.extent_size * 512;
            let places =
                [first.size, first.size.saturating_sub(ALIGNMENT - PAGE)].map(|size| subject.area_at_end(size).offset);
            let second = places.into_iter().filter(|at| *at >= end).find_map(|at| subject.header(at).ok());
            [first].into_iter().chain(second.map(|header| Region { offset: header.start, size: header.size })).collect()
        }
    };
    let area = |index: usize| {
        let known = known.get(index).copied().unwrap_or_default();
        Region {
            offset: settings.offset[index].unwrap_or(known.offset),
            size: settings.size[index].unwrap_or(known.size),
        }
    };
    Label {
        sector: subject.label.as_ref().map_or(1, |label| label.sector),
        id: pv.id,
        device_size: pv.dev_size.saturating_mul(512),
        data: vec![data],
        metadata: (0..2).map(area).filter(|area| area.size > 0).collect(),
        extension: Some(Extension {
            version: EXTENSION_VERSION,
            flags: EXTENSION_USED,
            bootloader: bootloader.into_iter().collect(),
        }),
    }
}

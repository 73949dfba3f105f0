//! Writes LVM2 labels and metadata areas, which turn devices into physical volumes.

use lvm2_edit::add_pv;
use lvm2_format::label::SECTORS;
use lvm2_format::mda::Header;
use lvm2_format::{Id, Label, Region, SECTOR, Vg};

use crate::args::host::Host;
use crate::args::say::{ask, error};
use crate::args::size;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::pv::layout::{ALIGNMENT, Layout};
use crate::changes::pv::owner::{Owner, check_free};
use crate::changes::session::Session;
use crate::devices::{Search, wipe_signatures};
use crate::disks::claims;
use crate::disks::dev::{self, Device, Disk, sectors};
use crate::disks::groups::World;
use crate::disks::scan::Found;

/// Bytes at the start of a device that LVM2 clears: every sector that can have a label.
const LABEL_SECTORS: u64 = SECTORS * SECTOR as u64;

impl Layout {
    /// Makes a device a physical volume. The label is written last, so a crash leaves no half-made physical volume.
    ///
    /// # Errors
    /// The device is in use, too small, or cannot be written.
    pub fn apply(&self, session: &Session, device: &Device, id: Id) -> Result<Label> {
        let name = device.name();
        let (disk, label) = self.wipe(session, device, id)?;
        if !session.is_test {
            if self.clear {
                disk.write(0, &vec![0; usize::try_from(LABEL_SECTORS).at(&name)?]).at(&name)?;
            }
            write(&disk, &label, label.metadata.iter(), self.is_ignored, &name)?;
        }
        session.say.result(format_args!("Physical volume \"{name}\" successfully created."));
        Ok(label)
    }

    /// The first part of [`Self::apply`]: all checks and questions, and the erasure of old signatures and labels. Returns
    /// the device, opened exclusively, and the label that it is to get.
    ///
    /// # Errors
    /// As [`Self::apply`].
    pub fn wipe(&self, session: &Session, device: &Device, id: Id) -> Result<(Disk, Label)> {
        let name = device.name();
        // Open the device exclusively before anything is erased. That fails if the device is in use.
        let disk = Disk::open_exclusive(&device.path).map_err(|error| match error.raw_os_error() {
            Some(code) if code == nix::errno::Errno::EBUSY as i32 => {
                Stop::failed(format_args!("Can't open {name} exclusively.  Mounted filesystem?"))
            }
            _ => Stop::failed(format_args!("{name}: {error}")),
        })?;
        session.filter.check_stays_listed(device, id)?;
        let label = self.label(id, disk.size(), &name)?;
        let is_agreed = session.options.has("yes") || session.options.has("force");
        let [real, given] = [disk.size(), label.device_size].map(|bytes| size::in_words(bytes / 512));
        let question = format!("WARNING: {name}: device size {real} does not match requested size {given}. Proceed?");
        if label.device_size != disk.size() {
            if !is_agreed && !ask(question) {
                return Err(Stop::failed(""));
            }
            session.say.warning(format_args!("Faking size of PV {name}. Don't write outside real device."));
        }
        if !session.is_test {
            wipe_signatures(&device.path, &name, Search::All, is_agreed, session.say)?;
            // Readers take the first label, which could be an old one in another sector.
            erase(&disk, &name)?;
        }
        Ok((disk, label))
    }
}

/// Erases every label on a disk.
///
/// # Errors
/// The disk cannot be written.
pub fn erase(disk: &Disk, name: &str) -> Result<()> {
    for (sector, bytes) in (0..).zip(disk.read(0, LABEL_SECTORS).at(name)?.chunks_exact(SECTOR)) {
        if bytes.starts_with(b"LABELONE") {
            disk.write(sector * SECTOR as u64, &[0; SECTOR]).and_then(|()| disk.sync()).at(name)?;
        }
    }
    Ok(())
}

/// Adds devices to a group, and labels those that are not physical volumes yet. `world` does not get the new labels.
///
/// # Errors
/// A device is in use or has another sector size than the group; then no device was written. Or a write failed, or the
/// group cannot take the device.
pub fn add_all(session: &Session, world: &World, mut vg: Vg, paths: &[String], layout: &Layout) -> Result<Vg> {
    let mut chosen: Vec<(&Device, Option<&Found>)> = Vec::new();
    for path in paths {
        let device = dev::find(&world.devices, path)
            .map_err(|stop| stop.then(format_args!("{path}: physical volume not initialized.")))?;
        let name = device.name();
        if chosen.iter().any(|(other, _)| *other == device) {
            return Err(Stop::failed(format_args!("Physical volume '{name}' is named twice")));
        }
        let owner = Owner::of(world, device);
        if let Owner::Group(vg) = &owner
            && session.options.count("force") < 2
        {
            return Err(already_in(&name, vg));
        }
        check_free(session, world, device)
            .map_err(|stop| stop.then(format_args!("{name}: physical volume not initialized.")))?;
        // With `-ff` the device may belong to another group. Its label points to that group's metadata, so replace it.
        let labelled = if owner == Owner::Nobody { world.pv_on(device) } else { None };
        chosen.push((device, labelled.map(|at| &world.pvs[at])));
    }
    sectors::check(&session.conf, world, &vg, chosen.iter().map(|(device, _)| *device))?;
    let label = |(device, found): &(&Device, Option<&Found>)| match found {
        Some(found) => Ok(found.label.clone()),
        None => layout.apply(session, device, Host::new_id()?),
    };
    let labels = chosen.iter().map(label).collect::<Result<Vec<_>>>()?;
    for ((device, _), label) in chosen.iter().zip(&labels) {
        if session.conf.flag("metadata", "check_pv_device_sizes", true)
            && let Some(warning) = claims::shrunk(device, label.device_size / 512)
        {
            error(warning);
        }
        vg = add_pv(vg, lvm2_edit::Disk { device: &device.name(), size: device.size * 512, label })?;
    }
    Ok(vg)
}

/// The error for a device that cannot be added to a group, because it already belongs to the group `vg`.
#[must_use]
pub fn already_in(device: &str, vg: &str) -> Stop {
    Stop::failed(format_args!("Physical volume '{device}' is already in volume group '{vg}'"))
        .then(format_args!("Unable to add physical volume '{device}' to volume group '{vg}'"))
        .then(format_args!("{device}: physical volume not initialized."))
}

/// The label of a physical volume that is resized to `size` bytes. A metadata area at the end moves to the new end.
///
/// # Errors
/// No extent would fit.
pub fn resized(found: &Found, size: u64) -> Result<Label> {
    let mut label = Label { device_size: size, ..found.label.clone() };
    let start = label.data_start();
    let mut end = size;
    for area in label.metadata.iter_mut().filter(|area| area.offset >= start && size != found.label.device_size) {
        end = size.saturating_sub(area.size) / ALIGNMENT * ALIGNMENT;
        area.offset = end;
    }
    if end < start {
        let name = found.device.name();
        let sectors = start / 512;
        return Err(Stop::failed(format_args!(
            "Size must exceed physical extent start of {sectors} sectors on PV {name}."
        )));
    }
    Ok(label)
}

/// Replaces the label of a physical volume. Metadata areas that have moved are initialised as empty.
///
/// # Errors
/// The device cannot be written.
pub fn write_changed(session: &Session, found: &Found, label: &Label) -> Result<()> {
    if session.is_test {
        return Ok(());
    }
    let name = found.device.name();
    let new = label.metadata.iter().filter(|area| !found.label.metadata.contains(area));
    write(&Disk::open_to_write(&found.device.path).at(&name)?, label, new, false, &name)
}

fn write<'a>(
    disk: &Disk,
    label: &Label,
    areas: impl Iterator<Item = &'a Region>,
    is_ignored: bool,
    name: &str,
) -> Result<()> {
    for region in areas {
        disk.write(region.offset, &[0; 8 * SECTOR]).at(name)?;
        disk.write(region.offset, &Header::empty(region.offset, region.size).emptied(is_ignored).encode()).at(name)?;
    }
    disk.sync().at(name)?;
    disk.write(label.sector * SECTOR as u64, &label.encode().at(name)?).at(name)?;
    disk.sync().at(name)
}

/// Empties the metadata areas of a physical volume, and marks them as ignored or as used.
///
/// # Errors
/// The areas are already in that state, or the device cannot be written.
pub fn set_ignored(session: &Session, found: &Found, on: bool) -> Result<()> {
    let name = found.device.name();
    let headers: Vec<_> =
        found.areas.iter().filter_map(|area| area.header).filter(|it| it.is_ignored() != on).collect();
    if headers.is_empty() {
        let state = if on { "ignored" } else { "in-use" };
        return Err(Stop::failed(format_args!("Metadata areas on physical volume \"{name}\" already {state}.")));
    }
    let disk = Disk::open_to_write(&found.device.path).at(&name)?;
    if !session.is_test {
        for header in headers {
            disk.write(header.start, &header.emptied(on).encode()).at(&name)?;
        }
    }
    disk.sync().at(&name)
}

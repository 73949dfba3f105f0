//! Writes LVM2 labels and metadata areas, which turn devices into physical volumes.

use lvm2_edit::add_pv;
use lvm2_format::label::{EXTENSION_VERSION, Extension, SECTORS};
use lvm2_format::mda::{Header, IGNORED, Slot};
use lvm2_format::{Id, Label, Pv, Region, SECTOR, Vg};

use crate::active::{Search, wipe_signatures};
use crate::dev::{self, Device, Disk, sectors};
use crate::groups::World;
use crate::host::Host;
use crate::opts::{Opt, bad_value, opt};
use crate::owner::{Owner, check_free};
use crate::scan::Found;
use crate::session::Session;
use crate::size;
use crate::stop::{Context, Result, Stop};

/// The options of every command that makes physical volumes.
pub const OPTIONS: &[Opt] = &[
    opt("force", Some('f'), None, "given twice: also use a device that belongs to a volume group"),
    opt("metadatasize", None, Some("SIZE"), "size of a metadata area; default 1020k"),
    opt("metadatacopies", None, Some("0|1|2"), "number of metadata areas on the device; default 1"),
    opt("pvmetadatacopies", None, Some("0|1|2"), "the same as --metadatacopies"),
    opt("dataalignment", None, Some("SIZE"), "the first extent starts at a multiple of this; default 1m"),
    opt("labelsector", None, Some("0..3"), "the sector of the label; default 1"),
    opt("zero", Some('Z'), Some("y|n"), "n: do not clear the first 2 KiB of the device"),
];

const PAGE: u64 = 4096;
const ALIGNMENT: u64 = 1 << 20;
const MIN_AREA: u64 = 8 * PAGE;
/// Bytes at the start of a device that LVM2 clears: every sector that can have a label.
pub const LABEL_SECTORS: u64 = SECTORS * SECTOR as u64;

/// Where a new physical volume has its label, its metadata areas and its extents.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// The number of metadata areas.
    copies: u8,
    /// The size of a metadata area, in bytes.
    area: u64,
    /// The extents begin at a multiple of this, in bytes.
    alignment: u64,
    /// The sector that gets the label.
    sector: u64,
    /// Whether to clear the first sectors.
    clear: bool,
    /// The boot loader area and the extent area, in bytes, of the lost physical volume that the new one replaces.
    former: Option<(Option<Region>, Region)>,
}

impl Layout {
    /// Reads from the command line where a new physical volume is to have its label, metadata areas and extents.
    ///
    /// # Errors
    /// A value is not allowed.
    pub fn parse(session: &Session) -> Result<Self> {
        let options = &session.options;
        let sized = |name: &str, default: u64| match options.value(name) {
            None => Ok(default),
            Some(text) => size::parse(name, text),
        };
        let set = |key| session.conf.number("metadata", key).and_then(|number| u64::try_from(number).ok());
        let default_copies = set("pvmetadatacopies").map(|copies| copies.to_string());
        let copies =
            options.value("metadatacopies").or(options.value("pvmetadatacopies")).or(default_copies.as_deref());
        let default_area = set("pvmetadatasize").filter(|sectors| (1..1 << 40).contains(sectors));
        let alignment = sized("dataalignment", ALIGNMENT)?;
        if alignment == 0 || alignment % SECTOR as u64 != 0 {
            return Err(bad_value("dataalignment", options.value("dataalignment").unwrap_or_default()));
        }
        Ok(Self {
            copies: match copies {
                None | Some("1") => 1,
                Some("0") => 0,
                Some("2") => 2,
                Some(other) => return Err(bad_value("metadatacopies", other)),
            },
            area: sized("metadatasize", default_area.map_or(ALIGNMENT - PAGE, |sectors| sectors * 512))?.max(MIN_AREA),
            alignment,
            sector: match options.value("labelsector") {
                None => 1,
                Some(text) => text
                    .parse()
                    .ok()
                    .filter(|sector| *sector < SECTORS)
                    .ok_or_else(|| bad_value("labelsector", text))?,
            },
            clear: options.yes_no("zero")?.unwrap_or(true) && !options.has("uuid"),
            former: None,
        })
    }

    /// Makes the layout put the extents at the same place as on `pv`, a lost physical volume of `vg`.
    #[must_use]
    pub fn like(self, vg: &Vg, pv: &Pv) -> Self {
        let bytes =
            |(start, size): (u64, u64)| Region { offset: start.saturating_mul(512), size: size.saturating_mul(512) };
        let extents = bytes((pv.pe_start, u64::from(pv.pe_count).saturating_mul(vg.extent_size)));
        Self { former: Some((pv.bootloader.map(bytes), extents)), ..self }
    }

    /// The label of a device of `size` bytes.
    fn label(&self, id: Id, size: u64, name: &str) -> Result<Label> {
        let mut metadata = Vec::new();
        let first_area = if self.copies > 0 { self.area } else { 0 };
        let mut start = (PAGE + first_area).next_multiple_of(self.alignment);
        let mut first_end = start;
        if let Some((bootloader, extents)) = self.former {
            (start, first_end) = (extents.offset, bootloader.map_or(extents.offset, |area| area.offset));
        }
        if self.copies > 0 {
            let size = first_end.checked_sub(PAGE).filter(|size| *size >= PAGE);
            metadata.push(Region {
                offset: PAGE,
                size: size.ok_or("has no room for metadata before its extents").at(name)?,
            });
        }
        let mut end = size;
        if self.copies > 1 {
            end = size.saturating_sub(self.area) / self.alignment * self.alignment;
            metadata.push(Region { offset: end, size: size - end });
        }
        if end <= start {
            return Err(Stop::failed(format_args!("{name}: too small for its metadata areas and an extent")));
        }
        if self.former.is_some_and(|(_, extents)| end - start < extents.size) {
            return Err(Stop::failed(format_args!("{name}: too small for the extents that the file describes")));
        }
        let bootloader = self.former.and_then(|(bootloader, _)| bootloader).into_iter().collect();
        let extension = Extension { version: EXTENSION_VERSION, flags: 0, bootloader };
        let data = vec![Region { offset: start, size: 0 }];
        Ok(Label { sector: self.sector, id, device_size: size, data, metadata, extension: Some(extension) })
    }

    /// Makes a device a physical volume. The label is written last, so a crash leaves no half-made physical volume.
    ///
    /// # Errors
    /// The device is in use, too small, or cannot be written.
    pub fn apply(&self, session: &Session, device: &Device, id: Id) -> Result<Label> {
        let name = device.name();
        // Open the device exclusively before anything is erased. That fails if the device is in use.
        let disk = Disk::open(&device.path, true, true).map_err(|error| match error.raw_os_error() {
            Some(code) if code == nix::errno::Errno::EBUSY as i32 => {
                Stop::failed(format_args!("Can't open {name} exclusively.  Mounted filesystem?"))
            }
            _ => Stop::failed(format_args!("{name}: {error}")),
        })?;
        session.filter.check_stays_listed(device, id)?;
        let label = self.label(id, disk.size(), &name)?;
        if !session.is_test {
            wipe_signatures(&device.path, &name, Search::All, session.options.has("yes"), session.say)?;
            if self.clear {
                disk.write(0, &vec![0; usize::try_from(LABEL_SECTORS).at(&name)?]).at(&name)?;
            }
            write(&disk, &label, label.metadata.iter(), &name)?;
        }
        session.say.result(format_args!("Physical volume \"{name}\" successfully created."));
        Ok(label)
    }
}

/// Adds devices to a group, and labels those that are not physical volumes yet. `world` does not get the new labels.
///
/// # Errors
/// A device is in use or has another sector size than the group; then no device was written. Or a write failed, or the
/// group cannot take the device.
pub fn add_all(session: &Session, world: &World, vg: Vg, paths: &[String], layout: &Layout) -> Result<Vg> {
    let mut chosen: Vec<(&Device, Option<&Found>)> = Vec::new();
    for path in paths {
        let device = dev::find(&world.devices, path)
            .map_err(|stop| stop.then(format_args!("{path}: physical volume not initialized.")))?;
        let name = device.name();
        if chosen.iter().any(|(other, _)| *other == device) {
            return Err(Stop::failed(format_args!("Physical volume '{name}' is named twice")));
        }
        let owner = Owner::of(world, device);
        if let (Owner::Group(vg), false) = (&owner, session.options.count("force") > 1) {
            return Err(already_in(&name, vg));
        }
        check_free(session, world, device)
            .map_err(|stop| stop.then(format_args!("{name}: physical volume not initialized.")))?;
        // With `-ff` the device may belong to another group. Its label points to that group's metadata, so replace it.
        chosen.push((device, world.pv_on(device).filter(|_| owner == Owner::Nobody).map(|at| &world.pvs[at])));
    }
    sectors::check(&session.conf, world, &vg, chosen.iter().map(|(device, _)| *device))?;
    let label = |(device, found): &(&Device, Option<&Found>)| match found {
        Some(found) => Ok(found.label.clone()),
        None => layout.apply(session, device, Host::new_id()?),
    };
    let labels = chosen.iter().map(label).collect::<Result<Vec<_>>>()?;
    chosen.iter().zip(&labels).try_fold(vg, |vg, ((device, _), label)| {
        Ok(add_pv(vg, lvm2_edit::Disk { device: &device.name(), size: device.size * 512, label })?)
    })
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
    let (start, mut end) = (label.data_start(), size);
    for area in label.metadata.iter_mut().filter(|area| area.offset >= start && size != found.label.device_size) {
        end = size.saturating_sub(area.size) / ALIGNMENT * ALIGNMENT;
        area.offset = end;
    }
    if end <= start {
        let name = found.device.name();
        return Err(Stop::failed(format_args!("{name}: too small for its metadata areas and an extent")));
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
    write(&Disk::open(&found.device.path, true, false).at(&name)?, label, new, &name)
}

fn write<'a>(disk: &Disk, label: &Label, areas: impl Iterator<Item = &'a Region>, name: &str) -> Result<()> {
    for region in areas {
        disk.write(region.offset, &[0; 8 * SECTOR]).at(name)?;
        disk.write(region.offset, &Header::empty(region.offset, region.size).encode()).at(name)?;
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
    let disk = Disk::open(&found.device.path, true, false).at(&name)?;
    let slots = [Slot { flags: if on { IGNORED } else { 0 }, ..Slot::default() }, Slot::default()];
    for header in headers.into_iter().filter(|_| !session.is_test) {
        disk.write(header.start, &Header { slots, ..header }.encode()).at(&name)?;
    }
    disk.sync().at(&name)
}

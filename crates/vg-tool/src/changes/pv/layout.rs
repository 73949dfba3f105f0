//! Where a new physical volume has its label, its metadata areas and its extents.
//!
//! ```text
//! | label | first metadata area | boot loader area | extents ... | second metadata area |
//! 0       4096                  aligned            aligned       aligned             size
//! ```

use lvm2_format::label::{EXTENSION_VERSION, Extension, SECTORS};
use lvm2_format::{Id, Label, Pv, Region, Vg};

use crate::args::options::{Opt, bad_value, opt};
use crate::args::size;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::session::Session;

/// The options of every command that makes physical volumes.
pub const OPTIONS: &[Opt] = &[
    opt("force", Some('f'), None, "do not ask about signatures; given twice: also use a device of a volume group"),
    opt("metadatasize", None, Some("SIZE"), "size of a metadata area; default 1020k"),
    opt("metadatacopies", None, Some("0|1|2"), "number of metadata areas on the device; default 1"),
    opt("pvmetadatacopies", None, Some("0|1|2"), "the same as --metadatacopies"),
    opt("metadataignore", None, Some("y|n"), "y: keep the metadata areas as spares"),
    opt("metadatatype", Some('M'), Some("lvm2"), "accepted; there is no other format"),
    opt("dataalignment", None, Some("SIZE"), "the first extent starts at a multiple of this; default 1m"),
    opt("dataalignmentoffset", None, Some("SIZE"), "shift the first extent by this many KiB"),
    opt("labelsector", None, Some("0..3"), "the sector of the label; default 1"),
    opt("zero", Some('Z'), Some("y|n"), "n: do not clear the first 2 KiB of the device"),
];

/// Where the first metadata area begins, in bytes.
pub const PAGE: u64 = 4096;
/// The default alignment, in bytes.
pub const ALIGNMENT: u64 = 1 << 20;
const MIN_AREA: u64 = 8 * PAGE;
/// The limit for every size here, so that their sums cannot overflow.
const LARGEST_SIZE: u64 = 1 << 59;

/// The layout that the command line and lvm.conf ask for. All sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// The number of metadata areas.
    copies: u8,
    /// The least size of a metadata area.
    area: u64,
    /// The extents begin at a multiple of this, plus `offset`.
    alignment: u64,
    offset: u64,
    /// The size of the boot loader area. 0: there is none.
    bootloader: u64,
    /// The sector that gets the label.
    sector: u64,
    /// The size of the physical volume, if it is not that of its device.
    pub size: Option<u64>,
    /// Whether to clear the first sectors.
    pub clear: bool,
    /// Whether the metadata areas are only spares (`--metadataignore`).
    pub is_ignored: bool,
    /// The boot loader area and the extent area of the lost physical volume that the new one replaces.
    former: Option<(Option<Region>, Region)>,
}

impl Layout {
    /// Reads [`OPTIONS`], and those that only pvcreate has.
    ///
    /// # Errors
    /// A value is not allowed.
    pub fn parse(session: &Session) -> Result<Self> {
        let options = &session.options;
        // A size of 0 asks for the default, on the command line and in lvm.conf.
        let from_option = |name: &str, unit| {
            let Some(text) = options.value(name) else { return Ok(None) };
            let bytes = size::parse_in(name, text, unit)?;
            if bytes > LARGEST_SIZE || (name.starts_with("dataalignment") && bytes % 512 != 0) {
                return Err(bad_value(name, text));
            }
            Ok((bytes > 0).then(|| bytes.next_multiple_of(512)))
        };
        let configured = |section, key, unit: u64| {
            let bytes = u64::try_from(session.conf.number(section, key)?).ok()?.checked_mul(unit)?;
            (1..=LARGEST_SIZE).contains(&bytes).then_some(bytes)
        };
        if let Some(other) = options.value("metadatatype").filter(|name| !matches!(*name, "2" | "lvm2")) {
            return Err(bad_value("metadatatype", other));
        }
        let default_copies = session.conf.number("metadata", "pvmetadatacopies").map(|copies| copies.to_string());
        let copies = options.value("metadatacopies").or(options.value("pvmetadatacopies"));
        Ok(Self {
            copies: match copies.or(default_copies.as_deref()) {
                None | Some("1") => 1,
                Some("0") => 0,
                Some("2") => 2,
                Some(other) => return Err(bad_value("metadatacopies", other)),
            },
            area: from_option("metadatasize", 'm')?
                .or(configured("metadata", "pvmetadatasize", 512))
                .unwrap_or(ALIGNMENT - PAGE),
            alignment: from_option("dataalignment", 'k')?
                .or(configured("devices", "data_alignment", 1 << 10))
                .or(configured("devices", "default_data_alignment", 1 << 20))
                .unwrap_or(ALIGNMENT),
            offset: from_option("dataalignmentoffset", 'k')?.unwrap_or(0),
            bootloader: from_option("bootloaderareasize", 'm')?.unwrap_or(0),
            sector: match options.value("labelsector") {
                None => 1,
                Some(text) => {
                    text.parse().ok().filter(|it| *it < SECTORS).ok_or_else(|| bad_value("labelsector", text))?
                }
            },
            size: from_option("setphysicalvolumesize", 'm')?,
            clear: options.yes_no("zero")?.unwrap_or(true) && !options.has("uuid"),
            is_ignored: options.yes_no("metadataignore")?.unwrap_or(false),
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

    /// The warning for an alignment that contradicts the place of the former extents.
    #[must_use]
    pub fn contradiction(&self) -> Option<String> {
        let (_, extents) = self.former.filter(|(_, extents)| extents.offset % self.alignment != self.offset)?;
        let [wanted, former] = [self.alignment + self.offset, extents.offset].map(|bytes| size::in_words(bytes / 512));
        Some(format!("Ignoring data alignment {wanted} incompatible with restored pe_start value {former}."))
    }

    /// The label of the device `name`, which has `real` bytes.
    ///
    /// # Errors
    /// The device is too small.
    pub fn label(&self, id: Id, real: u64, name: &str) -> Result<Label> {
        let device_size = self.size.unwrap_or(real);
        let size = device_size.min(real);
        let (bootloader, extents) = self.former.map_or_else(|| self.place(size).at(name), Ok)?;
        let extents_end = extents.offset.saturating_add(extents.size);
        if extents_end > size {
            return Err("too small for the extents that the metadata backup describes").at(name);
        }
        let first = PAGE..bootloader.unwrap_or(extents).offset.min(extents.offset);
        let second = (size.saturating_sub(self.area) / self.alignment * self.alignment).max(extents_end)..size;
        let mut metadata = Vec::new();
        for (index, area) in (0..self.copies).zip([first, second]) {
            let size = area.end.saturating_sub(area.start);
            // A lost disk may have had a smaller first area.
            let smallest = if index == 0 && self.former.is_some() { PAGE } else { MIN_AREA };
            if size < smallest {
                let cause =
                    format!("Metadata area size too small: {size} bytes. It must be at least {MIN_AREA} bytes.");
                return Err(Stop::failed(cause).then(format_args!(
                    "Not enough space available for metadata area with index {index} on PV {name}."
                )));
            }
            metadata.push(Region { offset: area.start, size });
        }
        let extension =
            Extension { version: EXTENSION_VERSION, flags: 0, bootloader: bootloader.into_iter().collect() };
        let data = vec![Region { offset: extents.offset, size: 0 }];
        Ok(Label { sector: self.sector, id, device_size, data, metadata, extension: Some(extension) })
    }

    /// The boot loader area and the start of the extents, on a new physical volume of `size` bytes.
    fn place(&self, size: u64) -> std::result::Result<(Option<Region>, Region), &'static str> {
        let aligned = |bytes: u64| bytes.next_multiple_of(self.alignment);
        let earliest = aligned(PAGE) + self.offset;
        let boot = aligned(self.bootloader);
        if self.offset > self.alignment {
            return Err("Data alignment must not be less than its offset.");
        }
        if earliest > size {
            return Err("Data alignment must not exceed device size.");
        }
        if earliest + boot > size {
            return Err("Bootloader area with data-aligned start must not exceed device size.");
        }
        let mut start = if self.copies > 0 { aligned(PAGE + self.area) + self.offset } else { earliest };
        if start + boot > size {
            // As with LVM2, an area that is too large gets nearly the whole device.
            start = aligned((size - boot).saturating_sub(2 * self.alignment)).max(earliest);
        }
        Ok(((boot > 0).then_some(Region { offset: start, size: boot }), Region { offset: start + boot, size: 0 }))
    }
}

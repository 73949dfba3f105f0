//! Writes to a single metadata area. The caller decides the order of the writes; each is flushed before it returns.

use lvm2_format::mda::{Header, Slot};
use lvm2_format::vg::to_disk;
use lvm2_format::{Label, SECTOR, Vg, crc};

use crate::args::stop::{Context, Result};
use crate::changes::pv::layout::PAGE;
use crate::changes::session::Session;
use crate::changes::transaction::commit::write_text;
use crate::disks::dev::{Device, Disk};
use crate::disks::scan::Found;

/// The text of a group for a metadata area.
///
/// # Errors
/// Readers would refuse the group.
pub fn text_of(session: &Session, vg: &Vg) -> Result<Vec<u8>> {
    vg.check().at(format_args!("VG {}", vg.name))?;
    Ok(to_disk(vg, &session.host.origin(&format!("Write from {}.", session.host.command))))
}

/// One metadata area of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Area<'a> {
    pub device: &'a Device,
    pub header: Header,
}

impl<'a> Area<'a> {
    /// The areas of these disks whose headers can be read. Ignored areas come last.
    pub fn all(disks: impl IntoIterator<Item = &'a Found>) -> Vec<Self> {
        let of = |found: &'a Found| {
            found.areas.iter().filter_map(|area| Some(Self { device: &found.device, header: area.header? }))
        };
        let mut areas: Vec<_> = disks.into_iter().flat_map(of).collect();
        areas.sort_by_key(|area| area.header.is_ignored());
        areas
    }

    /// Whether one write can reach both the label and this area's header.
    #[must_use]
    pub fn is_beside_label(&self) -> bool {
        self.header.start <= 16 * PAGE
    }

    /// Writes a text into the free part of the area, where no reader looks yet.
    ///
    /// # Errors
    /// The text does not fit, or the disk fails.
    pub fn prepare(&self, text: &[u8]) -> Result<Slot> {
        let name = self.device.name();
        let size = text.len() as u64;
        let slot = Slot { offset: self.header.place(size).at(&name)?, size, crc: crc(text), flags: 0 };
        let disk = self.open()?;
        write_text(&disk, &self.header, slot.offset, text).and_then(|()| disk.sync()).at(&name)?;
        Ok(slot)
    }

    /// Commits a prepared text. With `label`, the same write replaces the label: see [`Area::is_beside_label`].
    ///
    /// # Errors
    /// The disk fails.
    pub fn commit(&mut self, slot: Slot, label: Option<&Label>) -> Result<()> {
        self.header.slots = [slot, Slot::default()];
        let name = self.device.name();
        let disk = self.open()?;
        let mut start = self.header.start;
        let mut bytes = Vec::new();
        if let Some(label) = label {
            start = label.sector * SECTOR as u64;
            let between = self
                .header
                .start
                .checked_sub(start + SECTOR as u64)
                .ok_or("its label is inside a metadata area")
                .at(&name)?;
            bytes.extend(label.encode().at(&name)?);
            bytes.extend(disk.read(start + SECTOR as u64, between).at(&name)?);
        }
        bytes.extend(self.header.encode());
        disk.write(start, &bytes).and_then(|()| disk.sync()).at(&name)
    }

    /// Takes the text out of the area.
    ///
    /// # Errors
    /// The disk fails.
    pub fn clear(&mut self) -> Result<()> {
        self.commit(self.header.emptied(self.header.is_ignored()).slots[0], None)
    }

    fn open(&self) -> Result<Disk> {
        Disk::open_to_write(&self.device.path).at(self.device.name())
    }
}

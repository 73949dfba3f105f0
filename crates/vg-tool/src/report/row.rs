//! A row of a report, and what is needed to fill its columns.

use lvm2_format::roles::Roles;
use lvm2_format::{Lv, Segment};
use nines_proto::records::copies::Copy;
use nines_sys::dm::Info;

use super::records::Records;
use crate::active::{Devices, Mapper, device, own_uuid};
use crate::groups::{Group, World};
use crate::scan::Found;
use crate::size::Shown;

/// A group, with the values that are computed once for all its report rows.
#[derive(Debug)]
pub struct View<'a> {
    pub group: &'a Group,
    pub roles: Roles<'a>,
    /// The number of extents in use on each physical volume.
    pub used: Vec<u64>,
    /// Indexes of physical volumes that count as missing.
    pub missing: Vec<usize>,
}

impl<'a> View<'a> {
    #[must_use]
    pub fn new(group: &'a Group) -> Self {
        let mut used = vec![0; group.vg.pvs.len()];
        for (pv, _, count) in group.vg.used() {
            used[pv] += u64::from(count);
        }
        Self { roles: Roles::of(&group.vg), used, missing: group.missing(), group }
    }

    /// Whether any part of a volume is on a missing physical volume.
    #[must_use]
    pub fn is_partial(&self, lv: &Lv) -> bool {
        !self.missing.is_empty() && self.partial(lv, 8)
    }

    fn partial(&self, lv: &Lv, depth: usize) -> bool {
        let vg = &self.group.vg;
        let below = |name: &str| {
            if let Some(index) = vg.pvs.iter().position(|pv| pv.key == name) {
                return self.missing.contains(&index);
            }
            depth > 0 && vg.lv(name).is_some_and(|lv| self.partial(lv, depth - 1))
        };
        lv.segments.iter().any(|segment| parts(segment).iter().any(|name| below(name)))
    }
}

/// Everything a segment is made of: physical volumes by key, logical volumes by name.
#[must_use]
pub fn parts(segment: &Segment) -> Vec<String> {
    let pool = segment.keys().and_then(|keys| keys.value("thin_pool")?.as_text());
    segment.areas().into_iter().map(|area| area.on).chain(segment.parts().chain(pool).map(str::to_owned)).collect()
}

/// A physical volume in a report.
#[derive(Debug, Clone, Copy)]
pub struct PvRow<'a> {
    pub found: Option<&'a Found>,
    /// The index of the physical volume in its group.
    pub index: Option<usize>,
    /// Whether this device is unused, because another device with the same PV id was chosen.
    pub duplicate: bool,
}

#[derive(Clone, Copy)]
pub struct Row<'a> {
    pub world: &'a World,
    pub shown: Shown,
    pub devices: &'a Devices,
    pub records: &'a Records,
    pub mapper: Option<&'a dyn Mapper>,
    /// Why device-mapper is unavailable: true if it was switched off, false if the kernel lacks it.
    pub switched_off: bool,
    pub dev_dir: &'a str,
    pub view: Option<&'a View<'a>>,
    pub pv: Option<PvRow<'a>>,
    pub lv: Option<&'a Lv>,
    pub segment: Option<&'a Segment>,
}

impl<'a> Row<'a> {
    #[must_use]
    pub fn vg(&self) -> Option<&'a lvm2_format::Vg> {
        self.view.map(|view| &*view.group.vg)
    }

    /// What was found on the disk of this physical volume.
    #[must_use]
    pub fn found(&self) -> Option<&'a Found> {
        self.pv?.found
    }

    /// The group's record of the physical volume.
    #[must_use]
    pub fn pv_record(&self) -> Option<&'a lvm2_format::Pv> {
        self.vg()?.pvs.get(self.pv?.index?)
    }

    /// What the kernel says about the volume's device. `None` if that is not known, and `Some(None)` if there is no
    /// device.
    #[must_use]
    pub fn info(&self) -> Option<Option<Info>> {
        let (vg, lv) = (self.vg()?, self.lv?);
        if !self.devices.is_known() {
            return None;
        }
        if !lv.is_pool() && !self.devices.may_have(&own_uuid(vg, lv)) {
            return Some(None);
        }
        self.mapper.and_then(|mapper| device(mapper, vg, lv).ok())
    }

    /// The domain whose guest mirrors the volume, and the cluster's record of this copy.
    #[must_use]
    pub fn copy(&self) -> Option<&'a (String, Copy)> {
        self.records.of(self.vg()?, self.lv?)
    }

    /// A row for each physical volume of the row's group.
    pub fn pvs(self) -> impl Iterator<Item = Self> {
        let devices = self.view.into_iter().flat_map(|view| view.group.devices.iter().enumerate());
        devices.map(move |(index, device)| {
            let found = device.map(|device| &self.world.pvs[device]);
            Self { pv: Some(PvRow { found, index: Some(index), duplicate: false }), ..self }
        })
    }

    /// A row for each segment of the row's volume.
    pub fn segments(self) -> impl Iterator<Item = Self> {
        self.lv.into_iter().flat_map(|lv| &lv.segments).map(move |segment| Self { segment: Some(segment), ..self })
    }

    /// A row for each volume of the row's group that is not hidden.
    pub fn lvs(self) -> impl Iterator<Item = Self> {
        let visible = |view: &'a View<'a>| view.group.vg.lvs.iter().filter(|lv| view.roles.is_visible(lv));
        self.view.into_iter().flat_map(visible).map(move |lv| Self { lv: Some(lv), ..self })
    }

    fn cell(&self, column: &str) -> Option<super::Cell> {
        super::FIELDS.iter().find(|field| field.name == column).map(|field| (field.cell)(self))
    }

    /// The text of the column with this name. Empty if there is no such column.
    #[must_use]
    pub fn text(&self, column: &str) -> String {
        self.cell(column).map(|cell| cell.text).unwrap_or_default()
    }

    /// The number in a column, or 0 if it has none. A size is in sectors.
    #[must_use]
    pub fn number(&self, column: &str) -> u64 {
        self.cell(column).and_then(|cell| u64::try_from(cell.number?).ok()).unwrap_or_default()
    }

    /// The size in a column, with its unit written out: `4.00 MiB`.
    #[must_use]
    pub fn long(&self, column: &str) -> String {
        self.shown.long(self.number(column))
    }

    /// The cell for a size in sectors, formatted in the report's units.
    #[must_use]
    pub fn size(&self, sectors: u64) -> super::Cell {
        super::Cell { text: self.shown.show(sectors), number: Some(sectors.into()) }
    }
}

//! A row of a report: the group, volume, disk and segment that its cells describe.

use lvm2_format::roles::Role;
use lvm2_format::{Lv, Pv, Segment, Vg};
use nines_proto::records::copies::Copy;
use nines_sys::dm::Info;

use super::records::RecordedCopy;
use super::view::{Run, User};
use super::{Report, Scope, View, fields};
use crate::devices::{device, own_uuid};
use crate::disks::dev::Device;
use crate::disks::scan::Found;

/// A disk in a report.
#[derive(Debug, Clone, Copy)]
pub enum Disk<'a> {
    /// The physical volume with this index in the row's group. It may be missing.
    Member(usize),
    /// A physical volume in no group.
    Orphan(&'a Found),
    /// An unused device: another device with the same PV id was chosen.
    Duplicate(&'a Found),
    Unlabelled(&'a Device),
}

/// The objects that one row describes. Those that do not apply are `None`: a row of `vgs` has only a `view`.
#[derive(Clone, Copy)]
pub struct Row<'a> {
    pub report: &'a Report<'a>,
    /// The group, with the facts that were computed for all its rows.
    pub view: Option<&'a View<'a>>,
    pub disk: Option<Disk<'a>>,
    /// A range of extents on the disk, for `pvs --segments`.
    pub run: Option<&'a Run<'a>>,
    pub lv: Option<&'a Lv>,
    pub segment: Option<&'a Segment>,
    /// Whether the row matches `--select`.
    pub is_selected: bool,
}

impl<'a> Row<'a> {
    pub fn vg(&self) -> Option<&'a Vg> {
        self.view.map(|view| &*view.group.vg)
    }

    /// The index of the row's physical volume in its group.
    pub fn pv_index(&self) -> Option<usize> {
        if let Disk::Member(index) = self.disk? { Some(index) } else { None }
    }

    /// What was found on the disk of this physical volume.
    pub fn found(&self) -> Option<&'a Found> {
        match self.disk? {
            Disk::Member(index) => Some(&self.report.world.pvs[self.view?.group.devices[index]?]),
            Disk::Orphan(found) | Disk::Duplicate(found) => Some(found),
            Disk::Unlabelled(_) => None,
        }
    }

    pub fn device(&self) -> Option<&'a Device> {
        if let Disk::Unlabelled(device) = self.disk? { Some(device) } else { Some(&self.found()?.device) }
    }

    pub fn device_name(&self) -> &'a str {
        self.device().and_then(|device| device.path.to_str()).unwrap_or(self.report.style.unknown_device)
    }

    /// The group's record of the physical volume.
    pub fn pv_record(&self) -> Option<&'a Pv> {
        self.vg()?.pvs.get(self.pv_index()?)
    }

    pub fn role(&self) -> Option<Role> {
        Some(self.view?.roles.role(self.lv?))
    }

    pub fn is_visible(&self) -> bool {
        let Some(view) = self.view else { return false };
        self.lv.is_some_and(|lv| view.roles.is_visible(lv))
    }

    /// The volumes whose metadata names the row's volume.
    pub fn users(&self) -> &'a [User<'a>] {
        match (self.view, self.lv) {
            (Some(view), Some(lv)) => view.users(lv),
            _ => &[],
        }
    }

    /// The volume that the row's volume names with the first of these keys that it has.
    pub fn named_by(&self, keys: &[&str]) -> Option<&'a Lv> {
        self.view?.lv(keys.iter().find_map(|key| self.lv?.text(key))?)
    }

    /// What the kernel says about the volume's device. `None` if that is not known, and `Some(None)` if there is no
    /// device.
    pub fn info(&self) -> Option<Option<Info>> {
        let vg = self.vg()?;
        let lv = self.lv?;
        let mapper = self.report.mapper?;
        if !lv.is_pool() && !self.report.devices.may_have(&own_uuid(vg, lv)) {
            return Some(None);
        }
        device(mapper, vg, lv).ok()
    }

    /// The volume's device, if the volume is known to be active on this host.
    pub fn active_device(&self) -> Option<Info> {
        self.info().flatten()
    }

    /// The cluster's record of the volume, if it is a copy in a mirror.
    pub fn copy_record(&self) -> Option<&'a Copy> {
        self.copy().map(|copy| &copy.record)
    }

    /// That record, together with who keeps the mirror.
    pub fn copy(&self) -> Option<&'a RecordedCopy> {
        self.report.records.of(self.vg()?, self.lv?)
    }

    pub fn with_lv(self, lv: &'a Lv) -> Self {
        Self { lv: Some(lv), ..self }
    }

    pub fn with_disk(self, disk: Disk<'a>) -> Self {
        Self { disk: Some(disk), ..self }
    }

    /// A row for each physical volume of the row's group.
    pub fn pvs(self) -> impl Iterator<Item = Self> {
        (0..self.vg().map_or(0, |vg| vg.pvs.len())).map(move |index| self.with_disk(Disk::Member(index)))
    }

    /// A row for each run of extents of the row's disk. A disk without extents has one row.
    pub fn runs(self) -> impl Iterator<Item = Self> {
        let runs = match (self.view, self.pv_index()) {
            (Some(view), Some(index)) => view.runs(index),
            _ => &[][..],
        };
        let rows = runs.iter().map(move |run| {
            let (lv, segment) = run.owner.unzip();
            Self { run: Some(run), lv, segment, ..self }
        });
        rows.chain(runs.is_empty().then_some(self))
    }

    /// A row for each segment of the row's volume.
    pub fn segments(self) -> impl Iterator<Item = Self> {
        self.lv.into_iter().flat_map(|lv| &lv.segments).map(move |segment| Self { segment: Some(segment), ..self })
    }

    /// A row for each volume of the row's group. As in LVM2, thin pools come first.
    pub fn lvs(self, hidden_too: bool) -> impl Iterator<Item = Self> {
        let all = self.vg().map_or(&[][..], |vg| &vg.lvs).iter();
        let rows = all.clone().filter(|lv| lv.is_pool()).chain(all.filter(|lv| !lv.is_pool()));
        let is_listed = move |row: &Self| if hidden_too { row.role() != Some(Role::Tie) } else { row.is_visible() };
        rows.map(move |lv| self.with_lv(lv)).filter(is_listed)
    }

    /// Appends to `rows` a row for each object of the kind `scope` in this one.
    pub fn divide(self, scope: Scope, hidden_too: bool, rows: &mut Vec<Self>) {
        match scope {
            Scope::Lv | Scope::Segment if self.lv.is_none() => {
                self.lvs(hidden_too).for_each(|row| row.divide(scope, hidden_too, rows));
            }
            Scope::Label | Scope::Pv | Scope::Run if self.disk.is_none() => {
                self.pvs().for_each(|row| row.divide(scope, hidden_too, rows));
            }
            Scope::Segment => rows.extend(self.segments()),
            Scope::Run => rows.extend(self.runs()),
            _ => rows.push(self),
        }
    }

    /// The text of the field with this name. Empty if there is no such field.
    pub fn text(&self, name: &str) -> String {
        let mut text = String::new();
        if let Some(field) = fields::named(name) {
            self.report.style.write(&mut text, field, &field.cell(self));
        }
        text
    }

    /// The number in a field, or 0 if it has none. A size is in sectors.
    pub fn number(&self, name: &str) -> u64 {
        fields::named(name).and_then(|field| field.cell(self).as_number()).unwrap_or_default()
    }

    /// The size in a field, with its unit written out: `4.00 MiB`.
    pub fn long(&self, name: &str) -> String {
        self.report.style.shown.long(self.number(name))
    }
}

//! The devices that the volumes of one family need, as a list of layers with LVM2's names, uuids and tables. Nothing
//! here changes a device.
//!
//! A new kind of volume needs a match arm in [`Stack::table`], and its name in [`KINDS`].

use lvm2_format::family::MAX_DEPTH;
use lvm2_format::mirrored::Mirrored;
use lvm2_format::name::dm_name;
use lvm2_format::roles::{Role, Roles};
use lvm2_format::{Id, Lv, Vg};
use nines_sys::dm::Target;
use replica::gate::BEHIND;

use super::mirror::was_mirrored;
use super::snapshot::{COW, REAL};
use super::thin::TPOOL;
use super::{Mapper, dm_uuid, own_uuid};
use crate::args::stop::{Context, Result, Stop};

/// The segment types that vg-tool can activate.
const KINDS: &[&str] = &["striped", "snapshot", "thin-pool", "thin", "raid1", "mirror", "zero", "error"];

/// One device-mapper device of a volume.
#[derive(Debug, Clone)]
pub struct Layer<'a> {
    pub lv: &'a Lv,
    /// The device's name in /dev/mapper.
    pub name: String,
    pub uuid: String,
    pub table: Table,
    /// Whether the device has the name `/dev/VG/LV`.
    pub is_public: bool,
    /// Whether the device is read-only. `None`: the same as the volume.
    pub read_only: Option<bool>,
    /// The uuids of devices to suspend while this layer gets a new table. Their layers come later in the list.
    pub pauses: Vec<String>,
    /// Whether this layer must be reloaded after a device below it, because its target reads their sizes only then.
    pub follows: bool,
    /// Whether to load the table even if it equals the device's live table.
    pub is_forced: bool,
}

/// What the device-mapper table of a layer consists of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Table {
    /// The volume's own extents.
    Extents,
    /// A single target. Any parameter that is the uuid of an earlier layer is replaced by that layer's device number.
    Line(Target),
    /// A gate of this many sectors, on top of the previous layer in the list.
    Gate(u64),
    /// The legs of a mirrored volume. [`Activation::mirror`](super::Activation::mirror) chooses them and makes the device.
    Mirror,
    /// A part of a mirrored volume. Its device is not created or reloaded, only protected from removal.
    Part,
}

impl Table {
    pub fn line(length: u64, kind: &str, params: String) -> Self {
        Self::Line(Target { start: 0, length, kind: kind.into(), params })
    }
}

/// Collects the layers of a family from the bottom up: each layer comes after the layers that it is built on.
pub struct Stack<'a> {
    pub vg: &'a Vg,
    pub mapper: &'a dyn Mapper,
    /// A volume that gets a new gate. Volumes that already have a gate keep it.
    pub new_gate: Option<&'a Lv>,
    /// The ids of the group's missing disks.
    pub missing: Vec<Id>,
    pub layers: Vec<Layer<'a>>,
    /// How deep [`Self::volume`] has recursed. The limit stops a cycle in damaged metadata.
    depth: usize,
}

impl<'a> Stack<'a> {
    pub fn new(vg: &'a Vg, mapper: &'a dyn Mapper) -> Self {
        Self { vg, mapper, new_gate: None, missing: Vec::new(), layers: Vec::new(), depth: 0 }
    }

    /// Adds the layers of a volume, and of all volumes that are active with it. Returns the uuid of its own device.
    ///
    /// # Errors
    /// The metadata is damaged, or the kernel does not answer.
    pub fn volume(&mut self, lv: &'a Lv) -> Result<String> {
        let uuid = own_uuid(self.vg, lv);
        if self.has(&uuid) {
            return Ok(uuid);
        }
        if self.depth == MAX_DEPTH {
            return Err(self.damaged(lv, "is built on itself"));
        }
        self.depth += 1;
        match self.vg.snapshot(lv) {
            Some(snapshot) => {
                self.volume(snapshot.origin)?;
            }
            None => {
                let table = self.table(lv)?;
                let own = self.with_snapshots(lv, table)?;
                self.push_own(own)?;
            }
        }
        self.depth -= 1;
        Ok(uuid)
    }

    /// Adds the layers below a volume, and returns the table that maps its data.
    fn table(&mut self, lv: &'a Lv) -> Result<Table> {
        match lv.kind() {
            "thin-pool" => Ok(Table::line(self.vg.sectors(lv), "linear", format!("{} 0", self.pool(lv)?))),
            "thin" => self.thin(lv),
            _ => Ok(Mirrored::of(self.vg, lv).map_or(Table::Extents, |mirrored| self.mirror(&mirrored))),
        }
    }

    /// The layer of a volume's own device.
    pub fn own(&self, lv: &'a Lv, table: Table) -> Layer<'a> {
        let is_part = self.vg.whole(lv).is_some();
        Layer {
            lv,
            name: dm_name(&self.vg.name, &lv.name),
            uuid: own_uuid(self.vg, lv),
            table,
            is_public: !is_part && !lv.is_pool(),
            read_only: if is_part { Some(false) } else { lv.is_pool().then_some(true) },
            pauses: Vec::new(),
            follows: false,
            is_forced: false,
        }
    }

    /// A layer below a volume's own device. Its name and its uuid end with `suffix`.
    pub fn inner(&self, lv: &'a Lv, suffix: &str, table: Table) -> Layer<'a> {
        let own = self.own(lv, table);
        Layer { name: own.name + suffix, uuid: dm_uuid(self.vg, lv) + suffix, is_public: false, ..own }
    }

    /// Adds a volume's own device. If the volume has a gate, its table goes to the device behind the gate.
    pub fn push_own(&mut self, own: Layer<'a>) -> Result<()> {
        let lv = own.lv;
        if self.vg.whole(lv).is_some_and(Lv::is_pool) {
            return self.push_below(own, self.new_gate.is_some());
        }
        let mut behind =
            Layer { pauses: own.pauses.clone(), follows: own.follows, ..self.inner(lv, BEHIND, own.table.clone()) };
        let gets_new_gate = self.new_gate.is_some_and(|gated| gated.id == lv.id);
        let needs_gate =
            gets_new_gate || self.mapper.status(&behind.uuid).at(&own.name)?.is_some() || self.loses_legs(&own)?;
        if !needs_gate {
            self.layers.push(own);
            return Ok(());
        }
        let length = match &own.table {
            Table::Line(target) => {
                // A target with state, such as a snapshot, must not run in two devices at once.
                behind.pauses.push(own.uuid.clone());
                target.length
            }
            Table::Extents | Table::Gate(_) | Table::Mirror | Table::Part => self.vg.sectors(lv),
        };
        self.layers.extend([behind, Layer { table: Table::Gate(length), pauses: Vec::new(), follows: false, ..own }]);
        Ok(())
    }

    /// Whether an open mirrored volume is becoming linear. It then needs its own gate instead of the gates of its legs.
    fn loses_legs(&self, own: &Layer<'_>) -> Result<bool> {
        Ok(was_mirrored(self.mapper, self.vg, own.lv).at(&own.name)?
            && self.mapper.status(&own.uuid).at(&own.name)?.is_some_and(|info| info.open_count > 0))
    }

    /// Adds a layer below a pool or snapshot. A layer with extents gets a gate if `is_gated`, or keeps its gate.
    pub fn push_below(&mut self, layer: Layer<'a>, is_gated: bool) -> Result<()> {
        let behind = Layer { name: layer.name.clone() + BEHIND, uuid: layer.uuid.clone() + BEHIND, ..layer.clone() };
        if layer.table == Table::Extents && (is_gated || self.mapper.status(&behind.uuid).at(&layer.name)?.is_some()) {
            self.layers.extend([behind, Layer { table: Table::Gate(self.vg.sectors(layer.lv)), ..layer }]);
        } else {
            self.layers.push(layer);
        }
        Ok(())
    }

    pub fn has(&self, uuid: &str) -> bool {
        self.layers.iter().any(|layer| layer.uuid == uuid)
    }

    /// The volume whose name is the value of the metadata key `key` of `lv`.
    pub fn named_by(&self, lv: &Lv, key: &str) -> Result<&'a Lv> {
        self.vg.named_by(lv, key).ok_or_else(|| self.damaged(lv, &format!("has no valid {key}")))
    }

    pub fn number(&self, lv: &Lv, key: &str) -> Result<u64> {
        lv.number(key).ok_or_else(|| self.damaged(lv, &format!("has no valid {key}")))
    }

    fn damaged(&self, lv: &Lv, what: &str) -> Stop {
        Stop::failed(format_args!("Logical volume {}/{} {what}. Its metadata is damaged.", self.vg.name, lv.name))
    }
}

/// The uuids of all devices that a family can have, from the bottom up. Remove the devices in reverse order.
pub fn possible(vg: &Vg, root: &Lv) -> Vec<String> {
    let mut uuids = Vec::new();
    add_possible(vg, root, &mut Vec::new(), &mut uuids);
    uuids
}

fn add_possible<'a>(vg: &'a Vg, lv: &'a Lv, seen: &mut Vec<&'a str>, uuids: &mut Vec<String>) {
    if seen.contains(&lv.name.as_str()) {
        return;
    }
    seen.push(&lv.name);
    let inner = |lv, suffix| dm_uuid(vg, lv) + suffix;
    for part in vg.parts(lv) {
        add_possible(vg, part, seen, uuids);
    }
    if lv.is_pool() {
        uuids.extend([inner(lv, TPOOL), own_uuid(vg, lv)]);
        for thin in vg.thin_volumes(lv) {
            add_possible(vg, thin, seen, uuids);
        }
        return;
    }
    if vg.whole(lv).is_some_and(Lv::is_pool) {
        uuids.extend([own_uuid(vg, lv) + BEHIND, own_uuid(vg, lv)]);
        return;
    }
    uuids.extend([inner(lv, REAL) + BEHIND, inner(lv, REAL)]);
    // The origin comes last, so it is removed first: a write to it without its snapshots would corrupt them.
    for snapshot in vg.snapshots_of(lv) {
        uuids.push(inner(snapshot.store, COW) + BEHIND);
        uuids.extend([COW, BEHIND, ""].map(|suffix| inner(snapshot.store, suffix)));
    }
    uuids.extend([inner(lv, BEHIND), own_uuid(vg, lv)]);
}

/// Checks that this program can activate, deactivate and remove the volume.
///
/// # Errors
/// The volume is a part of another one, or its family has a volume of a type that only LVM2 maps.
pub fn mappable(vg: &Vg, lv: &Lv) -> Result<()> {
    if !matches!(Roles::of(vg).role(lv), Role::Plain | Role::Origin | Role::Snapshot | Role::Merging) {
        return Err(Stop::failed(format_args!("Logical volume {}/{} is a part of another one.", vg.name, lv.name)));
    }
    match unmappable(vg, lv) {
        None => Ok(()),
        Some(Unmappable { member, kind }) => Err(Stop::failed(format_args!(
            "Logical volume {}/{} is of type {kind}, which vg-tool does not map; LVM2 does.",
            vg.name, member.name
        ))),
    }
}

/// A volume that only LVM2 can activate.
pub struct Unmappable<'a> {
    pub member: &'a Lv,
    /// Its segment type, or what is special about it. The field `unmapped_type` shows it.
    pub kind: &'a str,
}

/// The first such volume in the family of `lv`.
pub fn unmappable<'a>(vg: &'a Vg, lv: &'a Lv) -> Option<Unmappable<'a>> {
    let roles = Roles::of(vg);
    for member in vg.with_dependents(vg.root(lv)) {
        let is_external = roles.role(member) == Role::Origin && vg.snapshots_of(member).is_empty();
        let is_mirrored = matches!(member.kind(), "raid1" | "mirror");
        let kind = match member.segments.iter().find(|segment| !KINDS.contains(&segment.kind.as_str())) {
            Some(segment) => segment.kind.as_str(),
            None if is_mirrored && Mirrored::of(vg, member).is_none() => "mirror with special settings",
            None if is_mirrored && member.id != vg.root(lv).id => "mirror inside another volume",
            None if is_mirrored && !vg.is_clustered() && roles.role(member) == Role::Origin => "mirror with snapshots",
            None if member.status.has("LOCKED") => "pvmove",
            None if is_external || member.text("external_origin").is_some() => "thin with an external origin",
            None if member.text("merge").is_some() => "merging thin",
            None => continue,
        };
        return Some(Unmappable { member, kind });
    }
    None
}

//! Reads the device-mapper tables of this host's mirrored volumes, which show the kernel's view of their legs. The main
//! loop compares that view with the cluster's records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use nines_sys::dm::{By, Control};
use replica::gate::BEHIND;
use replica::host_raid::{LEGS, SyncAction, Top};

use crate::decide::cluster_view::View;
use crate::decide::legs::Table;

/// A mirrored volume that is active or parked on this host.
pub struct Device {
    /// The UUIDs of the group and of the volume.
    pub id: String,
    /// The device's path below /dev/mapper.
    pub path: String,
    /// The major and minor numbers of the device that combines the legs.
    pub numbers: (u32, u32),
    /// The minor numbers of the gates in its table.
    pub minors: BTreeSet<u32>,
    pub table: Table,
}

/// This host's volumes that have a table with legs, or may need one.
pub struct Volumes {
    /// No table was read before this time.
    pub read_at: Instant,
    pub mirrored: Vec<Device>,
    /// The ids and the paths of the parked volumes.
    pub parked: Vec<(String, String)>,
    /// The path of each other active volume, by its id.
    others: BTreeMap<String, String>,
}

impl Volumes {
    /// Asks the kernel. A volume that is just being removed may be missing.
    pub fn read(control: &Control) -> Self {
        let read_at = Instant::now();
        let listed = control.list().unwrap_or_default();
        let by_id = listed.iter().filter_map(|it| Some((it.uuid.as_deref()?.strip_prefix("LVM-")?, it)));
        let by_id: BTreeMap<_, _> = by_id.collect();
        let id_by_numbers: BTreeMap<_, _> =
            by_id.iter().map(|(id, it)| (format!("{}:{}", it.major, it.minor), *id)).collect();
        let is_suspended = |id: &str| {
            by_id.contains_key(id)
                && matches!(control.status(By::Uuid(&format!("LVM-{id}"))), Ok(Some(it)) if it.suspended)
        };
        let others = by_id.iter().map(|(id, it)| ((*id).to_owned(), format!("/dev/mapper/{}", it.name))).collect();
        let mut volumes = Self { read_at, mirrored: Vec::new(), parked: Vec::new(), others };

        for (id, legs) in by_id.iter().filter_map(|(id, legs)| Some((id.strip_suffix(LEGS)?, legs))) {
            // While a linear volume is converted to a mirror, the suspended device is the one behind its old gate.
            let is_changing = [BEHIND, "", LEGS].iter().any(|layer| is_suspended(&format!("{id}{layer}")));
            let Some(top) = Top::of(control, id) else { continue };
            let is_changing = is_changing || top.has_grown;
            // A killed vg-tool may have left the legs without the volume's own device. They can fail all the same.
            let path = format!("/dev/mapper/{}", legs.name.strip_suffix(LEGS).unwrap_or_default());
            let path = volumes.others.remove(id).unwrap_or(path);
            if top.is_parked {
                volumes.parked.push((id.to_owned(), path.clone()));
            }

            let parts =
                top.parts.iter().filter_map(|(numbers, it)| Some(((*id_by_numbers.get(numbers)?).to_owned(), *it)));
            let is_idle = top.action == SyncAction::Idle;
            let (position, _total) = top.synced;
            let table = Table {
                parts: parts.collect(),
                is_raid: top.is_raid,
                is_changing,
                is_idle,
                keeps_bits: is_idle && top.keeps_bits(),
                has_gap: false,
                position,
            };
            let minors = table.parts.keys().filter_map(|id| Some(by_id.get(id.as_str())?.minor)).collect();
            volumes.mirrored.push(Device { id: id.to_owned(), path, numbers: (legs.major, legs.minor), minors, table });
        }
        volumes
    }

    /// Whether all are of type `raid1`, and the kernel does nothing with them but serve their requests.
    pub fn are_all_idle(&self) -> bool {
        let is_idle = |table: &Table| table.is_raid && table.is_idle && !table.is_changing && !table.is_resyncing();
        self.mirrored.iter().all(|device| is_idle(&device.table))
    }

    /// The paths of the active volumes that are recorded as mirrors, but have no mirror table yet. vg-tool is converting
    /// them, or was killed during the conversion, so they may be suspended.
    pub fn unconverted<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a String> {
        let mirrors = if view.quorate { view.known.mirrors.as_slice() } else { &[] };
        mirrors.iter().filter_map(|stored| self.others.get(&stored.id))
    }
}

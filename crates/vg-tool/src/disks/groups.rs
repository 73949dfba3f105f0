//! Finds the volume groups on all disks, by LVM2's rules. The metadata with the highest sequence number wins. A disk
//! that this metadata does not list is outdated. A listed disk that is not found is missing.
//!
//! For some contradictions LVM2 only warns, and still changes the group. This program refuses the change.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use lvm2_format::{Id, Vg};

use crate::args::conf::Conf;
use crate::args::stop::{Result, Stop};
use crate::disks::claims;
use crate::disks::dev::member::{Checks, Whole};
use crate::disks::dev::{self, Device, Filter};
use crate::disks::scan::{Content, Found, Texts};
use crate::disks::stamps::is_replaced;

/// The result of a scan of all disks.
#[derive(Debug, Default)]
pub struct World {
    /// All block devices that pass the filter, with or without a label.
    pub devices: Vec<Device>,
    /// The devices that are physical volumes.
    pub pvs: Vec<Found>,
    /// The volume groups, ordered by name.
    pub groups: Vec<Group>,
    /// Devices that are not used because another device has the same id.
    pub duplicates: Vec<Found>,
    /// Devices whose label is damaged, or that cannot be read at all.
    pub unreadable: Vec<Device>,
    /// Warnings that are not about a particular group.
    pub warnings: Vec<String>,
}

/// A volume group, and the disks on which it was found.
#[derive(Debug)]
pub struct Group {
    pub vg: Rc<Vg>,
    /// For each of its physical volumes the index in [`World::pvs`], or `None` if it is missing.
    pub devices: Vec<Option<usize>>,
    /// Indexes of devices that have old metadata of the group and no longer belong to it.
    pub outdated: Vec<usize>,
    /// The ids of the physical volumes whose disk was replaced. The new disk has the same id, but not the data.
    pub replaced: Vec<Id>,
    /// The ids of the disks that can only be read. They are known once a clustered group is locked.
    pub unwritable: Vec<Id>,
    pub warnings: Vec<String>,
    /// Why the group must not be changed, if its disks contradict each other.
    pub unsafe_to_change: Option<String>,
    /// Whether the group's metadata differs from disk to disk. That is normal while a command writes it.
    pub unsettled: bool,
    /// Whether another host owns the group by its system id.
    pub is_foreign: bool,
}

impl World {
    /// Scans every device that lvm.conf allows, and assembles the volume groups.
    #[must_use]
    pub fn scan(conf: &Conf, filter: &Filter) -> Self {
        Self::scan_with(conf, filter, |_| None)
    }

    /// As [`Self::scan`], without waiting for slow disks if the others describe their groups. No metadata may be written
    /// from the result if it [`has_slow`](Self::has_slow) disks.
    #[must_use]
    pub fn scan_quickly(conf: &Conf, filter: &Filter) -> Self {
        if replica::slow::is_any() {
            let world = Self::scan_with(conf, filter, Found::slow);
            let all_slow_disks_have_a_group =
                (0..world.pvs.len()).all(|pv| !world.pvs[pv].is_slow || world.group_of(pv).is_some());
            if all_slow_disks_have_a_group {
                return world;
            }
        }
        Self::scan(conf, filter)
    }

    /// Whether the scan has skipped a disk because it is slow.
    #[must_use]
    pub fn has_slow(&self) -> bool {
        self.pvs.iter().any(|pv| pv.is_slow)
    }

    /// Scans the devices. A device for which `known` has a result is not read.
    fn scan_with(conf: &Conf, filter: &Filter, known: fn(&Device) -> Option<Found>) -> Self {
        let mut devices = dev::candidates(conf, filter);
        let mut texts = Texts::new(Checks::of(conf));
        let mut warnings = Vec::new();
        let mut found = Vec::new();
        let mut unreadable = Vec::new();
        for device in devices.iter_mut().filter(|device| device.part_of.is_none()) {
            if let Some(pv) = known(device) {
                found.push(pv);
                continue;
            }
            let content = texts.scan(device);
            let pv = if let Ok(Content::PhysicalVolume(pv)) = &content { Some(pv) } else { None };
            // Use the disks of clustered groups even if the devices file lacks them: LVM2 never lists them there.
            let is_in_clustered_group =
                pv.is_some_and(|pv| pv.areas.iter().flat_map(|area| &area.text).any(|vg| vg.is_clustered()));
            if !is_in_clustered_group && !filter.lists(device, pv.map(|pv| pv.label.id)) {
                device.part_of = Some(Whole::Unlisted);
                continue;
            }
            match content {
                Ok(Content::PhysicalVolume(pv)) => found.push(*pv),
                Ok(Content::Member) => device.part_of = Some(Whole::Md),
                Ok(Content::Other) => {}
                Err(problem) => {
                    warnings.push(problem);
                    unreadable.push(device.clone());
                }
            }
        }
        texts.end();

        let mut world = assemble(found);
        if conf.flag("metadata", "check_pv_device_sizes", true) {
            for group in &mut world.groups {
                claims::warn_of_sizes(group, &world.pvs);
            }
        }
        for group in &mut world.groups {
            group.is_foreign = !conf.owns(group.vg.system_id.as_deref());
        }
        world.devices = devices;
        world.unreadable = unreadable;
        world.warnings.splice(0..0, warnings);
        world
    }

    /// The group with this name.
    ///
    /// # Errors
    /// No group has this name, or several groups have it.
    pub fn group(&self, name: &str) -> Result<&Group> {
        self.index_of(name).map(|index| &self.groups[index])
    }

    /// The index of a group in [`World::groups`].
    ///
    /// # Errors
    /// As [`World::group`].
    pub fn index_of(&self, name: &str) -> Result<usize> {
        let named = (0..self.groups.len()).filter(|index| self.groups[*index].vg.name == name);
        // Each host on a shared network may have its own group of this name.
        let has_own = named.clone().any(|index| !self.groups[index].is_foreign);
        let mut groups = named.filter(|index| !(has_own && self.groups[*index].is_foreign));
        let cannot = format!("Cannot process volume group {name}");
        match (groups.next(), groups.next()) {
            (Some(index), None) => Ok(index),
            (None, _) => Err(Stop::failed(format_args!("Volume group \"{name}\" not found")).then(cannot)),
            (Some(_), Some(_)) => Err(Stop::failed(format_args!(
                "Multiple VGs found with the same name: skipping {name}\nUse --select vg_uuid=<uuid> in place of the VG name."
            ))),
        }
    }

    /// The group that a physical volume belongs to, and its index there.
    #[must_use]
    pub fn group_of(&self, pv: usize) -> Option<(&Group, usize)> {
        self.groups
            .iter()
            .find_map(|group| group.devices.iter().position(|device| *device == Some(pv)).map(|at| (group, at)))
    }

    /// For each physical volume of `vg`: its index in [`World::pvs`], or `None` if its device is not there.
    #[must_use]
    pub fn devices_of(&self, vg: &Vg) -> Vec<Option<usize>> {
        vg.pvs.iter().map(|pv| self.pvs.iter().position(|found| found.label.id == pv.id)).collect()
    }

    /// The physical volumes in `pvs` that belong to no group.
    #[must_use]
    pub fn unowned(&self, pvs: &[usize]) -> Vec<usize> {
        pvs.iter().copied().filter(|pv| self.group_of(*pv).is_none()).collect()
    }

    /// Notes which disks of the group `at` can only be read. Their older metadata is no reason to write the group again.
    pub fn set_unwritable(&mut self, at: usize, disks: Vec<Id>) {
        let group = &mut self.groups[at];
        let others = group.devices.iter().flatten().map(|pv| &self.pvs[*pv]).filter(|pv| !disks.contains(&pv.label.id));
        let mut texts = others.flat_map(|pv| &pv.areas).flat_map(|area| &area.text);
        if !disks.is_empty() {
            let a_writable_disk_differs = texts.any(|text| *text != group.vg);
            group.unsettled &= a_writable_disk_differs;
        }
        group.unwritable = disks;
    }

    /// The index of the physical volume on a device.
    #[must_use]
    pub fn pv_on(&self, device: &Device) -> Option<usize> {
        self.pvs.iter().position(|pv| pv.device == *device)
    }
}

impl Group {
    /// The indexes of the missing physical volumes. A present disk also counts as missing if it has volumes, and either
    /// has the MISSING flag from an earlier change or was replaced: its data may be stale.
    #[must_use]
    pub fn missing(&self) -> Vec<usize> {
        let used = LazyCell::new(|| self.vg.used());
        let marked = |index: usize| {
            let pv = &self.vg.pvs[index];
            pv.is_marked_missing() || self.replaced.contains(&pv.id)
        };
        (0..self.devices.len())
            .filter(|index| {
                self.devices[*index].is_none() || (marked(*index) && used.iter().any(|(pv, _, _)| pv == index))
            })
            .collect()
    }

    /// The indexes of the physical volumes that take no data: they are missing, or can only be read.
    #[must_use]
    pub fn failed(&self) -> Vec<usize> {
        let missing = self.missing();
        (0..self.devices.len())
            .filter(|at| missing.contains(at) || self.unwritable.contains(&self.vg.pvs[*at].id))
            .collect()
    }

    /// The device of a physical volume, as reports show it.
    #[must_use]
    pub fn device_name(&self, world: &World, index: usize) -> String {
        self.devices[index].map_or_else(|| "[unknown]".into(), |pv| world.pvs[pv].device.name())
    }
}

/// Sorts the physical volumes into groups, and collects the warnings about duplicates and damaged metadata.
fn assemble(found: Vec<Found>) -> World {
    let mut warnings = Vec::new();
    let newest = newest(&found);
    let (pvs, duplicates) = choose(found, &newest, &mut warnings);
    let by_id: HashMap<Id, usize> = pvs.iter().enumerate().map(|(index, pv)| (pv.label.id, index)).collect();
    // Looks for the newest metadata again, because it may have been on a duplicate that is not used.
    let mut groups: Vec<Group> = self::newest(&pvs).values().map(|vg| group(vg, &pvs, &by_id, &duplicates)).collect();
    groups.sort_by(|a, b| (&a.vg.name, a.vg.id).cmp(&(&b.vg.name, b.vg.id)));
    for pair in groups.windows(2).filter(|pair| pair[0].vg.name == pair[1].vg.name) {
        let [a, b] = [&pair[0].vg, &pair[1].vg];
        warnings.push(format!("WARNING: VG name {} is used by VGs {} and {}.", a.name, a.id, b.id));
        warnings.push("Fix duplicate VG names with vgrename uuid, a device filter, or system IDs.".into());
    }
    for pv in &pvs {
        for (number, area) in pv.areas.iter().enumerate() {
            if let Some(problem) = &area.problem {
                let name = pv.device.name();
                let offset = pv.label.metadata[number].offset;
                match area.header {
                    None => warnings.push(format!("WARNING: bad metadata header on {name} at {offset}.")),
                    Some(header) if problem.is_checksum => {
                        let offset = offset.saturating_add(header.slots[0].offset);
                        warnings.push(format!("WARNING: Checksum error on {name} at offset {offset}."));
                    }
                    Some(_) => {}
                }
                let number = number + 1;
                warnings.push(format!("WARNING: bad metadata on {name} in mda{number}: {}", problem.cause));
                warnings.push(format!("WARNING: repair VG metadata on {name} with vgck --updatemetadata."));
            }
        }
    }
    World { devices: Vec::new(), pvs, groups, duplicates, unreadable: Vec::new(), warnings }
}

/// The metadata with the highest sequence number for each group id.
fn newest(found: &[Found]) -> BTreeMap<Id, Rc<Vg>> {
    let mut newest: BTreeMap<Id, Rc<Vg>> = BTreeMap::new();
    for text in found.iter().flat_map(|pv| &pv.areas).filter_map(|area| area.text.as_ref()) {
        let best = newest.entry(text.id).or_insert_with(|| Rc::clone(text));
        if text.seqno > best.seqno {
            *best = Rc::clone(text);
        }
    }
    newest
}

/// What a device has in common with the description of its physical volume. The first field counts most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fit {
    has_size: bool,
    has_name: bool,
}

/// Chooses between devices with the same id: the device that fits the metadata best, or else the one that
/// LVM2 scans first. Returns the chosen devices, and then the rejected duplicates.
fn choose(found: Vec<Found>, newest: &BTreeMap<Id, Rc<Vg>>, warnings: &mut Vec<String>) -> (Vec<Found>, Vec<Found>) {
    let mut chosen: Vec<Found> = Vec::new();
    let mut others = Vec::new();
    for pv in found {
        let Some(at) = chosen.iter().position(|other| other.label.id == pv.label.id) else {
            chosen.push(pv);
            continue;
        };
        let described = newest.values().flat_map(|vg| &vg.pvs).find(|described| described.id == pv.label.id);
        let rank = |pv: &Found| Fit {
            has_size: described.is_some_and(|described| described.dev_size == pv.size / 512),
            has_name: described.is_some_and(|described| described.device == pv.device.name()),
        };
        let mine = rank(&pv);
        let theirs = rank(&chosen[at]);
        let reason = if mine.has_size != theirs.has_size {
            "device size is correct"
        } else if mine.has_name != theirs.has_name {
            "device name matches previous"
        } else {
            "device was seen first"
        };
        let is_scanned_first = pv.device.scan_order() < chosen[at].device.scan_order();
        let wins = mine > theirs || (mine == theirs && is_scanned_first);
        let loser = if wins { std::mem::replace(&mut chosen[at], pv) } else { pv };
        let id = loser.label.id;
        warnings.push(format!("WARNING: Not using device {} for PV {id}.", loser.device.name()));
        warnings.push(format!("WARNING: PV {id} prefers device {} because {reason}.", chosen[at].device.name()));
        others.push(loser);
    }
    (chosen, others)
}

/// Finds the disks of the group whose newest metadata is `vg`, and notes where they contradict that metadata.
fn group(vg: &Rc<Vg>, pvs: &[Found], by_id: &HashMap<Id, usize>, duplicates: &[Found]) -> Group {
    let name = vg.name.clone();
    let devices: Vec<Option<usize>> = vg.pvs.iter().map(|pv| by_id.get(&pv.id).copied()).collect();
    let mut group = Group {
        devices,
        outdated: Vec::new(),
        replaced: Vec::new(),
        unwritable: Vec::new(),
        warnings: Vec::new(),
        unsafe_to_change: None,
        unsettled: false,
        is_foreign: false,
        vg: Rc::clone(vg),
    };
    claims::mark_departed_as_missing(&mut group, pvs);

    // Compare the text on each disk with the newest one.
    let mut newest_on: Option<String> = None;
    for (index, pv) in pvs.iter().enumerate() {
        for text in pv.areas.iter().filter_map(|area| area.text.as_ref()).filter(|text| text.id == vg.id) {
            let device = pv.device.name();
            let other = newest_on.as_deref().unwrap_or("another device");
            if !group.devices.contains(&Some(index)) {
                group.outdated.push(index);
                group.warnings.push(format!(
                    "WARNING: outdated PV {device} seqno {} has been removed in current VG {name} seqno {}.",
                    text.seqno, vg.seqno
                ));
            } else if text.seqno < vg.seqno {
                group.unsettled = true;
                group.warnings.push(format!(
                    "WARNING: ignoring metadata seqno {} on {device} for seqno {} on {other} for VG {name}.",
                    text.seqno, vg.seqno
                ));
            } else if !Rc::ptr_eq(text, vg) && text.as_ref() != vg.as_ref() {
                // Two hosts changed the group at the same time without a common lock. The next write
                // would destroy one of the changes.
                group.unsettled = true;
                let cause = format!("VG {name} seqno {} on {device} differs from the one on {other}", vg.seqno);
                group.warnings.push(format!("WARNING: {cause}."));
                group.unsafe_to_change = Some(cause);
            } else {
                newest_on.get_or_insert(device);
            }
        }
    }
    group.outdated.dedup();
    if group.unsettled {
        group.warnings.push(format!("WARNING: Inconsistent metadata found for VG {name}."));
    }

    for (pv, _) in vg.pvs.iter().zip(&group.devices).filter(|(_, device)| device.is_none()) {
        group.warnings.push(format!("WARNING: Couldn't find device with uuid {}.", pv.id));
        group.warnings.push(format!("WARNING: VG {name} is missing PV {} (last written to {}).", pv.id, pv.device));
    }
    for index in group.missing().into_iter().filter(|index| group.devices[*index].is_some()) {
        let id = vg.pvs[index].id;
        group.warnings.push(format!("WARNING: VG {name} was previously updated while PV {id} was missing."));
    }

    let used = LazyCell::new(|| vg.used());
    for (index, pv) in vg.pvs.iter().enumerate() {
        if let Some(found) = group.devices[index].map(|at| &pvs[at]).filter(|found| is_replaced(pv, found))
            && used.iter().any(|(pv, ..)| *pv == index)
        {
            group.replaced.push(pv.id);
            group.warnings.push(format!(
                "WARNING: {} has the id of PV {}, but not its data. To use it in that place: vgcfgrestore {name}",
                found.device.name(),
                pv.id
            ));
        }
    }
    if duplicates.iter().any(|other| vg.pvs.iter().any(|pv| pv.id == other.label.id)) {
        let cause = format!("Cannot update volume group {name} with duplicate PV devices.");
        group.unsafe_to_change.get_or_insert(cause);
    }
    group
}

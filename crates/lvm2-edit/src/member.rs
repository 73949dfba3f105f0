//! Adds, resizes and removes the physical volumes (disks) of a group, and marks them as missing.

use lvm2_format::vg::{Flags, PV_FLAGS, PV_STATUS};
use lvm2_format::{Id, Label, Lv, Pv, Segment, Vg};

use crate::refusal::Refusal;

/// A disk with a label.
#[derive(Debug, Clone, Copy)]
pub struct Disk<'a> {
    pub device: &'a str,
    /// The size of the disk, in bytes.
    pub size: u64,
    pub label: &'a Label,
}

/// Adds a disk to the group, with as many extents as fit between its metadata areas.
///
/// # Errors
/// The group has the disk already, or its maximum of physical volumes, or the disk is too large.
pub fn add_pv(mut vg: Vg, disk: Disk<'_>) -> Result<Vg, Refusal> {
    let label = disk.label;
    if vg.pvs.iter().any(|pv| pv.id == label.id) {
        return Err(Refusal::PvExists { vg: vg.name, device: disk.device.to_owned() });
    }
    if vg.max_pv > 0 && vg.pvs.len() >= usize::try_from(vg.max_pv).unwrap_or(usize::MAX) {
        return Err(Refusal::TooManyPvs { max: vg.max_pv, vg: vg.name, device: disk.device.to_owned() });
    }
    let start = label.data_start() / 512;
    let (dev_size, pe_count) = room(&vg, start, disk)?;
    let bootloader = label.extension.as_ref().and_then(|extension| extension.bootloader.first());
    vg.pvs.push(Pv {
        key: unused_key(&vg),
        id: label.id,
        device: disk.device.to_owned(),
        device_id_type: None,
        device_id: None,
        status: Flags::of(PV_STATUS, &["ALLOCATABLE"]),
        flags: Flags::default(),
        tags: Vec::new(),
        dev_size,
        pe_start: start,
        pe_count,
        bootloader: bootloader.map(|region| (region.offset / 512, region.size / 512)),
    });
    Ok(vg)
}

/// Returns the physical volume's size in sectors, and how many extents fit on it from the sector `start` on.
fn room(vg: &Vg, start: u64, Disk { device, size, label }: Disk<'_>) -> Result<(u64, u32), Refusal> {
    // The label may reserve the end of the disk for something else, or the disk may have grown since it was labelled.
    let dev_size = if label.device_size == 0 { size } else { label.device_size } / 512;
    // A second metadata area lies after the extents.
    let later_areas = label.metadata.iter().map(|area| area.offset / 512).filter(|area| *area >= start);
    let end = later_areas.fold(dev_size.min(size / 512), u64::min);
    let extents = end.saturating_sub(start) / vg.extent_size;
    let extents = u32::try_from(extents).map_err(|_| Refusal::BadPvSize(device.to_owned()))?;
    Ok((dev_size, extents))
}

/// Gives a physical volume as many extents as its new label has room for.
///
/// # Errors
/// The disk is not in the group, or a volume has extents beyond the new end.
pub fn resize_pv(mut vg: Vg, disk: Disk<'_>) -> Result<Vg, Refusal> {
    let device = disk.device.to_owned();
    let Some(at) = vg.pvs.iter().position(|pv| pv.id == disk.label.id) else { return Err(Refusal::NoSuchPv(device)) };
    let (dev_size, count) = room(&vg, vg.pvs[at].pe_start, disk)?;
    if vg.used().iter().any(|(pv, start, length)| *pv == at && start.saturating_add(*length) > count) {
        return Err(Refusal::LaterExtents { device, count });
    }
    vg.pvs[at].dev_size = dev_size;
    vg.pvs[at].pe_count = count;
    Ok(vg)
}

/// Removes a physical volume that holds no extent of any volume.
///
/// # Errors
/// The physical volume is not in the group, is in use, or is the group's last one.
pub fn remove_pv(mut vg: Vg, id: Id) -> Result<Vg, Refusal> {
    let Some(at) = vg.pvs.iter().position(|pv| pv.id == id) else {
        return Err(Refusal::NoSuchPv(id.to_string()));
    };
    let device = vg.pvs[at].device.clone();
    if vg.used().iter().any(|(pv, _, _)| *pv == at) {
        return Err(Refusal::PvInUse(device));
    }
    if vg.pvs.len() == 1 {
        return Err(Refusal::LastPv { vg: vg.name, device });
    }
    vg.pvs.remove(at);
    Ok(vg)
}

/// Checks that physical volumes may be added to the group and removed from it.
///
/// # Errors
/// An admin has marked the group as not resizeable.
pub fn check_resizeable(vg: &Vg) -> Result<(), Refusal> {
    if vg.status.has("RESIZEABLE") { Ok(()) } else { Err(Refusal::NotResizeable(vg.name.clone())) }
}

/// Sets or clears the `MISSING` flag of a physical volume. The flag means that the disk's data may be stale.
#[must_use]
pub fn mark_missing(mut vg: Vg, id: Id, is_missing: bool) -> Vg {
    if let Some(pv) = vg.pvs.iter_mut().find(|pv| pv.id == id) {
        pv.flags.set(PV_FLAGS, "MISSING", is_missing);
        // Old versions of LVM2 wrote `MISSING` into `status` instead of `flags`.
        pv.status.set(PV_STATUS, "MISSING", false);
    }
    vg
}

/// The names of the volumes that have extents on one of these physical volumes.
#[must_use]
pub fn volumes_on(vg: &Vg, ids: &[Id]) -> Vec<String> {
    let is_there = |key: &str| vg.pv(key).is_some_and(|pv| ids.contains(&pv.id));
    let uses = |lv: &&Lv| lv.segments.iter().flat_map(Segment::areas).any(|area| is_there(&area.on));
    vg.lvs.iter().filter(uses).map(|lv| lv.name.clone()).collect()
}

/// A key such as `pv3` that no physical volume of the group has.
pub(crate) fn unused_key(vg: &Vg) -> String {
    (vg.pvs.len()..).map(|number| format!("pv{number}")).find(|key| vg.pv(key).is_none()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use lvm2_format::Region;

    use super::*;
    use crate::samples::group;

    const MIB: u64 = 1 << 20;

    fn label(number: u8) -> Label {
        let metadata = vec![Region { offset: 4096, size: MIB - 4096 }, Region { offset: 31 * MIB, size: MIB }];
        let data = vec![Region { offset: MIB, size: 0 }];
        Label { sector: 1, id: Id::from_random([number; 32]), device_size: 0, data, metadata, extension: None }
    }

    #[test]
    fn extents_lie_between_the_metadata_areas() {
        let vg = add_pv(group(), Disk { device: "/dev/b", size: 32 * MIB, label: &label(1) }).unwrap();
        let pv = &vg.pvs[1];
        assert_eq!((pv.key.as_str(), pv.pe_start, pv.pe_count), ("pv1", 2048, 7));
    }

    #[test]
    fn extents_end_where_the_label_says_although_the_disk_is_larger() {
        let count =
            |label: &Label| add_pv(group(), Disk { device: "/dev/b", size: 64 * MIB, label }).unwrap().pvs[1].pe_count;
        assert_eq!(count(&label(1)), 7, "at the second metadata area");
        assert_eq!(count(&Label { device_size: 16 * MIB, metadata: Vec::new(), ..label(1) }), 3);
    }

    #[test]
    fn a_key_is_never_given_twice() {
        let add = |vg, number| add_pv(vg, Disk { device: "/dev/b", size: 32 * MIB, label: &label(number) }).unwrap();
        let vg = remove_pv(add(add(group(), 1), 2), label(1).id).unwrap();
        let vg = add(vg, 3);
        assert_eq!(vg.pvs.iter().map(|pv| pv.key.as_str()).collect::<Vec<_>>(), ["pv0", "pv2", "pv3"]);
    }

    #[test]
    fn a_disk_that_does_not_fit_the_group_is_refused() {
        let label_b = label(1);
        let disk = |size| Disk { device: "/dev/b", size, label: &label_b };
        let one = Vg { lvs: Default::default(), ..group() };
        let used = group().pvs[0].id;
        let last = one.pvs[0].id;
        let endless = Label { device_size: 0, metadata: Vec::new(), ..label(1) };
        let two = add_pv(group(), disk(32 * MIB)).unwrap();
        for (result, wanted) in [
            (add_pv(two, disk(32 * MIB)), Refusal::PvExists { vg: "fx1".into(), device: "/dev/b".into() }),
            (
                add_pv(Vg { max_pv: 1, ..group() }, disk(32 * MIB)),
                Refusal::TooManyPvs { vg: "fx1".into(), device: "/dev/b".into(), max: 1 },
            ),
            (add_pv(group(), Disk { label: &endless, ..disk(1 << 60) }), Refusal::BadPvSize("/dev/b".into())),
            (remove_pv(group(), used), Refusal::PvInUse(group().pvs[0].device.clone())),
            (remove_pv(one, last), Refusal::LastPv { vg: "fx1".into(), device: group().pvs[0].device.clone() }),
            (remove_pv(group(), label(9).id), Refusal::NoSuchPv(label(9).id.to_string())),
        ] {
            assert_eq!(result.unwrap_err(), wanted);
        }
    }
}

//! Checks for a rollback to earlier metadata of a group: whether it fits the disks, and which volumes would change.

use std::ops::Range;

use lvm2_format::{Id, Lv, Mapping, Pv, Region, Segment, Vg};

use crate::member::Disk;
use crate::refusal::Refusal;

/// Checks that the extents of `pv` are on the disk, and that no metadata area lies among them. A disk that got a new
/// label may have another layout, and writing its metadata would then destroy data.
///
/// # Errors
/// The disk is too small, or has another layout.
pub fn check_fit(vg: &Vg, pv: &Pv, disk: Disk<'_>) -> Result<(), Refusal> {
    let start = pv.pe_start.saturating_mul(512);
    let end = u64::from(pv.pe_count).saturating_mul(vg.extent_size).saturating_mul(512).saturating_add(start);
    let is_inside = |area: &Region| area.offset < end && start < area.offset.saturating_add(area.size);
    if end > disk.size || disk.label.metadata.iter().any(is_inside) {
        return Err(Refusal::OtherLayout { device: disk.device.to_owned(), start, end });
    }
    Ok(())
}

/// The volumes of `now` that `earlier` does not have with the same name and in the same place on the disks.
#[must_use]
pub fn changed_volumes<'a>(now: &'a Vg, earlier: &Vg) -> Vec<&'a Lv> {
    let is_unchanged = |lv: &Lv| {
        let Some(old) = earlier.lv(&lv.name).filter(|old| old.id == lv.id) else { return false };
        now.extent_size == earlier.extent_size
            && lv.segments.len() == old.segments.len()
            && lv.segments.iter().zip(&old.segments).all(|(a, b)| is_same((now, a), (earlier, b)))
    };
    now.lvs.iter().filter(|lv| !is_unchanged(lv)).collect()
}

/// The volumes of `now` that have left extents which they had in `earlier`. A volume that has only grown is not listed.
#[must_use]
pub fn moved_volumes<'a>(now: &'a Vg, earlier: &Vg) -> Vec<&'a Lv> {
    let has_moved = |lv: &&Lv| {
        let Some(old) = earlier.lvs.with_id(lv.id) else { return false };
        let kept = sectors(now, lv);
        let is_kept = |(disk, run): &(Id, Range<u64>)| {
            kept.iter().any(|(other, larger)| other == disk && larger.start <= run.start && run.end <= larger.end)
        };
        !sectors(earlier, old).iter().all(is_kept)
    };
    changed_volumes(now, earlier).into_iter().filter(has_moved).collect()
}

/// The disk and the sectors of each area of the volume.
fn sectors(vg: &Vg, lv: &Lv) -> Vec<(Id, Range<u64>)> {
    let mut runs = Vec::new();
    for segment in &lv.segments {
        for (disk, extent) in places(vg, segment) {
            let Some((id, first)) = disk else { continue };
            let at = |extent: u64| extent.saturating_mul(vg.extent_size).saturating_add(first);
            runs.push((id, at(extent.into())..at(u64::from(extent) + u64::from(segment.area_length()))));
        }
    }
    runs
}

/// Whether two segments, each in its own version of the group, map the same extents in the same way.
fn is_same((a_vg, a): (&Vg, &Segment), (b_vg, b): (&Vg, &Segment)) -> bool {
    let is_same_kind = match (&a.mapping, &b.mapping) {
        (Mapping::Striped { stripe_size: a, .. }, Mapping::Striped { stripe_size: b, .. }) => a == b,
        (a, b) => a == b,
    };
    is_same_kind && a.count == b.count && places(a_vg, a) == places(b_vg, b)
}

/// For each area: the id of its disk, where that disk's extents start, and the area's first extent. Keys such as `pv1`
/// cannot be compared, because LVM2 reuses them when a disk leaves the group.
fn places(vg: &Vg, segment: &Segment) -> Vec<(Option<(Id, u64)>, u32)> {
    segment.areas().iter().map(|area| (vg.pv(&area.on).map(|pv| (pv.id, pv.pe_start)), area.extent)).collect()
}

#[cfg(test)]
mod tests {
    use lvm2_format::Label;

    use super::*;

    const TEXT: &str = include_str!("../../../tests/golden/lvm/01-single.vgcfgbackup");
    const MIB: u64 = 1 << 20;

    #[test]
    fn a_volume_changes_with_its_name_or_place_and_not_with_the_key_of_its_disk() {
        let now = Vg::parse(TEXT.as_bytes()).unwrap();
        let changed = |from: &str, to: &str| {
            let earlier = Vg::parse(TEXT.replace(from, to).as_bytes()).unwrap();
            changed_volumes(&now, &earlier).iter().map(|lv| lv.name.clone()).collect::<Vec<_>>()
        };
        assert_eq!(changed("pv0", "pv7"), [""; 0]);
        assert_eq!(changed("b-dash {", "other {"), ["b-dash"]);
        assert_eq!(changed("\"pv0\", 0", "\"pv0\", 10"), ["a"]);
        assert_eq!(changed("pe_start = 2048", "pe_start = 4096").len(), now.lvs.len());
    }

    #[test]
    fn a_metadata_area_among_the_extents_does_not_fit() {
        // The extents lie from 1 MiB to 61 MiB.
        let vg = Vg::parse(TEXT.as_bytes()).unwrap();
        let fits = |size, offset, length| {
            let metadata = vec![Region { offset, size: length }];
            let label = Label { sector: 1, id: vg.id, device_size: 0, data: Vec::new(), metadata, extension: None };
            check_fit(&vg, &vg.pvs[0], Disk { device: "/dev/a", size, label: &label }).is_ok()
        };
        assert!(fits(61 * MIB, 4096, MIB - 4096) && fits(64 * MIB, 61 * MIB, MIB));
        assert!(!fits(60 * MIB, 4096, MIB - 4096) && !fits(64 * MIB, 4096, MIB) && !fits(64 * MIB, 60 * MIB, MIB));
    }
}

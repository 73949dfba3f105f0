//! Keeps the volumes of a clustered group out of the last MiB of each disk. md and others have their signatures there, so
//! the host's udev would believe what a guest has written.

use lvm2_format::Vg;

/// The size of a disk's tail, its last MiB, in sectors.
const TAIL: u64 = 2048;

/// Returns the group without the free extents that reach into the last MiB of a disk. `None`: it has no such extents.
///
/// A disk keeps them if it could take over the data of another disk only with them. Otherwise a group that has filled its
/// disks to the end could not replace one with a disk of the same size.
#[must_use]
pub fn without_tails(vg: &Vg) -> Option<Vg> {
    // How many extents of a disk lie before its tail. `None`: all of them, or that is unknown.
    let before_tail = |at: usize| {
        let pv = &vg.pvs[at];
        // Old metadata does not have the size.
        let sectors = pv.dev_size.checked_sub(TAIL)?.saturating_sub(pv.pe_start);
        u32::try_from(sectors / vg.extent_size).ok().filter(|count| *count < pv.pe_count)
    };
    let reaching: Vec<_> = (0..vg.pvs.len()).filter_map(|at| Some((at, before_tail(at)?))).collect();
    if !vg.is_clustered() || reaching.is_empty() {
        return None;
    }
    let mut used_extents = vec![0u32; vg.pvs.len()];
    let mut used_up_to = used_extents.clone();
    for (pv, start, count) in vg.used() {
        used_extents[pv] = used_extents[pv].saturating_add(count);
        used_up_to[pv] = used_up_to[pv].max(start.saturating_add(count));
    }
    let mut shorter: Option<Vg> = None;
    for (at, count) in reaching {
        let is_needed = used_extents.iter().any(|total| count < *total && *total <= vg.pvs[at].pe_count);
        if used_up_to[at] <= count && !is_needed {
            shorter.get_or_insert_with(|| vg.clone()).pvs[at].pe_count = count;
        }
    }
    shorter
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{empty_group, new_volume};
    use crate::{Run, create_volume, set_clustered};

    /// Two disks whose 15 extents end `gap` sectors before the disk does. The first has a volume on `used`.
    fn group(gap: u64, used: std::ops::Range<u32>) -> Vg {
        let mut vg = set_clustered(empty_group(2), true, None);
        for pv in &mut vg.pvs {
            pv.dev_size = pv.pe_start + 15 * vg.extent_size + gap;
        }
        let run = Run { pv: 0, start: used.start, count: used.end - used.start };
        create_volume(vg, new_volume("a", 1, run.count.into()), &[run]).unwrap()
    }

    fn counts(vg: &Vg) -> Option<Vec<u32>> {
        without_tails(vg).map(|vg| vg.pvs.iter().map(|pv| pv.pe_count).collect())
    }

    #[test]
    fn free_extents_in_the_last_mebibyte_leave_a_clustered_group() {
        assert_eq!(counts(&group(TAIL - 1, 0..14)), Some(vec![14, 14]));
        assert_eq!(counts(&group(TAIL, 0..14)), None);
        assert_eq!(counts(&set_clustered(group(0, 0..14), false, None)), None);
    }

    #[test]
    fn a_volume_keeps_the_last_extent_and_a_full_disk_can_be_replaced() {
        assert_eq!(counts(&group(0, 10..15)), Some(vec![15, 14]));
        assert_eq!(counts(&group(0, 0..15)), None);
    }
}

//! Finds free extents and allocates them to volumes.

use lvm2_format::{Area, Lv, Mapping, Segment, Vg};

/// A range of consecutive extents on one physical volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// Index in [`Vg::pvs`].
    pub pv: usize,
    pub start: u32,
    pub count: u32,
}

impl Run {
    /// The number of the first extent after the run.
    #[must_use]
    pub fn end(&self) -> u32 {
        self.start.saturating_add(self.count)
    }

    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.pv == other.pv && self.start < other.end() && other.start < self.end()
    }
}

/// All extents that a volume may use, free or not. Physical volumes that are not allocatable are left out.
#[must_use]
pub fn allocatable(vg: &Vg) -> Vec<Run> {
    let pvs = vg.pvs.iter().enumerate().filter(|(_, pv)| pv.status.has("ALLOCATABLE"));
    pvs.map(|(pv, found)| Run { pv, start: 0, count: found.pe_count }).collect()
}

/// The free extents in `within`, as runs in the same order. The runs of `within` must not overlap.
#[must_use]
pub fn free(vg: &Vg, within: &[Run]) -> Vec<Run> {
    let used = vg.used();
    let mut free = Vec::new();
    for part in within {
        let mut next = part.start;
        // `used` is sorted, so skip the runs on earlier disks, and those that end before this part.
        let first = used.partition_point(|(pv, start, count)| {
            *pv < part.pv || (*pv == part.pv && start.saturating_add(*count) <= part.start)
        });
        let on_pv = used[first..]
            .iter()
            .take_while(|(pv, start, _)| *pv == part.pv && *start < part.end())
            .map(|(_, start, count)| (*start, *count));
        // An empty run at the end of the part, so that the free extents before it are found too.
        for (start, count) in on_pv.chain([(part.end(), 0)]) {
            let end = start.min(part.end());
            if end > next {
                free.push(Run { pv: part.pv, start: next, count: end - next });
            }
            next = next.max(start.saturating_add(count));
        }
    }
    free
}

/// The number of extents in these runs.
pub(crate) fn total(runs: &[Run]) -> u64 {
    runs.iter().map(|run| u64::from(run.count)).sum()
}

/// Takes `count` extents from the first free run that is long enough, or else from several runs in order. Returns
/// `None` if too few are free.
pub(crate) fn take(vg: &Vg, free: &[Run], count: u32) -> Option<Vec<Segment>> {
    if let Some(run) = free.iter().find(|run| run.count >= count) {
        return Some(vec![linear(vg, *run, 0, count)]);
    }
    let mut segments = Vec::new();
    let mut done = 0;
    for run in free {
        let part = run.count.min(count - done);
        segments.push(linear(vg, *run, done, part));
        done += part;
        if done == count {
            return Some(segments);
        }
    }
    None
}

/// The extents of a volume's last segment, if that is linear and on a physical volume.
pub(crate) fn last_run(vg: &Vg, lv: &Lv) -> Option<Run> {
    run_of(vg, lv.segments.last()?)
}

/// The extents of a linear segment on a physical volume.
pub(crate) fn run_of(vg: &Vg, segment: &Segment) -> Option<Run> {
    let area = segment.linear_area()?;
    Some(Run { pv: vg.pvs.iter().position(|pv| pv.key == area.on)?, start: area.extent, count: segment.count })
}

/// Maps `count` extents of a volume, from its extent `start` on, to the beginning of `run`.
pub(crate) fn linear(vg: &Vg, run: Run, start: u32, count: u32) -> Segment {
    let area = Area { on: vg.pvs[run.pv].key.clone(), extent: run.start };
    Segment {
        start,
        count,
        reshape_count: None,
        kind: "striped".into(),
        tags: Vec::new(),
        mapping: Mapping::Striped { stripe_size: None, areas: vec![area] },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::group;

    fn run(start: u32, count: u32) -> Run {
        Run { pv: 0, start, count }
    }

    #[test]
    fn free_runs_are_what_no_segment_uses() {
        let vg = group();
        assert_eq!(free(&vg, &allocatable(&vg)), [run(6, 9)]);
        assert_eq!(free(&vg, &[run(0, 8), run(10, 1), run(2, 3)]), [run(6, 2), run(10, 1)]);
    }

    #[test]
    fn a_run_that_holds_all_is_taken_before_several() {
        let vg = group();
        let runs = [run(0, 2), run(6, 4)];
        assert_eq!(take(&vg, &runs, 3).unwrap().len(), 1);
        let two = take(&vg, &runs, 6).unwrap();
        assert_eq!(two.iter().map(|segment| (segment.start, segment.count)).collect::<Vec<_>>(), [(0, 2), (2, 4)]);
        assert_eq!(take(&vg, &runs, 7), None);
    }
}

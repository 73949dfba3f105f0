//! The shapes of segments other than linear: stripes over several disks, and segments without any extents.

use std::cmp::Reverse;

use lvm2_format::{Area, Lv, Mapping, Segment, Vg};

use crate::keys;
use crate::policy::{Alloc, Policy};
use crate::refusal::Refusal;
use crate::space::{Run, free};

/// How a segment maps its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Linear,
    /// Chunks of `size` sectors go to `count` disks in turn.
    Striped {
        count: u32,
        size: u64,
    },
    /// No extents. The type is `zero`, which reads as zeros, or `error`, which fails every request.
    Virtual(&'static str),
}

impl Shape {
    /// `None`: the segment is built on other volumes.
    #[must_use]
    pub fn of(vg: &Vg, segment: &Segment) -> Option<Self> {
        match &segment.mapping {
            Mapping::Striped { areas, .. } if areas.iter().any(|area| vg.pv(&area.on).is_none()) => None,
            Mapping::Striped { areas, .. } if areas.len() == 1 => Some(Self::Linear),
            Mapping::Striped { areas, stripe_size } => {
                Some(Self::Striped { count: areas.len().try_into().ok()?, size: (*stripe_size)? })
            }
            Mapping::Other(_) => Self::without_extents(&segment.kind),
        }
    }

    /// The shape of the types `zero` and `error`.
    #[must_use]
    pub fn without_extents(kind: &str) -> Option<Self> {
        ["zero", "error"].into_iter().find(|known| *known == kind).map(Self::Virtual)
    }

    /// The shape of a volume's last segment. For a thin pool, its data volume counts.
    #[must_use]
    pub fn at_end(vg: &Vg, lv: &Lv) -> Self {
        let last = vg.named_by(lv, "pool").unwrap_or(lv).segments.last();
        last.and_then(|segment| Self::of(vg, segment)).unwrap_or(Self::Linear)
    }

    /// The length of a segment is a multiple of this many extents.
    #[must_use]
    pub fn width(self) -> u32 {
        if let Self::Striped { count, .. } = self { count.max(1) } else { 1 }
    }

    /// Rounds a new length of `lv` up to whole stripes. The volume grows in this shape.
    #[must_use]
    pub fn round(self, vg: &Vg, lv: &Lv, extents: u64) -> u64 {
        let cut = lv.segments.iter().find(|segment| extents <= u64::from(segment.start + segment.count));
        // A volume that shrinks ends within an existing segment, and is rounded to the stripes of that segment.
        let (start, shape) = match cut {
            Some(segment) => (u64::from(segment.start), Self::of(vg, segment).unwrap_or(Self::Linear)),
            None => (lv.extents(), self),
        };
        let rest = (extents - start).checked_next_multiple_of(shape.width().into());
        rest.map_or(u64::MAX, |rest| rest.saturating_add(start))
    }
}

impl Alloc {
    /// The most extents that `lv`, or a new volume, can get in stripes.
    #[must_use]
    pub fn striped_room(&self, vg: &Vg, lv: Option<&Lv>, shape: Shape, within: &[Run]) -> u64 {
        let lv = lv.map(|lv| vg.named_by(lv, "pool").unwrap_or(lv));
        self.rows(vg, lv, shape, u32::MAX, within).iter().flatten().map(|run| u64::from(run.count)).sum()
    }

    /// Appends `count` extents in a striped or virtual shape to a volume.
    pub(crate) fn append(&self, vg: &Vg, lv: &mut Lv, shape: Shape, count: u32, within: &[Run]) -> Result<(), Refusal> {
        let stripe_size = match shape {
            Shape::Virtual(kind) => {
                push(vg, lv, keys::segment(kind, count.into(), Vec::new())?);
                return Ok(());
            }
            Shape::Striped { size, .. } => Some(size),
            Shape::Linear => None,
        };
        let mut missing = count;
        for row in self.rows(vg, Some(lv), shape, count / shape.width(), within) {
            let areas = row.iter().map(|run| Area { on: vg.pvs[run.pv].key.clone(), extent: run.start }).collect();
            let count = row[0].count * shape.width();
            let mapping = Mapping::Striped { stripe_size, areas };
            push(vg, lv, Segment { mapping, ..keys::segment("striped", count.into(), Vec::new())? });
            missing -= count;
        }
        if missing > 0 {
            return Err(self.policy_for(vg, Some(lv)).too_few(&lv.name, missing.into()));
        }
        Ok(())
    }

    /// Chooses up to `length` extents for each stripe. A row has a run for each stripe, all equally long.
    fn rows(&self, vg: &Vg, lv: Option<&Lv>, shape: Shape, mut length: u32, within: &[Run]) -> Vec<Vec<Run>> {
        let policy = self.policy_for(vg, lv);
        let width = shape.width() as usize;
        let mut runs = free(vg, within);
        let mut rows = Vec::new();
        let mut last = lv.and_then(|lv| lv.segments.last()).map(|segment| runs_of(vg, segment)).unwrap_or_default();
        while length > 0 {
            runs.retain(|run| run.count > 0);
            runs.sort_by_key(|run| Reverse(run.count));
            // Gives each stripe the longest run that suits it, on a disk that no other stripe has.
            let choose = |suits: &dyn Fn(usize, &Run) -> bool| {
                let mut row: Vec<Run> = Vec::new();
                for stripe in 0..width {
                    let run = runs.iter().find(|run| suits(stripe, run) && row.iter().all(|it| it.pv != run.pv))?;
                    row.push(*run);
                }
                Some(row)
            };
            let following = || choose(&|at, run| last[at].pv == run.pv && last[at].end() == run.start);
            let clinging =
                || choose(&|at, run| last[at].pv == run.pv || self.shared_tag(vg, last[at].pv, run.pv).is_some());
            let any = || choose(&|_, _| true);
            let row = match policy {
                _ if last.len() != width => any(),
                Policy::Contiguous => following(),
                Policy::Cling | Policy::ClingByTags => following().or_else(clinging),
                Policy::Normal | Policy::Anywhere => following().or_else(clinging).or_else(any),
            };
            let Some(row) = row else { break };
            let count = row.iter().map(|run| run.count).fold(length, u32::min);
            for run in runs.iter_mut().filter(|run| row.contains(run)) {
                run.start += count;
                run.count -= count;
            }
            last = row.into_iter().map(|run| Run { count, ..run }).collect();
            rows.push(last.clone());
            length -= count;
        }
        rows
    }
}

/// The extents of each stripe of a segment.
fn runs_of(vg: &Vg, segment: &Segment) -> Vec<Run> {
    let run = |area: &Area| {
        Some(Run {
            pv: vg.pvs.iter().position(|pv| pv.key == area.on)?,
            start: area.extent,
            count: segment.area_length(),
        })
    };
    segment.areas().iter().filter_map(run).collect()
}

/// Appends a segment, or makes the last segment longer if the new one continues it.
fn push(vg: &Vg, lv: &mut Lv, segment: Segment) {
    let start = lv.segments.last().map_or(0, |last| last.start + last.count);
    let continues = |last: &Segment| {
        Shape::of(vg, last) == Shape::of(vg, &segment)
            && runs_of(vg, last).iter().zip(runs_of(vg, &segment)).all(|(a, b)| a.pv == b.pv && a.end() == b.start)
    };
    match lv.segments.last_mut() {
        Some(last) if continues(last) => last.count += segment.count,
        _ => lv.segments.push(Segment { start, ..segment }),
    }
}

//! Checks that an erasure has worked, by reading some sample pages back.
//!
//! A new mirror skips its first resync because all legs hold zeros. But a faulty disk or transport can report success
//! for zeros that it has not written. Unused extents are mostly zeros anyway, so the sample pages are filled with other
//! bytes before the erasure.

use std::io;
use std::ops::Range;
use std::path::Path;

use lvm2_format::{Lv, Vg};

use super::piece::places;
use crate::args::stop::{Context, Result};
use crate::changes::opened::Opened;
use crate::disks::dev::{Device, Disk};

const PAGE: u64 = 4096;
/// A segment has a sample for each [`STEP`] bytes, and at most this many.
const MAX_SAMPLES: u64 = 16;
const STEP: u64 = 4 << 20;

/// The bytes that are to be erased, each range with its disk.
pub struct Samples(Vec<(Device, Range<u64>)>);

impl Samples {
    pub fn of(opened: &Opened, vg: &Vg, lv: &Lv) -> Result<Self> {
        let mut ranges = Vec::new();
        for place in places(vg, lv) {
            let found = opened.group().devices[place.pv].ok_or("its disk is missing").at(&lv.name)?;
            ranges.push((opened.world.pvs[found].device.clone(), place.on_disk));
        }
        Ok(Self(ranges))
    }

    pub fn on(device: &Device, ranges: &[Range<u64>]) -> Self {
        Self(ranges.iter().map(|range| (device.clone(), range.clone())).collect())
    }

    /// Fills the sample pages with bytes that are not zero. Call this before the erasure.
    pub fn mark(&self) -> Result<()> {
        self.each(Disk::open_to_write, |disk, page| disk.write(page.start, &page.map(|_| b'?').collect::<Vec<_>>()))
    }

    /// Checks that the sample pages hold only zeros. Call this after the erasure.
    pub fn check(&self) -> Result<()> {
        self.each(Disk::open_to_read, |disk, Range { start, end }| {
            if disk.read(start, end - start)?.iter().all(|byte| *byte == 0) {
                return Ok(());
            }
            Err(io::Error::other(format!(
                "claims to have erased byte {start}, but still has data there; use another disk"
            )))
        })
    }

    fn each(
        &self,
        open: fn(&Path) -> io::Result<Disk>,
        step: impl Fn(&Disk, Range<u64>) -> io::Result<()>,
    ) -> Result<()> {
        self.0.iter().try_for_each(|(device, bytes)| {
            let disk = open(&device.path).at(device.name())?;
            pages(bytes).try_for_each(|page| step(&disk, page)).at(device.name())
        })
    }
}

/// The pages to sample. The range is split into equal parts, and the last page of each is taken, because a request that
/// is cut short misses its end.
fn pages(bytes: &Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let length = bytes.end - bytes.start;
    let Range { start, end } = bytes.clone();
    let count = length.div_ceil(STEP).clamp(1, MAX_SAMPLES);
    let ends = (0..count).map(move |number| end - length / count * number / PAGE * PAGE);
    ends.map(move |end| end.saturating_sub(PAGE).max(start)..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_mark_lies_outside_its_segment() {
        for (length, count) in [(1024, 1), (STEP, 1), (3 * STEP + 1024, 4), (2 << 40, 16)] {
            let bytes = 1 << 20..(1 << 20) + length;
            let pages: Vec<_> = pages(&bytes).collect();
            assert_eq!((pages.len(), pages[0].end), (count, bytes.end));
            assert!(pages.iter().all(|page| bytes.contains(&page.start) && bytes.contains(&(page.end - 1))));
        }
    }
}

//! Finds the bad sectors of a copy, and collects their bytes from the other copies. A disk replaces a bad sector by a spare
//! one when the sector is written.
//!
//! A read of a bad sector can take a disk seconds, so each function here reads it as seldom as it can.

use std::collections::BTreeSet;
use std::ops::Range;

use md_format::Medium;
use nines_proto::records::unreadable::{MOST_PAGES, PAGE, Searched};

const SECTOR: u64 = 512;
/// A long search reads this much at once.
const PIECE: u64 = 1 << 20;
/// A longer range is read whole first. After an outage no sector is bad, and the guest waits for the search.
const SHORT: u64 = 8 * PAGE;

/// Another copy, and the offset at which it has the page.
pub type Source<'a> = (&'a dyn Medium, u64);

/// Reads these ranges of bytes, and ends early when [`MOST_PAGES`] pages are unreadable. It also ends early when
/// `should_continue` says so, which it asks after each page that is unreadable.
pub fn search(copy: &dyn Medium, ranges: &[Range<u64>], mut should_continue: impl FnMut(u64) -> bool) -> Searched {
    let mut searched = Searched { ranges: Vec::new(), pages: BTreeSet::new() };
    for range in ranges {
        let range = range.start / PAGE * PAGE..range.end;
        let end = range.end.min(copy.size());
        for piece in offsets(range.start..end, PIECE) {
            // A short range is searched because it probably has a bad sector. Reading it whole would only cost time.
            if end - range.start > SHORT && copy.read(piece, PIECE.min(end - piece)).is_ok() {
                continue;
            }
            for page in offsets(piece..end.min(piece + PIECE), PAGE).filter(|page| copy.read(*page, PAGE).is_err()) {
                searched.pages.insert(page);
                if searched.pages.len() >= MOST_PAGES || !should_continue(page) {
                    searched.ranges.push(range.start..page + PAGE);
                    return searched;
                }
            }
        }
        searched.ranges.push(range);
    }
    searched
}

/// Whether the disk reads other sectors near this page. If it does not, it has failed as a whole or is out of reach.
#[must_use]
pub fn works_beside(copy: &dyn Medium, page: u64) -> bool {
    let beside = [page.checked_add(PIECE), page.checked_sub(PIECE)].into_iter().flatten();
    beside.filter(|page| *page < copy.size()).any(|page| copy.read(page, PAGE).is_ok())
}

/// The bytes with which to write an unreadable page again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    pub bytes: Vec<u8>,
    /// The offsets of the sectors that no copy has. They are zeros in `bytes`.
    pub lost: Vec<u64>,
}

/// Collects a page of `copy` sector by sector. A sector that `copy` still has is taken from there, because a write to it
/// may not have reached the others yet. The caller must hold the writes to `copy`.
#[must_use]
pub fn collect(copy: &dyn Medium, page: u64, others: &[Source<'_>]) -> Page {
    let mut collected = Page::default();
    for within in offsets(0..PAGE.min(copy.size().saturating_sub(page)), SECTOR) {
        let read = |(medium, start): &Source<'_>| medium.read(start + within, SECTOR).ok();
        let sector = [(copy, page)].iter().chain(others).filter_map(read).find(|bytes| bytes.len() as u64 == SECTOR);
        if sector.is_none() {
            collected.lost.push(page + within);
        }
        collected.bytes.extend(sector.unwrap_or_else(|| vec![0; 512]));
    }
    collected
}

fn offsets(range: Range<u64>, step: u64) -> impl Iterator<Item = u64> {
    (0..range.end.saturating_sub(range.start).div_ceil(step)).map(move |number| range.start + number * step)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::io;

    use super::*;

    /// A disk of 4 MiB whose bytes are all `fill`.
    struct Flawed {
        fill: u8,
        bad: Vec<Range<u64>>,
        failures: Cell<u32>,
    }

    fn flawed(fill: u8, sectors: &[u64]) -> Flawed {
        Flawed { fill, bad: sectors.iter().map(|at| *at..at + SECTOR).collect(), failures: Cell::new(0) }
    }

    impl Medium for Flawed {
        fn size(&self) -> u64 {
            4 * PIECE
        }

        fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
            if self.bad.iter().any(|bad| bad.start < offset + length && offset < bad.end) {
                self.failures.set(self.failures.get() + 1);
                return Err(io::Error::other("bad sector"));
            }
            Ok(vec![self.fill; usize::try_from(length.min(self.size() - offset)).unwrap()])
        }
    }

    #[test]
    fn a_search_finds_each_page_with_few_reads_that_fail() {
        let disk = flawed(1, &[PAGE + 512, 4 * PIECE - 512]);
        let all = search(&disk, &[0..PIECE, PIECE..u64::MAX], |_| true);
        assert_eq!((all.pages, disk.failures.get()), ([PAGE, 4 * PIECE - PAGE].into(), 4), "a piece and a page each");
        let first = search(&disk, &[512..PIECE, PIECE..u64::MAX], |_| false);
        assert_eq!((first.ranges.first(), first.ranges.len()), (Some(&(0..2 * PAGE)), 1));
    }

    #[test]
    fn a_disk_that_reads_nothing_has_no_bad_sector() {
        let dead = Flawed { bad: vec![0..PIECE, PIECE..u64::MAX], ..flawed(1, &[]) };
        assert!(!works_beside(&dead, 2 * PIECE) && works_beside(&flawed(1, &[0]), 0));
        assert_eq!(search(&dead, &[0..PIECE, PIECE..u64::MAX], |_| true).pages.len(), MOST_PAGES);
    }

    #[test]
    fn only_the_bad_sectors_come_from_another_copy_and_only_those_that_no_copy_has_are_zeros() {
        let own = flawed(1, &[PAGE + 512, PAGE + 1024]);
        let other = flawed(2, &[3 * PAGE + 1024, 3 * PAGE + 1536]);
        let page = collect(&own, PAGE, &[(&other, 3 * PAGE)]);
        assert_eq!(page.bytes.iter().step_by(512).copied().collect::<Vec<_>>(), [1, 2, 0, 1, 1, 1, 1, 1]);
        assert_eq!(page.lost, [PAGE + 1024]);
    }

    #[test]
    fn a_sound_area_costs_one_read() {
        struct Counted(Cell<u32>);
        impl Medium for Counted {
            fn size(&self) -> u64 {
                1 << 31
            }
            fn read(&self, _: u64, _: u64) -> io::Result<Vec<u8>> {
                self.0.set(self.0.get() + 1);
                Ok(Vec::new())
            }
        }
        let copy = Counted(0.into());
        search(&copy, &[0..1 << 19, 1 << 20..2 << 20], |_| true);
        assert_eq!(copy.0.get(), 2);
    }
}

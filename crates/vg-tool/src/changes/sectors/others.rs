//! Reads the bytes of a bad sector from another copy in sync.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use lvm2_format::Lv;
use md_format::extents::Extents;
use md_format::scrub::same_place;
use md_format::{Medium, Superblock};
use nines_proto::records::unreadable::{PAGE, Searched};
use replica::sectors::{Page, Source, collect, works_beside};

use super::older::{Older, log};
use crate::args::stop::Result;
use crate::changes::mirror::lost::copies;
use crate::changes::opened::Opened;

/// How long the bad sectors of one read may take. The group is locked meanwhile, and other hosts wait a minute for it.
const SEARCH_TIME_LIMIT: Duration = Duration::from_secs(20);

/// The other copies in sync of a half, or of a leg's data.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Others {
    /// Where each of these copies lies on its disks.
    copies: Vec<Extents>,
    /// Whether they are halves of a guest's mirror. Unlike legs, halves may have the same data at different offsets.
    are_halves: bool,
    /// Set if a person has given up the sectors that these copies lack.
    older: Option<Older>,
}

impl Others {
    /// # Errors
    /// The cluster has no majority.
    pub fn of(opened: &mut Opened, lv: &Lv) -> Result<Self> {
        let vg = opened.vg();
        let (own, others): (Vec<_>, Vec<_>) =
            copies(opened, &vg, lv)?.into_iter().partition(|it| it.data().id == lv.id);
        let others =
            others.iter().filter(|parts| !own.is_empty() && parts.copy.is_in_sync() && parts.is_in_reach(opened));
        let copies = others.filter_map(|parts| opened.world.extents(&vg, parts.data())).collect();
        let older = if super::recorded(opened, lv)?.given_up { Some(Older::of(opened, lv)?) } else { None };
        Ok(Self { copies, older, are_halves: vg.whole(lv).is_none() })
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    /// Collects a page of `own` that has a bad sector.
    #[must_use]
    pub fn page(&self, own: &Extents, page: u64) -> Page {
        collect(own, page, &self.sources(own, page))
    }

    /// The bytes that another copy has for a page of `own`. Nothing may be writing to the copies.
    #[must_use]
    pub fn page_elsewhere(&self, own: &Extents, page: u64) -> Option<Vec<u8>> {
        let mut read = self.sources(own, page).into_iter().filter_map(|(other, place)| other.read(place, PAGE).ok());
        read.find(|bytes| bytes.len() as u64 == PAGE)
    }

    /// The other copies that can supply this page of `own`, each with the page's offset there.
    fn sources(&self, own: &Extents, page: u64) -> Vec<Source<'_>> {
        let place = |other: &Extents| {
            if !self.are_halves {
                return Some(page);
            }
            // Where md lists bad blocks, a half can be read but does not have the guest's data.
            let Ok(Some(superblock)) = Superblock::of(other) else { return None };
            if superblock.lacks_data() {
                return None;
            }
            same_place([own, other], page..page + PAGE).ok()?
        };
        self.copies.iter().filter_map(|other| Some((other as &dyn Medium, place(other)?))).collect()
    }

    /// Reads these bytes of `own`, and takes those of bad sectors from the other copies.
    ///
    /// # Errors
    /// The pages that no copy has, or all bad ones if they take too long. There are none if the disk has failed as a whole.
    pub fn read(&self, own: &Extents, range: &Range<u64>) -> std::result::Result<Vec<u8>, Searched> {
        let first = range.start / PAGE * PAGE;
        let mut bytes = Vec::new();
        let mut searched = Searched::default();
        let began = Instant::now();
        let mut bad = BTreeSet::new();
        for page in (0..(range.end - first).div_ceil(PAGE)).map(|number| first + number * PAGE) {
            match own.read(page, PAGE) {
                Ok(read) => bytes.extend(read),
                Err(_) if !works_beside(own, page) => return Err(Searched::default()),
                Err(_) => {
                    let mut collected = self.page(own, page);
                    bad.insert(page);
                    if let Some(older) = &self.older {
                        let lines = older.fill(page, &mut collected);
                        log(&lines);
                    } else if !collected.lost.is_empty() || began.elapsed() >= SEARCH_TIME_LIMIT {
                        searched.ranges.push(first..page + PAGE);
                        searched.pages = if collected.lost.is_empty() { bad } else { [page].into() };
                        return Err(searched);
                    }
                    bytes.extend(collected.bytes);
                }
            }
        }
        let [start, end] = [range.start, range.end].map(|at| usize::try_from(at - first).unwrap_or(usize::MAX));
        bytes.get(start..end).map(<[u8]>::to_vec).ok_or(searched)
    }
}

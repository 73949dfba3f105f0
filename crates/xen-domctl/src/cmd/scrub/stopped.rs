//! Compares the copies of a domain that runs nowhere. They are read directly from their disks, with no lock on the domain, its
//! volumes or their group. So the domain can start on any host at any moment, which ends the scrub.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use md_format::extents::Extents;
use md_format::{Medium, Meta};
use nines_proto::records::copies::Copy;
use nines_proto::records::keys;
use nines_proto::records::mirrors::whole_name;
use nines_proto::records::scrub::Differences;
use nines_proto::records::unreadable::Searched;
use replica::sectors::{search, works_beside};

use super::locate::locate;
use super::{Compared, arrays};
use crate::cluster::Cluster;
use crate::context::Context;
use crate::guest_md::inactive::Layout;
use crate::guest_md::scrub::{Bad, MOST_BAD, add_bad, compare_halves};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub fn compare<'a>(context: &Context, name: &str, copies: &[&'a Copy]) -> anyhow::Result<Compared<'a>> {
    let watch = Watch { cluster: RefCell::new(context.cluster()?), name, last_poll: Cell::new(None) };
    let before = watch.revisions(copies)?;
    // This scrub may have waited hours for its turn.
    let situation = watch.cluster.borrow_mut().situation()?;
    ensure!(situation.copies_to_scrub(name) == copies, "its copies have changed");

    let layout = Layout::read()?;
    let mut compared = Compared::default();
    for array in arrays(copies) {
        let are_legs = whole_name(&array[0].volume) != array[0].volume;
        if are_legs {
            compared.volumes.extend(compare_legs(&layout, &watch, &array, &mut compared.bad)?);
            continue;
        }
        for other in &array[1..] {
            let open = || {
                watch.check_stopped()?;
                Ok([extents(&layout, &array[0].volume)?, extents(&layout, &other.volume)?])
            };
            compared.in_halves += compare_halves([array[0], other], &open, &mut compared.bad)?;
        }
    }

    let now = Layout::read()?;
    let has_moved = copies.iter().any(|copy| layout.volume(&copy.volume) != now.volume(&copy.volume));
    ensure!(!has_moved, "a volume has moved or changed its size");
    // A backup may activate a volume meanwhile. That casts doubt on a difference, but not on bytes that were equal.
    let has_found = compared.in_halves > 0 || !compared.volumes.is_empty();
    ensure!(!has_found || watch.revisions(copies)? == before, "its volumes were used meanwhile");
    Ok(compared)
}

/// Notices when the domain is started or its volumes are used during the scrub.
struct Watch<'a> {
    cluster: RefCell<Cluster>,
    name: &'a str,
    last_poll: Cell<Option<Instant>>,
}

impl Watch<'_> {
    fn check_stopped(&self) -> anyhow::Result<()> {
        if self.last_poll.get().is_none_or(|last_poll| last_poll.elapsed() >= POLL_INTERVAL) {
            self.last_poll.set(Some(Instant::now()));
            ensure!(self.cluster.borrow_mut().holder(self.name)?.is_none(), "it has started");
        }
        Ok(())
    }

    /// The revisions of the copies' records. Each start of the domain and each activation of a raid1 changes one.
    fn revisions(&self, copies: &[&Copy]) -> anyhow::Result<Vec<Option<u64>>> {
        let mirrors = copies.iter().map(|copy| format!("{}{}", keys::MIRRORS, copy.array));
        let revision = |key: String| {
            let entry = self.cluster.borrow_mut().current_key(&key)?;
            Ok(entry.map(|entry| entry.revision))
        };
        mirrors.chain([keys::copies(self.name)]).map(revision).collect()
    }
}

fn extents(layout: &Layout, volume: &str) -> anyhow::Result<Extents> {
    layout.volume(volume).with_context(|| format!("{volume}: its disk is missing, or it is not linear"))
}

fn compare_legs<'a>(
    layout: &Layout,
    watch: &Watch<'_>,
    legs: &[&'a Copy],
    bad: &mut Vec<Bad<'a>>,
) -> anyhow::Result<Option<Differences>> {
    let volume = whole_name(&legs[0].volume);
    let media = legs.iter().map(|leg| extents(layout, &leg.volume)).collect::<anyhow::Result<Vec<_>>>()?;
    let size = media.iter().map(Medium::size).min().unwrap_or(0);
    let mut bitmaps = Vec::new();
    for leg in legs {
        let (_, number) = leg.volume.rsplit_once("_rimage_").with_context(|| format!("{volume}: is not a raid1"))?;
        let meta = format!("{volume}_rmeta_{number}");
        let start = extents(layout, &meta)?.read(0, Meta::LENGTH).context(meta)?;
        // A volume that has never been active as a mirror has no bitmap.
        if Meta::read(&start, size / 512).is_some_and(|meta| meta.is_dirty) {
            bitmaps.push(start);
        }
    }
    // After a crash the legs may differ where a bitmap says so. The next activation resyncs those regions.
    let must_be_equal = |offset: u64| bitmaps.iter().all(|bitmap| Meta::is_clean_at(bitmap, size / 512, offset));

    let mut unreadable = 0;
    let read = |piece: &Range<u64>| {
        watch.check_stopped()?;
        let mut pieces = Vec::new();
        for (leg, medium) in legs.iter().zip(&media) {
            match read_or_search(medium, piece).with_context(|| format!("{}: cannot be read", leg.volume))? {
                Ok(bytes) => pieces.push(bytes),
                Err(_) if unreadable == MOST_BAD => bail!("{}: has too many bad sectors", leg.volume),
                Err(found) => {
                    unreadable += 1;
                    add_bad(bad, leg, found);
                }
            }
        }
        Ok(pieces)
    };
    let found = locate(volume, legs, size, read, must_be_equal)?;
    Ok(if found.different > 0 { Some(found) } else { None })
}

/// The bytes of a piece, or its bad sectors. The outer error: the whole disk fails, or is out of reach.
fn read_or_search(medium: &impl Medium, piece: &Range<u64>) -> io::Result<Result<Vec<u8>, Searched>> {
    let read = || medium.read(piece.start, piece.end - piece.start);
    let error = match read() {
        Ok(bytes) => return Ok(Ok(bytes)),
        Err(error) => error,
    };
    let found = search(medium, std::slice::from_ref(piece), |page| works_beside(medium, page));
    match found.pages.last() {
        None => read().map(Ok),
        Some(page) if works_beside(medium, *page) => Ok(Err(found)),
        Some(_) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A volume of 4 MiB, of which these bytes cannot be read.
    struct Flawed(Range<u64>);

    impl Medium for Flawed {
        fn size(&self) -> u64 {
            4 << 20
        }

        fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
            if offset < self.0.end && self.0.start < offset + length {
                return Err(io::ErrorKind::Other.into());
            }
            Ok(vec![0; usize::try_from(length).unwrap()])
        }
    }

    #[test]
    fn a_bad_sector_is_found_and_a_dead_disk_has_none() {
        let piece = 0..4 << 20;
        assert_eq!(read_or_search(&Flawed(8704..9216), &piece).unwrap().unwrap_err().pages, [8192].into());
        read_or_search(&Flawed(piece.clone()), &piece).unwrap_err();
    }
}

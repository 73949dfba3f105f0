//! Finds where the legs of a raid1 differ. The kernel's scrub only counts, and its count includes the bad sectors that it
//! has mended.
//!
//! Every difference counts. No discard explains one, because vg-tool lets discards pass only if they leave the legs equal.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use nines_proto::records::copies::Copy;
use nines_proto::records::scrub::{Differences, Place, ScrubbedLeg};
use replica::legs::{PIECE, SECTOR, unequal_sectors};

use crate::progress;

/// A sector differs if each leg reads the same each time. Otherwise the guest was writing it.
const READS: usize = 4;
/// A volume's list has at most this many places.
const MAX_LISTED_PLACES: usize = 32;

/// Compares the `legs` of a volume of `size` bytes. `volume` is its name, VG/LV. `read` returns these bytes of each leg, and
/// `must_be_equal` says whether the legs must be equal at an offset.
pub fn locate(
    volume: &str,
    legs: &[&Copy],
    size: u64,
    mut read: impl FnMut(&Range<u64>) -> anyhow::Result<Vec<Vec<u8>>>,
    must_be_equal: impl Fn(u64) -> bool,
) -> anyhow::Result<Differences> {
    let named = legs.iter().map(|leg| ScrubbedLeg { volume: leg.volume.clone(), home: leg.home.clone(), blank: 0 });
    let mut found = Differences { volume: volume.into(), legs: named.collect(), ..Differences::default() };
    let done = AtomicU64::new(0);
    let work = || {
        for start in (0..size.div_ceil(PIECE)).map(|number| number * PIECE) {
            let piece = start..size.min(start + PIECE);
            let began = Instant::now();
            let sectors = compare(start, legs.len(), || read(&piece))?;
            for sector in sectors.into_iter().filter(|sector| must_be_equal(sector.offset)) {
                add(&mut found, sector);
            }
            done.store(piece.end, Relaxed);
            nines_cli::rest_after(began);
        }
        Ok(found)
    };
    progress::during(volume, size >> 20, || Some(done.load(Relaxed)), work)
}

/// The sectors that differ in the piece at byte `start`. `read` returns that piece of each of the `legs`. If it leaves out one
/// with a bad sector, nothing is compared.
fn compare(
    start: u64,
    legs: usize,
    mut read: impl FnMut() -> anyhow::Result<Vec<Vec<u8>>>,
) -> anyhow::Result<Vec<Place>> {
    let first = read()?;
    if first.len() < legs {
        return Ok(Vec::new());
    }
    let mut sectors: Vec<_> = unequal_sectors(&first).collect();
    for _ in 1..READS {
        if sectors.is_empty() {
            break;
        }
        let again = read()?;
        sectors.retain(|at| first.iter().zip(&again).all(|(first, again)| first[at.clone()] == again[at.clone()]));
    }
    let place = |sector: Range<usize>| Place {
        offset: start + sector.start as u64,
        length: SECTOR as u64,
        blank: (0..legs).filter(|leg| is_blank(&first[*leg][sector.clone()])).collect(),
        ..Place::default()
    };
    Ok(sectors.into_iter().map(place).collect())
}

/// An SSD reads zeros or ones where it has no data.
fn is_blank(sector: &[u8]) -> bool {
    *sector == [0; SECTOR] || *sector == [0xff; SECTOR]
}

fn add(found: &mut Differences, new: Place) {
    found.different += new.length;
    for leg in &new.blank {
        found.legs[*leg].blank += new.length;
    }
    if let Some(last) = found.places.last_mut()
        && last.offset + last.length == new.offset
        && last.blank == new.blank
    {
        last.length += new.length;
    } else if found.places.len() < MAX_LISTED_PLACES {
        found.places.push(new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each byte stands for a sector.
    fn pieces(legs: &[&[u8]]) -> Vec<Vec<u8>> {
        legs.iter().map(|leg| leg.iter().flat_map(|byte| [*byte; SECTOR]).collect()).collect()
    }

    fn scrub(legs: &[&[u8]]) -> Differences {
        let mut found = Differences { legs: vec![ScrubbedLeg::default(); legs.len()], ..Differences::default() };
        compare(4096, legs.len(), || Ok(pieces(legs))).unwrap().into_iter().for_each(|it| add(&mut found, it));
        found
    }

    #[test]
    fn neighbours_of_one_kind_are_one_place() {
        let found = scrub(&[&[1, 2, 2, 0, 7, 1], &[1, 3, 3, 7, 0xff, 1]]);
        let places: Vec<_> = found.places.into_iter().map(|it| (it.offset, it.length, it.blank)).collect();
        assert_eq!(places, [(4608, 1024, vec![]), (5632, 512, vec![0]), (6144, 512, vec![1])]);
        assert_eq!(found.different, 2048);
    }

    #[test]
    fn a_blank_leg_counts_like_any_other_difference() {
        let found = scrub(&[&[0, 7, 7], &[7, 0xff, 0], &[7, 0, 8]]);
        assert_eq!((found.different, found.legs[1].blank), (1536, 1024));
    }

    #[test]
    fn a_sector_that_the_guest_keeps_writing_does_not_differ() {
        let mut count = 0;
        let read = || {
            count += 2;
            Ok(pieces(&[&[count], &[count + 1]]))
        };
        assert_eq!(compare(0, 2, read).unwrap(), []);
    }

    #[test]
    fn many_places_are_all_counted_and_the_first_ones_listed() {
        let found = scrub(&[&[0, 1].repeat(500), &[1; 1000]]);
        assert_eq!((found.different, found.places.len()), (500 * 512, MAX_LISTED_PLACES));
    }
}

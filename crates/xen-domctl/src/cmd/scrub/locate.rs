//! Finds where the legs of a raid1 differ. The kernel's scrub only counts, and its count includes the bad sectors that it
//! has mended, and discards after which one SSD reads zeros and the other the old bytes.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use anyhow::Context;
use nines_proto::records::copies::Copy;
use nines_proto::records::scrub::{Differences, Place, ScrubbedLeg};
use nines_sys::blk;
use nines_sys::dm::Control;
use replica::legs::{Legs, PIECE, SECTOR, unequal_sectors};

use crate::guest_md::scrub::INTERRUPTED;
use crate::progress;

/// A sector differs if each leg reads the same each time. Otherwise the guest was writing it.
const READS: usize = 4;
/// Discards can cover terabytes, and a mistake about one raises no alarm.
const READS_OF_DISCARDS: usize = 2;
/// A volume's list has at most this many places that count, and as many that may be discards.
const LISTED: usize = 32;

/// Compares the `legs` of a volume of `size` bytes. `volume` is its name, VG/LV.
pub fn locate(control: &Control, (volume, id): (&str, &str), legs: &[&Copy], size: u64) -> anyhow::Result<Differences> {
    let ids = Vec::from_iter(legs.iter().map(|leg| leg.id.clone()));
    let legs = legs.iter().map(|leg| ScrubbedLeg { volume: leg.volume.clone(), home: leg.home.clone(), blank: 0 });
    let mut found = Differences { volume: volume.into(), legs: legs.collect(), ..Differences::default() };
    let (takes_discards, done) = (takes_discards(volume), AtomicU64::new(0));
    let work = || {
        for start in (0..size.div_ceil(PIECE)).map(|number| number * PIECE) {
            let (piece, began) = (start..size.min(start + PIECE), Instant::now());
            let read = || {
                let legs = Legs::find(control, id, &ids).context(INTERRUPTED)?;
                legs.read(&piece).with_context(|| format!("{volume}: cannot read all legs after byte {start}"))
            };
            compare(start, takes_discards, read)?.into_iter().for_each(|sector| add(&mut found, sector));
            done.store(piece.end, Relaxed);
            nines_cli::rest_after(began);
        }
        Ok(found)
    };
    progress::during(volume, size >> 20, || Some(done.load(Relaxed)), work)
}

/// Whether a guest's discards reach the legs of this volume.
fn takes_discards(volume: &str) -> bool {
    let limit = || {
        let number = std::os::unix::fs::MetadataExt::rdev(&Path::new("/dev").join(volume).metadata().ok()?);
        let folder = format!("/sys/dev/block/{}:{}", nix::libc::major(number), nix::libc::minor(number));
        blk::queue(Path::new(&folder), "discard_max_bytes")
    };
    limit().is_some_and(|bytes| bytes != "0")
}

/// The sectors that differ in the piece at byte `start`. `read` returns that piece of each leg.
fn compare(
    start: u64,
    takes_discards: bool,
    mut read: impl FnMut() -> anyhow::Result<Vec<Vec<u8>>>,
) -> anyhow::Result<Vec<Place>> {
    let first = read()?;
    let mut sectors = Vec::from_iter(unequal_sectors(&first).map(|sector| {
        let bytes = |leg: usize| &first[leg][sector.clone()];
        let (blank, written): (Vec<_>, Vec<_>) = (0..first.len()).partition(|leg| is_blank(bytes(*leg)));
        let may_be_discard = takes_discards && written.windows(2).all(|pair| bytes(pair[0]) == bytes(pair[1]));
        (
            Place {
                offset: start + sector.start as u64,
                length: SECTOR as u64,
                blank,
                may_be_discard,
                agree: Vec::new(),
            },
            sector,
        )
    }));
    for reads in 1..READS {
        if sectors.iter().all(|(place, _)| place.may_be_discard && reads >= READS_OF_DISCARDS) {
            break;
        }
        let again = read()?;
        sectors.retain(|(_, at)| first.iter().zip(&again).all(|(first, again)| first[at.clone()] == again[at.clone()]));
    }
    Ok(sectors.into_iter().map(|(place, _)| place).collect())
}

/// NVMe lets a discarded sector read as zeros, as ones, or as it was.
fn is_blank(sector: &[u8]) -> bool {
    *sector == [0; SECTOR] || *sector == [0xff; SECTOR]
}

fn add(found: &mut Differences, new: Place) {
    *(if new.may_be_discard { &mut found.maybe_discarded } else { &mut found.different }) += new.length;
    new.blank.iter().for_each(|leg| found.legs[*leg].blank += new.length);
    let is_alike = |place: &Place| place.may_be_discard == new.may_be_discard;
    if let Some(last) = found.places.last_mut()
        && last.offset + last.length == new.offset
        && last.blank == new.blank
        && is_alike(last)
    {
        last.length += new.length;
    } else if found.places.iter().filter(|place| is_alike(place)).count() < LISTED {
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

    fn scrub(legs: &[&[u8]], takes_discards: bool) -> Differences {
        let mut found = Differences { legs: vec![ScrubbedLeg::default(); legs.len()], ..Differences::default() };
        compare(4096, takes_discards, || Ok(pieces(legs))).unwrap().into_iter().for_each(|it| add(&mut found, it));
        found
    }

    #[test]
    fn neighbours_of_one_kind_are_one_place() {
        let found = scrub(&[&[1, 2, 2, 0, 7, 1], &[1, 3, 3, 7, 0xff, 1]], false);
        let places = Vec::from_iter(found.places.into_iter().map(|it| (it.offset, it.length, it.blank)));
        assert_eq!(places, [(4608, 1024, vec![]), (5632, 512, vec![0]), (6144, 512, vec![1])]);
        assert_eq!((found.different, found.maybe_discarded), (2048, 0));
    }

    #[test]
    fn a_discard_does_not_explain_two_legs_with_different_data() {
        let found = scrub(&[&[0, 7, 7], &[7, 0xff, 0], &[7, 0, 8]], true);
        assert_eq!((found.different, found.maybe_discarded, found.legs[1].blank), (512, 1024, 1024));
    }

    #[test]
    fn a_sector_that_the_guest_keeps_writing_does_not_differ() {
        let mut count = 0;
        let read = || {
            count += 2;
            Ok(pieces(&[&[count], &[count + 1]]))
        };
        assert_eq!(compare(0, false, read).unwrap(), []);
    }

    #[test]
    fn many_discards_are_all_counted_and_do_not_crowd_damage_out_of_the_list() {
        let found = scrub(&[&[[0, 1].repeat(500), vec![2]].concat(), &[1; 1001]], true);
        assert_eq!((found.maybe_discarded, found.places.len()), (500 * 512, LISTED + 1));
        assert!(!found.places[LISTED].may_be_discard);
    }
}

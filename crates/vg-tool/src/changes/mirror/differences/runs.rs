//! Chooses which sectors `lvchange --repair-from` overwrites next. The legs are compared a piece at a time, and
//! neighbouring sectors that differ from the chosen leg are joined into runs, so that each run takes one write.

use std::ops::Range;

use replica::legs::{SECTOR, unequal_sectors};

/// The most runs of one leg. Each costs a write, and the guest waits for them all.
const MAX_RUNS: usize = 32;

/// Runs of sectors that differ from the chosen leg. All numbers are bytes within the piece.
#[derive(Debug, PartialEq, Eq)]
pub struct Runs {
    /// For each leg, the runs to overwrite.
    pub of_legs: Vec<Vec<Range<usize>>>,
    /// The length of all runs.
    pub bytes: u64,
    /// The runs cover each difference before this byte.
    pub end: usize,
}

impl Runs {
    /// `pieces` has the same piece of each leg. The runs have at most `room` bytes.
    pub fn find(pieces: &[Vec<u8>], source: usize, room: u64) -> Self {
        let mut found = Self { of_legs: vec![Vec::new(); pieces.len()], bytes: 0, end: pieces[source].len() };
        for sector in unequal_sectors(pieces) {
            let wrong = (0..pieces.len()).filter(|leg| pieces[*leg][sector.clone()] != pieces[source][sector.clone()]);
            let bytes = found.bytes + (wrong.clone().count() * SECTOR) as u64;
            if bytes > room || found.of_legs.iter().any(|runs| runs.len() == MAX_RUNS) {
                return Self { end: sector.start, ..found };
            }
            found.bytes = bytes;
            for leg in wrong {
                match found.of_legs[leg].last_mut() {
                    Some(last) if last.end == sector.start => last.end = sector.end,
                    _ => found.of_legs[leg].push(sector.clone()),
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each byte stands for a sector. The second leg is the chosen one.
    fn find(legs: &[&[u8]], room: u64) -> Runs {
        let piece = |leg: &&[u8]| leg.iter().flat_map(|byte| [*byte; SECTOR]).collect();
        Runs::find(&legs.iter().map(piece).collect::<Vec<_>>(), 1, room)
    }

    #[test]
    fn each_leg_gets_only_the_sectors_in_which_it_differs() {
        let of_legs = vec![vec![0..1024, 1536..2048], vec![], vec![0..512, 1024..1536]];
        assert_eq!(find(&[&[0, 2, 1, 2], &[1; 4], &[3, 1, 3, 1]], 2560), Runs { of_legs, bytes: 2560, end: 2048 });
    }

    #[test]
    fn no_sector_is_overwritten_that_cannot_be_kept() {
        let found = [0, 1023, 1024].map(|room| find(&[&[2, 1, 2, 1], &[1; 4]], room));
        assert_eq!(found.map(|runs| (runs.bytes, runs.end)), [(0, 0), (512, 1024), (1024, 2048)]);
    }

    #[test]
    fn scattered_differences_take_several_turns() {
        let found = find(&[&[2, 1].repeat(100), &[1; 200]], u64::MAX);
        assert_eq!((found.of_legs[0].len(), found.end), (MAX_RUNS, MAX_RUNS * 1024));
    }
}

//! Scrubs a guest's mirror from the host: reads two of its members while the guest uses them, and counts the blocks
//! that differ. The members' data may begin at different offsets, so their superblocks are read first.

use std::io;
use std::ops::Range;

use crate::medium::{Medium, SECTOR};
use crate::superblock::members;

/// The largest length of a [`Piece`], in bytes.
const PIECE: u64 = 4 << 20;
const BLOCK: usize = 4096;
/// How often a piece that differs is read. The guest may just have been writing to it.
const TRIES: usize = 3;

/// A range of mirror data that should be equal on two volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    /// The range's offset on each volume, in bytes.
    places: [u64; 2],
    pub length: u64,
}

/// Divides the data of all arrays that both volumes are members of into pieces for comparison.
///
/// # Errors
/// A volume cannot be read.
pub fn pieces<M: Medium>(volumes: [&M; 2]) -> io::Result<impl Iterator<Item = Piece> + Clone + use<M>> {
    let arrays = arrays(volumes)?;
    Ok(arrays.into_iter().flat_map(|Piece { places: starts, length: size }| {
        let piece = move |at: u64| Piece { places: starts.map(|start| start + at), length: PIECE.min(size - at) };
        (0..size.div_ceil(PIECE)).map(move |number| piece(number * PIECE))
    }))
}

/// The offset at which the second volume has these bytes of the first. `None`: they are not data of a common array.
///
/// # Errors
/// A volume cannot be read.
pub fn same_place(volumes: [&impl Medium; 2], bytes: Range<u64>) -> io::Result<Option<u64>> {
    let place = |Piece { places: [own, other], length }| {
        (own <= bytes.start && bytes.end <= own + length).then(|| other + (bytes.start - own))
    };
    Ok(arrays(volumes)?.into_iter().find_map(place))
}

/// The data of each array that both volumes are members of.
fn arrays([first, second]: [&impl Medium; 2]) -> io::Result<Vec<Piece>> {
    let second_members = members(second)?;
    let mut arrays = Vec::new();
    for one in members(first)? {
        let Some(other) = second_members.iter().find(|it| it.superblock.array == one.superblock.array) else {
            continue;
        };
        // A superblock may claim more data than its volume has.
        let room = first.size().saturating_sub(one.data).min(second.size().saturating_sub(other.data));
        let length = one.superblock.size.saturating_mul(SECTOR).min(room);
        if length > 0 {
            arrays.push(Piece { places: [one.data, other.data], length });
        }
    }
    Ok(arrays)
}

impl Piece {
    /// The piece's bytes on one of the two volumes.
    #[must_use]
    pub fn on(&self, volume: usize) -> Range<u64> {
        self.places[volume]..self.places[volume] + self.length
    }

    /// Compares the piece, and returns the bytes in blocks that differ. Blocks that change between reads do not count.
    ///
    /// # Errors
    /// A read has failed. The array has `true` for each volume that cannot be read.
    pub fn different(&self, volumes: [&impl Medium; 2]) -> Result<u64, [bool; 2]> {
        let read = |index: usize| volumes[index].read(self.places[index], self.length);
        let mut blocks: Vec<_> = (0..usize::try_from(self.length).unwrap_or(0).div_ceil(BLOCK)).collect();
        let mut before: Option<(Vec<u8>, Vec<u8>)> = None;
        for _ in 0..TRIES {
            let (first, second) = match (read(0), read(1)) {
                (Ok(first), Ok(second)) => (first, second),
                (first, second) => return Err([first.is_err(), second.is_err()]),
            };
            let is_unchanged = |at| {
                before
                    .as_ref()
                    .is_none_or(|(one, other)| is_same_block(one, &first, at) && is_same_block(other, &second, at))
            };
            blocks.retain(|at| !is_same_block(&first, &second, *at) && is_unchanged(*at));
            if blocks.is_empty() {
                break;
            }
            before = Some((first, second));
        }
        Ok((blocks.len() * BLOCK) as u64)
    }
}

fn is_same_block(one: &[u8], other: &[u8], index: usize) -> bool {
    one.chunks(BLOCK).nth(index) == other.chunks(BLOCK).nth(index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_testkit::md_disk;

    /// A mock volume that returns different bytes at each read.
    struct Busy<'a>(&'a std::cell::Cell<u8>);

    impl Medium for Busy<'_> {
        fn size(&self) -> u64 {
            PIECE
        }

        fn read(&self, _: u64, _: u64) -> io::Result<Vec<u8>> {
            Ok(vec![self.0.replace(self.0.get() + 1); BLOCK])
        }
    }

    #[test]
    fn a_block_that_the_guest_writes_all_the_time_does_not_count() {
        let count = 0.into();
        assert_eq!(Piece { places: [0, 0], length: BLOCK as u64 }.different([&Busy(&count), &Busy(&count)]), Ok(0));
    }

    #[test]
    fn only_the_data_of_an_array_has_a_place_on_the_other_half() {
        let [one, other] = [0, 1].map(|number| md_disk(&format!("1.2-{number}")));
        let place = |start: u64| same_place([&&one[..], &&other[..]], start..start + 4096).unwrap();
        assert_eq!([4096, (1 << 20) - 512, 1 << 20, (16 << 20) - 512].map(place), [None, None, Some(1 << 20), None]);
    }

    #[test]
    fn the_first_and_the_last_block_of_the_data_count_and_nothing_else() {
        // The first and the last byte of data, by mdadm --examine and sfdisk --list.
        for (name, first, last) in [("1.2", 1 << 20, (16 << 20) - 1), ("gpt", 3 << 20, (23 << 20) - 1)] {
            let [mut one, other] = [0, 1].map(|number| md_disk(&format!("{name}-{number}")));
            one[first - 1] = 1;
            one[first] = 1;
            one[last] = 1;
            let volumes = [&&one[..], &&other[..]];
            let different = pieces(volumes).unwrap().map(|piece| piece.different(volumes).unwrap());
            assert_eq!(different.sum::<u64>(), 2 * BLOCK as u64, "{name}");
        }
    }
}

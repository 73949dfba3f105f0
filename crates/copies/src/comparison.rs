//! Finds out when two copies are equal again after a crash, or in a new mirror.
//!
//! md then copies the first member over the others. Its superblocks show the end of that only in a pause of the writes, and
//! many guests never make one. So the data itself is compared. A block that was equal once stays equal, because the guest
//! writes to both copies. Chunks that are clean in md's bitmap are skipped.

use std::io;

use crate::bitmap::{Bitmap, Stretch};
use crate::medium::{Medium, SECTOR};
use crate::superblock::{Member, members};

/// The most bytes of each copy that one step reads.
const STEP: u64 = 4 << 20;
const BLOCK: usize = 4096;
/// How often a block that differs is read again at once. The guest may just have been writing to it.
const TRIES: usize = 3;

/// How far the copies were found equal. This is true for one run of the domain: the next crash makes new differences.
#[derive(Debug, Default)]
pub struct Comparison {
    /// How many arrays of the volume are done.
    arrays: usize,
    /// How many bytes of the next one are done.
    bytes: u64,
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compared {
    /// The next step can follow at once.
    Partly,
    /// md has not copied the next block yet.
    Different,
    /// `copy` has all data of `source`.
    Equal,
}

impl Comparison {
    /// Compares the next few megabytes.
    ///
    /// # Errors
    /// A volume cannot be read.
    pub fn step(&mut self, source: &impl Medium, copy: &impl Medium) -> io::Result<Compared> {
        let (sources, copies) = (members(source)?, members(copy)?);
        let Some(from) = sources.get(self.arrays) else {
            return Ok(if sources.is_empty() { Compared::Different } else { Compared::Equal });
        };
        let Some(to) = copies.iter().find(|to| to.superblock.array == from.superblock.array) else {
            return Ok(Compared::Different);
        };
        let size = from.superblock.size.saturating_mul(SECTOR);
        if self.bytes >= size {
            *self = Self { arrays: self.arrays + 1, bytes: 0 };
            return Ok(Compared::Partly);
        }
        let bitmap = from.bitmap.map(|place| Bitmap::at(source, place, from.superblock.events)).transpose()?.flatten();
        match bitmap.map_or(Ok(Stretch::Dirty(size)), |bitmap| bitmap.stretch(source, self.bytes))? {
            Stretch::Clean(end) => {
                self.bytes = end;
                Ok(Compared::Partly)
            }
            Stretch::Dirty(end) => self.compare((source, from), (copy, to), (end.min(size) - self.bytes).min(STEP)),
        }
    }

    fn compare(
        &mut self,
        (source, from): (&impl Medium, &Member),
        (copy, to): (&impl Medium, &Member),
        length: u64,
    ) -> io::Result<Compared> {
        let read = |at: u64, length: u64| {
            let (from, to) = (from.data.saturating_add(at), to.data.saturating_add(at));
            io::Result::Ok((source.read(from, length)?, copy.read(to, length)?))
        };
        let (first, second) = read(self.bytes, length)?;
        // A superblock may claim more data than its volume has.
        if first.len() as u64 != length || second.len() != first.len() {
            return Ok(Compared::Different);
        }
        for (first, second) in first.chunks(BLOCK).zip(second.chunks(BLOCK)) {
            let mut is_equal = first == second;
            for _ in 0..TRIES {
                is_equal = is_equal || read(self.bytes, first.len() as u64).map(|(first, second)| first == second)?;
            }
            if !is_equal {
                return Ok(Compared::Different);
            }
            self.bytes += first.len() as u64;
        }
        Ok(Compared::Partly)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::medium::golden;

    fn run(comparison: &mut Comparison, source: &[u8], copy: &[u8]) -> Compared {
        let mut steps = std::iter::repeat_with(|| comparison.step(&source, &copy).unwrap()).take(100);
        steps.find(|step| *step != Compared::Partly).unwrap()
    }

    #[test]
    fn copies_are_equal_when_each_block_of_their_data_has_been_equal_once() {
        // The first and the last byte of data, by mdadm --examine and sfdisk --list.
        for (name, first, last) in [("1.2", 1 << 20, (16 << 20) - 1), ("gpt", 3 << 20, (23 << 20) - 1)] {
            let [mut source, mut copy] = [0, 1].map(|number| golden(&format!("{name}-{number}")));
            (source[first], source[last]) = (1, 1);
            // This is not data of the mirror.
            source[first - 1] = 1;
            let mut comparison = Comparison::default();
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Different, "{name}");
            copy[first] = 1;
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Different, "{name}");
            // A write to the first block is under way.
            (source[first], copy[last]) = (2, 1);
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Equal, "{name}");
        }
    }

    #[test]
    fn chunks_that_are_clean_in_the_bitmap_are_not_compared() {
        for (name, array) in [("0.90", 0), ("gpt", 1)] {
            let [mut source, copy] = [0, 1].map(|number| golden(&format!("{name}-{number}")));
            let member = members(&&source[..]).unwrap().remove(array);
            let [data, bitmap] = [member.data, member.bitmap.unwrap()].map(|at| usize::try_from(at).unwrap());
            assert_eq!(&source[bitmap..bitmap + 4], b"bitm", "{name}");
            (source[data + 9000], source[bitmap + 256]) = (1, 0xff);
            let mut comparison = Comparison::default();
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Different, "{name}");
            source[bitmap + 256] = 0;
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Equal, "{name}");
        }
    }

    #[test]
    fn a_copy_that_is_cut_or_has_another_array_is_never_equal() {
        let (source, blank) = (golden("1.2-0"), vec![0; 16 << 20]);
        for copy in [&golden("1.2-1")[..8 << 20], &golden("0.90-1"), &blank] {
            assert_eq!(run(&mut Comparison::default(), &source, copy), Compared::Different);
        }
        assert_eq!(run(&mut Comparison::default(), &blank, &blank), Compared::Different);
    }
}

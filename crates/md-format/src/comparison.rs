//! Finds out when two copies are equal again after a crash, or in a new mirror.
//!
//! In both cases md resyncs the first member to the others. The superblocks show the end of the resync only when writes
//! pause, and many guests never pause. So this module compares the data itself. A block that was equal once stays
//! equal, because the guest writes to both copies. Chunks that are clean in md's bitmap are skipped.
//!
//! A healthy mirror can have blocks that differ permanently: the guest changed a page while it was being written, or
//! only one disk carried out a discard (md(4), "Scrubbing and mismatches"). Nobody reads these blocks. So a difference
//! is ignored once enough time has passed that md's resync must be beyond it.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;

use crate::bitmap::{Bitmap, Stretch};
use crate::medium::{Medium, SECTOR};
use crate::superblock::{Member, members};

/// The most bytes of each copy that one step reads.
const STEP: u64 = 4 << 20;
const BLOCK: usize = 4096;
/// How often a block that differs is read again at once. The guest may just have been writing to it.
const TRIES: usize = 3;
/// md's default for its lowest speed of a resync (`speed_limit_min`), in bytes a second.
const MIN_RESYNC_RATE: u64 = 1000 << 10;
/// How long a guest may take to boot and to begin the resync.
const BOOT_ALLOWANCE: Duration = Duration::from_secs(300);

/// The progress of a comparison. It is valid for one run of the domain, because the next crash makes new differences.
#[derive(Debug, Default)]
pub struct Comparison {
    /// For each array on the volume, how many bytes have been checked. `None`: the whole array is done.
    arrays: BTreeMap<u128, Option<u64>>,
    /// How many bytes were compared. md's resync has to copy the same bytes.
    compared: u64,
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compared {
    /// No difference was found, but the comparison is not finished. The next step can follow at once.
    Partly,
    /// md has not copied the next block yet.
    Different,
    /// `copy` has all data of `source`.
    Equal,
}

impl Comparison {
    /// Compares the next few megabytes. If the copy was in sync before the crash, `age` is the time since the domain's
    /// start. For a new copy `age` is `None`, and every block must be equal.
    ///
    /// # Errors
    /// A volume cannot be read.
    pub fn step(&mut self, source: &impl Medium, copy: &impl Medium, age: Option<Duration>) -> io::Result<Compared> {
        let sources = members(source)?;
        let copies = members(copy)?;
        // Remember each array that was seen, because a superblock is unreadable at the moment when md writes it.
        for member in sources.iter().chain(&copies) {
            self.arrays.entry(member.superblock.array).or_insert(Some(0));
        }
        let Some((array, mut done)) = self.arrays.iter().find_map(|(array, done)| Some((*array, (*done)?))) else {
            return Ok(if self.arrays.is_empty() { Compared::Different } else { Compared::Equal });
        };
        let is_it = |member: &&Member| member.superblock.array == array;
        let (Some(from), Some(to)) = (sources.iter().find(is_it), copies.iter().find(is_it)) else {
            return Ok(Compared::Different);
        };

        let size = from.superblock.size.saturating_mul(SECTOR);
        let bitmap = match from.bitmap {
            Some(place) => Bitmap::at(source, place, from.superblock.events)?,
            None => None,
        };
        let stretch = match bitmap {
            Some(bitmap) => bitmap.stretch(source, done)?,
            None => Stretch::Dirty(size),
        };

        let mut result = Compared::Partly;
        match stretch {
            Stretch::Clean(end) => done = end,
            Stretch::Dirty(end) => {
                let length = end.min(size).saturating_sub(done).min(STEP);
                let copied =
                    age.map_or(0, |age| age.saturating_sub(BOOT_ALLOWANCE).as_secs().saturating_mul(MIN_RESYNC_RATE));
                let equal =
                    equal_bytes((source, from), (copy, to), done..done + length, copied.saturating_sub(self.compared))?;
                done += equal;
                self.compared += equal;
                if equal < length {
                    result = Compared::Different;
                }
            }
        }
        self.arrays.insert(array, (done < size).then_some(done));
        Ok(result)
    }
}

/// Returns how many bytes at the start of `range` are equal on two members of a mirror. Differences in the first
/// `copied` bytes are ignored.
fn equal_bytes(
    (source, from): (&impl Medium, &Member),
    (copy, to): (&impl Medium, &Member),
    range: Range<u64>,
    copied: u64,
) -> io::Result<u64> {
    let read = |at: u64, length: u64| {
        let from = from.data.saturating_add(at);
        let to = to.data.saturating_add(at);
        io::Result::Ok((source.read(from, length)?, copy.read(to, length)?))
    };
    let length = range.end - range.start;
    let (first, second) = read(range.start, length)?;
    // A superblock may claim more data than its volume has.
    if first.len() as u64 != length || second.len() != first.len() {
        return Ok(0);
    }

    let mut equal = 0;
    for (first, second) in first.chunks(BLOCK).zip(second.chunks(BLOCK)) {
        let mut is_equal = first == second || equal < copied;
        for _ in 0..TRIES {
            if is_equal {
                break;
            }
            let (first, second) = read(range.start + equal, first.len() as u64)?;
            is_equal = first == second;
        }
        if !is_equal {
            break;
        }
        equal += first.len() as u64;
    }
    Ok(equal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_testkit::md_disk;

    fn run(comparison: &mut Comparison, source: &[u8], copy: &[u8]) -> Compared {
        run_at(None, comparison, source, copy)
    }

    fn run_at(age: Option<Duration>, comparison: &mut Comparison, source: &[u8], copy: &[u8]) -> Compared {
        let mut steps = std::iter::repeat_with(|| comparison.step(&source, &copy, age).unwrap()).take(100);
        steps.find(|step| *step != Compared::Partly).unwrap()
    }

    #[test]
    fn copies_are_equal_when_each_block_of_their_data_has_been_equal_once() {
        // The first and the last byte of data, by mdadm --examine and sfdisk --list.
        for (name, first, last) in [("1.2", 1 << 20, (16 << 20) - 1), ("gpt", 3 << 20, (23 << 20) - 1)] {
            let [mut source, mut copy] = [0, 1].map(|number| md_disk(&format!("{name}-{number}")));
            source[first] = 1;
            source[last] = 1;
            // This is not data of the mirror.
            source[first - 1] = 1;
            let mut comparison = Comparison::default();
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Different, "{name}");
            copy[first] = 1;
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Different, "{name}");
            // A write to the first block is under way.
            source[first] = 2;
            copy[last] = 1;
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Equal, "{name}");
        }
    }

    #[test]
    fn chunks_that_are_clean_in_the_bitmap_are_not_compared() {
        for (name, array) in [("0.90", 0), ("gpt", 1)] {
            let [mut source, copy] = [0, 1].map(|number| md_disk(&format!("{name}-{number}")));
            let member = members(&&source[..]).unwrap().remove(array);
            let [data, bitmap] = [member.data, member.bitmap.unwrap()].map(|at| usize::try_from(at).unwrap());
            assert_eq!(&source[bitmap..bitmap + 4], b"bitm", "{name}");
            source[data + 9000] = 1;
            source[bitmap + 256] = 0xff;
            let mut comparison = Comparison::default();
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Different, "{name}");
            source[bitmap + 256] = 0;
            assert_eq!(run(&mut comparison, &source, &copy), Compared::Equal, "{name}");
        }
    }

    #[test]
    fn a_lasting_difference_counts_until_md_must_have_passed_it() {
        let [mut source, copy] = [0, 1].map(|number| md_disk(&format!("1.2-{number}")));
        source[11 << 20] = 1;
        let mut comparison = Comparison::default();
        for (seconds, result) in [(0, Compared::Different), (310, Compared::Different), (311, Compared::Equal)] {
            assert_eq!(
                run_at(Some(Duration::from_secs(seconds)), &mut comparison, &source, &copy),
                result,
                "{seconds}"
            );
        }
    }

    #[test]
    fn an_array_whose_superblock_cannot_be_read_is_not_skipped() {
        let [mut source, copy] = [0, 1].map(|number| md_disk(&format!("gpt-{number}")));
        source[6_295_552] = 0;
        assert_eq!(run(&mut Comparison::default(), &source, &copy), Compared::Different);
    }

    #[test]
    fn a_copy_that_is_cut_or_has_another_array_is_never_equal() {
        let source = md_disk("1.2-0");
        let blank = vec![0; 16 << 20];
        for copy in [&md_disk("1.2-1")[..8 << 20], &md_disk("0.90-1"), &blank] {
            assert_eq!(run(&mut Comparison::default(), &source, copy), Compared::Different);
        }
        assert_eq!(run(&mut Comparison::default(), &blank, &blank), Compared::Different);
    }
}

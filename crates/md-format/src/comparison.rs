//! Finds out when two copies of a guest's md mirror are equal again after a crash, or in a new mirror. Only then may
//! vg-keeper record the second copy as in sync.
//!
//! In both cases the guest's md resyncs the mirror. The superblocks show the end of the resync only when writes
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
/// The data is compared in blocks of this many bytes.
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
    /// The progress in each md array, by the array's UUID. A volume with partitions can belong to several arrays.
    arrays: BTreeMap<u128, Progress>,
    /// How many bytes were compared. md's resync has to copy the same bytes.
    compared: u64,
}

#[derive(Debug, Clone, Copy)]
enum Progress {
    /// The array's data is checked up to this byte.
    CheckedUpTo(u64),
    Finished,
}

/// One of the two volumes, and its member of the array that is being compared.
struct Side<'a, M> {
    volume: &'a M,
    member: &'a Member,
}

impl<M: Medium> Side<'_, M> {
    /// Reads `length` bytes of the array's data, from its byte `offset` on.
    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        self.volume.read(self.member.data.saturating_add(offset), length)
    }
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
        let source_members = members(source)?;
        let copy_members = members(copy)?;
        // Remember each array that was seen, because a superblock is unreadable at the moment when md writes it.
        for member in source_members.iter().chain(&copy_members) {
            self.arrays.entry(member.superblock.array).or_insert(Progress::CheckedUpTo(0));
        }
        if self.arrays.is_empty() {
            return Ok(Compared::Different);
        }
        let Some((array, mut checked)) = self.first_unfinished() else { return Ok(Compared::Equal) };

        let is_in_array = |member: &&Member| member.superblock.array == array;
        let Some(source_member) = source_members.iter().find(is_in_array) else { return Ok(Compared::Different) };
        let Some(copy_member) = copy_members.iter().find(is_in_array) else { return Ok(Compared::Different) };

        let size = source_member.superblock.size.saturating_mul(SECTOR);
        let bitmap = match source_member.bitmap {
            Some(place) => Bitmap::at(source, place, source_member.superblock.events)?,
            None => None,
        };
        let stretch = match bitmap {
            Some(bitmap) => bitmap.stretch(source, checked)?,
            None => Stretch::Dirty(size),
        };

        let mut result = Compared::Partly;
        match stretch {
            Stretch::Clean(end) => checked = end,
            Stretch::Dirty(end) => {
                let length = end.min(size).saturating_sub(checked).min(STEP);
                let resynced = age.map_or(0, least_resynced_bytes);
                let ignored = resynced.saturating_sub(self.compared);
                let source = Side { volume: source, member: source_member };
                let copy = Side { volume: copy, member: copy_member };
                let equal = equal_bytes(&source, &copy, checked..checked + length, ignored)?;
                checked += equal;
                self.compared += equal;
                if equal < length {
                    result = Compared::Different;
                }
            }
        }
        let progress = if checked < size { Progress::CheckedUpTo(checked) } else { Progress::Finished };
        self.arrays.insert(array, progress);
        Ok(result)
    }

    /// The UUID of the first array that is not finished, and the byte up to which it is checked.
    fn first_unfinished(&self) -> Option<(u128, u64)> {
        self.arrays.iter().find_map(|(array, progress)| match progress {
            Progress::CheckedUpTo(checked) => Some((*array, *checked)),
            Progress::Finished => None,
        })
    }
}

/// How many bytes md has resynced at least, when the domain has run for the time `age`.
fn least_resynced_bytes(age: Duration) -> u64 {
    let resync_time = age.saturating_sub(BOOT_ALLOWANCE);
    resync_time.as_secs().saturating_mul(MIN_RESYNC_RATE)
}

/// Returns how many bytes at the start of `range` are equal on two members of a mirror. Differences in the first
/// `ignored` bytes do not count.
fn equal_bytes(
    source: &Side<'_, impl Medium>,
    copy: &Side<'_, impl Medium>,
    range: Range<u64>,
    ignored: u64,
) -> io::Result<u64> {
    let length = range.end - range.start;
    let source_bytes = source.read(range.start, length)?;
    let copy_bytes = copy.read(range.start, length)?;
    // A superblock may claim more data than its volume has.
    if source_bytes.len() as u64 != length || copy_bytes.len() != source_bytes.len() {
        return Ok(0);
    }

    let mut equal = 0;
    for (source_block, copy_block) in source_bytes.chunks(BLOCK).zip(copy_bytes.chunks(BLOCK)) {
        let block_length = source_block.len() as u64;
        let mut is_equal = source_block == copy_block || equal < ignored;
        for _ in 0..TRIES {
            if is_equal {
                break;
            }
            let source_again = source.read(range.start + equal, block_length)?;
            let copy_again = copy.read(range.start + equal, block_length)?;
            is_equal = source_again == copy_again;
        }
        if !is_equal {
            break;
        }
        equal += block_length;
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

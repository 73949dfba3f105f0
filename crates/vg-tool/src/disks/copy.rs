//! Copies one block device to another with direct I/O, with several requests in flight.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use nines_sys::blk::{self, Aligned};
use nix::fcntl::{FallocateFlags, OFlag, fallocate};
use nix::sys::stat::{major, minor};

use crate::args::progress::Progress;
use crate::args::stop::{Context, Result, Stop};

/// The number of copy threads. Each has one request in flight, so one disk is read while the other is written.
const THREADS: usize = 4;
/// The bytes that a thread reads at a time.
const BLOCK: usize = 4 << 20;
/// The granularity of zero detection. The chunk size of every thin pool is a multiple of it.
const PIECE: usize = 64 << 10;
static ZEROS: [u8; PIECE] = [0; PIECE];

/// How to copy a range of the source that has only zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Zeros {
    /// Skip the range, because unwritten parts of the target read as zeros.
    Skip,
    /// Ask the target's disk to zero the range, which has old data. Many disks do that without a data transfer.
    Write,
}

/// The source or the target device of a copy.
#[derive(Debug)]
pub struct Side {
    file: File,
    name: String,
}

impl Side {
    /// Opens a device exclusively, so that nobody can mount it meanwhile.
    ///
    /// # Errors
    /// As open(2).
    pub fn open(path: &Path, write: bool) -> Result<Self> {
        let flags = (OFlag::O_DIRECT | OFlag::O_EXCL).bits();
        let file = File::options().read(true).write(write).custom_flags(flags).open(path).at(path.display())?;
        Ok(Self { file, name: path.display().to_string() })
    }

    /// The device's size in bytes.
    ///
    /// # Errors
    /// The device does not answer.
    pub fn size(&self) -> Result<u64> {
        blk::size(&self.file).at(&self.name)
    }

    /// The kernel's I/O counters that change with every write or discard to the device. `None`: it is a plain file.
    pub fn changes(&self) -> Option<[u64; 3]> {
        let device = self.file.metadata().ok()?.rdev();
        let field = |file, index| {
            let text = fs::read_to_string(format!("/sys/dev/block/{}:{}/{file}", major(device), minor(device))).ok()?;
            text.split_whitespace().nth(index)?.parse().ok()
        };
        let writes_in_flight = field("inflight", 1)?;
        let sectors_written = field("stat", 6)?;
        let sectors_discarded = field("stat", 13)?;
        Some([writes_in_flight, sectors_written, sectors_discarded])
    }

    fn zero(&self, offset: u64, length: usize) -> io::Result<()> {
        let offset = offset.try_into().map_err(io::Error::other)?;
        let length = length.try_into().map_err(io::Error::other)?;
        let with = |how| fallocate(&self.file, how | FallocateFlags::FALLOC_FL_KEEP_SIZE, offset, length);
        // Punching a hole lets the disk free the space. With `ZERO_RANGE`, the kernel writes zeros if it has to.
        Ok(with(FallocateFlags::FALLOC_FL_PUNCH_HOLE).or_else(|_| with(FallocateFlags::FALLOC_FL_ZERO_RANGE))?)
    }
}

/// Copies all of `from`, and waits until it is on the target's disk. Returns how many bytes were data and not zeros.
///
/// # Errors
/// A read of `from` or a write to `to` fails.
pub fn copy(from: &Side, to: &Side, zeros: Zeros, progress: &Progress) -> Result<u64> {
    let size = from.size()?;
    let next_offset = AtomicU64::new(0);
    let done = AtomicU64::new(0);
    let data = AtomicU64::new(0);
    let next = || {
        let offset = next_offset.fetch_add(BLOCK as u64, Relaxed);
        if offset < size { Some(offset) } else { None }
    };
    in_parallel(THREADS, BLOCK, next, |offset, memory| {
        let block = &mut memory[..usize::try_from(size - offset).map_or(BLOCK, |left| left.min(BLOCK))];
        let not_zeros = copy_block(from, to, zeros, offset, block)?;
        data.fetch_add(not_zeros, Relaxed);
        let before = done.fetch_add(block.len() as u64, Relaxed);
        progress.show(before + block.len() as u64);
        Ok(())
    })?;
    // The target is longer if its group has larger extents.
    let rest = usize::try_from(to.size()?.saturating_sub(size)).at(&to.name)?;
    if rest > 0 && zeros == Zeros::Write {
        to.zero(size, rest).at(&to.name)?;
    }
    to.file.sync_data().at(&to.name)?;
    Ok(data.into_inner())
}

/// Calls `copy` for each block that `next` gives, on threads that each have `length` bytes of memory for direct I/O.
/// After a failure no further block is begun.
pub fn in_parallel<B>(
    threads: usize,
    length: usize,
    next: impl Fn() -> Option<B> + Sync,
    copy: impl Fn(B, &mut [u8]) -> Result<()> + Sync,
) -> Result<()> {
    let has_failed = AtomicBool::new(false);
    let work = || {
        let mut memory = Aligned::new(0, length);
        while let Some(block) = next() {
            if has_failed.load(Relaxed) {
                break;
            }
            if let Err(stop) = copy(block, &mut memory) {
                has_failed.store(true, Relaxed);
                return Err(stop);
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        threads.into_iter().try_for_each(|it| {
            it.join().unwrap_or_else(|_| Err(Stop::failed("A thread that copies the data has crashed.")))
        })
    })
}

/// Copies the bytes at `offset` through the buffer `block`. Returns how many of them were data and not zeros.
fn copy_block(from: &Side, to: &Side, zeros: Zeros, offset: u64, block: &mut [u8]) -> Result<u64> {
    from.file.read_exact_at(block, offset).at(format_args!("{}: cannot read at byte {offset}", from.name))?;
    let is_zero: Vec<bool> = block.chunks(PIECE).map(|piece| piece == &ZEROS[..piece.len()]).collect();
    let mut start = 0;
    let mut data = 0;
    for run in is_zero.chunk_by(|a, b| a == b) {
        let bytes = &block[start..block.len().min(start + run.len() * PIECE)];
        let at = offset + start as u64;
        let written = match (run[0], zeros) {
            (true, Zeros::Skip) => Ok(()),
            (true, Zeros::Write) => to.zero(at, bytes.len()),
            (false, _) => {
                data += bytes.len() as u64;
                to.file.write_all_at(bytes, at)
            }
        };
        written.at(format_args!("{}: cannot write at byte {at}", to.name))?;
        start += bytes.len();
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::say::Say;

    fn side(bytes: &[u8]) -> Side {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(bytes, 0).unwrap();
        Side { file, name: "side".into() }
    }

    #[test]
    fn a_longer_target_keeps_no_old_data_at_its_end() {
        let from = side(&[7; 512]);
        let to = side(&[1; 1024]);
        copy(&from, &to, Zeros::Write, &Progress::new(Say::default(), "", 0)).unwrap();
        let mut target = [9; 1024];
        to.file.read_exact_at(&mut target, 0).unwrap();
        assert_eq!(target[..], [[7; 512], [0; 512]].concat());
    }

    #[test]
    fn old_data_of_the_target_stays_only_where_zeros_are_skipped() {
        let mut source = vec![0; 2 * BLOCK + 512];
        let places = [0, 3 * PIECE - 1, BLOCK + PIECE, 2 * BLOCK + 511];
        places.iter().for_each(|at| source[*at] = 7);
        let data = 3 * PIECE + 512;
        for (zeros, old) in [(Zeros::Write, 0), (Zeros::Skip, source.len() - data)] {
            let from = side(&source);
            let to = side(&vec![1; source.len()]);
            let progress = Progress::new(Say { verbose: 0, quiet: true }, "", 0);
            assert_eq!(copy(&from, &to, zeros, &progress), Ok(data as u64));
            let mut target = vec![0; source.len()];
            to.file.read_exact_at(&mut target, 0).unwrap();
            assert!(places.iter().all(|at| target[*at] == 7));
            assert_eq!(target.iter().zip(&source).filter(|(a, b)| a != b).count(), old);
        }
    }
}

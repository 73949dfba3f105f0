//! Copies a piece of a volume straight from disk to disk. The volume's device stays closed, so its domain can stop and
//! migrate at any time.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use lvm2_edit::{Move, Run};
use lvm2_format::{Id, Identity, Vg};
use md_format::extents::Extents;
use nines_proto::records::unreadable::Searched;

use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::Opened;
use crate::changes::sectors::Others;
use crate::cluster::lock::{Cluster, still_locked};
use crate::disks::copy::in_parallel;
use crate::disks::dev::Disk;

/// One thread reads while the other writes. More requests would only make the guests wait behind them.
const THREADS: usize = 2;
/// The longest request, in sectors.
const BLOCK: u64 = 2048;

/// The id of a physical volume, and a sector number on it.
type Place = (Id, u64);

struct OpenDisk {
    name: String,
    identity: Identity,
    disk: Disk,
}

/// A piece of a volume: where each of its extents is, and where it goes.
pub struct Spans<'a> {
    group: String,
    extent_size: u64,
    /// The sector of the volume at which the piece begins.
    start: u64,
    /// For each extent of the piece, its source and its destination.
    extents: Vec<[Place; 2]>,
    disks: BTreeMap<Id, OpenDisk>,
    lock: Option<&'a Cluster>,
    /// The volume and its other copies, for the bytes of bad sectors. `None`: the group is not clustered.
    copies: Option<(Extents, Others)>,
    /// Whether a bad sector has made this piece read from the other copies.
    has_used_other_copies: AtomicBool,
    /// What the last copy could not read anywhere, if it has failed for that reason.
    pub unreadable: OnceLock<Searched>,
}

impl<'a> Spans<'a> {
    /// Opens the disks for at most `count` next extents of a move. Nothing is written after `lock` is lost.
    ///
    /// # Errors
    /// A disk cannot be opened, or may still get the writes of a host that has failed.
    pub fn open(opened: &mut Opened, pvmove: &Move<'_>, count: u32, lock: Option<&'a Cluster>) -> Result<Self> {
        let vg = opened.vg();
        let extents = places(&vg, pvmove, count);
        let mut disks = BTreeMap::new();
        let mut paths = Vec::new();
        for (id, _) in extents.iter().flatten() {
            let Entry::Vacant(entry) = disks.entry(*id) else { continue };
            let found = opened.world.pvs.iter().find(|found| found.label.id == *id).ok_or("is missing").at(id)?;
            let name = found.device.name();
            let disk = Disk::open_to_write(&found.device.path).at(&name)?;
            entry.insert(OpenDisk { name, identity: found.identity, disk });
            paths.push(found.device.path.clone());
        }
        if vg.is_clustered() {
            transport::late_writes::wait_for(paths).map_err(Stop::failed)?;
        }
        let start = u64::from(pvmove.left.start) * vg.extent_size;
        let group = vg.name.clone();
        let copies = copies(opened, pvmove)?;
        let unreadable = OnceLock::new();
        Ok(Self {
            group,
            extent_size: vg.extent_size,
            start,
            extents,
            disks,
            lock,
            copies,
            has_used_other_copies: false.into(),
            unreadable,
        })
    }

    /// Whether this piece still has the next extents of the move `pvmove`, and none of its disks was replaced. If it has
    /// bytes from another copy, that must still be in sync, and on the same extents.
    pub fn is_still_valid_for(&self, opened: &mut Opened, pvmove: &Move<'_>) -> bool {
        if self.has_used_other_copies.load(Relaxed) && copies(opened, pvmove).ok().as_ref() != Some(&self.copies) {
            return false;
        }
        let is_there = |identity: &Identity| opened.world.pvs.iter().any(|found| found.identity == *identity);
        self.extents == places(&opened.vg(), pvmove, self.extents())
            && self.disks.values().all(|open| is_there(&open.identity))
    }

    /// Whether the volume has another copy in sync.
    pub fn has_others(&self) -> bool {
        self.copies.as_ref().is_some_and(|(_, others)| !others.is_empty())
    }

    pub fn extents(&self) -> u32 {
        u32::try_from(self.extents.len()).unwrap_or(u32::MAX)
    }

    /// The piece, as sectors of the volume.
    pub fn sectors(&self) -> Range<u64> {
        self.start..self.start + u64::from(self.extents()) * self.extent_size
    }

    /// Copies these sector ranges of the volume in order, and flushes the destination. After `time`, the piece is
    /// shortened to end before the next extent that needs copying. The piece always keeps its first extent.
    ///
    /// # Errors
    /// A disk fails, or the lock is lost.
    pub fn copy(&mut self, ranges: &[Range<u64>], time: Duration) -> Result<()> {
        let began = Instant::now();
        let queue = Mutex::new(Queue::new(ranges, self.sectors(), self.extent_size));
        let next = || queue.lock().ok()?.take(began.elapsed() >= time);
        in_parallel(THREADS, bytes(BLOCK), next, |block, memory| self.copy_block(&block, memory))?;
        if let Some(uncopied) = queue.into_inner().at(&self.group)?.blocks.last() {
            self.extents.truncate(uncopied.extent);
        }
        let is_destination = |id: &Id| self.extents.iter().any(|[_, (to, _)]| to == id);
        for (id, open) in &self.disks {
            if is_destination(id) {
                open.disk.sync().at(&open.name)?;
            }
        }
        Ok(())
    }

    fn copy_block(&self, Block { extent, sectors }: &Block, memory: &mut [u8]) -> Result<()> {
        let [(from, source), (to, destination)] =
            self.extents[*extent].map(|(id, at)| (&self.disks[&id], at + sectors.start));
        let memory = &mut memory[..bytes(sectors.end - sectors.start)];
        if let Err(error) = from.disk.read_aligned(source * 512, memory) {
            let start = (self.start + *extent as u64 * self.extent_size + sectors.start) * 512;
            let borrowed = self.read_with_other_copies(&(start..start + memory.len() as u64)).ok_or(error);
            memory.copy_from_slice(&borrowed.at(format_args!("{}: cannot read sector {source}", from.name))?);
        }
        still_locked(self.lock, &self.group)?;
        to.disk
            .write_aligned(destination * 512, memory)
            .at(format_args!("{}: cannot write sector {destination}", to.name))
    }

    /// Reads bytes with a bad sector among them. A write to that sector is counted like any other, and copied again.
    fn read_with_other_copies(&self, bytes: &Range<u64>) -> Option<Vec<u8>> {
        let (own, others) = self.copies.as_ref()?;
        self.has_used_other_copies.store(true, Relaxed);
        match others.read(own, bytes) {
            Ok(bytes) => Some(bytes),
            Err(searched) => {
                // The other thread may have failed first.
                let _ = self.unreadable.set(searched);
                None
            }
        }
    }
}

fn copies(opened: &mut Opened, pvmove: &Move<'_>) -> Result<Option<(Extents, Others)>> {
    let vg = opened.vg();
    if !vg.is_clustered() {
        return Ok(None);
    }
    let Some(lv) = pvmove.volume else { return Ok(None) };
    let Some(own) = opened.world.extents(&vg, lv) else { return Ok(None) };
    Ok(Some((own, Others::of(opened, lv)?)))
}

fn bytes(sectors: u64) -> usize {
    usize::try_from(sectors * 512).unwrap_or(usize::MAX)
}

/// The source and the destination of each of the next `count` extents of a move.
fn places(vg: &Vg, pvmove: &Move<'_>, count: u32) -> Vec<[Place; 2]> {
    let each = |runs: Vec<Run>| {
        let extents = runs.into_iter().flat_map(|run| (run.start..run.end()).map(move |at| (&vg.pvs[run.pv], at)));
        extents.map(|(pv, at)| (pv.id, pv.pe_start + u64::from(at) * vg.extent_size))
    };
    let [from, to] = pvmove.next(vg, count.min(pvmove.left.end - pvmove.left.start)).map(each);
    from.zip(to).map(Into::into).collect()
}

/// One request: the index of an extent of the piece, and sectors of that extent.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Block {
    extent: usize,
    sectors: Range<u64>,
}

struct Queue {
    /// The blocks still to copy, in reverse order: the next block is at the end.
    blocks: Vec<Block>,
    /// The extent of the block that was taken last.
    extent: usize,
}

impl Queue {
    fn new(ranges: &[Range<u64>], piece: Range<u64>, extent_size: u64) -> Self {
        let mut blocks = Vec::new();
        for range in ranges {
            let mut at = range.start.max(piece.start);
            let end = range.end.min(piece.end);
            while at < end {
                let extent = (at - piece.start) / extent_size;
                let start = (at - piece.start) % extent_size;
                let length = BLOCK.min(end - at).min(extent_size - start);
                blocks.push(Block {
                    extent: usize::try_from(extent).unwrap_or(usize::MAX),
                    sectors: start..start + length,
                });
                at += length;
            }
        }
        blocks.reverse();
        Self { blocks, extent: 0 }
    }

    /// Takes the next block. If `is_late`, only finishes the current extent, so that no extent is left half copied.
    fn take(&mut self, is_late: bool) -> Option<Block> {
        let block = self.blocks.pop_if(|block| !is_late || block.extent == self.extent)?;
        self.extent = block.extent;
        Some(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_copy_ends_with_an_extent() {
        let block = |extent, sectors| Some(Block { extent, sectors });
        let mut queue = Queue::new(&[4000..8200, 12_000..99_000], 4096..16_384, 4096);
        assert_eq!([(); 3].map(|()| queue.take(true)), [block(0, 0..2048), block(0, 2048..4096), None]);
        assert_eq!(queue.take(false), block(1, 0..8));
        assert_eq!([(); 2].map(|()| queue.take(true)), [block(1, 3808..4096), None]);
        assert_eq!(queue.blocks.last().map(|block| block.extent), Some(2));
    }
}

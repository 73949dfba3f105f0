//! A model of dm-raid in Linux 6.1, with two legs. It includes the behaviour that can lose data. dm-raid does not
//! resync after a crash. It may forget the bitmap when it starts degraded. It zeroes the bitmap when a table is dropped
//! that never ran.

use md_format::Meta;
use replica::host_raid::Health;

/// The number of regions in the volume. A `u16` bitmap has one bit for each region.
pub const REGIONS: usize = 16;
/// The number of the last write to each region.
pub type Data = [u64; REGIONS];

/// What a leg has.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    pub data: Data,
    /// The data without the writes that are only in the disk's cache. Each write of metadata flushes that.
    pub durable: Data,
    pub superblock: Meta,
    pub bitmap: u16,
    /// The regions that cannot be read until they are written.
    pub bad: u16,
    pub is_slow: bool,
    /// The leg has got new extents, and some of them still have another volume's data.
    pub is_foreign: bool,
}

impl Disk {
    pub fn write(&mut self, region: usize, number: u64) {
        self.data[region] = number;
        self.bad &= !(1 << region);
    }

    pub fn flush(&mut self) {
        self.durable = self.data;
    }

    /// The metadata that vg-tool reads from this leg.
    pub fn meta(&self) -> Meta {
        Meta { is_dirty: self.bitmap != 0, ..self.superblock }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Absent,
    InSync,
    /// These regions have yet to be copied to the leg.
    Resyncing(u16),
    Dead,
}

/// A write that is not acknowledged yet.
#[derive(Debug, Clone, Copy)]
pub struct Write {
    pub region: usize,
    pub number: u64,
}

/// A dm-raid table that is active or suspended.
#[derive(Debug, Clone)]
pub struct Array {
    pub legs: [State; 2],
    pub write: Option<Write>,
    pub is_suspended: bool,
    /// The resync has met a region that it cannot read. It does not go on in this table.
    pub has_stopped: bool,
    events: u64,
    events_cleared: u64,
    /// The write-intent bitmap. `needed` is the subset of its regions that some leg still lacks.
    bitmap: u16,
    needed: u16,
    /// The state of a leg has changed, and the superblocks do not show it yet. No write is acknowledged until they do.
    is_unsaved: bool,
}

impl Array {
    /// Starts a table with `legs`. The legs in `rebuilt` get a full resync. `None`: no leg is in sync.
    pub fn start(disks: &[Disk; 2], legs: &[usize], rebuilt: &[usize]) -> Option<Self> {
        let known = legs.iter().filter(|leg| !rebuilt.contains(leg)).map(|leg| disks[*leg].superblock);
        let freshest = known.rev().max_by_key(|meta| meta.events)?;
        let is_behind =
            |leg: usize| rebuilt.contains(&leg) || freshest.misses(leg) || disks[leg].superblock.is_resyncing;
        let first = &disks[*legs.iter().filter(|leg| !is_behind(**leg)).min()?];
        let events = freshest.events;
        let events_cleared = first.superblock.events_cleared;
        let bitmap = if rebuilt.is_empty() { first.bitmap } else { 0 };
        let is_degraded = (0..2).any(|leg| !legs.contains(&leg) || is_behind(leg));
        let needed = if is_degraded && events_cleared != events { bitmap } else { 0 };
        let legs = [0, 1].map(|leg| match () {
            () if !legs.contains(&leg) => State::Absent,
            () if !is_behind(leg) => State::InSync,
            () if freshest.misses(leg) && !rebuilt.contains(&leg) => State::Resyncing(needed),
            () => State::Resyncing(u16::MAX),
        });
        let is_unsaved = !rebuilt.is_empty();
        let is_suspended = false;
        let has_stopped = false;
        Some(Self { legs, write: None, is_suspended, has_stopped, events, events_cleared, bitmap, needed, is_unsaved })
    }

    /// Drops a table that was loaded but never resumed. As in the kernel, this zeroes the bitmaps of its legs.
    pub fn discard(disks: &mut [Disk; 2], legs: impl IntoIterator<Item = usize>) {
        for leg in legs {
            disks[leg].flush();
            disks[leg].bitmap = 0;
        }
    }

    /// The legs that get writes.
    pub fn live(&self) -> impl Iterator<Item = usize> + use<> {
        let legs = self.legs;
        (0..2).filter(move |leg| matches!(legs[*leg], State::InSync | State::Resyncing(_)))
    }

    pub fn health(&self, leg: usize) -> Option<Health> {
        match self.legs[leg] {
            State::Absent => None,
            State::InSync => Some(Health::Whole),
            State::Resyncing(_) => Some(Health::Resyncing(0)),
            State::Dead => Some(Health::Dead),
        }
    }

    /// Handles a failed request to the leg. Returns false if it is the last in-sync leg, which the kernel never drops.
    pub fn fail(&mut self, leg: usize) -> bool {
        let has_other = self.legs[1 - leg] == State::InSync;
        if has_other {
            self.legs[leg] = State::Dead;
            self.is_unsaved = true;
        }
        has_other
    }

    /// Sends the pending write to the legs for which `works` is true, after its bitmap bit is on all legs. Returns the
    /// write when it is acknowledged.
    pub fn advance(&mut self, disks: &mut [Disk; 2], works: [bool; 2]) -> Option<Write> {
        let all_work = self.live().all(|leg| works[leg]);
        if self.is_unsaved && all_work {
            self.save_superblocks(disks);
        }
        let write @ Write { region, number } = self.write?;
        if self.bitmap & 1 << region == 0 {
            if !all_work {
                return None;
            }
            self.bitmap |= 1 << region;
            self.save_bitmap(disks);
        }
        self.live().filter(|leg| works[*leg]).for_each(|leg| disks[leg].write(region, number));
        if self.is_unsaved || self.live().any(|leg| disks[leg].data[region] != number) {
            return None;
        }
        if self.live().count() < 2 {
            self.needed |= 1 << region;
        } else if self.legs == [State::InSync; 2] {
            self.events_cleared = self.events;
        }
        self.write = None;
        Some(write)
    }

    /// Copies one region to a leg that is being resynced. Returns whether the leg is now in sync. All legs must work.
    pub fn fill(&mut self, disks: &mut [Disk; 2]) -> bool {
        for leg in 0..2 {
            let State::Resyncing(regions) = self.legs[leg] else { continue };
            if regions == 0 {
                self.legs[leg] = State::InSync;
                disks[leg].is_foreign = false;
                self.save_superblocks(disks);
                return true;
            }
            let region = regions.trailing_zeros() as usize;
            self.has_stopped |= disks[1 - leg].bad & 1 << region != 0;
            if self.has_stopped {
                return false;
            }
            disks[leg].write(region, disks[1 - leg].data[region]);
            self.legs[leg] = State::Resyncing(regions & !(1 << region));
            self.needed &= !(1 << region);
        }
        false
    }

    /// Clears the bits that no leg needs. All legs must work, and no write may be under way.
    pub fn clear_bitmap(&mut self, disks: &mut [Disk; 2]) {
        self.bitmap = self.needed;
        self.save_bitmap(disks);
    }

    /// md goes on clearing bits while the requests to a leg wait in its gate. Only the legs that work learn of that.
    pub fn clear_bitmap_on(&mut self, disks: &mut [Disk; 2], works: [bool; 2]) {
        self.bitmap &= self.needed | self.write.map_or(0, |write| 1 << write.region);
        self.save_bitmap_on(disks, works);
    }

    /// Writes the superblocks. The kernel also does this when the writes pause. All legs must work.
    pub fn save_superblocks(&mut self, disks: &mut [Disk; 2]) {
        self.events += 1;
        self.is_unsaved = false;
        let failed = (0..2).filter(|leg| matches!(self.legs[*leg], State::Absent | State::Dead)).map(Meta::bit).sum();
        for leg in self.live() {
            let is_resyncing = self.legs[leg] != State::InSync;
            disks[leg].superblock = Meta { events: self.events, failed, is_resyncing, ..disks[leg].superblock };
        }
        self.save_bitmap(disks);
    }

    fn save_bitmap(&self, disks: &mut [Disk; 2]) {
        self.save_bitmap_on(disks, [true; 2]);
    }

    pub fn save_bitmap_on(&self, disks: &mut [Disk; 2], works: [bool; 2]) {
        for leg in self.live().filter(|leg| works[*leg]) {
            disks[leg].flush();
            disks[leg].bitmap = self.bitmap;
            disks[leg].superblock.events_cleared = self.events_cleared;
        }
    }
}

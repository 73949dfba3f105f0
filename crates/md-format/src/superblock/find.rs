//! Finds the superblocks of a volume, on the volume itself or in its partitions, and changes them.

use std::io;
use std::ops::Range;

use nines_sys::blk::Disk;

use super::{LENGTH, Patch, Superblock, v0, v1};
use crate::medium::{Medium, SECTOR};
use crate::{bitmap, partitions};

/// A member of an md mirror. All positions are in bytes from the start of the volume.
pub(crate) struct Member {
    pub superblock: Superblock,
    /// Where the superblock is.
    pub place: u64,
    /// Where the mirror's data begins.
    pub data: u64,
    /// Where the bitmap is, if the member has one.
    pub bitmap: Option<u64>,
}

/// The members of md mirrors on a volume: the volume itself, or some of its partitions.
pub(crate) fn members(volume: &impl Medium) -> io::Result<Vec<Member>> {
    let (members, _unmirrored) = find(volume)?;
    Ok(members)
}

impl Superblock {
    /// Reads the superblocks of a volume. `None`: it belongs to no mirror, or its superblock is damaged.
    ///
    /// # Errors
    /// The volume cannot be read.
    pub fn of(volume: &impl Medium) -> io::Result<Option<Self>> {
        let (found, unmirrored) = find(volume)?;
        let mut members = Vec::new();
        for Member { mut superblock, bitmap, place, .. } in found {
            if superblock.has_bad_blocks {
                superblock.bad_blocks = v1::bad_blocks(volume, place)?.unwrap_or_default();
            }
            if superblock.is_write_mostly
                && let Some(place) = bitmap
            {
                superblock.has_write_behind = bitmap::has_write_behind(volume, place)?;
            }
            members.push(superblock);
        }
        let mut members = members.into_iter();
        Ok(members.next().map(|first| Self { further: members.collect(), unmirrored, ..first }))
    }

    /// Whether this volume is older than a bitmap on `source`. md then refuses to re-add it (`super_1_validate`).
    ///
    /// That can follow any failure of a disk. md counts an event before it writes the superblocks, and a write of data
    /// that succeeds meanwhile moves the bitmap on to that event (`md_bitmap_endwrite`).
    ///
    /// # Errors
    /// `source` cannot be read.
    pub fn predates_bitmap(&self, source: &impl Medium) -> io::Result<bool> {
        for Member { superblock, bitmap, .. } in members(source)? {
            let cleared = bitmap.map_or(Ok(0), |place| bitmap::events_cleared(source, place))?;
            if self.parts().any(|own| own.array == superblock.array && own.events < cleared) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Erases a disk's md superblocks, so that md resyncs all of it. Its partitions stay.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn erase(disk: &Disk) -> io::Result<()> {
        Self::erase_with(disk, |patch| disk.write(patch.place, &patch.bytes))?;
        disk.sync()
    }

    /// As [`Self::erase`], but the caller's function `write` does the writing.
    ///
    /// # Errors
    /// The volume cannot be read or written.
    pub fn erase_with(volume: &impl Medium, write: impl Fn(&Patch) -> io::Result<()>) -> io::Result<()> {
        // A disk can have superblocks of all four versions, and each search finds only one of them.
        for _ in 0..4 {
            for member in members(volume)? {
                write(&Patch { place: member.place, bytes: vec![0; LENGTH] })?;
            }
        }
        Ok(())
    }

    /// In the superblocks of a disk, marks all members as failed except those on the volumes `present`. md does the
    /// same when it loses a member. Without the marks, the guest would wait for the missing members when it boots:
    /// mdadm starts an array only when it has found all members that the superblock expects (`Incremental.c`).
    ///
    /// Version 0.90 is left as it is. Its table and its checksum are in different sectors, so a power cut could damage
    /// the superblock of the only in-sync copy.
    ///
    /// # Errors
    /// The disk cannot be read or written.
    pub fn expect_only(disk: &Disk, present: &[&Self]) -> io::Result<()> {
        for Member { place, superblock: own, .. } in members(disk)? {
            let same = present.iter().flat_map(|volume| volume.parts()).filter(|other| other.array == own.array);
            let numbers: Vec<_> = same.map(|other| other.number).collect();
            if let Some(changed) = v1::without_others(disk.read(place, LENGTH as u64)?, &numbers) {
                // Only one sector differs, so a power cut leaves the old superblock or the new one.
                disk.write(place, &changed)?;
                disk.sync()?;
            }
        }
        Ok(())
    }
}

/// The members of mirrors on a volume, and the number of its other partitions.
fn find(volume: &impl Medium) -> io::Result<(Vec<Member>, usize)> {
    let is_mirror = |member: &Member| member.superblock.level == 1;
    let all = 0..volume.size();
    if let Some(found) = find_v1(volume, &all)? {
        let members = if is_mirror(&found) { vec![found] } else { Vec::new() };
        return Ok((members, 0));
    }

    // Search the partitions first. A superblock of version 0.90 does not record its own position, and the end of the
    // last partition may also be the end of the volume.
    let partitions = partitions::of(volume)?;
    let mut members = Vec::new();
    for partition in &partitions {
        let found = match find_v1(volume, partition)? {
            None => find_v0(volume, partition)?,
            found => found,
        };
        members.extend(found.filter(is_mirror));
    }
    if members.is_empty() {
        let found = find_v0(volume, &all)?;
        members.extend(found.filter(is_mirror));
        return Ok((members, 0));
    }
    let unmirrored = partitions.len() - members.len();
    Ok((members, unmirrored))
}

/// Looks for a superblock at the offsets of the versions 1.0, 1.1 and 1.2.
pub(super) fn find_v1(volume: &impl Medium, within: &Range<u64>) -> io::Result<Option<Member>> {
    let Some(last) = v1::at_end(within.end - within.start) else { return Ok(None) };
    for offset in [last, 0, 4096] {
        let place = within.start + offset;
        let bytes = volume.read(place, LENGTH as u64)?;
        if let Some(superblock) = v1::parse(&bytes, offset / SECTOR)
            && let Some((data, bitmap)) = v1::places(&bytes)
        {
            let bitmap = if superblock.has_bitmap { place.checked_add_signed(bitmap) } else { None };
            return Ok(Some(Member { superblock, place, data: within.start.saturating_add(data), bitmap }));
        }
    }
    Ok(None)
}

/// Looks for a superblock of version 0.90 in these bytes of the volume.
pub(super) fn find_v0(volume: &impl Medium, within: &Range<u64>) -> io::Result<Option<Member>> {
    let Some(offset) = v0::place(within.end - within.start) else { return Ok(None) };
    let place = within.start + offset;
    let bytes = volume.read(place, LENGTH as u64)?;
    let Some(superblock) = v0::parse(&bytes) else { return Ok(None) };
    // The data is in front of the superblock, and must fit there.
    if superblock.size > offset / SECTOR {
        return Ok(None);
    }
    let bitmap = superblock.has_bitmap.then_some(place + LENGTH as u64);
    Ok(Some(Member { superblock, place, data: within.start, bitmap }))
}

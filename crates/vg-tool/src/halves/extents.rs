//! Reads and writes a linear volume directly on its disks. So the volume need not be active here, no gate holds the
//! requests, and extents can be written before the volume gets them.

use std::io;
use std::ops::Range;
use std::path::Path;

use lvm2_format::{Lv, Vg};
use md_format::Medium;
use md_format::superblock::Patch;

use crate::dev::Disk;
use crate::groups::World;

/// For each segment, its disk and its range of bytes on that disk.
#[derive(Debug)]
pub struct Extents<'a>(Vec<(&'a Path, Range<u64>)>);

impl<'a> Extents<'a> {
    /// Locates the volume's extents on the disks. `None`: the volume is not linear, or one of its disks is missing.
    pub fn of(world: &'a World, vg: &Vg, lv: &Lv) -> Option<Self> {
        let devices = world.devices_of(vg);
        let segments = lv.segments.iter().map(|segment| {
            let area = segment.linear_area()?;
            let at = vg.pvs.iter().position(|pv| pv.key == area.on)?;
            let start = (vg.pvs[at].pe_start + u64::from(area.extent) * vg.extent_size) * 512;
            let length = u64::from(segment.count) * vg.extent_size * 512;
            Some((world.pvs[devices[at]?].device.path.as_path(), start..start + length))
        });
        segments.collect::<Option<_>>().map(Self)
    }

    /// Maps `length` bytes at `offset` to ranges on the disks. Adjacent ranges on a disk are joined.
    fn pieces(&self, mut offset: u64, mut length: u64) -> Vec<(&'a Path, Range<u64>)> {
        let mut pieces: Vec<(&Path, Range<u64>)> = Vec::new();
        for (disk, range) in &self.0 {
            let size = range.end - range.start;
            let (start, taken) = (range.start + offset.min(size), size.saturating_sub(offset).min(length));
            match pieces.last_mut() {
                _ if taken == 0 => {}
                Some((last, piece)) if last == disk && piece.end == start => piece.end += taken,
                _ => pieces.push((disk, start..start + taken)),
            }
            (offset, length) = (offset.saturating_sub(size), length - taken);
        }
        pieces
    }

    /// Whether the shorter of the two volumes has the same extents as the start of the longer one.
    pub fn lies_like(&self, other: &Self) -> bool {
        let common = self.size().min(other.size());
        self.pieces(0, common) == other.pieces(0, common)
    }

    /// Writes `patch` to the volume's disks, and flushes their write caches.
    pub fn write(&self, patch: &Patch) -> io::Result<()> {
        let mut rest = &patch.bytes[..];
        for (disk, piece) in self.pieces(patch.place, rest.len() as u64) {
            let (bytes, later) = rest.split_at(usize::try_from(piece.end - piece.start).map_err(io::Error::other)?);
            let disk = Disk::open(disk, true, false)?;
            disk.write(piece.start, bytes).and_then(|()| disk.sync())?;
            rest = later;
        }
        Ok(())
    }
}

impl Medium for Extents<'_> {
    fn size(&self) -> u64 {
        self.0.iter().map(|(_, range)| range.end - range.start).sum()
    }

    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for (disk, piece) in self.pieces(offset, length) {
            bytes.extend(Disk::open(disk, false, false)?.read(piece.start, piece.end - piece.start)?);
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_is_written_across_segments() {
        let file = tempfile::NamedTempFile::new_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        file.as_file().set_len(16384).unwrap();
        let volume = Extents(vec![(file.path(), 8192..16384), (file.path(), 0..4096)]);
        volume.write(&Patch { place: 8191, bytes: vec![1, 2] }).unwrap();
        let disk = std::fs::read(file.path()).unwrap();
        assert_eq!((disk[16383], disk[0], volume.read(8190, 4).unwrap()), (1, 2, vec![0, 1, 2, 0]));
        assert!(volume.lies_like(&Extents(vec![(file.path(), 8192..12288), (file.path(), 12288..16384)])));
        assert!(!volume.lies_like(&Extents(vec![(file.path(), 8192..20480)])));
    }
}

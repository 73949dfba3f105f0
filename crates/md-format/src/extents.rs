//! Reads and writes an LVM2 volume directly on its disks, without its device-mapper device. So the volume need not be
//! active on this host, no gate queues the requests, and new extents can be written before the volume gets them.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use nines_sys::blk::Disk;

use crate::Medium;
use crate::superblock::Patch;

/// The segments of a volume, in their order.
#[derive(Debug, PartialEq, Eq)]
pub struct Extents(pub Vec<Segment>);

/// A part of the volume that lies on one disk, or is striped over several. All numbers are bytes.
#[derive(Debug, PartialEq, Eq)]
pub struct Segment {
    /// The disk of each stripe, and where the stripe begins on it.
    pub stripes: Vec<(PathBuf, u64)>,
    /// How much lies on one stripe before the next one has its turn.
    pub chunk: u64,
    pub length: u64,
}

impl Extents {
    /// A volume whose segments each lie on one disk.
    pub fn linear(segments: impl IntoIterator<Item = (PathBuf, Range<u64>)>) -> Self {
        let segment = |(disk, Range { start, end })| Segment {
            stripes: vec![(disk, start)],
            chunk: end - start,
            length: end - start,
        };
        Self(segments.into_iter().map(segment).collect())
    }

    /// Maps `length` bytes at `offset` to ranges on the disks. Adjacent ranges on a disk are joined.
    fn pieces(&self, mut offset: u64, mut length: u64) -> Vec<(&Path, Range<u64>)> {
        let mut pieces: Vec<(&Path, Range<u64>)> = Vec::new();
        for Segment { stripes, chunk, length: size } in &self.0 {
            while offset < *size && length > 0 {
                let chunk_number = offset / chunk;
                let offset_in_chunk = offset % chunk;
                let stripe_count = stripes.len() as u64;
                let (disk, first) = &stripes[usize::try_from(chunk_number % stripe_count).unwrap_or(0)];
                let start = first + chunk_number / stripe_count * chunk + offset_in_chunk;
                let taken = length.min(chunk - offset_in_chunk);
                match pieces.last_mut() {
                    Some((last, piece)) if last == disk && piece.end == start => piece.end += taken,
                    _ => pieces.push((disk, start..start + taken)),
                }
                offset += taken;
                length -= taken;
            }
            offset = offset.saturating_sub(*size);
        }
        pieces
    }

    /// Whether the shorter of the two volumes has the same extents as the start of the longer one.
    #[must_use]
    pub fn lies_like(&self, other: &Self) -> bool {
        let common = self.size().min(other.size());
        self.pieces(0, common) == other.pieces(0, common)
    }

    /// Writes `patch` to the volume's disks, and flushes their write caches.
    ///
    /// # Errors
    /// A disk cannot be written.
    pub fn write(&self, patch: &Patch) -> io::Result<()> {
        let mut rest = &patch.bytes[..];
        for (disk, piece) in self.pieces(patch.place, rest.len() as u64) {
            let (bytes, later) = rest.split_at(usize::try_from(piece.end - piece.start).map_err(io::Error::other)?);
            let disk = Disk::open_to_write(disk)?;
            disk.write(piece.start, bytes)?;
            disk.sync()?;
            rest = later;
        }
        Ok(())
    }
}

impl Medium for Extents {
    fn size(&self) -> u64 {
        self.0.iter().map(|segment| segment.length).sum()
    }

    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for (disk, piece) in self.pieces(offset, length) {
            bytes.extend(Disk::open_to_read(disk)?.read(piece.start, piece.end - piece.start)?);
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn linear(segments: &[(&Path, Range<u64>)]) -> Extents {
        Extents::linear(segments.iter().map(|(disk, range)| (disk.to_path_buf(), range.clone())))
    }

    #[test]
    fn the_stripes_of_a_volume_take_turns() {
        let volume =
            Extents(vec![Segment { stripes: vec![("a".into(), 100), ("b".into(), 200)], chunk: 10, length: 40 }]);
        assert_eq!(
            volume.pieces(15, 99),
            [(Path::new("b"), 205..210), (Path::new("a"), 110..120), (Path::new("b"), 210..220)]
        );
    }

    #[test]
    fn a_patch_is_written_across_segments() {
        let file = tempfile::NamedTempFile::new_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        file.as_file().set_len(16384).unwrap();
        let volume = linear(&[(file.path(), 8192..16384), (file.path(), 0..4096)]);
        volume.write(&Patch { place: 8191, bytes: vec![1, 2] }).unwrap();
        let disk = std::fs::read(file.path()).unwrap();
        assert_eq!((disk[16383], disk[0], volume.read(8190, 4).unwrap()), (1, 2, vec![0, 1, 2, 0]));
        assert!(volume.lies_like(&linear(&[(file.path(), 8192..12288), (file.path(), 12288..16384)])));
        assert!(!volume.lies_like(&linear(&[(file.path(), 8192..20480)])));
    }
}

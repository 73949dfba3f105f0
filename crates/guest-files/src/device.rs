//! A block device as the guest saw it: one of its disks, or a device that is made of parts of others, such as a
//! partition or a logical volume. Reads and writes are mapped to the disks' files here, without the kernel.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use md_format::Medium;

pub struct Device {
    size: u64,
    backing: Backing,
}

enum Backing {
    Disk { file: File, has_failed: AtomicBool },
    Segments(Vec<Segment>),
}

/// A consecutive part of a device, and where its bytes lie. A linear segment has one stripe.
pub struct Segment {
    pub length: u64,
    /// The device of each stripe, and the byte at which the stripe begins there.
    pub stripes: Vec<(Arc<Device>, u64)>,
    /// How many bytes lie on one stripe before the next one has its turn.
    pub chunk: u64,
}

/// Bytes of a device that lie together on one disk.
struct Run<'a> {
    file: &'a File,
    has_failed: &'a AtomicBool,
    offset: u64,
    length: u64,
}

impl Device {
    pub fn open(path: &Path) -> anyhow::Result<Arc<Self>> {
        let file = File::options().read(true).write(true).open(path).with_context(|| path.display().to_string())?;
        let size = file.metadata()?.len();
        Ok(Arc::new(Self { size, backing: Backing::Disk { file, has_failed: AtomicBool::new(false) } }))
    }

    pub fn joined(segments: Vec<Segment>) -> Arc<Self> {
        let size = segments.iter().map(|segment| segment.length).fold(0, u64::saturating_add);
        Arc::new(Self { size, backing: Backing::Segments(segments) })
    }

    /// A part of this device. As in Linux, it ends no later than the device.
    pub fn part(self: &Arc<Self>, start: u64, length: u64) -> Arc<Self> {
        let length = length.min(self.size.saturating_sub(start));
        Self::joined(vec![Segment { length, stripes: vec![(Arc::clone(self), start)], chunk: length }])
    }

    /// Whether this is a disk on which a read or a write has failed.
    pub fn has_failed(&self) -> bool {
        matches!(&self.backing, Backing::Disk { has_failed, .. } if has_failed.load(Ordering::Relaxed))
    }

    /// Finds the byte at `offset`. `None`: it lies beyond the end of some device.
    fn locate(&self, mut offset: u64) -> Option<Run<'_>> {
        let segments = match &self.backing {
            Backing::Disk { file, has_failed } => {
                let length = self.size.checked_sub(offset).filter(|length| *length > 0)?;
                return Some(Run { file, has_failed, offset, length });
            }
            Backing::Segments(segments) => segments,
        };
        for Segment { length, stripes, chunk } in segments {
            if offset >= *length {
                offset -= length;
                continue;
            }
            let number = offset.checked_div(*chunk)?;
            let within = offset % chunk;
            let row = number.checked_div(stripes.len() as u64)?;
            let (device, start) = &stripes[usize::try_from(number % stripes.len() as u64).ok()?];
            let run = device.locate(start.checked_add(row * chunk + within)?)?;
            return Some(Run { length: run.length.min(chunk - within).min(length - offset), ..run });
        }
        None
    }

    /// Calls `transfer` for each run of the `length` bytes at `offset`, with the run's place among these bytes.
    fn each_run(
        &self,
        offset: u64,
        length: usize,
        mut transfer: impl FnMut(&File, u64, std::ops::Range<usize>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut done = 0;
        while done < length {
            let run = self.locate(offset.saturating_add(done as u64)).ok_or(io::ErrorKind::UnexpectedEof)?;
            let end = done + usize::try_from(run.length).unwrap_or(usize::MAX).min(length - done);
            transfer(run.file, run.offset, done..end).inspect_err(|_| run.has_failed.store(true, Ordering::Relaxed))?;
            done = end;
        }
        Ok(())
    }

    pub fn read_exact(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.each_run(offset, bytes.len(), |file, at, range| file.read_exact_at(&mut bytes[range], at))
    }

    pub fn write_all(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.each_run(offset, bytes.len(), |file, at, range| file.write_all_at(&bytes[range], at))
    }
}

impl Medium for Device {
    fn size(&self) -> u64 {
        self.size
    }

    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let length = length.min(self.size.saturating_sub(offset));
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.read_exact(offset, &mut bytes)?;
        Ok(bytes)
    }
}

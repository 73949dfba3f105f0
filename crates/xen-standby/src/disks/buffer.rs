//! Buffers the disk writes that the guest has got an answer for, but that may not reach its volumes before the twin has
//! the next checkpoint. An **epoch** is the time between two checkpoints. The buffer has the writes of the running
//! epoch, and those of the epoch that has just ended.
//!
//! Each epoch also has a journal in a file, so that the next run of this program finds its writes.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::journal::{self, Place, SECTOR, places};
use super::pace::Pace;

/// The most bytes in the journal of one epoch.
pub const MAX_JOURNAL: usize = 64 << 20;

/// The paths of a domain's two journal files: of the epoch that has ended, and of the running one.
#[derive(Debug, Clone)]
pub struct Files {
    pub ended: PathBuf,
    pub running: PathBuf,
}

/// The writes and flushes of one epoch.
#[derive(Debug, Default)]
pub struct Epoch {
    /// The same bytes as in the epoch's file, in the format of [`journal`].
    pub journal: Vec<u8>,
    /// Where the newest data of each sector is in the journal.
    sectors: HashMap<Place, usize>,
    /// How many writes and flushes the journal has.
    requests: u32,
}

impl Epoch {
    /// The newest data of a sector, if this epoch has written it.
    fn sector(&self, place: Place) -> Option<&[u8]> {
        let at = *self.sectors.get(&place)?;
        Some(&self.journal[at..][..SECTOR])
    }
}

/// The buffered writes for all volumes of one guest.
#[derive(Debug)]
pub struct Buffer {
    files: Files,
    /// The journal file of the running epoch. `None` after a write to it has failed, which may have left half an entry.
    file: Option<File>,
    running: Epoch,
    ended: Arc<Epoch>,
    pub pace: Pace,
}

impl Buffer {
    /// Creates an empty buffer and its first journal file. `epoch` is the planned length of an epoch.
    pub fn new(files: Files, epoch: Duration) -> io::Result<Self> {
        let file = File::create_new(&files.running)?;
        Ok(Self { files, file: Some(file), running: Epoch::default(), ended: Arc::default(), pace: Pace::new(epoch) })
    }

    /// Takes a write, or a flush if `data` is empty. Returns how long its answer is to be delayed.
    pub fn take(&mut self, first: Place, data: &[u8]) -> io::Result<Duration> {
        let epoch = &mut self.running;
        let entry = journal::entry(first, data);
        if epoch.journal.len() + entry.len() > MAX_JOURNAL {
            return Err(io::Error::other(format!(
                "the guest writes more than {} MiB in one fsync, or without a break while it flushes often",
                MAX_JOURNAL >> 20
            )));
        }
        let mut file = self.file.take().ok_or(io::ErrorKind::StorageFull)?;
        file.write_all(&entry)?;
        self.file = Some(file);

        epoch.journal.extend(entry);
        let end = epoch.journal.len();
        // The data is at the end of its entry.
        let offsets_in_journal = (end - data.len()..end).step_by(SECTOR);
        epoch.sectors.extend(places(first).zip(offsets_in_journal));
        epoch.requests += 1;
        Ok(self.pace.delay(Instant::now(), data.len(), epoch.requests, end))
    }

    /// The sectors among `length` bytes that are newer here than on the volume, each with its offset in those bytes.
    pub fn newer(&self, first: Place, length: usize) -> Vec<(usize, Vec<u8>)> {
        let mut newer = Vec::new();
        for (place, at) in places(first).zip((0..length).step_by(SECTOR)) {
            if let Some(sector) = self.running.sector(place).or_else(|| self.ended.sector(place)) {
                newer.push((at, sector.to_vec()));
            }
        }
        newer
    }

    /// Later writes belong to the next epoch. The epoch before this one must be on the volumes.
    pub fn end_epoch(&mut self) -> io::Result<()> {
        // This closes the file, and fails if an earlier write to it has failed.
        self.file.take().ok_or(io::ErrorKind::StorageFull)?;
        fs::rename(&self.files.running, &self.files.ended)?;
        self.file = Some(File::create_new(&self.files.running)?);
        self.ended = Arc::new(std::mem::take(&mut self.running));
        Ok(())
    }

    pub fn ended(&self) -> Arc<Epoch> {
        Arc::clone(&self.ended)
    }

    /// Drops the ended epoch, whose writes are now on the volumes. `took` is how long writing them has taken.
    pub fn forget_ended(&mut self, took: Duration) -> io::Result<()> {
        self.pace.learn(took, self.ended.requests);
        self.ended = Arc::default();
        fs::remove_file(&self.files.ended)
    }
}

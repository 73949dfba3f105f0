//! The journal of a guest's buffered disk writes: its format, and the functions that write it to the volumes. It has
//! the writes and flushes in the order in which they were answered. The guest's host applies it after each checkpoint,
//! and the twin's host replays the last one after a failover.
//!
//! An entry is a volume's index (one byte), an offset (8 bytes), a length (4 bytes) and that many bytes of data.
//! Numbers are big-endian, and multiples of a sector. An entry without data is a flush. The writes between two flushes
//! are a **batch**.

use std::collections::BTreeMap;
use std::io;

use nines_sys::blk::Disk;

pub const SECTOR: usize = 512;
/// The most sectors in one request to a disk.
const MAX_RUN_SECTORS: usize = 2048;

/// Where a sector is: the index of its volume, and its offset in that volume in bytes.
pub type Place = (u8, u64);
/// The newest data of each sector that was written between two flushes.
pub type Batch<'a> = BTreeMap<Place, &'a [u8]>;

/// A disk that a journal can be applied to. The tests have one in memory.
pub trait Volume {
    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>>;
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn flush(&self) -> io::Result<()>;
}

impl Volume for Disk {
    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        self.read(offset, length)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write(offset, bytes)
    }

    fn flush(&self) -> io::Result<()> {
        self.sync()
    }
}

/// Encodes a write of `data`, or a flush if `data` is empty.
#[must_use]
pub fn entry((volume, offset): Place, data: &[u8]) -> Vec<u8> {
    let length = u32::try_from(data.len()).expect("the kernel's requests are shorter");
    [&[volume][..], &offset.to_be_bytes(), &length.to_be_bytes(), data].concat()
}

/// The places of the sectors from `first` on.
pub fn places((volume, offset): Place) -> impl Iterator<Item = Place> {
    (offset..=u64::MAX).step_by(SECTOR).map(move |offset| (volume, offset))
}

/// Reads a journal. An entry that is cut off was never answered, and is left out.
///
/// # Errors
/// An entry is not of whole sectors, or for none of the `volumes`.
pub fn batches(mut journal: &[u8], volumes: usize) -> io::Result<Vec<Batch<'_>>> {
    let mut all = Vec::new();
    let mut batch = Batch::new();
    while let Some((place, data)) = take_entry(&mut journal) {
        let (volume, offset) = place;
        let is_aligned = offset.is_multiple_of(SECTOR as u64) && data.len().is_multiple_of(SECTOR);
        if usize::from(volume) >= volumes || !is_aligned || i64::try_from(offset).is_err() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the journal of the guest's writes is damaged"));
        }
        let is_flush = data.is_empty();
        if is_flush && !batch.is_empty() {
            all.push(std::mem::take(&mut batch));
        }
        batch.extend(places(place).zip(data.chunks(SECTOR)));
    }
    if !batch.is_empty() {
        all.push(batch);
    }
    Ok(all)
}

/// Splits the first entry off the journal. `None`: no whole entry is left.
fn take_entry<'a>(journal: &mut &'a [u8]) -> Option<(Place, &'a [u8])> {
    let volume = *journal.split_off_first()?;
    let offset = u64::from_be_bytes(journal.split_off(..8)?.try_into().ok()?);
    let length = u32::from_be_bytes(journal.split_off(..4)?.try_into().ok()?);
    let data = journal.split_off(..length as usize)?;
    Some(((volume, offset), data))
}

/// Consecutive sectors of one volume, with a value for each.
struct Run<'a, T> {
    volume: u8,
    /// The offset of the first sector, in bytes.
    offset: u64,
    values: Vec<&'a T>,
}

impl<T> Run<'_, T> {
    /// Whether the sector at `place` follows this run, and the run has room for it.
    fn can_append(&self, place: Place) -> bool {
        let length = self.values.len();
        length < MAX_RUN_SECTORS && places((self.volume, self.offset)).nth(length) == Some(place)
    }
}

/// Groups consecutive sectors, so that one request can read or write each group.
fn runs<T>(sectors: &BTreeMap<Place, T>) -> Vec<Run<'_, T>> {
    let mut runs: Vec<Run<'_, T>> = Vec::new();
    for (&place, value) in sectors {
        let (volume, offset) = place;
        match runs.last_mut() {
            Some(run) if run.can_append(place) => run.values.push(value),
            _ => runs.push(Run { volume, offset, values: vec![value] }),
        }
    }
    runs
}

/// Writes the batches, each one durably before the next. So a power cut leaves what it could leave without a twin.
///
/// # Errors
/// A volume fails.
pub fn apply(batches: &[Batch<'_>], volumes: &[impl Volume]) -> io::Result<()> {
    for batch in batches {
        for runs_of_volume in runs(batch).chunk_by(|one, next| one.volume == next.volume) {
            let volume = &volumes[usize::from(runs_of_volume[0].volume)];
            for run in runs_of_volume {
                let sectors: Vec<&[u8]> = run.values.iter().map(|sector| **sector).collect();
                volume.write(run.offset, &sectors.concat())?;
            }
            volume.flush()?;
        }
    }
    Ok(())
}

/// Finishes an [`apply`] that may have been interrupted anywhere. To begin again would put old data beside newer
/// data for a moment, and a second power cut would leave that. So this finds out from the volumes how far it had come.
///
/// # Errors
/// The journal is damaged, or a volume fails.
pub fn replay(journal: &[u8], volumes: &[impl Volume]) -> io::Result<()> {
    let batches = batches(journal, volumes.len())?;
    let done = count_applied(&batches, volumes)?;
    // What was just read may be only in a disk's cache.
    volumes.iter().try_for_each(Volume::flush)?;
    apply(&batches[done..], volumes)
}

/// The largest number of leading batches whose data the volumes have, unless a later batch has overwritten it.
fn count_applied(batches: &[Batch<'_>], volumes: &[impl Volume]) -> io::Result<usize> {
    // For each sector, the numbers of the batches that write it.
    let mut versions: BTreeMap<Place, Vec<usize>> = BTreeMap::new();
    for (number, batch) in batches.iter().enumerate() {
        for place in batch.keys() {
            versions.entry(*place).or_default().push(number);
        }
    }

    // A sector that lacks the data of a batch rules out a range of results: all that count this batch as applied, until
    // the next batch that writes the sector. `changes` is a difference array of these ranges: for each possible result,
    // how many ranges begin there, less how many end there.
    let mut changes = vec![0i64; batches.len() + 2];
    for Run { volume, offset, values } in runs(&versions) {
        let found = volumes[usize::from(volume)].read(offset, (values.len() * SECTOR) as u64)?;
        for (index, (place, numbers)) in places((volume, offset)).zip(values).enumerate() {
            let lacks = |number: usize| found.chunks(SECTOR).nth(index) != Some(batches[number][&place]);
            for (at, number) in numbers.iter().enumerate().filter(|(_, number)| lacks(**number)) {
                let end = match numbers.get(at + 1) {
                    Some(&next) if lacks(next) => next + 1,
                    // The next batch may have been interrupted after it had overwritten this sector.
                    Some(&next) => next,
                    None => batches.len() + 1,
                };
                changes[number + 1] += 1;
                changes[end] -= 1;
            }
        }
    }

    let mut done = 0;
    let mut lacking = 0;
    for (number, change) in changes[..=batches.len()].iter().enumerate() {
        lacking += change;
        if lacking == 0 {
            done = number;
        }
    }
    Ok(done)
}

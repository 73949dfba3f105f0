//! Reads the superblocks of copies, each in its own thread, because a read of a silent disk blocks until the driver
//! gives up. A read through a pool or a snapshot waits in the gate below it, possibly until the next vg-keeper runs.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use md_format::Superblock;
use nines_sys::blk::Disk;

/// Time between two reads of a copy.
const PAUSE: Duration = Duration::from_secs(1);
/// A cached superblock expires after this time.
const FRESH: Duration = Duration::from_secs(3);
/// A copy is blank after this many reads in a row find no superblock. One read can collide with md's write of it.
const BLANK: u32 = 3;

/// The time of the last successful read, and the superblock that it found.
type Latest = Mutex<Option<(Instant, Option<Superblock>)>>;

/// A thread that reads the superblock of one copy again and again. It ends when this value is dropped.
#[derive(Debug)]
pub struct Reader(Arc<Latest>);

impl Reader {
    /// Starts the thread. `device` is the one behind the gate: a request to the gate itself could wait for ever.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn start(device: PathBuf) -> io::Result<Self> {
        let latest = Arc::new(Latest::default());
        let place = Arc::downgrade(&latest);
        thread::Builder::new().name("look".into()).spawn(move || look(&device, &place))?;
        Ok(Self(latest))
    }

    /// The last superblock that was read, and whether the copy is readable but has no superblock.
    #[must_use]
    pub fn latest(&self) -> (Option<Superblock>, bool) {
        let latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = latest.as_ref().filter(|(read, _)| read.elapsed() < FRESH);
        fresh.map_or((None, false), |(_, superblock)| (superblock.clone(), superblock.is_none()))
    }
}

fn look(path: &Path, place: &Weak<Latest>) {
    let mut blank = 0;
    loop {
        // The device is opened for each look, because lvchange needs it to be closed in between.
        let read = Disk::open_killable(path).and_then(|disk| Superblock::of(&disk));
        let Some(latest) = place.upgrade() else { return };
        blank = if matches!(read, Ok(None)) { BLANK.min(blank + 1) } else { 0 };
        let found = read.ok().filter(|found| found.is_some() || blank == BLANK);
        *latest.lock().unwrap_or_else(PoisonError::into_inner) = found.map(|found| (Instant::now(), found));
        drop(latest);
        thread::sleep(PAUSE);
    }
}

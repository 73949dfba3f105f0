//! Reads the superblocks of copies, each in a thread of its own: a silent disk answers only when the driver gives it up.
//! A read through a pool or a snapshot even waits at the gate below it, which only the next vg-keeper may open.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use md_format::Superblock;
use nines_sys::blk::Disk;

/// Time between two looks at a copy.
const PAUSE: Duration = Duration::from_secs(1);
/// A superblock that was read longer ago does not count.
const FRESH: Duration = Duration::from_secs(3);
/// A copy counts as blank after this many looks in a row. One look can fall on the moment when md writes its superblock.
const BLANK: u32 = 3;

/// The last successful look, and the superblock that it has found.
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

    /// The superblock, and whether the copy was read and has none.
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

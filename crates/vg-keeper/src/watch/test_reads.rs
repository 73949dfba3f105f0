//! Reads each copy again and again, so that a dead disk is noticed even if the guest is idle. For a half it also reads md's
//! superblock.
//!
//! Each copy has its own thread, because a read of a silent disk blocks until the driver gives up. A read through a pool
//! or a snapshot waits in the gate below it, possibly until the next vg-keeper runs.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use md_format::Superblock;
use nines_proto::records::unreadable::PAGE;
use nines_sys::blk::Disk;
use replica::sectors::works_beside;

/// Time between two reads of a copy.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// A cached superblock expires after this time.
const SUPERBLOCK_LIFETIME: Duration = Duration::from_secs(3);
/// A copy is blank after this many reads in a row find no superblock. One read can collide with md's write of it.
const BLANK_AFTER_READS: u32 = 3;

/// Time between two reads of a leg that works. It has no superblock to follow.
const LEG_READ_INTERVAL: Duration = Duration::from_secs(5);
/// A disk is dead after this many attempts in a row could read nothing.
const DEAD_AFTER_READS: u32 = 3;

#[derive(Debug, Default)]
struct Latest {
    /// The time of the last successful read, and the superblock that it found.
    superblock: Option<(Instant, Option<Superblock>)>,
    failures: u32,
}

/// A thread that reads one copy again and again. It ends when this value is dropped.
#[derive(Debug)]
pub struct Reader {
    latest: Arc<Mutex<Latest>>,
    pub is_leg: bool,
}

impl Reader {
    /// Starts the thread. `device` is the one behind the gate: a request to the gate itself could wait for ever.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn start(device: PathBuf, is_leg: bool) -> io::Result<Self> {
        let latest = Arc::default();
        let place = Arc::downgrade(&latest);
        thread::Builder::new().name("look".into()).spawn(move || keep_reading(&device, is_leg, &place))?;
        Ok(Self { latest, is_leg })
    }

    /// The last superblock that was read, and whether the copy is readable but has no superblock.
    #[must_use]
    pub fn latest(&self) -> (Option<Superblock>, bool) {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = latest.superblock.as_ref().filter(|(read, _)| read.elapsed() < SUPERBLOCK_LIFETIME);
        match fresh {
            Some((_, superblock)) => (superblock.clone(), superblock.is_none()),
            None => (None, false),
        }
    }

    /// Whether the disk is dead. The count begins again then, so that old failures do not condemn a disk that is back.
    pub fn take_death(&self) -> bool {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let is_dead = latest.failures >= DEAD_AFTER_READS;
        if is_dead {
            latest.failures = 0;
        }
        is_dead
    }

    /// The disk is back, so the reads that have failed so far no longer count.
    pub fn forget_failures(&self) {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).failures = 0;
    }
}

fn keep_reading(path: &Path, is_leg: bool, place: &Weak<Mutex<Latest>>) {
    let mut blank = 0;
    while place.strong_count() > 0 {
        // The device is opened for each read, because lvchange needs it to be closed in between.
        let disk = Disk::open_killable(path).ok();
        let read = if is_leg { None } else { disk.as_ref().and_then(|disk| Superblock::of(disk).ok()) };
        let is_dead = read.is_none() && disk.as_ref().is_some_and(is_dead);
        drop(disk);

        let Some(shared) = place.upgrade() else { return };
        blank = if matches!(read, Some(None)) { BLANK_AFTER_READS.min(blank + 1) } else { 0 };
        let found = read.filter(|found| found.is_some() || blank == BLANK_AFTER_READS);
        let mut latest = shared.lock().unwrap_or_else(PoisonError::into_inner);
        latest.superblock = found.map(|found| (Instant::now(), found));
        latest.failures = if is_dead { latest.failures.saturating_add(1) } else { 0 };
        drop(latest);
        drop(shared);

        thread::sleep(if is_leg && !is_dead { LEG_READ_INTERVAL } else { READ_INTERVAL });
    }
}

/// Whether a disk at the start or at the end of the volume reads nothing. One bad sector there does not count.
fn is_dead(disk: &Disk) -> bool {
    [0, disk.size().saturating_sub(PAGE)]
        .into_iter()
        .any(|page| disk.read(page, PAGE).is_err() && !works_beside(disk, page))
}

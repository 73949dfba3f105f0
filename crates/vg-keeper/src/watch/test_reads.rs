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

/// What the thread has found so far.
#[derive(Debug, Default)]
struct Latest {
    /// The time of the last read, and the superblock that it found, which is `None` on a blank copy. The whole field is
    /// `None` if that read has failed or has settled nothing.
    superblock: Option<(Instant, Option<Superblock>)>,
    /// How many attempts in a row could read nothing.
    failures: u32,
}

/// What a recent read has shown. With neither a superblock nor `is_blank`, nothing is known.
#[derive(Debug, Default)]
pub struct LastRead {
    pub superblock: Option<Superblock>,
    /// The copy is readable, but has no superblock.
    pub is_blank: bool,
}

/// A thread that reads one copy again and again. It ends when this value is dropped.
#[derive(Debug)]
pub struct Reader {
    latest: Arc<Mutex<Latest>>,
    /// The copy is a leg of a host's mirror, and not a half of a guest's.
    pub is_leg: bool,
}

impl Reader {
    /// Starts the thread. `device` is the one behind the gate: a request to the gate itself could wait for ever.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn start(device: PathBuf, is_leg: bool) -> io::Result<Self> {
        let latest = Arc::default();
        let shared_latest = Arc::downgrade(&latest);
        thread::Builder::new().name("look".into()).spawn(move || keep_reading(&device, is_leg, &shared_latest))?;
        Ok(Self { latest, is_leg })
    }

    /// The result of the last read, unless it has expired.
    #[must_use]
    pub fn latest(&self) -> LastRead {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = latest.superblock.as_ref().filter(|(read, _)| read.elapsed() < SUPERBLOCK_LIFETIME);
        match fresh {
            Some((_, superblock)) => LastRead { superblock: superblock.clone(), is_blank: superblock.is_none() },
            None => LastRead::default(),
        }
    }

    /// Whether the disk is dead. The count begins again then, so that old failures do not count against a disk that is back.
    pub fn take_disk_failure(&self) -> bool {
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

fn keep_reading(path: &Path, is_leg: bool, shared_latest: &Weak<Mutex<Latest>>) {
    let mut blank = 0;
    while shared_latest.strong_count() > 0 {
        // The device is opened for each read, because lvchange needs it to be closed in between.
        let disk = Disk::open_killable(path).ok();
        // `None`: no superblock was asked for, or the read has failed. `Some(None)`: the copy has no superblock.
        let read = if is_leg { None } else { disk.as_ref().and_then(|disk| Superblock::of(disk).ok()) };
        let is_dead = read.is_none() && disk.as_ref().is_some_and(is_dead);
        drop(disk);

        let Some(shared) = shared_latest.upgrade() else { return };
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

//! Reads each remote disk's label in its own thread, because a read of a silent disk blocks until the driver fails it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use lvm2_format::identity::START;
use lvm2_format::mda::Header;
use lvm2_format::{Identity, Label, SECTOR, Vg};
use nines_sys::blk::Disk;
use replica::dying;

/// A label is read again after this time.
const AGAIN: Duration = Duration::from_secs(1);

/// A disk is slow when each read has taken [`SLOW`] for this time.
const LASTING: Duration = Duration::from_secs(8);
const SLOW: Duration = Duration::from_secs(1);

/// The result of reading a disk's label.
#[derive(Debug)]
pub struct Reading {
    pub began: Instant,
    took: Duration,
    start: Vec<u8>,
    /// `None`: the disk has no label.
    pub identity: Option<Identity>,
    /// The metadata on the disk. The outer `None`: no caller has asked for the metadata.
    pub group: Option<Option<Vg>>,
}

/// The readings of each disk, by its path.
#[derive(Debug, Default)]
pub struct Readings(BTreeMap<String, Reads>);

#[derive(Debug, Default)]
struct Reads {
    /// A caller has asked for the metadata since the disk appeared.
    with_group: bool,
    last: Option<Reading>,
    /// When the first of the slow reads in a row began.
    slow_since: Option<Instant>,
    under_way: Option<(Instant, Receiver<Option<Reading>>)>,
}

impl Readings {
    /// Reads a disk's label, with the timeout `patience` from the start of the read. After a timeout it returns the
    /// previous result, so that a busy host makes progress too. `None`: the previous read failed, or there was none.
    pub fn get(&mut self, path: &str, with_group: bool, patience: Duration) -> Option<&Reading> {
        let reads = self.0.entry(path.to_owned()).or_default();
        reads.with_group |= with_group;
        reads.collect(Duration::ZERO);
        let serves = |last: &&Reading| !with_group || last.group.is_some();
        let last = reads.last.as_ref().filter(serves);
        if reads.under_way.is_none() && last.is_none_or(|last| last.began.elapsed() >= AGAIN) {
            let ((done, answer), path, with_group) = (mpsc::channel(), path.to_owned(), reads.with_group);
            let read = move || done.send(read(path.as_ref(), with_group)).is_ok();
            let thread = thread::Builder::new().name("label".into()).spawn(read);
            reads.under_way = thread.ok().map(|_| (Instant::now(), answer));
        }
        reads.collect(patience);
        reads.last.as_ref().filter(serves)
    }

    /// The first block of a disk, if that is slow.
    pub fn of_slow(&self, path: &str) -> Option<&[u8]> {
        let reads = self.0.get(path)?;
        let since = reads.slow_since.or(reads.under_way.as_ref().map(|(began, _)| *began))?;
        reads.last.as_ref().filter(|_| since.elapsed() >= LASTING).map(|last| &last.start[..])
    }

    /// Whether a disk answers much faster than a slow one. If so, this host's load does not explain the slow one.
    pub fn is_quick(&self, path: &str) -> bool {
        let last = self.0.get(path).and_then(|reads| reads.last.as_ref());
        last.is_some_and(|last| last.took < SLOW / 4) && self.of_slow(path).is_none()
    }

    /// Forgets the readings of the paths that `is_meant` selects, because other disks may be there now.
    pub fn forget(&mut self, is_meant: impl Fn(&str) -> bool) {
        self.0.retain(|path, _| !is_meant(path));
    }
}

impl Reads {
    fn collect(&mut self, patience: Duration) {
        let Some((began, answer)) = &self.under_way else { return };
        match answer.recv_timeout(patience.saturating_sub(began.elapsed())) {
            Err(RecvTimeoutError::Timeout) => {}
            answer => (self.last, self.under_way) = (answer.unwrap_or_default(), None),
        }
        let slow = self.last.as_ref().filter(|last| last.took >= SLOW);
        self.slow_since = slow.map(|last| self.slow_since.unwrap_or(last.began));
    }
}

fn read(path: &Path, with_group: bool) -> Option<Reading> {
    if dying::is_noted(path) {
        return None;
    }
    let began = Instant::now();
    let disk = Disk::open_killable(path).ok()?;
    // A read can be empty, because the driver finds a disk before it knows the disk's size.
    let start = disk
        .read(0, START)
        .inspect_err(|_| dying::note_failure(path, began.elapsed()))
        .ok()
        .filter(|start| !start.is_empty())?;
    let took = began.elapsed();
    let group = with_group.then(|| group(&disk, &Label::find(&start).ok()?));
    Some(Reading { began, took, identity: Identity::find(&start), start, group })
}

fn group(disk: &Disk, label: &Label) -> Option<Vg> {
    label.metadata.iter().find_map(|area| {
        let header = Header::parse(area.offset, &disk.read(area.offset, SECTOR as u64).ok()?).ok()?;
        let slot = header.committed()?;
        let mut text = Vec::new();
        for range in header.ranges(slot.offset, slot.size).ok()? {
            text.extend(disk.read(range.start, range.end - range.start).ok()?);
        }
        Vg::parse(slot.check(&text).ok()?).ok()
    })
}

//! Reads each remote disk's label in its own thread, because a read of a silent disk blocks until the driver fails it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use lvm2_format::identity::START;
use lvm2_format::mda::Header;
use lvm2_format::{Identity, Label, SECTOR, Vg};
use nines_sys::blk::{self, Disk};
use nix::libc::{EACCES, EMFILE, ENFILE, ENODEV, ENOENT, ENOMEM, ENXIO, EPERM};
use replica::dying;

use crate::decide::slow_copies::Load;

/// A label is read again after this time.
const REREAD_INTERVAL: Duration = Duration::from_secs(1);

/// A disk is slow when each read has taken [`SLOW_READ_THRESHOLD`] for this time.
const SLOW_PERIOD: Duration = Duration::from_secs(8);
const SLOW_READ_THRESHOLD: Duration = Duration::from_secs(1);

/// A disk is silent when it has had requests for this time, and has ended none.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// It is silent in any case when one read takes this long. Not every device counts its requests.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// What the reads of a disk's label have shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// `None`: the disk has no label.
    Label(Option<Identity>),
    /// No read has ended yet, or this host lacks the means for one. That says nothing about the disk.
    Unknown,
    Silent,
    NoDevice,
    Error,
}

/// Tells a silent disk from a busy host by the kernel's counters. On a busy host the reading thread may be late, but
/// then the disk has no request in flight.
#[derive(Debug, Default)]
struct HangDetector {
    /// How many requests the disk had ended, and when it was first seen with that number and with further requests.
    since: Option<(u64, Instant)>,
}

impl HangDetector {
    /// Notes the disk's counters. Returns for how long the disk has had requests in flight without ending any.
    fn observe(&mut self, load: Option<Load>, now: Instant) -> Duration {
        let Some(load) = load.filter(|load| load.under_way > 0) else {
            self.since = None;
            return Duration::ZERO;
        };
        let since = match self.since {
            Some((ended, since)) if ended == load.ended => since,
            _ => now,
        };
        self.since = Some((load.ended, since));
        now - since
    }
}

/// The result of reading a disk's label.
#[derive(Debug)]
pub struct Reading {
    pub began: Instant,
    took: Duration,
    /// The first bytes of the disk, which contain the label.
    start: Vec<u8>,
    /// `None`: the disk has no label.
    pub identity: Option<Identity>,
    /// The metadata on the disk. `None`: no caller has asked for it. `Some(None)`: the disk has no readable metadata.
    pub group: Option<Option<Vg>>,
}

/// The readings of each disk, by its path.
#[derive(Debug, Default)]
pub struct Readings(BTreeMap<String, Reads>);

/// The last and the running read of one disk.
#[derive(Debug, Default)]
struct Reads {
    /// A caller has asked for the metadata since the disk appeared.
    with_group: bool,
    last: Option<Reading>,
    /// Why there is no `last`, if a read has failed.
    failure: Option<Answer>,
    hang_detector: HangDetector,
    /// When the first of the slow reads in a row began.
    slow_since: Option<Instant>,
    /// When the running read began, and the channel on which its thread delivers the result.
    under_way: Option<(Instant, Receiver<Result<Reading, Answer>>)>,
}

impl Readings {
    /// Reads a disk's label, and its metadata too if `with_group` is set. It waits until `timeout` after the start of
    /// the read. Then it returns the previous result, so that a busy host makes progress too. `None`: the previous read
    /// failed, or there was none.
    pub fn get(&mut self, path: &str, with_group: bool, timeout: Duration) -> Option<&Reading> {
        let reads = self.0.entry(path.to_owned()).or_default();
        reads.with_group |= with_group;
        reads.collect(Duration::ZERO);
        let serves = |last: &&Reading| !with_group || last.group.is_some();
        let last = reads.last.as_ref().filter(serves);
        if reads.under_way.is_none() && last.is_none_or(|last| last.began.elapsed() >= REREAD_INTERVAL) {
            reads.start(path.to_owned());
        }
        reads.collect(timeout);
        reads.last.as_ref().filter(serves)
    }

    /// As [`Self::get`], but also says why there is no label. Call it regularly, so that it notices a silent disk.
    pub fn answer(&mut self, path: &str, timeout: Duration) -> Answer {
        let label = self.get(path, false, timeout).map(|reading| Answer::Label(reading.identity));
        let reads = self.0.entry(path.to_owned()).or_default();
        let waited = reads.under_way.as_ref().map(|(began, _)| began.elapsed());
        let load = if waited.is_some() { blk::sysfs_of(path.as_ref()).and_then(|it| Load::read(&it)) } else { None };
        let stands_still = reads.hang_detector.observe(load, Instant::now());
        let is_silent = stands_still >= SILENCE_TIMEOUT || waited >= Some(READ_TIMEOUT);
        match reads.failure {
            Some(Answer::Error) => Answer::Error,
            _ if is_silent => Answer::Silent,
            failure => label.or(failure).unwrap_or(Answer::Unknown),
        }
    }

    /// The first block of a disk, if that is slow.
    pub fn of_slow(&self, path: &str) -> Option<&[u8]> {
        let reads = self.0.get(path)?;
        let since = match (reads.slow_since, &reads.under_way) {
            (Some(since), _) => since,
            (None, Some((began, _))) => *began,
            (None, None) => return None,
        };
        if since.elapsed() < SLOW_PERIOD {
            return None;
        }
        reads.last.as_ref().map(|last| &last.start[..])
    }

    /// Whether a disk answers much faster than a slow one. If so, this host's load does not explain the slow one.
    pub fn is_quick(&self, path: &str) -> bool {
        let last = self.0.get(path).and_then(|reads| reads.last.as_ref());
        last.is_some_and(|last| last.took < SLOW_READ_THRESHOLD / 4) && self.of_slow(path).is_none()
    }

    /// Forgets the readings of the paths that `is_meant` selects, because other disks may be there now.
    pub fn forget(&mut self, is_meant: impl Fn(&str) -> bool) {
        self.0.retain(|path, _| !is_meant(path));
    }
}

impl Reads {
    /// Begins a read in a thread of its own.
    fn start(&mut self, path: String) {
        let (done, answer) = mpsc::channel();
        let with_group = self.with_group;
        let run = move || done.send(read(path.as_ref(), with_group)).is_ok();
        if thread::Builder::new().name("label".into()).spawn(run).is_ok() {
            self.under_way = Some((Instant::now(), answer));
        }
    }

    /// Takes the result of the running read, if that ends within `timeout` after its start.
    fn collect(&mut self, timeout: Duration) {
        let Some((began, answer)) = &self.under_way else { return };
        match answer.recv_timeout(timeout.saturating_sub(began.elapsed())) {
            Err(RecvTimeoutError::Timeout) => {}
            answer => {
                let answer = answer.unwrap_or(Err(Answer::Unknown));
                self.failure = answer.as_ref().err().copied();
                self.last = answer.ok();
                self.under_way = None;
            }
        }
        let slow = self.last.as_ref().filter(|last| last.took >= SLOW_READ_THRESHOLD);
        self.slow_since = slow.map(|last| self.slow_since.unwrap_or(last.began));
    }
}

fn read(path: &Path, with_group: bool) -> Result<Reading, Answer> {
    if dying::is_noted(path) {
        return Err(Answer::Error);
    }
    let began = Instant::now();
    let disk = Disk::open_killable(path).map_err(|error| meaning_of(&error))?;
    let start = disk.read(0, START).map_err(|error| {
        dying::note_failure(path, began.elapsed());
        meaning_of(&error)
    })?;
    // A read can be empty, because the driver finds a disk before it knows the disk's size.
    if start.is_empty() {
        return Err(Answer::NoDevice);
    }
    let took = began.elapsed();
    let group = if with_group { Some(Label::find(&start).ok().and_then(|label| group(&disk, &label))) } else { None };
    Ok(Reading { began, took, identity: Identity::find(&start), start, group })
}

fn meaning_of(error: &io::Error) -> Answer {
    match error.raw_os_error() {
        Some(ENOENT | ENXIO | ENODEV) => Answer::NoDevice,
        Some(ENOMEM | EMFILE | ENFILE | EPERM | EACCES) => Answer::Unknown,
        _ => Answer::Error,
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_stands_still_only_while_it_has_requests_and_ends_none() {
        let began = Instant::now();
        let mut hang_detector = HangDetector::default();
        for (second, ended, under_way, still) in
            [(0, 5, 0, 0), (30, 5, 0, 0), (60, 5, 1, 0), (71, 5, 3, 11), (90, 6, 3, 0), (92, 6, 3, 2), (99, 6, 0, 0)]
        {
            let load = Load { ended, millis: 0, under_way };
            assert_eq!(hang_detector.observe(Some(load), began + Duration::from_secs(second)).as_secs(), still);
        }
    }

    #[test]
    fn a_read_that_has_not_ended_is_no_failure_and_an_old_label_still_counts() {
        let (_done, pending) = mpsc::channel();
        let began = Instant::now().checked_sub(3 * SILENCE_TIMEOUT).unwrap();
        let mut readings = Readings::default();
        readings.0.insert("late".into(), Reads { under_way: Some((began, pending)), ..Reads::default() });
        assert_eq!(readings.answer("late", Duration::ZERO), Answer::Unknown);
        let last = Reading { began, took: SILENCE_TIMEOUT, start: Vec::new(), identity: None, group: None };
        readings.0.get_mut("late").unwrap().last = Some(last);
        assert_eq!(readings.answer("late", Duration::ZERO), Answer::Label(None));
        assert_eq!(readings.answer("/dev/no such disk", READ_TIMEOUT), Answer::NoDevice);
    }
}

//! Keeps the exports that are not served yet, and the frames that hosts have sent to them.
//!
//! An export needs exclusive use of its disk and of its address. Another process may be about to release them, and
//! other targets need time to answer a probe. So an export that cannot be served at once is retried for a while.
//!
//! An export begins as a [`Line`] of the table of exports. Once its disk and interfaces are open, it is a
//! [`Candidate`]. If one of them does not exist, it is [`Missing`] until that appears.

use std::time::{Duration, Instant};

use nines_proto::aoe::Address;

use super::frames::{FrameId, FramePool};
use crate::args::ExportOptions;
use crate::export::ExportId;
use crate::interface::InterfaceId;
use crate::missing::{Reminder, missing};

/// The retry interval for locking the disk and the address of an export. Polling is needed, because flock(2) and
/// fcntl(2) report no event when another process releases a lock.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(10);
/// How long another process may take to release the disk or the address of an export. udev locks each device for a
/// moment after a write.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between two checks for missing files and interfaces.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// A line of the table that is to be served.
#[derive(Debug)]
pub(super) struct Line {
    pub options: ExportOptions,
    /// Whether the address must be probed first, because another target may use it.
    pub needs_probe: bool,
}

/// An open export that still needs its disk or its address.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub id: ExportId,
    pub address: Address,
    /// The export holds the lock on its disk.
    pub has_disk: bool,
    /// When the export began to wait for the present lock: first that of its disk, then that of its address.
    pub since: Option<Instant>,
    /// The time of the next retry.
    pub next: Instant,
    /// How many checks for an address conflict have been made. `None`: no check is needed.
    pub checks: Option<u32>,
}

impl Candidate {
    pub fn new(id: ExportId, address: Address, needs_probe: bool) -> Self {
        Self { id, address, has_disk: false, since: None, next: Instant::now(), checks: needs_probe.then_some(0) }
    }

    /// Whether the wait for a lock that another process holds has timed out. The first call starts the timer.
    ///
    /// `tried` is a time before the failed attempt. This process may have been held up since, and the lock be free.
    pub fn has_timed_out(&mut self, tried: Instant) -> bool {
        let since = *self.since.get_or_insert_with(Instant::now);
        tried.saturating_duration_since(since) >= LOCK_TIMEOUT
    }
}

/// A line whose file, device or interface does not exist.
#[derive(Debug)]
struct Missing {
    options: ExportOptions,
    reminder: Reminder,
    /// The line is not opened before this time.
    earliest: Instant,
}

/// A received frame that is kept until its export is served.
#[derive(Debug, Clone, Copy)]
pub(super) struct Held {
    pub address: Address,
    pub interface: InterfaceId,
    pub frame: FrameId,
    pub length: usize,
}

/// The exports that are not served yet, and the frames that were received for them.
#[derive(Debug)]
pub(super) struct Arrivals {
    /// Lines that have not been opened yet.
    lines: Vec<Line>,
    candidates: Vec<Candidate>,
    missing: Vec<Missing>,
    next_search: Instant,
    /// Frames for exports that are not served yet. They are kept, so that no request is lost when a line has changed.
    held: Vec<Held>,
}

impl Default for Arrivals {
    fn default() -> Self {
        Self {
            lines: Vec::new(),
            candidates: Vec::new(),
            missing: Vec::new(),
            next_search: Instant::now(),
            held: Vec::new(),
        }
    }
}

impl Arrivals {
    /// Replaces the lines that have not been opened yet.
    pub fn set_lines(&mut self, lines: Vec<Line>) {
        self.missing.clear();
        self.lines = lines;
    }

    /// The next line to open. Lines that must wait until an old export has been removed are skipped.
    pub fn next_line(&mut self, is_blocked: impl Fn(&ExportOptions) -> bool) -> Option<Line> {
        let at = self.lines.iter().position(|line| !is_blocked(&line.options))?;
        Some(self.lines.remove(at))
    }

    /// Whether a line of the export table that is still to be opened names this interface.
    pub fn names(&self, interface: &str) -> bool {
        self.lines.iter().any(|line| line.options.interfaces.iter().any(|name| name == interface))
    }

    /// Remembers a line whose file, device or interface is missing. It is opened when all exist, not before `earliest`.
    pub fn add_missing(&mut self, options: ExportOptions, earliest: Instant) {
        self.missing.push(Missing { options, reminder: Reminder::default(), earliest });
    }

    /// If a search is due, checks for the missing files, devices and interfaces. Lines that lack nothing are queued for
    /// opening. Calls `remind` with each line whose reminder is due, and with the name of the missing thing.
    pub fn search(&mut self, mut remind: impl FnMut(&ExportOptions, &str)) {
        let now = Instant::now();
        if self.missing.is_empty() || now < self.next_search {
            return;
        }
        self.next_search = now + SEARCH_INTERVAL;
        let found = self.missing.extract_if(.., |Missing { options, reminder, earliest }| match missing(options) {
            None => now >= *earliest,
            Some(what) => {
                if reminder.is_due(now) {
                    remind(options, &what);
                }
                false
            }
        });
        // Another target may have taken the address in the meantime.
        self.lines.extend(found.map(|Missing { options, .. }| Line { options, needs_probe: true }));
    }

    /// Makes the next [`search`](Self::search) due at once, without the usual interval.
    pub fn search_soon(&mut self) {
        self.next_search = Instant::now();
    }

    /// Adds an open export that still waits for its disk or its address.
    pub fn add(&mut self, candidate: Candidate) {
        self.candidates.push(candidate);
    }

    /// Removes and returns all candidates, so that the caller can retry them.
    pub fn take_candidates(&mut self) -> Vec<Candidate> {
        std::mem::take(&mut self.candidates)
    }

    /// Removes an export that will not be served, because it is no longer wanted.
    pub fn forget(&mut self, id: ExportId) {
        self.candidates.retain(|candidate| candidate.id != id);
    }

    /// Whether there is neither a line to open nor an export to try.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.candidates.is_empty()
    }

    /// The time until the next retry or search. `None`: no export waits.
    pub fn due_in(&self) -> Option<Duration> {
        if !self.candidates.is_empty() {
            Some(RETRY_DELAY)
        } else if !self.missing.is_empty() {
            Some(SEARCH_INTERVAL)
        } else {
            None
        }
    }

    /// Whether an export at this address is about to be served.
    pub fn awaits(&self, address: Address) -> bool {
        self.candidates.iter().any(|candidate| candidate.address == address)
            || self.lines.iter().any(|line| line.options.address == address)
    }

    /// Keeps a frame until its export is served. If a quarter of all frames are kept already, drops the frame instead;
    /// its host will retransmit.
    pub fn hold(&mut self, frames: &mut FramePool, held: Held) {
        if self.held.len() < frames.count() / 4 {
            self.held.push(held);
        } else {
            frames.release(held.frame);
        }
    }

    /// Removes and returns the held frames, in the order of their arrival.
    pub fn take_held(&mut self) -> Vec<Held> {
        std::mem::take(&mut self.held)
    }

    /// How many frames are held.
    pub fn held(&self) -> usize {
        self.held.len()
    }

    /// Whether frames for this address are held.
    pub fn holds_for(&self, address: Address) -> bool {
        self.held.iter().any(|held| held.address == address)
    }

    /// Drops the held frames that arrived on closed interfaces, because they can no longer be answered.
    pub fn drop_held(&mut self, frames: &mut FramePool, is_closed: impl Fn(InterfaceId) -> bool) {
        for Held { frame, .. } in self.held.extract_if(.., |held| is_closed(held.interface)) {
            frames.release(frame);
        }
    }
}

#[cfg(test)]
mod tests {
    use nines_proto::aoe::{Shelf, Slot};

    use super::*;

    #[test]
    fn only_an_attempt_after_the_timeout_gives_up_a_lock() {
        let mut candidate = Candidate::new(0.into(), Address { shelf: Shelf(7), slot: Slot(3) }, true);
        let since = Instant::now().checked_sub(2 * LOCK_TIMEOUT).unwrap();
        candidate.since = Some(since);
        assert!(!candidate.has_timed_out(since + LOCK_TIMEOUT / 2), "the process was held up after this attempt");
        assert!(candidate.has_timed_out(since + LOCK_TIMEOUT));
    }
}

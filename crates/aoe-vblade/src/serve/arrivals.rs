//! Exports that are not served yet.
//!
//! An export needs a disk and an address that nobody else has. Another process may be about to release them, and other
//! targets need time to answer. So an export that cannot be served at once is tried again for a while.

use std::time::{Duration, Instant};

use nines_proto::aoe::Address;

use super::frames::{FrameId, FramePool};
use crate::args::ExportOptions;
use crate::export::ExportId;
use crate::interface::InterfaceId;
use crate::missing::{Reminder, missing};

/// How often an export tries to lock its disk and its address. flock(2) and fcntl(2) report no event when another
/// process releases a lock.
pub(super) const LOOK: Duration = Duration::from_millis(10);
/// How long another process may take to release the disk or the address of an export. udev locks each device for a
/// moment after a write.
const PATIENCE: Duration = Duration::from_secs(1);
/// How often missing files and interfaces are looked for.
const SEARCH: Duration = Duration::from_secs(1);

/// A line of the table that is to be served.
#[derive(Debug)]
pub(super) struct Line {
    pub options: ExportOptions,
    /// Whether to ask the network for the address first, because another target may have it.
    pub asks: bool,
}

/// An open export that still needs its disk or its address.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub id: ExportId,
    pub address: Address,
    /// It has claimed its disk.
    pub has_disk: bool,
    /// When the export first tried to lock its disk or, after it has the disk, its address on this host.
    pub since: Option<Instant>,
    /// When to try again.
    pub next: Instant,
    /// How often the network was checked for another disk at the address. `None`: no other target can have it.
    pub looks: Option<u32>,
}

impl Candidate {
    pub fn new(id: ExportId, address: Address, asks: bool) -> Self {
        Self { id, address, has_disk: false, since: None, next: Instant::now(), looks: asks.then_some(0) }
    }

    /// Whether another process has had enough time to release what this export needs.
    pub fn is_impatient(&mut self) -> bool {
        self.since.get_or_insert_with(Instant::now).elapsed() >= PATIENCE
    }
}

/// A frame that waits for its export.
#[derive(Debug, Clone, Copy)]
pub(super) struct Held {
    pub address: Address,
    pub interface: InterfaceId,
    pub frame: FrameId,
    pub length: usize,
}

/// The exports that are not served yet, and the frames that have come for them.
#[derive(Debug)]
pub(super) struct Arrivals {
    /// Lines that have not been opened yet.
    lines: Vec<Line>,
    candidates: Vec<Candidate>,
    /// Lines whose file, device or interface does not exist, each with the earliest time to open it.
    missing: Vec<(ExportOptions, Reminder, Instant)>,
    next_search: Instant,
    /// Frames for exports that are not served yet. They are kept, so that no request is lost when a line has changed.
    held: Vec<Held>,
}

impl Default for Arrivals {
    fn default() -> Self {
        let (lines, candidates, missing, held) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        Self { lines, candidates, missing, next_search: Instant::now(), held }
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

    /// Remembers a line whose file, device or interface is missing. It is served once that exists, from `earliest` on.
    pub fn add_missing(&mut self, options: ExportOptions, earliest: Instant) {
        self.missing.push((options, Reminder::default(), earliest));
    }

    /// If a search is due, checks whether the missing files, devices and interfaces exist now. Complete lines are
    /// opened next. Calls `remind` with each line that has waited long, and the thing that it lacks.
    pub fn search(&mut self, mut remind: impl FnMut(&ExportOptions, &str)) {
        let now = Instant::now();
        if self.missing.is_empty() || now < self.next_search {
            return;
        }
        self.next_search = now + SEARCH;
        let found = self.missing.extract_if(.., |(options, reminder, earliest)| match missing(options) {
            None => now >= *earliest,
            Some(what) => {
                if reminder.is_due(now) {
                    remind(options, &what);
                }
                false
            }
        });
        // Another target may have taken the address in the meantime.
        self.lines.extend(found.map(|(options, ..)| Line { options, asks: true }));
    }

    /// Lets the next [`search`](Self::search) look for what is missing, even if the last one was a moment ago.
    pub fn search_soon(&mut self) {
        self.next_search = Instant::now();
    }

    /// Adds an export that is open.
    pub fn add(&mut self, candidate: Candidate) {
        self.candidates.push(candidate);
    }

    /// Takes all candidates out, to be tried.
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

    /// How long until there is something to do, if there is anything.
    pub fn due_in(&self) -> Option<Duration> {
        let search = (!self.missing.is_empty()).then_some(SEARCH);
        if self.candidates.is_empty() { search } else { Some(LOOK) }
    }

    /// Whether an export at this address is about to be served.
    pub fn awaits(&self, address: Address) -> bool {
        self.candidates.iter().any(|candidate| candidate.address == address)
            || self.lines.iter().any(|line| line.options.address == address)
    }

    /// Keeps a frame until its export is served. If too many frames are kept already, this one is dropped: a host
    /// without an answer repeats its request.
    pub fn hold(&mut self, frames: &mut FramePool, held: Held) {
        if self.held.len() < frames.count() / 4 {
            self.held.push(held);
        } else {
            frames.release(held.frame);
        }
    }

    /// Takes the held frames out, in the order they came.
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

    /// Drops the held frames that came over these interfaces: no answer can be sent there.
    pub fn drop_held(&mut self, frames: &mut FramePool, is_closed: impl Fn(InterfaceId) -> bool) {
        for Held { frame, .. } in self.held.extract_if(.., |held| is_closed(held.interface)) {
            frames.release(frame);
        }
    }
}

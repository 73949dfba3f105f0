//! Examines a gate that has failed although its disk answers. If a read has met a bad sector, that sector is written again
//! from another copy. If no copy has it, only that read fails.
//!
//! The gate stays closed meanwhile, so a write to the same place waits in it, and overwrites the sector afterwards.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use std::{io, thread};

use md_format::Medium;
use md_format::scrub::same_place;
use nines_proto::records::unreadable::{MOST_PAGES, PAGE, Searched};
use nines_sys::dm::{By, Control};
use nines_sys::poll::Polling;
use replica::gate::Gate;
use replica::sectors::{Source, collect, search, works_beside};

use super::behind::Behind;
use super::locate::waiting_reads;
use super::pass::{KERNEL_DELAY, pass};
use crate::decide::slow_copies::Load;
use crate::watch::io_counters::is_writing;

/// How long another copy may take to finish the writes that were sent to both.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Where else the bytes of a gate's volume are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OtherCopies {
    /// Nowhere.
    None,
    /// Behind these gates, at the same offset.
    Legs(Vec<Gate>),
    /// Behind these gates, where md's superblocks say.
    Halves(Vec<Gate>),
    /// Nowhere, but the mirror can go on without this part. It is a leg's superblock and bitmap, or a log.
    Spare,
}

/// One examination of the disk behind a gate. It runs in a thread of its own.
pub struct Rescue {
    pub gate: Gate,
    pub others: OtherCopies,
    /// The recorded pages to repair. `None`: those that the reads in the gate wait for.
    pub suspects: Option<Vec<Range<u64>>>,
    /// The former gate above the mirror, if the volume was converted while in use. See [`pass`].
    pub idle: Option<Gate>,
    /// Once this is set, the gate is neither opened nor written past.
    pub is_cancelled: Arc<AtomicBool>,
}

/// What a rescue has found and repaired.
#[derive(Debug, Default)]
pub struct Outcome {
    /// What was read, with the pages that no copy has.
    pub searched: Searched,
    /// The pages that were written again.
    pub repaired: Vec<u64>,
    /// Bad sectors explain the failure of the gate, so its disk has not failed.
    pub is_explained: bool,
}

impl Rescue {
    /// Opens the gate in the end, unless the rescue is cancelled.
    pub fn run(&self) -> io::Result<Outcome> {
        let control = Control::open()?;
        // A gate also counts as failed while a gate below it has failed.
        if self.suspects.is_none() && !self.gate.has_failed(&control) {
            return Ok(Outcome::default());
        }
        let outcome = self.examine(&control);
        self.ensure_not_cancelled()?;
        let has_lost_pages = outcome.as_ref().is_ok_and(|found| found.is_explained && !found.searched.pages.is_empty());
        if has_lost_pages && self.suspects.is_none() {
            // A waiting read needs a page that no copy has, so that read has to fail.
            pass(&control, &self.gate, self.idle.as_ref())?;
        } else {
            self.gate.open(&control)?;
        }
        outcome
    }

    fn examine(&self, control: &Control) -> io::Result<Outcome> {
        self.close(control)?;
        match &self.suspects {
            Some(recorded) => self.repair_recorded(control, recorded),
            None => self.search_waiting_reads(control),
        }
    }

    /// These pages are known to be bad, and a read of each may take seconds. So they are not searched for.
    fn repair_recorded(&self, control: &Control, recorded: &[Range<u64>]) -> io::Result<Outcome> {
        let mut outcome = Outcome { is_explained: true, ..Outcome::default() };
        outcome.searched.ranges = recorded.to_vec();
        for page in recorded.iter().map(|range| range.start) {
            self.repair_or_note(control, page, &mut outcome)?;
        }
        Ok(outcome)
    }

    fn search_waiting_reads(&self, control: &Control) -> io::Result<Outcome> {
        let behind = self.gate.behind_uuid();
        let suspects = waiting_reads(control, &behind, self.gate.size, || self.let_through(control))?;

        let own = Behind(&self.gate);
        let mut outcome = Outcome::default();
        let mut goes_on = Ok(true);
        // The guest waits meanwhile. So the search ends at a page that no copy has: its read has to fail anyway.
        let searched = search(&own, &suspects, |page| {
            outcome.is_explained = works_beside(&own, page);
            goes_on = if outcome.is_explained { self.repair_or_note(control, page, &mut outcome) } else { Ok(false) };
            matches!(goes_on, Ok(true))
        });
        goes_on?;
        if !outcome.is_explained || searched.pages.len() >= MOST_PAGES {
            return Ok(Outcome::default());
        }

        outcome.searched.ranges = searched.ranges;
        // vg-tool can give up only the sectors of a volume that has extents of its own.
        let is_plain = |kind: &str| ["linear", "striped", "delay", "error"].contains(&kind);
        if !control.table(By::Uuid(&behind), false)?.iter().all(|target| is_plain(&target.kind)) {
            outcome.searched.ranges.clear();
        }
        Ok(outcome)
    }

    /// Opens the gate for a moment.
    fn let_through(&self, control: &Control) -> io::Result<()> {
        self.ensure_not_cancelled()?;
        self.gate.open(control)?;
        thread::sleep(KERNEL_DELAY);
        self.close(control)
    }

    /// Repairs a bad page, or notes that no copy has it. Returns whether it is repaired.
    fn repair_or_note(&self, control: &Control, page: u64, outcome: &mut Outcome) -> io::Result<bool> {
        loop {
            self.close(control)?;
            if !self.repair(page)? {
                outcome.searched.pages.insert(page);
                return Ok(false);
            }
            // A new table opens the gate, as in lvextend. The page may then have had a newer write, which the other copy has.
            if self.gate.has_failed(control) {
                outcome.repaired.push(page);
                return Ok(true);
            }
        }
    }

    /// Writes a page again. Returns false if no copy has it. An error means that the mirror should do without this copy.
    fn repair(&self, page: u64) -> io::Result<bool> {
        let own = &Behind(&self.gate);
        let in_metadata = || io::Error::other(format!("cannot read its mirror's superblock or bitmap at byte {page}"));
        let gates = match &self.others {
            OtherCopies::None => return Ok(false),
            OtherCopies::Spare => return Err(in_metadata()),
            OtherCopies::Legs(gates) | OtherCopies::Halves(gates) => gates,
        };
        let mut others = Vec::new();
        for gate in gates {
            let disk = Behind(gate);
            let is_half = matches!(self.others, OtherCopies::Halves(_));
            let place = if is_half { same_place([own, &disk], page..page + PAGE)? } else { Some(page) };
            others.push((gate, disk, place.ok_or_else(in_metadata)?));
        }

        // A copy without writes under way has all that this one has. Reading it spares the slow reads of each bad sector.
        let mut quiet = others.iter().filter(|(gate, ..)| wait_until(DRAIN_TIMEOUT, || !is_writing(gate)));
        let whole = quiet.find_map(|(_, disk, place)| disk.read(*place, PAGE).ok());
        let sources: Vec<Source<'_>> = others.iter().map(|(_, disk, place)| (disk as &dyn Medium, *place)).collect();
        let bytes = match whole {
            Some(bytes) => bytes,
            None => {
                let collected = collect(own, page, &sources);
                if !collected.lost.is_empty() {
                    return Ok(false);
                }
                collected.bytes
            }
        };

        self.ensure_not_cancelled()?;
        let written = own.write(page, &bytes).and_then(|()| own.read(page, PAGE));
        written.map(|_| true).map_err(|error| io::Error::other(format!("cannot write byte {page} again: {error}")))
    }

    /// Closes the gate, and waits until its disk has answered the requests that have passed it.
    fn close(&self, control: &Control) -> io::Result<()> {
        self.gate.close(control)?;
        let is_empty = || Load::behind(&self.gate).is_none_or(|load| load.under_way == 0);
        wait_until(Duration::MAX, || is_empty() || self.ensure_not_cancelled().is_err());
        self.ensure_not_cancelled()
    }

    fn ensure_not_cancelled(&self) -> io::Result<()> {
        if self.is_cancelled.load(Relaxed) { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }
}

/// Polls until `is_true` holds, and returns false if the time `limit` has passed first. The kernel sends no event when
/// a device has finished its requests.
pub fn wait_until(limit: Duration, is_true: impl Fn() -> bool) -> bool {
    Polling::new(limit, KERNEL_DELAY / 10).until(is_true)
}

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
use replica::gate::{BEHIND, Gate};
use replica::sectors::{Source, collect, search, works_beside};

use super::behind::Behind;
use super::locate::waiting_reads;
use super::pass::{MOMENT, pass};
use crate::decide::slow_copies::Load;
use crate::watch::io_counters::is_writing;

/// How long another copy may take to finish the writes that were sent to both.
const DRAINS: Duration = Duration::from_secs(2);

/// Where the bytes of a gate's volume are as well.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Others {
    /// Nowhere.
    None,
    /// Behind these gates, at the same offset.
    Legs(Vec<Gate>),
    /// Behind these gates, where md's superblocks say.
    Halves(Vec<Gate>),
    /// Nowhere, but the mirror can go on without this part. It is a leg's superblock and bitmap, or a log.
    Spare,
}

pub struct Rescue {
    pub gate: Gate,
    pub others: Others,
    /// The recorded pages to mend. `None`: those that the reads in the gate wait for.
    pub suspects: Option<Vec<Range<u64>>>,
    /// See [`pass`].
    pub idle: Option<Gate>,
    /// Once this is set, the gate is neither opened nor written past.
    pub is_called_off: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
pub struct Outcome {
    /// What was read, with the pages that no copy has.
    pub searched: Searched,
    /// The pages that were written again.
    pub mended: Vec<u64>,
    /// Bad sectors explain the failure of the gate, so its disk has not failed.
    pub is_explained: bool,
}

impl Rescue {
    /// Opens the gate in the end, unless the rescue is called off.
    pub fn run(&self) -> io::Result<Outcome> {
        let control = Control::open()?;
        // A gate also counts as failed while a gate below it has failed.
        if self.suspects.is_none() && !self.gate.has_failed(&control) {
            return Ok(Outcome::default());
        }
        let outcome = self.examine(&control);
        self.check()?;
        match &outcome {
            Ok(it) if it.is_explained && !it.searched.pages.is_empty() && self.suspects.is_none() => {
                pass(&control, &self.gate, self.idle.as_ref())?;
            }
            _ => self.gate.open(&control)?,
        }
        outcome
    }

    fn examine(&self, control: &Control) -> io::Result<Outcome> {
        self.close(control)?;
        let behind = format!("LVM-{}{BEHIND}", self.gate.id);
        let let_through = || {
            self.check()?;
            self.gate.open(control)?;
            thread::sleep(MOMENT);
            self.close(control)
        };
        let mut outcome = Outcome { is_explained: self.suspects.is_some(), ..Outcome::default() };
        if let Some(recorded) = &self.suspects {
            // These pages are known to be bad, and a read of each may take seconds.
            outcome.searched.ranges.clone_from(recorded);
            for page in recorded.iter().map(|range| range.start) {
                self.settle(control, page, &mut outcome)?;
            }
            return Ok(outcome);
        }
        let (own, mut goes_on) = (Behind(&self.gate), Ok(true));
        // The guest waits meanwhile. So the search ends at a page that no copy has: its read has to fail anyway.
        let searched = search(&own, &waiting_reads(control, (&behind, self.gate.size), let_through)?, |page| {
            outcome.is_explained = works_beside(&own, page);
            goes_on = if outcome.is_explained { self.settle(control, page, &mut outcome) } else { Ok(false) };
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

    /// Mends a bad page, or notes that no copy has it. Returns whether it is mended.
    fn settle(&self, control: &Control, page: u64, outcome: &mut Outcome) -> io::Result<bool> {
        loop {
            self.close(control)?;
            if !self.mend(page)? {
                outcome.searched.pages.insert(page);
                return Ok(false);
            }
            // A new table opens the gate, as in lvextend. The page may then have had a newer write, which the other copy has.
            if self.gate.has_failed(control) {
                outcome.mended.push(page);
                return Ok(true);
            }
        }
    }

    /// Writes a page again. Returns false if no copy has it. An error means that the mirror should do without this copy.
    fn mend(&self, page: u64) -> io::Result<bool> {
        let own = &Behind(&self.gate);
        let is_own = || io::Error::other(format!("cannot read its mirror's superblock or bitmap at byte {page}"));
        let gates = match &self.others {
            Others::None => return Ok(false),
            Others::Spare => return Err(is_own()),
            Others::Legs(gates) | Others::Halves(gates) => gates,
        };
        let mut others = Vec::new();
        for gate in gates {
            let disk = Behind(gate);
            let is_half = matches!(self.others, Others::Halves(_));
            let place = if is_half { same_place([own, &disk], page..page + PAGE)? } else { Some(page) };
            others.push((gate, disk, place.ok_or_else(is_own)?));
        }
        // A copy without writes under way has all that this one has. Reading it spares the slow reads of each bad sector.
        let mut quiet = others.iter().filter(|(gate, ..)| wait_until(DRAINS, || !is_writing(gate)));
        let whole = quiet.find_map(|(_, disk, place)| disk.read(*place, PAGE).ok());
        let sources: Vec<Source<'_>> = others.iter().map(|(_, disk, place)| (disk as &dyn Medium, *place)).collect();
        let by_sector = || Some(collect(own, page, &sources)).filter(|it| it.lost.is_empty()).map(|it| it.bytes);
        let Some(bytes) = whole.or_else(by_sector) else { return Ok(false) };
        self.check()?;
        let written = own.write(page, &bytes).and_then(|()| own.read(page, PAGE));
        written.map(|_| true).map_err(|error| io::Error::other(format!("cannot write byte {page} again: {error}")))
    }

    /// Closes the gate, and waits until its disk has answered the requests that have passed it.
    fn close(&self, control: &Control) -> io::Result<()> {
        self.gate.close(control)?;
        let is_empty = || Load::behind(&self.gate).is_none_or(|load| load.under_way == 0);
        wait_until(Duration::MAX, || is_empty() || self.check().is_err());
        self.check()
    }

    fn check(&self) -> io::Result<()> {
        if self.is_called_off.load(Relaxed) { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }
}

/// The kernel sends no event when a device has finished its requests.
pub fn wait_until(limit: Duration, is_true: impl Fn() -> bool) -> bool {
    Polling::new(limit, MOMENT / 10).until(is_true)
}

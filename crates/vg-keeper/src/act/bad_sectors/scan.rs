//! Reads parts of a volume past its gate, to find bad sectors.
//!
//! The kernel stops a resync at a sector that it cannot read, and does not say where. If the disk is local, that error may
//! even pass the gate. So the source is read from the last known position on, to its end: then one command can give up
//! all its bad sectors, and the resync begins again only once.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use nines_proto::records::unreadable::{MOST_PAGES, Searched};
use nines_sys::dm::Control;
use replica::gate::Gate;
use replica::sectors::{search, works_beside};

use super::behind::Behind;
use super::rescue::wait_until;
use super::{REREAD_INTERVAL, RESCUE_TIMEOUT};
use crate::decide::cluster_view::Known;
use crate::decide::rounds::Gates;

/// One thread reads this many bytes of a source. The next round starts the next thread.
const BYTES_PER_THREAD: u64 = 256 << 20;

/// The scans of this host. A scan is a thread that reads ranges of one volume and returns the unreadable pages.
#[derive(Debug, Default)]
pub struct Scans {
    /// By the id of the gate. A thread returns `None` if the disk has failed as a whole.
    threads: BTreeMap<String, JoinHandle<Option<Searched>>>,
    /// When a scan last found that the disk had failed as a whole, by the id of the gate.
    given_up: BTreeMap<String, Instant>,
    /// The sources of the stopped resyncs, by the id of the gate.
    sources: BTreeMap<String, Source>,
}

/// How far the source of a stopped resync has been scanned.
#[derive(Debug)]
struct Source {
    /// Up to which byte it was read.
    position: u64,
    /// Whether it has had a recorded bad sector.
    had_bad: bool,
}

impl Scans {
    /// Whether the volume behind this gate is being read.
    pub fn has(&self, id: &str) -> bool {
        self.threads.contains_key(id)
    }

    /// Whether a scan has lately found nothing readable around a bad sector. It has recorded nothing then.
    pub fn has_given_up(&self, id: &str) -> bool {
        self.given_up.contains_key(id)
    }

    /// Begins to read these ranges of bytes. The volume must not be being read already.
    pub fn start(&mut self, gate: &Gate, ranges: Vec<Range<u64>>) -> io::Result<()> {
        let own = gate.clone();
        let thread = thread::Builder::new().name("scan".into()).spawn(move || scan(&own, &ranges))?;
        self.threads.insert(gate.id.clone(), thread);
        Ok(())
    }

    /// The results of the threads that have ended, with the id of each gate.
    pub fn collect(&mut self) -> Vec<(String, Searched)> {
        let ended: Vec<_> = self.threads.iter().filter(|(_, it)| it.is_finished()).map(|(id, _)| id.clone()).collect();
        self.given_up.retain(|_, since| since.elapsed() < REREAD_INTERVAL);
        let mut results = Vec::new();
        for (id, thread) in ended.iter().filter_map(|id| self.threads.remove_entry(id)) {
            if let Ok(Some(searched)) = thread.join() {
                results.push((id, searched));
            } else {
                self.given_up.insert(id, Instant::now());
            }
        }
        results
    }

    /// Goes on reading the `sources` of stopped resyncs. Each has the percentage that its resync is known to have reached.
    pub fn follow(&mut self, sources: &BTreeMap<String, u8>, known: &Known, gates: &Gates) -> io::Result<()> {
        self.sources.retain(|id, _| sources.contains_key(id));
        for (id, &percent) in sources {
            let Some(seen) = gates.get(id) else { continue };
            let gate = &seen.gate;
            let pages = known.unreadable.get(&gate.id).map_or(0, |record| record.pages.len());
            let start = Source { position: gate.size / 100 * u64::from(percent), had_bad: false };
            let Source { position, had_bad } = self.sources.entry(gate.id.clone()).or_insert(start);
            *had_bad |= pages > 0;
            if *position < gate.size && pages < MOST_PAGES && !self.threads.contains_key(&gate.id) {
                let range = *position..gate.size.min(*position + BYTES_PER_THREAD);
                *position = range.end;
                self.start(gate, vec![range])?;
            }
        }
        Ok(())
    }

    /// Whether a resync from this source may begin again, unless bad sectors are recorded for it.
    pub fn is_done(&self, gate: &Gate) -> bool {
        let is_read = |position: u64| position >= gate.size && !self.has(&gate.id);
        self.sources.get(&gate.id).is_some_and(|source| source.had_bad || is_read(source.position))
    }
}

/// Searches these ranges of bytes for bad sectors. `None`: the disk has failed as a whole.
fn scan(gate: &Gate, ranges: &[Range<u64>]) -> Option<Searched> {
    let disk = Behind(gate);
    let mut works = true;
    let searched = search(&disk, ranges, |page| {
        works = works_beside(&disk, page);
        // A rescue may have closed the gate, and waits until its disk is idle.
        wait_until(RESCUE_TIMEOUT, || !is_closed(gate));
        works
    });
    works.then_some(searched)
}

fn is_closed(gate: &Gate) -> bool {
    Control::open().is_ok_and(|control| gate.has_failed(&control))
}

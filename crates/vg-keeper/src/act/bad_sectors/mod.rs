//! Finds bad sectors, repairs them from another copy, and records those that no copy can supply.
//!
//! A gate fails in the same way for one bad sector as for a lost disk. So when a gate has failed although its disk
//! still answers, a thread examines the disk. That examination is called a rescue.
//!
//! ```text
//! rescue   writes a bad sector again from another copy                 (a thread for each gate)
//! locate   finds the read that has failed
//! pass     lets that one read fail, if no copy has its bytes
//! scan     reads what a resync has stopped at, and recorded sectors    (a thread for each gate)
//! reported finds the errors that have passed the gate, in the kernel's log
//! trace    finds them when the log is too full
//! idle     keeps such an error from failing other requests, in a volume that was converted
//! behind   reads and writes past a gate
//! ```

mod behind;
mod idle;
mod locate;
mod pass;
mod reported;
mod rescue;
mod scan;
mod trace;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nines_cli::log;
use nines_proto::records::copies::Copy;
use nines_proto::records::unreadable::{MOST_PAGES, Searched, Unreadable};
use nines_sys::dm::Control;
use replica::gate::Gate;
use replica::host_raid::LEGS;
use replica::kernel_log::KernelLog;

use crate::act::error_table::volume;
use crate::cluster::Cluster;
use crate::decide::cluster_view::Known;
use crate::decide::rounds::Gates;
use idle::IdleGates;
pub use pass::finish_earlier;
use reported::Reported;
use rescue::{OtherCopies, Outcome, Rescue};
use scan::Scans;
use trace::Trace;
pub use trace::failed_read;

/// A rescue that takes longer is cancelled, so that the guest can go on with another copy.
const RESCUE_TIMEOUT: Duration = Duration::from_secs(60);
/// Recorded sectors are read again after this time, because the guest may have overwritten them.
const REREAD_INTERVAL: Duration = Duration::from_secs(600);
/// A copy that needs more than [`MOST_PAGES`] pages written again within this time counts as failed.
const REPAIR_COUNT_PERIOD: Duration = Duration::from_secs(86_400);

/// The main loop's handle on all work on bad sectors: the running threads, and their results that are not recorded yet.
#[derive(Debug, Default)]
pub struct Sectors {
    /// The rescues that are under way, by the id of the gate.
    rescues: BTreeMap<String, Running>,
    pub scans: Scans,
    idle: IdleGates,
    kernel: KernelLog,
    trace: Trace,
    /// The ranges that the kernel has reported while a scan of their volume ran, by the id of the gate.
    reported: BTreeMap<String, Vec<Range<u64>>>,
    /// The recent repairs of each copy, by the id of the gate.
    repaired: BTreeMap<String, Repaired>,
    /// When the recorded bad sectors of each volume were last read, by the id of the gate.
    reread: BTreeMap<String, Reread>,
    /// What the cluster has yet to record, with the id of each gate.
    unrecorded: Vec<(String, Searched)>,
}

/// How many pages of a copy were written again, and since when.
#[derive(Debug)]
struct Repaired {
    pages: usize,
    since: Instant,
}

/// The last read of a volume's recorded sectors.
#[derive(Debug)]
struct Reread {
    record: Unreadable,
    had_other_copy: bool,
    began: Instant,
}

/// A rescue whose thread has been started.
#[derive(Debug)]
struct Running {
    thread: JoinHandle<io::Result<Outcome>>,
    began: Instant,
    is_cancelled: Arc<AtomicBool>,
    /// The gates that count as failed because of this one.
    above: Vec<String>,
}

impl Sectors {
    /// Has the kernel trace failed reads from now on.
    pub fn begin_trace(&mut self) {
        match Trace::begin() {
            Ok(trace) => self.trace = trace,
            Err(error) => {
                log(format_args!("cannot trace failed reads, so only the kernel's log tells of them: {error}"));
            }
        }
    }

    /// Begins to examine a gate that has failed. `suspects` are the ranges of bytes to read, if they are known.
    pub fn rescue(
        &mut self,
        control: &Control,
        known: &Known,
        gates: &Gates,
        gate: &Gate,
        suspects: Option<Vec<Range<u64>>>,
    ) -> io::Result<()> {
        if self.rescues.contains_key(&gate.id) {
            return Ok(());
        }
        let others = other_copies(known, gates, &gate.id);
        let above = gate.above();
        self.repaired.retain(|_, repaired| repaired.since.elapsed() < REPAIR_COUNT_PERIOD);
        let has_too_many_repairs = self.repaired.get(&gate.id).is_some_and(|repaired| repaired.pages >= MOST_PAGES);
        if has_too_many_repairs && others != OtherCopies::None {
            return gate.open(control);
        }

        let idle = Gate::idle(control)?.into_iter().find(|idle| above.contains(&idle.id));
        let is_cancelled = Arc::<AtomicBool>::default();
        let rescue = Rescue { gate: gate.clone(), others, suspects, idle, is_cancelled: Arc::clone(&is_cancelled) };
        let thread = thread::Builder::new().name("rescue".into()).spawn(move || rescue.run())?;
        self.rescues.insert(gate.id.clone(), Running { thread, began: Instant::now(), is_cancelled, above });
        Ok(())
    }

    /// Reads the places at which the kernel has reported a bad sector of a last copy, so that they are recorded.
    pub fn follow_kernel(&mut self, control: &Control, known: &Known, gates: &Gates) -> io::Result<()> {
        let mut news: Vec<_> = self.kernel.news().iter().filter_map(|line| Reported::of(line)).collect();
        news.extend(self.trace.news().into_iter().map(Reported::on_any_disk));
        let mut earlier = std::mem::take(&mut self.reported);
        if news.is_empty() && earlier.is_empty() {
            return Ok(());
        }

        for (id, seen) in gates.iter().filter(|(id, _)| other_copies(known, gates, id) == OtherCopies::None) {
            // The kernel also reports our own reads of the pages that are found already.
            let found = self.found_pages(known, id);
            let mut ranges: Vec<_> = news.iter().filter_map(|reported| reported.behind(control, &seen.gate)).collect();
            ranges.extend(earlier.remove(id).unwrap_or_default());
            ranges.retain(|range| !found.iter().any(|page| range.contains(page)));
            ranges.sort_by_key(|range| range.start);
            ranges.dedup();
            ranges.truncate(MOST_PAGES);
            if ranges.is_empty() || found.len() >= MOST_PAGES || seen.gate.failed || self.scans.has_given_up(id) {
                continue;
            }
            if self.scans.has(id) {
                self.reported.insert(id.clone(), ranges);
            } else {
                self.scans.start(&seen.gate, ranges)?;
            }
        }
        Ok(())
    }

    /// The bad pages behind the gate `id` that are recorded, or about to be.
    fn found_pages(&self, known: &Known, id: &str) -> Vec<u64> {
        let unrecorded = self.unrecorded.iter().filter(|(of, _)| of == id).map(|(_, searched)| &searched.pages);
        let recorded = known.unreadable.get(volume_id(id)).map(|record| &record.pages);
        unrecorded.chain(recorded).flatten().copied().collect()
    }

    /// See [`IdleGates::handle_failures`].
    pub fn handle_idle_gates(&mut self, control: &Control, known: &Known, has_mirrors: bool) -> io::Result<()> {
        let has_one_copy = |id: &str| {
            let legs = known.mirrors.iter().filter(|stored| stored.id == id).flat_map(|stored| &stored.mirror.legs);
            legs.filter(|leg| leg.copy.is_in_sync()).count() == 1
        };
        let gates = if has_mirrors { Gate::idle(control)? } else { Vec::new() };
        self.idle.handle_failures(control, gates, has_one_copy)
    }

    /// Whether a rescue opens and closes this gate now. It counts as closed meanwhile.
    pub fn has_gate(&self, id: &str) -> bool {
        self.rescues.contains_key(id)
    }

    /// Whether a rescue has yet to find out if the disk behind this gate has failed.
    pub fn is_undecided(&self, id: &str) -> bool {
        let mut rescues = self.rescues.iter().filter(|(_, rescue)| !rescue.is_cancelled.load(Relaxed));
        rescues.any(|(own, rescue)| own == id || rescue.above.iter().any(|above| above == id))
    }

    /// Whether bad sectors behind this gate may be about to be recorded.
    pub fn is_searching(&self, id: &str) -> bool {
        self.has_gate(id) || self.scans.has(id) || self.unrecorded.iter().any(|(of, _)| of == id)
    }

    pub fn is_busy(&self) -> bool {
        !self.rescues.is_empty() || !self.unrecorded.is_empty() || self.idle.is_busy()
    }

    /// Cancels the rescues that take too long, and those whose gates `must_stay_closed`.
    pub fn cancel(&self, must_stay_closed: impl Fn(&str) -> bool) {
        for (id, rescue) in &self.rescues {
            if rescue.began.elapsed() >= RESCUE_TIMEOUT || must_stay_closed(id) {
                rescue.is_cancelled.store(true, Relaxed);
            }
        }
    }

    /// Fails a copy. Its rescue is cancelled first, which would otherwise open the gate again.
    pub fn fail(&self, control: &Control, gate: &Gate) -> io::Result<()> {
        self.cancel(|id| id == gate.id);
        gate.fail(control)
    }

    /// Cancels all rescues, and waits for those that let a read fail. Their gates do not queue meanwhile.
    pub fn end(&self) {
        self.cancel(|_| true);
        if !self.rescues.is_empty() || self.idle.is_busy() {
            thread::sleep(pass::KERNEL_DELAY);
            rescue::wait_until(RESCUE_TIMEOUT, pass::is_finished);
        }
    }

    /// Logs the results of the threads that have ended. Returns the ids of the gates whose disks have not failed after all.
    pub fn collect(&mut self, control: &Control) -> Vec<String> {
        self.unrecorded.extend(self.scans.collect());
        let ended: Vec<_> =
            self.rescues.iter().filter(|(_, it)| it.thread.is_finished()).map(|(id, _)| id.clone()).collect();
        let mut working = Vec::new();
        for (id, Running { thread, above, .. }) in ended.iter().filter_map(|id| self.rescues.remove_entry(id)) {
            let name = volume(control, &format!("LVM-{id}")).unwrap_or_else(|| id.clone());
            let Outcome { searched, repaired, is_explained } = match thread.join() {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(error)) if error.kind() != io::ErrorKind::Interrupted => {
                    log(format_args!("{name}: {error}"));
                    continue;
                }
                Ok(Err(_)) | Err(_) => continue,
            };
            for page in &repaired {
                log(format_args!("{name}: had a bad sector at byte {page}, which is written again from another copy"));
                self.repaired
                    .entry(id.clone())
                    .or_insert_with(|| Repaired { pages: 0, since: Instant::now() })
                    .pages += 1;
            }
            if let Some(page) = searched.pages.first() {
                log(format_args!("{name}: has a bad sector at byte {page}, and no copy in sync has its data"));
            }
            if is_explained {
                working.extend(above.into_iter().chain([id.clone()]));
            }
            // Without quorum a guest may meet the same sector again and again.
            if !searched.ranges.is_empty() && !self.unrecorded.contains(&(id.clone(), searched.clone())) {
                self.unrecorded.push((id, searched));
            }
        }
        working
    }

    /// Writes what was found to the cluster. Returns whether anything was written.
    pub fn record(&mut self, control: &Control, cluster: &mut Cluster) -> bool {
        let before = self.unrecorded.len();
        while let Some((id, searched)) = self.unrecorded.first() {
            if let Some(name) = volume(control, &format!("LVM-{id}")) {
                let Ok(has_changed) = cluster.record_unreadable(volume_id(id), &name, searched) else { break };
                if has_changed {
                    // vg-tool may have written these pages since they were read, and taken them out of the record.
                    self.reread.remove(id);
                }
            }
            self.unrecorded.remove(0);
        }
        self.unrecorded.len() < before
    }

    /// Reads the recorded sectors of this host's volumes again when that is due, and repairs them if another copy can.
    /// `known` must be fresh: once a domain's lock is offered, another host may write to its volumes.
    pub fn reread(&mut self, control: &Control, known: &Known, gates: &Gates) -> io::Result<()> {
        self.reread.retain(|id, _| gates.contains_key(id) && known.unreadable.contains_key(volume_id(id)));
        if !known.leaving.is_empty() {
            return Ok(());
        }
        // An origin has a second gate below its own. The lower one has the extents.
        let is_lowest = |id: &String| !gates.contains_key(&format!("{id}{LEGS}"));
        for (id, seen) in gates.iter().filter(|(id, seen)| is_lowest(id) && seen.gate.holds && !seen.gate.failed) {
            let Some(record) = known.unreadable.get(volume_id(id)) else { continue };
            let has_other = matches!(other_copies(known, gates, id), OtherCopies::Legs(_) | OtherCopies::Halves(_));
            let is_fresh = self.reread.get(id).is_some_and(|last| {
                last.record == *record && last.had_other_copy == has_other && last.began.elapsed() < REREAD_INTERVAL
            });
            // A search that is under way may cover other places, or have read these before they were written.
            if is_fresh || self.scans.has(id) || self.has_gate(id) {
                continue;
            }
            self.reread.insert(
                id.clone(),
                Reread { record: record.clone(), had_other_copy: has_other, began: Instant::now() },
            );
            if has_other {
                self.rescue(control, known, gates, &seen.gate, Some(record.ranges()))?;
            } else {
                self.scans.start(&seen.gate, record.ranges())?;
            }
        }
        Ok(())
    }
}

/// The id of the volume that a gate belongs to. The gates below a snapshot or a pool have a suffix.
fn volume_id(gate: &str) -> &str {
    gate.split('-').next().unwrap_or(gate)
}

/// The other copies in sync of the data behind the gate `id`.
fn other_copies(known: &Known, gates: &Gates, id: &str) -> OtherCopies {
    let id = id.strip_suffix(LEGS).unwrap_or(id);
    let gate = |copy: &Copy| gates.get(&copy.id).filter(|seen| seen.gate.holds);
    if let Some(stored) = known.mirrors_with(id).next() {
        let leg = stored.mirror.legs.iter().find(|leg| leg.parts().any(|part| part == id));
        let Some(leg) = leg else { return OtherCopies::Spare };
        let others: Vec<_> = known.partners(&leg.copy.id).filter_map(gate).map(|seen| seen.gate.clone()).collect();
        return if others.is_empty() {
            OtherCopies::None
        } else if leg.copy.id == id {
            OtherCopies::Legs(others)
        } else {
            OtherCopies::Spare
        };
    }

    let halves = known.partners(id).filter_map(gate);
    // Where md lists bad blocks, a half can be read but does not have the guest's data.
    let whole = halves.filter(|seen| seen.superblock.as_ref().is_some_and(|it| !it.lacks_data()));
    let whole: Vec<_> = whole.map(|seen| seen.gate.clone()).collect();
    if whole.is_empty() { OtherCopies::None } else { OtherCopies::Halves(whole) }
}

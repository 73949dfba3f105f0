//! Compares each copy that a guest resyncs after a crash with its source. Each comparison has its own thread.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use md_format::{Compared, Comparison};
use nines_proto::records::copies::State;
use nines_sys::blk::Disk;

use crate::decide::gates::Domain;
use crate::decide::rounds::Gates;

/// How long to wait before the next try if the copies differ, so that md's resync can advance.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The key of a comparison. Each start of the domain gives a new key, and so a new comparison.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    id: String,
    generation: u64,
    since: u64,
    /// The devices behind the gates of the source and of the copy.
    devices: [PathBuf; 2],
}

/// For each comparison, whether it has found the copies equal. Removing an entry ends its thread.
#[derive(Debug, Default)]
pub struct Comparisons(BTreeMap<Subject, Arc<AtomicBool>>);

impl Comparisons {
    /// Begins the comparisons that these domains need, ends all others, and notes the results in `gates`.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn update(&mut self, domains: &[Domain], gates: &mut Gates) -> io::Result<()> {
        let mut former = std::mem::take(&mut self.0);
        for Domain { entry, generation } in domains {
            for copy in &entry.record.copies {
                let State::Settling { was_in_sync } = copy.state else { continue };
                let source = entry.record.partners(copy).find_map(|source| gates.get(&source.id));
                let source = source.map(|source| source.gate.device());
                let (Some(source), Some(seen)) = (source, gates.get_mut(&copy.id)) else { continue };
                let devices = [source, seen.gate.device()];
                let subject = Subject { id: copy.id.clone(), generation: *generation, since: copy.since, devices };
                let result = match former.remove(&subject) {
                    Some(running) => running,
                    None => start(subject.devices.clone(), was_in_sync)?,
                };
                seen.was_equal = result.load(Ordering::Relaxed);
                self.0.insert(subject, result);
            }
        }
        Ok(())
    }
}

fn start([source, copy]: [PathBuf; 2], was_whole: bool) -> io::Result<Arc<AtomicBool>> {
    let result = Arc::default();
    let place = Arc::downgrade(&result);
    thread::Builder::new().name("compare".into()).spawn(move || compare(&source, &copy, was_whole, &place))?;
    Ok(result)
}

fn compare(source: &Path, copy: &Path, was_whole: bool, place: &Weak<AtomicBool>) {
    let mut comparison = Comparison::default();
    let started = Instant::now();
    while place.strong_count() > 0 {
        let began = Instant::now();
        // The devices are opened for each step, because lvchange needs them to be closed in between.
        let compared = Disk::open_killable(source).and_then(|source| {
            let copy = Disk::open_killable(copy)?;
            let age = was_whole.then(|| started.elapsed());
            comparison.step(&source, &copy, age)
        });
        match compared {
            Ok(Compared::Partly) => nines_cli::rest_after(began),
            Ok(Compared::Different) | Err(_) => thread::sleep(RETRY_DELAY),
            Ok(Compared::Equal) => {
                if let Some(result) = place.upgrade() {
                    result.store(true, Ordering::Relaxed);
                }
                return;
            }
        }
    }
}

//! Finds out when a guest's md has finished its resync after a crash. The superblocks of a busy guest do not show that,
//! so each such copy is compared with its source, in a thread of its own. See [`md_format::Comparison`].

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
struct Key {
    /// The id of the copy.
    id: String,
    /// The generation of this host's lock on the domain.
    generation: u64,
    /// When the copy got its present state in the record.
    since: u64,
    /// The devices behind the gates of the source and of the copy.
    devices: [PathBuf; 2],
}

/// For each comparison, whether it has found the copies equal. Removing an entry ends its thread.
#[derive(Debug, Default)]
pub struct Comparisons(BTreeMap<Key, Arc<AtomicBool>>);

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
                let Some(source) = source.map(|source| source.gate.device()) else { continue };
                let Some(seen) = gates.get_mut(&copy.id) else { continue };
                let devices = [source, seen.gate.device()];
                let key = Key { id: copy.id.clone(), generation: *generation, since: copy.since, devices };
                let result = match former.remove(&key) {
                    Some(running) => running,
                    None => start(key.devices.clone(), was_in_sync)?,
                };
                seen.was_equal = result.load(Ordering::Relaxed);
                self.0.insert(key, result);
            }
        }
        Ok(())
    }
}

fn start([source, copy]: [PathBuf; 2], was_in_sync: bool) -> io::Result<Arc<AtomicBool>> {
    let result = Arc::default();
    let shared_result = Arc::downgrade(&result);
    thread::Builder::new()
        .name("compare".into())
        .spawn(move || compare(&source, &copy, was_in_sync, &shared_result))?;
    Ok(result)
}

/// Compares until the copies are equal, and then sets `shared_result`. Ends early if its owner has dropped that.
fn compare(source: &Path, copy: &Path, was_in_sync: bool, shared_result: &Weak<AtomicBool>) {
    let mut comparison = Comparison::default();
    let started = Instant::now();
    while shared_result.strong_count() > 0 {
        let began = Instant::now();
        // The devices are opened for each step, because lvchange needs them to be closed in between.
        let compared = Disk::open_killable(source).and_then(|source| {
            let copy = Disk::open_killable(copy)?;
            let age = was_in_sync.then(|| started.elapsed());
            comparison.step(&source, &copy, age)
        });
        match compared {
            Ok(Compared::Partly) => nines_cli::rest_after(began),
            Ok(Compared::Different) | Err(_) => thread::sleep(RETRY_DELAY),
            Ok(Compared::Equal) => {
                if let Some(result) = shared_result.upgrade() {
                    result.store(true, Ordering::Relaxed);
                }
                return;
            }
        }
    }
}

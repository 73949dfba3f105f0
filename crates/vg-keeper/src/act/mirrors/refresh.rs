//! Runs `vg-tool lvchange --refresh`, which gives a mirrored volume a new table: without the legs that have failed, or
//! with stale legs that are back. vg-tool runs in threads, because it reads all disks and may wait for a lock.

use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::act::vg_tool::{Parked, Refreshed, refresh};
use crate::log_once::LastError;

/// Time between two runs of vg-tool for a volume with blocked I/O.
const URGENT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Retry delay while a disk is missing. It grows with each run, up to a minute, and is reset after two idle minutes.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// One run of vg-tool gets at most this many volumes. It reads the disks only once, but a start waits for all of them.
const BATCH: usize = 8;

/// The running and the recent runs of vg-tool.
#[derive(Debug, Default)]
pub struct Refreshes {
    /// The runs for each volume, by its path.
    runs: BTreeMap<String, Runs>,
    /// The threads that run vg-tool, with the paths that each has got.
    threads: Vec<(Vec<String>, JoinHandle<Refreshed>)>,
}

/// A volume whose stale legs may go into its table again.
pub struct Healing {
    pub path: String,
    /// Putting the legs back begins a long resync, of which only a few may run at a time.
    pub is_long: bool,
}

/// The recent runs of vg-tool for one volume.
#[derive(Debug)]
struct Runs {
    is_running: bool,
    /// When the last run began, or was seen to have ended.
    ended: Instant,
    /// How many runs there were. The delay before the next one grows with this number.
    count: u32,
    /// The last run has left a leg out, because its resync is long.
    waits: bool,
    last_error: LastError,
}

impl Runs {
    fn new() -> Self {
        Self { is_running: false, ended: Instant::now(), count: 0, waits: false, last_error: LastError::default() }
    }
}

impl Refreshes {
    /// Joins the threads whose vg-tool has ended, and logs new errors. Returns whether any has ended.
    pub fn collect(&mut self) -> bool {
        let ended: Vec<_> = self.threads.extract_if(.., |(_, thread)| thread.is_finished()).collect();
        let any = !ended.is_empty();
        for (paths, thread) in ended {
            let Refreshed { waiting, mut error } = thread.join().unwrap_or_default();
            for (path, runs) in self.runs.iter_mut().filter(|(path, _)| paths.contains(path)) {
                runs.waits = waiting.contains(path);
                // One error is logged only once, for all volumes of the run.
                runs.last_error.report(&format!("{}: ", paths.join(" ")), &error.take().unwrap_or_default());
                runs.ended = Instant::now();
                runs.is_running = false;
            }
        }
        self.runs.retain(|_, runs| runs.is_running || runs.ended.elapsed() < MAX_RETRY_DELAY * 2);
        any
    }

    pub fn is_running(&self) -> bool {
        !self.threads.is_empty()
    }

    /// Whether [`collect`](Self::collect) would find a run that has ended.
    pub fn has_ended(&self) -> bool {
        self.threads.iter().any(|(_, thread)| thread.is_finished())
    }

    /// Resets the retry delays, because a run can achieve more now.
    pub fn forget_pauses(&mut self) {
        self.runs.values_mut().for_each(|runs| runs.count = 0);
    }

    /// Whether the last run has left a leg of this volume out, because too many long resyncs were running.
    pub fn waits_for_turn(&self, path: &str) -> bool {
        self.runs.get(path).is_some_and(|runs| runs.waits)
    }

    /// Whether [`in_turn`](Self::in_turn) would start a run.
    pub fn is_due(&self, path: &str) -> bool {
        let has_waited =
            |runs: &Runs| !runs.is_running && runs.ended.elapsed() >= (RETRY_DELAY * runs.count).min(MAX_RETRY_DELAY);
        // A run that hangs in the kernel must not keep the other volumes from healing.
        let hangs = |path: &String| self.runs.get(path).is_none_or(|runs| runs.ended.elapsed() >= MAX_RETRY_DELAY * 2);
        self.threads.iter().flat_map(|(paths, _)| paths).all(hangs) && self.runs.get(path).is_none_or(has_waited)
    }

    /// Starts one vg-tool for the first of these volumes, unless it is running for any volume. It leaves out those for
    /// which it has recently finished. Those that were tried least come first. At most `turns` long resyncs begin.
    pub fn in_turn(&mut self, mut due: Vec<Healing>, mut turns: usize) {
        due.retain(|volume| self.is_due(&volume.path));
        due.sort_by_key(|volume| self.runs.get(&volume.path).map(|runs| runs.count));

        let mut paths = Vec::new();
        for Healing { path, is_long } in due {
            if is_long {
                if turns == 0 {
                    continue;
                }
                turns -= 1;
            }
            paths.push(path);
        }
        paths.truncate(BATCH);
        if !paths.is_empty() {
            self.start(paths, Parked::Stays);
        }
    }

    /// Starts vg-tool for a volume with blocked I/O, without waiting for other volumes.
    pub fn hurry(&mut self, path: &str) {
        self.start_soon(path, Parked::Stays);
    }

    /// The same for a parked volume, which becomes active.
    pub fn unpark(&mut self, path: &str) {
        self.start_soon(path, Parked::BecomesActive);
    }

    fn start_soon(&mut self, path: &str, parked: Parked) {
        if self.runs.get(path).is_none_or(|runs| !runs.is_running && runs.ended.elapsed() >= URGENT_RETRY_DELAY) {
            self.start(vec![path.to_owned()], parked);
        }
    }

    fn start(&mut self, paths: Vec<String>, parked: Parked) {
        for path in &paths {
            let runs = self.runs.entry(path.clone()).or_insert_with(Runs::new);
            runs.is_running = true;
            runs.ended = Instant::now();
            runs.count = runs.count.saturating_add(1);
        }
        self.threads.push((paths.clone(), thread::spawn(move || refresh(&paths, parked))));
    }
}

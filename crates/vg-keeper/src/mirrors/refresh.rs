//! Runs `vg-tool lvchange --refresh` in threads, because it reads all disks and may wait for a lock.

use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::elsewhere::refresh;
use crate::trouble::Trouble;

/// Time between two runs of vg-tool for a volume with blocked I/O.
const HURRY: Duration = Duration::from_secs(1);
/// Retry delay while a disk is missing. It grows with each run, up to a minute, and is reset after two idle minutes.
const PAUSE: Duration = Duration::from_secs(2);
const LONGEST: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Refreshes(BTreeMap<String, Runs>);

#[derive(Debug)]
struct Runs {
    /// The thread that runs vg-tool. It returns the error message, if any.
    thread: Option<JoinHandle<String>>,
    /// When the last run began, or was seen to have ended.
    ended: Instant,
    count: u32,
    trouble: Trouble,
}

impl Refreshes {
    /// Joins the threads whose vg-tool has ended, and logs new errors. Returns whether any has ended.
    pub fn collect(&mut self) -> bool {
        let mut any = false;
        for (path, runs) in &mut self.0 {
            let Some(thread) = runs.thread.take_if(|thread| thread.is_finished()) else { continue };
            runs.trouble.report(&format!("{path}: "), &thread.join().unwrap_or_default());
            (runs.ended, any) = (Instant::now(), true);
        }
        self.0.retain(|_, runs| runs.thread.is_some() || runs.ended.elapsed() < LONGEST * 2);
        any
    }

    /// Whether [`in_turn`](Self::in_turn) would start a run.
    pub fn is_due(&self, path: &str) -> bool {
        // A run that hangs in the kernel must not keep the other volumes from healing.
        let is_rested =
            |runs: &Runs| runs.thread.is_none() && runs.ended.elapsed() >= (PAUSE * runs.count).min(LONGEST);
        self.0.values().all(|runs| runs.thread.is_none() || runs.ended.elapsed() >= LONGEST * 2)
            && self.0.get(path).is_none_or(is_rested)
    }

    /// Starts vg-tool, unless it is running for any volume, or has recently finished for this volume.
    pub fn in_turn(&mut self, path: &str) {
        if self.is_due(path) {
            self.start(path);
        }
    }

    /// Starts vg-tool for a volume with blocked I/O, without waiting for other volumes.
    pub fn hurry(&mut self, path: &str) {
        if self.0.get(path).is_none_or(|runs| runs.thread.is_none() && runs.ended.elapsed() >= HURRY) {
            self.start(path);
        }
    }

    fn start(&mut self, path: &str) {
        let own = path.to_owned();
        let thread = thread::spawn(move || refresh(&own).err().unwrap_or_default());
        let new = || Runs { thread: None, ended: Instant::now(), count: 0, trouble: Trouble::default() };
        let runs = self.0.entry(path.to_owned()).or_insert_with(new);
        (runs.thread, runs.ended, runs.count) = (Some(thread), Instant::now(), runs.count.saturating_add(1));
    }
}

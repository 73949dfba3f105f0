//! Remembers which resyncs have skipped a bad sector of their source, and so have left a [`Gap`] in their target legs.
//!
//! The kernel may still call such a leg in sync, and only its log shows the gap. So the gap is remembered until the leg
//! has left the table, and the leg is not recorded as in sync meanwhile.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use replica::kernel_log::{Gap, KernelLog, number};

use crate::watch::mirror_tables::Volumes;

/// The number of the last line of the kernel's log whose gap is dealt with. The next vg-keeper goes on behind it.
const POSITION: &str = "/run/vg-keeper/gaps-position";
/// The kernel logs only this many gaps in [`BURST_PERIOD`], for all volumes together (`DEFAULT_RATELIMIT_BURST`).
const BURST: usize = 10;
const BURST_PERIOD: Duration = Duration::from_secs(5);

/// The gaps in the kernel's log that are not dealt with yet.
#[derive(Debug)]
pub struct Gaps {
    log: KernelLog,
    /// The line number that is saved in [`POSITION`].
    saved: u64,
    /// The number of the last line that has told of a gap.
    last: u64,
    /// When the last [`BURST`] lines about gaps were read, the newest first.
    times: VecDeque<Instant>,
    /// The number of the last line about each source, by the minor number of the source's gate.
    sources: BTreeMap<u32, u64>,
}

impl Gaps {
    pub fn new() -> Self {
        let saved = fs::read_to_string(POSITION).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
        Self { log: KernelLog::default(), saved, last: saved, times: VecDeque::new(), sources: BTreeMap::new() }
    }

    /// Sets `has_gap` in tables that were just read. The kernel logs a gap before its status can hide it.
    pub fn mark(&mut self, volumes: &mut Volumes) {
        for line in self.log.rest() {
            let Some(gap) = Gap::parse(&line) else { continue };
            let Some(number) = number(&line) else { continue };
            if number > self.saved {
                self.sources.insert(gap.source, number);
                self.last = number;
                self.times.push_front(Instant::now());
                self.times.truncate(BURST);
            }
        }

        // While the kernel leaves lines out, any resync may have a gap.
        if self.times.len() == BURST {
            let is_rate_limited = self.times[0] - self.times[BURST - 1] < BURST_PERIOD;
            if is_rate_limited {
                let minors = volumes.mirrored.iter().flat_map(|device| &device.minors);
                self.sources.extend(minors.map(|minor| (*minor, self.last)));
            }
            // Once the rate limit has ended, this call has marked every table that it could affect.
            if !is_rate_limited || self.times[0].elapsed() >= BURST_PERIOD {
                self.times.pop_back();
            }
        }

        for device in &mut volumes.mirrored {
            device.table.has_gap = device.minors.iter().any(|minor| self.sources.contains_key(minor));
        }
    }

    /// The number of the last line that has told of a gap.
    pub const fn position(&self) -> u64 {
        self.last
    }

    /// Forgets the gaps up to the line `position`, except those of these sources.
    pub fn keep_only(&mut self, position: u64, minors: &BTreeSet<u32>) {
        self.sources.retain(|source, number| *number > position || minors.contains(source));
        if self.sources.is_empty() && self.last != self.saved {
            // Without the file, the next vg-keeper may begin a resync again needlessly.
            let _ = Path::new(POSITION).parent().map(fs::create_dir_all);
            let _ = fs::write(POSITION, self.last.to_string());
            self.saved = self.last;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }
}

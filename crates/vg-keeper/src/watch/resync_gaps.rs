//! Resyncs that have left a gap in their target, because the source has a bad sector.
//!
//! md notes such a resync as done up to a place behind that sector. It then takes the target out of the array, but only if no
//! request to it is under way. Otherwise it goes on from that place, and in the end calls the target in sync (Linux 6.1 and
//! 6.12, `drivers/md/md.c`, `md_do_sync` and `remove_and_add_spares`). Only the kernel's log tells of the gap.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::watch::kernel_log::{KernelLog, number, unreadable_source};
use crate::watch::mirror_tables::Volumes;

/// The number of the last line of the kernel's log whose gap is dealt with. The next vg-keeper goes on behind it.
const POSITION: &str = "/run/vg-keeper/gaps-position";

#[derive(Debug)]
pub struct Gaps {
    log: KernelLog,
    /// What [`POSITION`] has.
    saved: Option<u64>,
    /// The number of the last line that has told of a gap.
    last: Option<u64>,
    /// The minor numbers of the sources' gates.
    sources: BTreeSet<u32>,
}

impl Gaps {
    pub fn new() -> Self {
        let saved = fs::read_to_string(POSITION).ok().and_then(|text| text.parse().ok());
        Self { log: KernelLog::default(), saved, last: saved, sources: BTreeSet::new() }
    }

    /// Sets `has_gap` in tables that were just read. The kernel logs a gap before its status can hide it.
    pub fn mark(&mut self, volumes: &mut Volumes) {
        for line in std::iter::from_fn(|| Some(self.log.news()).filter(|lines| !lines.is_empty())).flatten() {
            if let Some(minor) = unreadable_source(&line).filter(|_| number(&line) > self.saved) {
                self.sources.insert(minor);
                self.last = number(&line);
            }
        }
        for device in &mut volumes.mirrored {
            device.table.has_gap = !device.minors.is_disjoint(&self.sources);
        }
    }

    /// Forgets the gaps of all sources but these.
    pub fn keep_only(&mut self, minors: &BTreeSet<u32>) {
        self.sources.retain(|source| minors.contains(source));
        if let Some(last) = self.last.filter(|_| self.sources.is_empty() && self.last != self.saved) {
            // Without the file, the next vg-keeper may begin a resync again needlessly.
            let _ = Path::new(POSITION).parent().map(fs::create_dir_all);
            let _ = fs::write(POSITION, last.to_string());
            self.saved = self.last;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }
}

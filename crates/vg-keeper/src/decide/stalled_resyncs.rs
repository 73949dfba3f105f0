//! Follows the progress of the resyncs of this host's mirrored volumes, to notice those that the kernel has given up or
//! that make no progress. vg-keeper reports both kinds, and searches the source of a given-up resync for bad sectors.
//!
//! All times count from the start of vg-keeper.

use std::collections::BTreeMap;
use std::time::Duration;

use super::legs::Table;

/// A resync counts as stopped when the kernel has been idle this long. It is idle for a moment after each new table.
const STOP_DELAY: Duration = Duration::from_secs(5);
/// A resync without progress for this long is reported. The kernel updates its position at least every five minutes
/// (Linux, `drivers/md/md.c`, `UPDATE_FREQUENCY`).
const STALL_REPORT_DELAY: Duration = Duration::from_secs(360);

/// The unfinished resyncs, by the id of the volume.
#[derive(Debug, Default)]
pub struct Progress(BTreeMap<String, Resync>);

#[derive(Debug)]
struct Resync {
    /// How far the resync has come, see [`Table::position`].
    position: u64,
    /// The kernel has given the resync up, or the resync cannot begin because its source has bad sectors.
    has_stopped: bool,
    /// When `position` or `has_stopped` last changed.
    since: Duration,
}

impl Progress {
    /// Notes the tables of this host's volumes, each with its id, and with whether a leg [awaits its
    /// source](super::legs::LegFacts::awaits_source).
    pub fn note<'a>(&mut self, now: Duration, tables: impl Iterator<Item = (&'a str, &'a Table, bool)>) {
        let former = std::mem::take(&mut self.0);
        for (id, table, awaits_source) in tables {
            let is_unfinished = awaits_source || (table.is_resyncing() && !table.is_changing);
            if !is_unfinished {
                continue;
            }
            let position = table.position;
            let has_stopped = awaits_source || table.has_stopped();
            let since = match former.get(id) {
                Some(before) if before.position == position && before.has_stopped == has_stopped => before.since,
                _ => now,
            };
            self.0.insert(id.to_owned(), Resync { position, has_stopped, since });
        }
    }

    /// Whether the volume has an unfinished resync that has not changed since the time `then`.
    pub fn is_unchanged_since(&self, id: &str, then: Duration) -> bool {
        self.0.get(id).is_some_and(|resync| resync.since <= then)
    }

    /// The ids of the volumes whose resync the kernel has given up.
    pub fn stopped(&self, now: Duration) -> impl Iterator<Item = &str> {
        let stopped = self.0.iter().filter(move |(_, resync)| resync.has_stopped && now >= resync.since + STOP_DELAY);
        stopped.map(|(id, _)| id.as_str())
    }

    /// The ids of the volumes whose resync has stopped, or makes no progress.
    pub fn stalled(&self, now: Duration) -> impl Iterator<Item = &str> {
        let stalled = self.0.iter().filter(move |(_, resync)| now >= resync.since + STALL_REPORT_DELAY);
        stalled.map(|(id, _)| id.as_str()).chain(self.stopped(now))
    }
}

//! Notices resyncs that stand still.

use std::collections::BTreeMap;
use std::time::Duration;

use super::legs::Table;

/// A resync counts as stopped when the kernel has been idle this long. It is idle for a moment after each new table.
const STOPPED: Duration = Duration::from_secs(5);
/// A resync without progress for this long is reported. The kernel updates its position at least every five minutes
/// (Linux, `drivers/md/md.c`, `UPDATE_FREQUENCY`).
const STALLED: Duration = Duration::from_secs(360);

/// For each volume with an unfinished resync: its position, whether it has stopped, and since when both are so.
#[derive(Debug, Default)]
pub struct Progress(BTreeMap<String, ((u64, bool), Duration)>);

impl Progress {
    /// Notes the tables of this host's volumes, each with its id, and with whether a leg [awaits its
    /// source](super::legs::LegFacts::awaits_source).
    pub fn note<'a>(&mut self, now: Duration, tables: impl Iterator<Item = (&'a str, &'a Table, bool)>) {
        let former = std::mem::take(&mut self.0);
        for (id, table, waits) in
            tables.filter(|(_, table, waits)| *waits || table.is_resyncing() && !table.is_changing)
        {
            let state = (table.position, waits || table.has_stopped());
            let since = former.get(id).filter(|(before, _)| *before == state).map_or(now, |(_, since)| *since);
            self.0.insert(id.to_owned(), (state, since));
        }
    }

    /// Whether the volume has an unfinished resync that has not changed since the time `then`.
    pub fn is_unchanged_since(&self, id: &str, then: Duration) -> bool {
        self.0.get(id).is_some_and(|(_, since)| *since <= then)
    }

    /// The ids of the volumes whose resync the kernel has given up.
    pub fn stopped(&self, now: Duration) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter(move |(_, ((_, has_stopped), since))| *has_stopped && now >= *since + STOPPED)
            .map(|it| &**it.0)
    }

    /// The ids of the volumes whose resync has stopped, or makes no progress.
    pub fn stalled(&self, now: Duration) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(_, (_, since))| now >= *since + STALLED).map(|it| &**it.0).chain(self.stopped(now))
    }
}

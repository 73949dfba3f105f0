//! Keeps the log short: a snapshot of the state replaces the entries that it contains.

use raft::Storage;
use raft::eraftpb::Snapshot;

use super::Engine;
use crate::log::{SECTOR, Write};

/// The log is compacted when it reaches the size `most`. It then keeps at most `tail`, for nodes that are a little
/// behind. Each size is a number of entries and a number of bytes.
#[derive(Debug, Clone, Copy)]
pub struct LogLength {
    pub most: (usize, usize),
    pub tail: (usize, usize),
}

impl LogLength {
    pub const USUAL: Self = Self { most: (8192, 4 << 20), tail: (1024, 1 << 20) };
}

#[derive(Debug)]
pub(super) struct Limits {
    length: LogLength,
    /// Set when the log's file is too long for its disk: the number of bytes that the disk has for it. The next turn
    /// shortens the log.
    room: Option<usize>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { length: LogLength::USUAL, room: None }
    }
}

impl Engine {
    /// Overrides the default log length, [`LogLength::USUAL`].
    pub fn set_log_length(&mut self, log_length: LogLength) {
        self.limits.length = log_length;
    }

    /// Makes the next turn compact the log, so that it takes only a small part of `room` bytes.
    pub fn shorten_log(&mut self, room: usize) {
        self.limits.room = Some(room);
    }

    /// Compacts the log when it has become too long. Returns the write that does so, or `None` if none is due.
    pub(super) fn shorten(&mut self) -> anyhow::Result<Option<Write>> {
        // The daemon ended after it had written a snapshot, and before it had written the log that begins there.
        if self.view.raw.mut_store().take_outdated() {
            let snapshot = self.snapshot()?;
            return Ok(Some(self.replace(&snapshot, &[])?));
        }
        let (entries, bytes) = self.view.raw.store().size();
        let applied = self.view.applied();
        let first = self.view.raw.store().first_index()?;
        let (max_entries, max_bytes) = self.limits.length.most;
        let (mut keep_entries, mut keep_bytes) = self.limits.length.tail;
        let room = self.limits.room.take();
        if let Some(room) = room {
            keep_entries = keep_entries.min(room / 8 / SECTOR);
            keep_bytes = keep_bytes.min(room / 8);
            if applied > 0 && applied < first {
                // Votes have filled the log, and no entry was applied since the last snapshot.
                let snapshot = self.snapshot()?;
                let entries = self.view.raw.store().entries().to_vec();
                return Ok(Some(self.replace(&snapshot, &entries)?));
            }
        }

        let is_too_long = room.is_some() || entries >= max_entries || bytes >= max_bytes;
        if !is_too_long || applied < first {
            return Ok(None);
        }
        let mut tail = 0;
        let mut tail_bytes = 0;
        for entry in self.view.raw.store().entries().iter().rev().skip_while(|entry| entry.index > applied) {
            tail_bytes += entry.data.len();
            if tail == keep_entries || tail_bytes > keep_bytes {
                break;
            }
            tail += 1;
        }

        // The first kept entry only supplies the term that precedes the other entries.
        let cut = (applied + 1 - (tail as u64)).clamp(first, applied);
        let all = self.view.raw.store().entries();
        let (old, kept) = all.split_at(all.partition_point(|entry| entry.index < cut));
        // Do not compact while most entries are unapplied: the log would be rewritten again and again for little gain.
        let old_bytes: usize = old.iter().map(|entry| entry.data.len()).sum();
        let gains_little = 4 * (entries - kept.len()) < entries && 4 * old_bytes < bytes;
        if room.is_none() && gains_little {
            return Ok(None);
        }
        let snapshot = self.snapshot()?;
        let kept = kept.to_vec();
        let write = self.replace(&snapshot, &kept)?;
        self.view.raw.mut_store().cut(cut);
        Ok(Some(write))
    }

    pub(super) fn snapshot(&self) -> anyhow::Result<Snapshot> {
        let index = self.view.applied();
        let mut snapshot = Snapshot { data: self.view.state.encode()?.into(), ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        metadata.index = index;
        metadata.term = self.view.raw.store().term(index)?;
        metadata.set_conf_state(self.view.raw.store().conf_state().clone());
        Ok(snapshot)
    }

    /// Makes a snapshot, if the raft library needs one for a node that is far behind.
    pub(super) fn provide_snapshot(&mut self) -> anyhow::Result<()> {
        if self.view.raw.store().take_snapshot_request() {
            let snapshot = self.snapshot()?;
            self.view.raw.mut_store().offer(snapshot);
        }
        Ok(())
    }
}

//! The log in memory. It implements the trait [`Storage`], through which the raft library reads entries and snapshots.
//! The engine keeps it equal to the files on disk, so the library never waits for a disk.

use std::cell::Cell;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::Recovered;
use crate::peer::LogEnd;

/// The snapshot and the log that were read from the state directory at start.
#[derive(Debug, Default)]
pub struct Loaded {
    pub snapshot: Option<Snapshot>,
    pub log: Recovered,
}

/// The log entries since the last snapshot's index, and what the raft library needs at the start.
#[derive(Debug)]
pub struct Store {
    hard_state: HardState,
    conf_state: ConfState,
    /// The entry before the first one in `entries`.
    before: LogEnd,
    entries: Vec<Entry>,
    /// Bytes of data in `entries`.
    bytes: usize,
    /// A cached snapshot for nodes that are too far behind. It is used as long as it is recent enough.
    snapshot: Option<Snapshot>,
    /// Whether the raft library asked for a snapshot when there was none.
    wanted: Cell<bool>,
    /// Whether the log file ends before the snapshot. Then nothing may be appended to it.
    outdated: bool,
}

impl Store {
    /// Creates the store from what was read from the disk. A crash can leave a snapshot that is newer than the log. The
    /// snapshot then replaces the log.
    ///
    /// # Errors
    /// Log and snapshot contradict each other.
    pub fn new(conf_state: ConfState, loaded: Loaded) -> anyhow::Result<Self> {
        let Loaded { snapshot, log } = loaded;
        let mut store = Self {
            hard_state: log.hard_state,
            conf_state,
            before: LogEnd::default(),
            entries: Vec::new(),
            bytes: 0,
            snapshot: None,
            wanted: Cell::new(false),
            outdated: false,
        };

        let mut entries = log.entries;
        if let Some(snapshot) = &snapshot {
            let index = snapshot.get_metadata().index;
            let term = snapshot.get_metadata().term;
            let first = entries.first().map(|first| first.index);
            if entries.iter().any(|entry| entry.index == index && entry.term == term) {
                // The log begins before the end of the snapshot. Only the term of its first entry is used.
                let first = entries.remove(0);
                store.before = LogEnd { index: first.index, term: first.term };
            } else {
                if first != Some(index + 1) {
                    store.outdated = !entries.is_empty();
                    entries.clear();
                }
                store.before = LogEnd { index, term };
            }
            store.hard_state.commit = store.hard_state.commit.max(index);
            store.hard_state.term = store.hard_state.term.max(term);
        }

        if let Some(first) = entries.first() {
            let wanted = store.before.index + 1;
            anyhow::ensure!(first.index == wanted, "the log begins at entry {} instead of {wanted}", first.index);
        }
        store.bytes = entries.iter().map(|entry| entry.data.len()).sum();
        store.entries = entries;
        let commit = store.hard_state.commit;
        let last = store.last();
        anyhow::ensure!(commit <= last, "entry {commit} is committed, but the log ends at {last}");
        Ok(store)
    }

    /// The index of the last entry.
    pub fn last(&self) -> u64 {
        self.before.index + self.entries.len() as u64
    }

    fn first(&self) -> u64 {
        self.before.index + 1
    }

    /// The number of entries and their size in bytes. They decide when the log is compacted.
    pub fn size(&self) -> (usize, usize) {
        (self.entries.len(), self.bytes)
    }

    pub fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    pub fn conf_state(&self) -> &ConfState {
        &self.conf_state
    }

    /// Sets new voters and learners. A snapshot that was made before does not have them, so it is dropped.
    pub fn set_conf_state(&mut self, conf_state: ConfState) {
        self.conf_state = conf_state;
        self.snapshot = None;
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Appends `new`. Existing entries at or after the index of its first entry are replaced.
    pub fn append(&mut self, new: &[Entry]) {
        let Some(first) = new.first() else { return };
        // The raft library never overwrites committed entries, and compaction removes only committed entries.
        let keep = usize::try_from(first.index.saturating_sub(self.first())).unwrap_or(usize::MAX);
        for dropped in self.entries.drain(keep.min(self.entries.len())..) {
            self.bytes -= dropped.data.len();
        }
        self.bytes += new.iter().map(|entry| entry.data.len()).sum::<usize>();
        self.entries.extend_from_slice(new);
    }

    /// Replaces everything by a snapshot from the leader.
    pub fn restore(&mut self, snapshot: &Snapshot) {
        self.before = LogEnd { index: snapshot.get_metadata().index, term: snapshot.get_metadata().term };
        self.conf_state = snapshot.get_metadata().get_conf_state().clone();
        self.entries.clear();
        self.bytes = 0;
        self.snapshot = None;
        self.hard_state.commit = self.hard_state.commit.max(self.before.index);
        self.hard_state.term = self.hard_state.term.max(self.before.term);
    }

    /// Drops the entries up to and including `index`, which a snapshot replaces.
    pub fn cut(&mut self, index: u64) {
        let Ok(term) = self.term(index) else { return };
        let count = usize::try_from(index - self.before.index).unwrap_or_default().min(self.entries.len());
        for dropped in self.entries.drain(..count) {
            self.bytes -= dropped.data.len();
        }
        self.before = LogEnd { index, term };
    }

    /// Whether the log file must be written again before anything is appended. Returns true only once.
    pub fn take_outdated(&mut self) -> bool {
        std::mem::take(&mut self.outdated)
    }

    /// Whether the raft library has asked for a snapshot, which the caller then provides with [`Store::offer`].
    pub fn take_snapshot_request(&self) -> bool {
        self.wanted.take()
    }

    /// Stores a snapshot that can be sent to nodes which are too far behind.
    pub fn offer(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
    }
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low < self.first() {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let at = |index: u64| usize::try_from(index - self.first()).unwrap_or(usize::MAX);
        let mut entries = self.entries[at(low)..at(high)].to_vec();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.before.index {
            return Ok(self.before.term);
        }
        if index < self.before.index {
            return Err(StorageError::Compacted.into());
        }
        let at = usize::try_from(index - self.first()).unwrap_or(usize::MAX);
        self.entries.get(at).map(|entry| entry.term).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _: u64) -> raft::Result<Snapshot> {
        match &self.snapshot {
            Some(snapshot) if snapshot.get_metadata().index >= request_index.max(self.before.index) => {
                Ok(snapshot.clone())
            }
            _ => {
                self.wanted.set(true);
                Err(StorageError::SnapshotTemporarilyUnavailable.into())
            }
        }
    }
}

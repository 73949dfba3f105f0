//! Access to the consensus state for the checks of the simulation. The engine itself does not need it.

use raft::StateRole;
use raft::eraftpb::{ConfState, Entry};

use super::Engine;

/// A node's raft state at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probe {
    pub term: u64,
    /// The node that this node voted for in that term, or 0.
    pub vote: u64,
    pub leads: bool,
    /// The node belongs to a pair.
    pub pair: bool,
    /// The indexes of the last entry in the node's log, of the last entry known to be committed, and of the last entry
    /// applied to its state.
    pub last: u64,
    pub commit: u64,
    pub applied: u64,
}

impl Engine {
    #[must_use]
    pub fn probe(&self) -> Probe {
        let raft = &self.view.raw.raft;
        Probe {
            term: raft.term,
            vote: raft.vote,
            leads: raft.state == StateRole::Leader,
            pair: self.view.peer_of_pair().is_some(),
            last: raft.raft_log.last_index(),
            commit: raft.raft_log.committed,
            applied: self.view.state_at,
        }
    }

    /// The term of an entry that is still in the log.
    #[must_use]
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.view.raw.raft.raft_log.term(index).ok()
    }

    /// The entries from `first` to `last`, if they are all still in the log.
    #[must_use]
    pub fn entries(&self, first: u64, last: u64) -> Option<&[Entry]> {
        let kept = self.view.raw.store().entries();
        let at = usize::try_from(first.checked_sub(kept.first()?.index)?).ok()?;
        let count = usize::try_from((last + 1).checked_sub(first)?).ok()?;
        kept.get(at..at + count)
    }

    /// The voters and learners as of the last applied entry.
    #[must_use]
    pub fn conf_state(&self) -> ConfState {
        self.view.raw.store().conf_state().clone()
    }
}

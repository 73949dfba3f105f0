//! When may a new leader believe its applied state, which has it as a member? It must not have to wait for its first commit:
//! the disk of a needed voter may stall just then, and the leader's filters would close.
//!
//! A leader ends a fencing by the bound only when its applied state has the node as lost. So that loss was committed, and a
//! later leader's log has it, even if it lacks the end of the fencing. Let no unapplied entry of an earlier term concern the
//! present leader's standing. Then each such loss is in its applied state, and so is its return, which has ended that
//! fencing for good. A later leader counts its bound from a time after the echoes: step 2 in `mod.rs`.
//!
//! The node of a pair goes on alone without a commit, so this does not hold there.

use cluster_conf::NodeId;
use raft::GetEntriesContext;
use raft::eraftpb::{Entry, EntryType};

use crate::engine::View;
use crate::state::{Command, Op};

impl View {
    /// Whether the applied state has all that earlier terms have decided about the membership of this leader.
    pub(super) fn leader_knows_its_standing(&self) -> bool {
        let raft = &self.raw.raft;
        if raft.apply_to_current_term() {
            return true;
        }
        if !self.leads() || self.peer_of_pair().is_some() {
            return false;
        }
        let Ok(unapplied) = raft.raft_log.entries(self.state_at + 1, u64::MAX, GetEntriesContext::empty(false)) else {
            return false;
        };
        unapplied.iter().take_while(|entry| entry.term < raft.term).all(|entry| leaves_standing(entry, self.me()))
    }
}

/// Whether `member` is certainly still a member after this entry.
fn leaves_standing(entry: &Entry, member: NodeId) -> bool {
    if entry.get_entry_type() != EntryType::EntryNormal {
        return false;
    }
    if entry.data.is_empty() {
        return true;
    }
    let Ok(commands) = serde_json::from_slice::<Vec<Command>>(&entry.data) else { return false };
    commands.iter().all(|command| !may_concern(command, member))
}

fn may_concern(command: &Command, member: NodeId) -> bool {
    match command {
        Command::Joined { node, .. } | Command::Lost { node, .. } | Command::FenceAsked { node, .. } => *node == member,
        Command::Call { call, .. } => !is_routine(call),
        _ => true,
    }
}

/// Whether this call changes no node's standing.
fn is_routine(call: &Op) -> bool {
    matches!(
        call,
        Op::Lock { .. }
            | Op::Convert { .. }
            | Op::Unlock { .. }
            | Op::Offer { .. }
            | Op::Accept { .. }
            | Op::Retract { .. }
            | Op::Withdraw { .. }
            | Op::Close { .. }
            | Op::Put { .. }
            | Op::Delete { .. }
            | Op::Get { .. }
            | Op::Keys { .. }
            | Op::Armed { .. }
            | Op::Restarts { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Incarnation;

    #[test]
    fn only_its_own_loss_keeps_a_leader_in_doubt() {
        let loss = [Command::Lost { node: NodeId(2), incarnation: Incarnation::NONE, time: 0 }];
        let entry = Entry { data: serde_json::to_vec(&loss).unwrap().into(), ..Entry::default() };
        assert!(leaves_standing(&entry, NodeId(1)));
        assert!(!leaves_standing(&entry, NodeId(2)));
    }
}

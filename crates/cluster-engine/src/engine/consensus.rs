//! Wraps the raft library: queries, changes of the voters, and transfers of the leadership. The library identifies
//! nodes by plain numbers. The functions here use [`NodeId`] instead. `View::raw` is the library's `RawNode`.

use cluster_conf::NodeId;
use protobuf::Message as _;
use raft::Progress;
use raft::eraftpb::{ConfChangeType, ConfChangeV2, Entry, MessageType};

use super::{Engine, Now, View};
use crate::state::Command;

impl View {
    pub(super) fn leader(&self) -> Option<NodeId> {
        let leader = NodeId(self.raw.raft.leader_id);
        if leader == NodeId::NONE { None } else { Some(leader) }
    }

    pub(super) fn voters(&self) -> Vec<NodeId> {
        let mut voters = NodeId::all(&self.raw.store().conf_state().voters);
        voters.sort_unstable();
        voters
    }

    /// The ids of the present voters and of the outgoing voters, which count until a change of the voters is complete.
    pub(super) fn voters_and_outgoing(&self) -> Vec<NodeId> {
        let mut voters = self.voters();
        voters.extend(NodeId::all(&self.raw.store().conf_state().voters_outgoing));
        voters.sort_unstable();
        voters.dedup();
        voters
    }

    pub(super) fn learners(&self) -> Vec<NodeId> {
        NodeId::all(&self.raw.store().conf_state().learners)
    }

    /// The leader's record of how much of the log `node` has.
    pub(super) fn progress(&self, node: NodeId) -> Option<&Progress> {
        self.raw.raft.prs().get(node.0)
    }
}

impl Engine {
    pub(super) fn transfer_leader(&mut self, next_leader: NodeId) {
        self.view.raw.transfer_leader(next_leader.0);
    }

    /// The next change of the voters to propose, if there is one. If another node is to lead, hands the leadership over
    /// first.
    pub(super) fn voters_change(&mut self, now: Now) -> Option<ConfChangeV2> {
        if self.view.raw.raft.has_pending_conf() || self.view.stopping {
            return None;
        }
        if !self.view.raw.store().conf_state().voters_outgoing.is_empty() {
            // The leader that began this change is gone. An empty change completes it.
            return Some(ConfChangeV2::default());
        }
        if self.view.state.configured.current().is_none_or(|current| current.version != self.view.conf.version) {
            // A leader that has not joined yet uses its own cluster.conf, which may differ from the cluster's.
            return None;
        }
        if let Some(successor) = self.view.successor(now) {
            if self.view.raw.raft.lead_transferee.is_none() {
                self.transfer_leader(successor);
            }
            // A leader that is to lose its vote leaves the changes of voters to the next leader. It makes them itself
            // only while no node can take over, because the changes may make a node able to lead.
            if self.view.should_not_vote(self.view.me()) {
                return None;
            }
        }
        self.membership.voters_change(now, &self.view, self.fencer.quorate_for(now))
    }

    /// Applies a committed change of the voters.
    pub(super) fn change_voters(&mut self, now: Now, entry: &Entry) {
        let Ok(change) = ConfChangeV2::parse_from_bytes(&entry.data) else {
            // Every node gets the same error here, so all nodes skip the entry.
            return self.log(format!(
                "entry {} of the cluster's log changes the voters in a way that this version does not know",
                entry.index
            ));
        };

        let me = self.view.me();
        let demotes_me = change
            .changes
            .iter()
            .any(|one| NodeId(one.node_id) == me && one.get_change_type() != ConfChangeType::AddNode);
        let completes_my_demotion = change.leave_joint() && !self.view.voters().contains(&me);
        let takes_my_vote = demotes_me || completes_my_demotion;
        if takes_my_vote && self.view.leads() {
            // The raft library assumes that a leader is a voter, and that a follower has no leader's messages queued.
            // So this node steps down and drops its messages, which the library allows. It keeps only the message that
            // tells the next leader to take over, because that avoids waiting for an election.
            let mut messages = std::mem::take(&mut self.view.raw.raft.msgs);
            messages.retain(|message| message.get_msg_type() == MessageType::MsgTimeoutNow);
            let term = self.view.raw.raft.term;
            self.view.raw.raft.become_follower(term, raft::INVALID_ID);
            // A message that cannot be encoded counts as lost.
            let _ = self.send(messages);
        }

        match self.view.raw.apply_conf_change(&change) {
            Ok(state) => {
                let line = format!("voters {:?}, learners {:?}", state.voters, state.learners);
                self.view.raw.mut_store().set_conf_state(state);
                if self.view.was_admitted {
                    self.log(line);
                }
            }
            Err(error) => {
                self.log(format!("entry {} of the cluster's log: cannot change the voters: {error}", entry.index));
            }
        }

        if let Ok(command) = serde_json::from_slice::<Command>(&change.context)
            && matches!(command, Command::Voters { .. })
        {
            self.view.state.apply(command, &mut Vec::new());
        }
        self.update_sessions(now);
    }
}

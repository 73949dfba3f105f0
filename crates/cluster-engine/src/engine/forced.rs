//! How a node of a pair goes on alone when the other node is certainly off.
//!
//! With two voters, a commit needs both nodes. So a node that was a member together with its peer has every committed
//! entry. When the peer is silent, it is fenced. The node with the lower id fences at once. The other node waits a few
//! seconds, so that they do not fence each other.
//!
//! The survivor makes itself the only voter, but only after the peer's last run in the log is confirmed as fenced. The
//! steps are:
//!
//! 1. It records durably that it goes on alone.
//! 2. It writes the snapshot, with itself as the only voter.
//! 3. It becomes the leader.
//! 4. It commits, before anything else, that it went on alone.
//!
//! The code calls such a step "forced". The epoch counts how often it has happened in this cluster.
//!
//! A node that starts without its peer cannot know whether the peer has gone on alone in the meantime. So it waits for
//! the peer, or for an administrator.

use cluster_conf::NodeId;
use raft::Storage;
use raft::eraftpb::{ConfState, Entry, HardState};

use super::{Action, Engine, Now};
use crate::log::{Forced, Loaded, Recovered, Write};
use crate::peer::Hello;

impl Engine {
    /// Makes this node the only voter. Returns the write that must be durable before this node leads.
    ///
    /// # Errors
    /// The state does not encode.
    pub(super) fn forced_write(&mut self) -> anyhow::Result<Option<Write>> {
        if self.pair.take_campaign() {
            // This does nothing if the raft library must first apply an entry. Then this node wins the next election.
            let _ = self.view.raw.campaign();
        }
        let Some(forced) = self.pair.take_decision(&self.view) else { return Ok(None) };
        let name = self.view.conf.name_of(forced.peer);
        self.log(format!("{name} is certainly off ({}): this node goes on alone", forced.how));
        self.change_identity(|identity| identity.forced = forced);

        // New sessions carry a new greeting, which tells a joining third node that this node went on alone.
        self.reconnect();
        let alone = ConfState { voters: NodeId::numbers(&[self.view.me()]), ..ConfState::default() };
        let applied = self.view.applied();
        let mut snapshot = self.snapshot()?;
        snapshot.mut_metadata().set_conf_state(alone.clone());
        let store = self.view.raw.store();
        let hard_state: HardState = store.hard_state().clone();
        let entries: Vec<Entry> = store.entries().iter().filter(|entry| entry.index > applied).cloned().collect();
        debug_assert_eq!(store.term(applied).ok(), Some(snapshot.get_metadata().term));
        let log =
            Recovered { hard_state, entries: entries.clone(), number: self.writes.batch(), ..Recovered::default() };
        self.rebuild(alone, Loaded { snapshot: Some(snapshot.clone()), log }, applied)?;
        let write = self.replace(&snapshot, &entries)?;
        self.pair.went_alone();
        Ok(Some(write))
    }

    /// Handles the log's record that a node of a pair went on alone. Answers the clients that asked for this, and
    /// stores the new epoch.
    pub(super) fn forced_applied(&mut self) {
        let has_more_to_confirm = self.pair.goes_on_again(&self.view);
        if !has_more_to_confirm {
            self.out.extend(self.pair.answer_acknowledged());
        }
        let (epoch, node) = self.view.state.forced;
        if epoch > self.view.identity.forced.epoch {
            self.take_epoch(epoch, node);
        }
    }

    fn take_epoch(&mut self, epoch: u64, node: NodeId) {
        self.change_identity(|identity| identity.forced = Forced { epoch, node, ..Forced::default() });
        self.reconnect();
    }

    /// Handles a greeting which shows that a node of the pair went on alone without this node. This node's later log
    /// entries are then not part of the cluster's log, so it drops its log. Returns true if the rest of the greeting
    /// does not matter.
    pub(super) fn check_left_behind(&mut self, now: Now, hello: &Hello) -> bool {
        let node = hello.node;
        let (epoch, by) = hello.forced;
        // `by` can be this node itself, if it went on alone and has lost its log since.
        if epoch <= self.view.identity.forced.epoch {
            return false;
        }
        if self.has_empty_log {
            self.take_epoch(epoch, by);
            return false;
        }
        let line = format!(
            "node {} went on without this one: this node drops its log and takes that node's",
            self.view.conf.name_of(node)
        );
        self.log(line.clone());
        self.change_identity(|identity| {
            identity.start_over = true;
            identity.catching_up = true;
            identity.forced = Forced { epoch, node: by, ..Forced::default() };
        });
        self.reconnect();
        if self.view.was_admitted {
            // Clients of this run hold locks that other nodes may have been granted by now.
            self.out.push(Action::Exit(line));
            return true;
        }
        let has_begun = self.restart_with_empty_log(now);
        if !has_begun {
            self.out.push(Action::Exit(line));
        }
        false
    }
}

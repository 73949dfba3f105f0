//! Detects state directories that were restored from an old copy, such as a backup. The copy lacks the node's later
//! votes and the entries that it acknowledged later. Only the other nodes can know that there was a later run.
//!
//! When the node hears of a later run, it drops its log. It then has no vote until the cluster has brought it up to
//! date, as if its directory had been emptied. Until the node hears of the later run, the nodes that know of that run
//! ignore its votes and acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use cluster_conf::NodeId;
use raft::eraftpb::{Entry, Message, MessageType};

use super::pair::Pair;
use super::{Action, Engine, Now, View, mix};
use crate::Incarnation;
use crate::log::Loaded;
use crate::state::{Command, State};

/// A run of a node's daemon.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run<'a> {
    pub incarnation: Incarnation,
    /// The boot id of its host.
    pub boot: &'a str,
    /// The random name of its log on disk. An emptied state directory gets a new one.
    pub store: &'a str,
}

/// What this node knows about state directories that were restored from an old copy, here or on other nodes.
#[derive(Debug, Default)]
pub(super) struct OldCopies {
    /// This node's own state directory is an old copy. The next turn drops the log.
    is_own: bool,
    /// The nodes that were told that their state directory is an old copy, each with the run that the cluster knows.
    told: BTreeMap<NodeId, Incarnation>,
    /// Nodes whose log lacks entries that they had acknowledged to this leader, each with the run that lacks them.
    lacking_entries: BTreeMap<NodeId, Incarnation>,
    /// The runs that joined in log entries that are not applied yet. A restarted daemon does not know at first which of
    /// its last entries are committed, so these entries may be its only record of a run.
    unapplied_joins: BTreeMap<NodeId, UnappliedJoin>,
}

/// A run that has joined in the log entry `index`.
#[derive(Debug)]
struct UnappliedJoin {
    index: u64,
    incarnation: Incarnation,
    boot: String,
    store: String,
}

impl OldCopies {
    /// Records the runs that join in these log entries.
    pub(super) fn note(&mut self, entries: &[Entry]) {
        // Most entries are about locks. Only those that may contain a join are decoded, which saves time.
        let joins = |entry: &&Entry| entry.data.windows(8).any(|bytes| bytes == b"\"joined\"");
        for entry in entries.iter().filter(joins) {
            for command in serde_json::from_slice::<Vec<Command>>(&entry.data).unwrap_or_default() {
                if let Command::Joined { node, incarnation, boot, store, .. } = command {
                    self.unapplied_joins.insert(node, UnappliedJoin { index: entry.index, incarnation, boot, store });
                }
            }
        }
    }

    /// Forgets the recorded joins up to entry `index`, because the replicated state now contains them.
    pub(super) fn applied(&mut self, index: u64) {
        self.unapplied_joins.retain(|_, join| join.index > index);
    }

    pub(super) fn lacking_entries(&self) -> impl Iterator<Item = (NodeId, Incarnation)> {
        self.lacking_entries.iter().map(|(node, run)| (*node, *run))
    }

    /// Whether this node has found that its own log is an old copy, and is about to drop it.
    pub(super) fn is_own(&self) -> bool {
        self.is_own
    }

    /// The last run of `node` in this node's log, whether its entry is applied yet or not.
    fn last_run<'a>(&'a self, view: &'a View, node: NodeId) -> Option<Run<'a>> {
        let applied = view.member(node).map(|member| Run {
            incarnation: member.incarnation,
            boot: &member.boot,
            store: &member.store,
        });
        match self.unapplied_joins.get(&node) {
            Some(entry) if applied.is_none_or(|run| run.incarnation < entry.incarnation) => {
                Some(Run { incarnation: entry.incarnation, boot: &entry.boot, store: &entry.store })
            }
            _ => applied,
        }
    }

    /// The last run of each node, according to this node's log.
    pub(super) fn last_runs<'a>(&'a self, view: &'a View) -> impl Iterator<Item = (NodeId, Run<'a>)> {
        let nodes: BTreeSet<NodeId> = view.state.members.keys().chain(self.unapplied_joins.keys()).copied().collect();
        nodes.into_iter().filter_map(|node| self.last_run(view, node).map(|run| (node, run)))
    }

    /// Checks the log of a new run of `node`, which ends at entry `last`. If the previous run acknowledged later
    /// entries to this leader, the state directory was restored from an old copy. The incarnation cannot show this if
    /// the copy was made during the previous run. `before` has the incarnation and the log's name of that run.
    pub(super) fn compare_logs(&mut self, view: &View, node: NodeId, before: Option<(Incarnation, String)>, last: u64) {
        let Some(hello) = view.peers.hello(node) else { return };
        let same_log = before.is_some_and(|(run, store)| run < hello.incarnation && store == hello.store);
        let run = hello.incarnation;
        let acknowledged = view.progress(node).map_or(0, |progress| progress.matched);
        if same_log && last < acknowledged {
            self.lacking_entries.insert(node, run);
        } else if self.lacking_entries.get(&node).is_some_and(|known| *known != run) {
            self.lacking_entries.remove(&node);
        }
    }

    /// If the daemon now running as `node` uses an old copy of its log: the last run of `node` that the cluster knows.
    fn known_run(&self, view: &View, node: NodeId) -> Option<Incarnation> {
        let hello = view.peers.hello(node)?;
        if self.lacking_entries.get(&node) == Some(&hello.incarnation) {
            return Some(hello.incarnation);
        }
        let Run { incarnation, boot, store } = self.last_run(view, node)?;
        let is_another_run = hello.store != store || hello.boot != boot;
        let is_later = incarnation > hello.incarnation || (incarnation == hello.incarnation && is_another_run);
        if is_later && view.state.configured.removed(store).is_none() { Some(incarnation) } else { None }
    }

    /// Whether this node has to drop its log. Returns true only once.
    pub(super) fn take_own(&mut self) -> bool {
        std::mem::take(&mut self.is_own)
    }
}

impl Engine {
    /// Handles the news that the cluster already knows the run `incarnation` of this node, with the log `store`, and
    /// that the present run has no higher number. Either the state directory was emptied or restored from an old copy,
    /// or another daemon runs as this node.
    pub(super) fn handle_known_run(&mut self, incarnation: Incarnation, store: &str) {
        if self.finds_former(incarnation) {
            return;
        }
        if self.view.was_admitted || self.view.acts_as_former_run() {
            let line =
                format!("another daemon has joined as this node (incarnation {incarnation}): two hosts of one name?");
            return self.out.push(Action::Exit(line));
        }

        // An emptied state directory is no old copy: everything in it has come from the cluster since then.
        let emptied = self.view.identity.catching_up && store != self.view.identity.store;
        let drops_log = !self.has_empty_log && !emptied;
        if drops_log {
            self.log(format!(
                "this node's state directory is an old copy: the cluster knows start number {incarnation} of this \
                 node, but the directory only {}; the node drops its log, and has no vote before it has caught up",
                self.view.identity.incarnation
            ));
            self.old_copies.is_own = true;
        }

        let seed = self.seed;
        self.change_identity(|identity| {
            if drops_log {
                identity.start_over = true;
                identity.catching_up = true;
                identity.store =
                    format!("{:016x}{:016x}", mix(seed ^ incarnation.0), mix(seed.rotate_left(32) ^ incarnation.0));
            }
            identity.incarnation = incarnation.next();
        });
        self.reconnect();
    }

    /// Restarts the consensus on this node with an empty log. Returns false if that fails.
    pub(super) fn restart_with_empty_log(&mut self, now: Now) -> bool {
        self.pair = Pair::default();
        self.view.state = State::default();
        self.view.state_at = 0;
        self.has_empty_log = true;
        self.old_copies.unapplied_joins.clear();
        let begin = super::start::initial_conf_state(&self.view.identity);
        let works = self.rebuild(begin, Loaded::default(), 0).is_ok();
        self.update_sessions(now);
        works
    }

    /// Whether a leader's message differs from this node's log at a committed index. The raft library would panic, or
    /// answer as if it agreed.
    pub(super) fn contradicts(&self, message: &Message) -> bool {
        let log = &self.view.raw.raft.raft_log;
        let differs =
            |index, term| index <= log.committed && log.term(index).is_ok_and(|known| known != 0 && known != term);
        // A deposed leader does not count: it may still send entries that no other node ever agreed to.
        message.get_msg_type() == MessageType::MsgAppend
            && message.term >= self.view.raw.raft.term
            && (differs(message.index, message.log_term)
                || message.entries.iter().any(|entry| differs(entry.index, entry.term)))
    }

    /// Whether the present run of `node` uses an old copy of its log. If so, a new greeting tells that node once.
    pub(super) fn uses_old_copy(&mut self, node: NodeId) -> bool {
        let Some(known) = self.old_copies.known_run(&self.view, node) else { return false };
        let told_before = self.old_copies.told.insert(node, known);
        if told_before != Some(known) {
            let name = self.view.conf.name_of(node);
            self.log(format!("node {name}: its state directory is an old copy, so the node has no vote"));
            self.reconnect();
        }
        true
    }
}

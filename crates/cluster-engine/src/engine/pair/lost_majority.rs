//! Recovery after the permanent loss of a majority of the voters. An administrator names each lost voter, and this node
//! goes on alone like the survivor of a pair. Changes that only those voters had are lost.

use cluster_conf::NodeId;
use nines_proto::ctl::{ErrorKind, FenceEnd};

use super::Pair;
use crate::Incarnation;
use crate::engine::calls::{Refused, Reply};
use crate::engine::{Caller, Now, View};

/// The administrator must name all lost voters within this time, in milliseconds.
const NAMING_TIMEOUT_MS: u64 = 60_000;
/// The reason that is recorded for such a fencing.
const HOW: &str = "acknowledged, with this log as the newest";

/// A voter that an administrator has declared permanently lost.
#[derive(Debug)]
pub(super) struct LostVoter {
    node: NodeId,
    /// Its last run in the log.
    run: Incarnation,
    /// The administrator's name.
    who: String,
}

impl View {
    /// Whether `node` has booted with an empty log, although it was a member before.
    pub(super) fn is_reinstalled(&self, node: NodeId) -> bool {
        let Some(hello) = self.peers.hello(node) else { return false };
        let has_empty_log = hello.last == 0;
        has_empty_log && self.member(node).is_some_and(|member| member.boot != hello.boot)
    }

    /// Whether `node` could help to elect a leader.
    fn can_vote(&self, now: Now, node: NodeId) -> bool {
        node == self.me() || (self.heard_by(now, node).is_some() && !self.is_reinstalled(node))
    }

    /// The voters whose absence prevents a majority. Empty if a majority is possible, or this node has no usable log.
    pub(super) fn missed_voters(&self, now: Now) -> Vec<NodeId> {
        let all = self.voters_and_outgoing();
        let missed: Vec<_> = all.iter().copied().filter(|node| !self.can_vote(now, *node)).collect();
        let has_log = !self.identity.catching_up && self.applied() > 0 && self.state.members.contains_key(&self.me());
        // While the voters change, the old and the new ones each need a majority.
        let is_short = |voters: &[u64]| {
            let away = missed.iter().filter(|node| voters.contains(&node.0)).count();
            away > 0 && 2 * away >= voters.len()
        };
        let state = self.raw.store().conf_state();
        let lacks_majority = is_short(&state.voters) || is_short(&state.voters_outgoing);
        if has_log && !self.has_leader() && lacks_majority { missed } else { Vec::new() }
    }

    /// The command line with which an administrator declares these voters lost.
    pub(super) fn command_to_give_up(&self, missed: &[NodeId]) -> String {
        let nodes: String = missed.iter().flat_map(|node| [" --ack ".into(), self.conf.name_of(*node)]).collect();
        format!("cluster-fence{nodes} --i-am-the-newest")
    }
}

impl Pair {
    /// Handles an administrator's statement that the run `incarnation` of `node` is lost permanently, and that this
    /// node's log is the newest. Returns `None` if the cluster can get a majority without that node.
    pub fn give_up(
        &mut self,
        now: Now,
        view: &View,
        caller: &Caller,
        id: u64,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Option<Result<Reply, Refused>> {
        let missed = view.missed_voters(now);
        let name = view.conf.name_of(node);
        if !missed.contains(&node) || self.decision.is_some() {
            return None;
        }
        let known = view.committed_run(node);
        if incarnation != known {
            return Some(Err((
                ErrorKind::Changed,
                format!("the last known incarnation of {name} is {known}, not {incarnation}"),
            )));
        }

        if let Some(refusal) = view.refuse_as_newest(now) {
            return Some(Err(refusal));
        }
        self.gone.retain(|node, at| missed.contains(node) && now.ms < *at + NAMING_TIMEOUT_MS);
        self.gone.insert(node, now.ms);
        if self.gone.len() < missed.len() {
            let message =
                format!("other voters are away too; if all are gone for good: {}", view.command_to_give_up(&missed));
            return Some(Err((ErrorKind::Inquorate, message)));
        }
        self.unconfirmed.clear();
        for node in std::mem::take(&mut self.gone).into_keys() {
            self.unconfirmed.push(LostVoter { node, run: view.committed_run(node), who: view.who(caller) });
        }
        self.acknowledged.push((caller.connection, id));
        self.confirm_next(view);
        Some(Ok(Reply::Later))
    }

    /// Decides to go on without the next of the named voters. One log entry confirms only one voter, so they are taken
    /// in turn. Returns false if none is left.
    fn confirm_next(&mut self, view: &View) -> bool {
        while let Some(LostVoter { node, run, who }) = self.unconfirmed.pop() {
            if view.committed_run(node) == run {
                self.go_alone(view, node, FenceEnd::Acknowledged { who: who.clone() }, HOW.into(), who);
                return true;
            }
        }
        false
    }

    /// Whether this node must stay the only voter, because some lost voters are not recorded as fenced yet.
    pub fn stays_alone(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Goes on alone again for the next lost voter, and returns true. False if none is left or another node may vote.
    pub fn goes_on_again(&mut self, view: &View) -> bool {
        if view.voters_and_outgoing() != [view.me()] || view.may_be_outvoted() {
            self.unconfirmed.clear();
        }
        self.proposed = None;
        self.confirm_next(view)
    }
}

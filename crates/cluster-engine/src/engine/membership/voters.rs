//! Keeps the voters in line with the configuration. The leader proposes one change at a time until the consensus has
//! the right nodes. A node is added as a learner once it is heard. It becomes a voter when it has caught up, and it is
//! removed when the configuration no longer lists it.
//!
//! The majority shrinks with the cluster: a voter that has been off for `boot_delay` becomes a learner until it is
//! back. This lets the remaining hosts survive the next failure too.

use cluster_conf::{MAX_VOTERS, NodeId};
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};

use super::Membership;
use crate::engine::{Now, View};
use crate::state::Command;

/// After a voter has been lost for this many token times, its vote goes to a node that is present.
const GIVEN_UP: u64 = 20;

/// The voter changes of one proposal, each with its word for the audit log.
type Changes = Vec<(ConfChangeType, NodeId, &'static str)>;

impl Membership {
    /// The next change of the voters that a leader has to propose, if there is one. `quorate_for` says for how long
    /// there has been a majority, in milliseconds.
    pub fn voters_change(&mut self, now: Now, view: &View, quorate_for: u64) -> Option<ConfChangeV2> {
        let (changes, kept) = changes(now, view, quorate_for);
        self.kept = kept;
        if changes.is_empty() {
            return None;
        }
        let mut change = ConfChangeV2::default();
        let voters = view.voters();
        if voters.len() == 3
            && changes.iter().any(|(kind, node, _)| *kind != ConfChangeType::AddNode && voters.contains(node))
        {
            // Either of the two remaining voters may have to go on alone later, so each needs every committed entry.
            // This change therefore ends with an entry that both must accept.
            change.set_transition(ConfChangeTransition::Implicit);
        }
        let mut told = Vec::new();
        for (kind, node, what) in changes {
            let mut one = ConfChangeSingle { node_id: node.0, ..ConfChangeSingle::default() };
            one.set_change_type(kind);
            change.mut_changes().push(one);
            told.push((what.to_owned(), node));
        }
        let who = format!("leader {}", view.name());
        let command = Command::Voters { changes: told, who, time: now.unix };
        change.context = serde_json::to_vec(&command).ok()?.into();
        Some(change)
    }
}

/// The changes that are due, and the nodes that keep a vote although they should not, each with the reason.
fn changes(now: Now, view: &View, quorate_for: u64) -> (Changes, Vec<(NodeId, String)>) {
    let learners = view.learners();
    let mut kept = Vec::new();
    let mut changes: Changes = Vec::new();
    let mut voters = view.voters();
    let here = |node: NodeId| node == view.me() || view.present(now, node);
    // A node that is behind may have an empty log. Then it cannot vote until a leader has brought it up to date and let
    // it join.
    let holds = |node: NodeId| {
        let votes = view.let_in(node) || view.conf.node(node).is_none();
        node == view.me() || here(node) && votes && view.follows(node)
    };
    let majority = |voters: &[NodeId]| voters.iter().filter(|node| holds(**node)).count() > voters.len() / 2;
    let given_up = GIVEN_UP * view.token_ms / 1000 + 10;
    let lost = |node: NodeId| {
        let away = match view.member(node) {
            Some(member) => !member.is_present() && now.unix >= member.since + given_up,
            // No record: the node never joined.
            None => quorate_for >= 1000 * given_up,
        };
        !here(node) && away
    };
    let may_vote = |node: NodeId| view.conf.node(node).is_some_and(|node| node.votes > 0) && !view.gone(node);
    let mut spare = learners.clone();
    spare.retain(|node| may_vote(*node) && here(*node) && view.caught_up(*node) && view.let_in(*node));
    spare.sort_unstable_by_key(|node| std::cmp::Reverse(*node));
    // A leader does not take away its own vote. The next leader does that.
    for node in voters.clone().into_iter().filter(|node| *node != view.me()) {
        let without =
            |voters: &[NodeId]| voters.iter().copied().filter(|other| *other != node).collect::<Vec<NodeId>>();
        let (kind, what, why) = match view.conf.node(node) {
            None => (ConfChangeType::RemoveNode, "removed", "it is not in the configuration any more"),
            Some(known) if known.votes == 0 => (ConfChangeType::AddLearnerNode, "demoted", "it has votes=\"0\""),
            // If the number of voters is even, a node that left loses its vote even without a replacement. With two
            // voters, the other node could otherwise decide nothing. With four, the majority drops from three to two.
            Some(_)
                if view.gone(node)
                    && (view.conf.two_node
                        || view.peer_of_pair() == Some(node)
                        || spare.is_empty() && voters.len() > 2 && voters.len().is_multiple_of(2)) =>
            {
                (ConfChangeType::AddLearnerNode, "demoted", "it left")
            }
            Some(_) if view.gone(node) || lost(node) => {
                if let Some(other) = spare.pop() {
                    changes.push((ConfChangeType::AddLearnerNode, node, "demoted"));
                    changes.push((ConfChangeType::AddNode, other, "promoted"));
                    voters = without(&voters);
                    voters.push(other);
                }
                continue;
            }
            Some(_) => continue,
        };
        let rest = without(&voters);
        if majority(&rest) {
            changes.push((kind, node, what));
            voters = rest;
        } else {
            kept.push((node, format!("{why}, but without it no majority of the others is here and up to date")));
        }
    }
    // Demote a voter that is switched off. Only one at a time, and only if no other change is due.
    if changes.is_empty() && spare.is_empty() {
        let without = |node: NodeId| voters.iter().copied().filter(|other| *other != node).collect::<Vec<_>>();
        let goes = |node: &&NodeId| {
            !here(**node) && is_off(now, view, **node) && majority(&without(**node)) && gains(view, &without(**node))
        };
        changes.extend(voters.iter().find(goes).map(|node| (ConfChangeType::AddLearnerNode, *node, "demoted")));
    }
    for node in learners.iter().filter(|node| view.conf.node(**node).is_none()) {
        changes.push((ConfChangeType::RemoveNode, *node, "removed"));
    }
    while voters.len() < MAX_VOTERS
        && let Some(node) = spare.pop()
    {
        changes.push((ConfChangeType::AddNode, node, "promoted"));
        voters.push(node);
    }
    for node in &view.conf.nodes {
        let known = view.voters().contains(&node.id) || learners.contains(&node.id);
        let heard = here(node.id)
            && view.peers.store(node.id).is_some_and(|store| view.state.configured.removed(store).is_none());
        if !known && heard {
            changes.push((ConfChangeType::AddLearnerNode, node.id, "added"));
        }
    }
    (changes, kept)
}

/// Whether `node` counts as off: it has been away for `boot_delay`, holds nothing, and no fencing of it is pending.
fn is_off(now: Now, view: &View, node: NodeId) -> bool {
    let is_over = |since: u64| now.unix >= since.saturating_add(view.conf.fence_daemon.boot_delay.as_secs());
    view.member(node).is_some_and(|member| !member.is_present() && is_over(member.since))
        && !view.state.protected(node)
        && view.state.fencing.pending(node).is_none()
}

/// Whether these voters could survive the loss of one of them. Two voters can only if they act as a pair.
fn gains(view: &View, voters: &[NodeId]) -> bool {
    match *voters {
        [one, other] => view.could_be_pair([one, other]) && view.state.grace.is_none(),
        _ => voters.len() > 2,
    }
}

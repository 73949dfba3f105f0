//! Keeps the voters in line with the configuration. The leader proposes one change at a time until the consensus has
//! the right nodes. A node is added as a learner once it is heard. It becomes a voter when it has caught up, and it is
//! removed when the configuration no longer lists it.
//!
//! The majority shrinks with the cluster: a voter that has been off for `boot_delay` becomes a learner until it is
//! back. This lets the remaining hosts survive the next failure too. It also shrinks before a shutdown that would end
//! it: see `departure.rs`.

use cluster_conf::{MAX_VOTERS, NodeId};
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};

use super::Membership;
use crate::engine::{Now, View};
use crate::state::Command;

/// After a voter has been lost for this many token times, its vote goes to a node that is present.
const TOKENS_UNTIL_REPLACED: u64 = 20;

/// A change of one node's part in the consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    /// A new node becomes a learner.
    Add,
    /// A learner becomes a voter.
    Promote,
    /// A voter becomes a learner.
    Demote,
    Remove,
}

impl Change {
    fn raft_type(self) -> ConfChangeType {
        match self {
            Self::Add | Self::Demote => ConfChangeType::AddLearnerNode,
            Self::Promote => ConfChangeType::AddNode,
            Self::Remove => ConfChangeType::RemoveNode,
        }
    }

    /// The kind of its record in the audit log.
    fn audit_kind(self) -> &'static str {
        match self {
            Self::Add => "added",
            Self::Promote => "promoted",
            Self::Demote => "demoted",
            Self::Remove => "removed",
        }
    }
}

/// The changes of one proposal.
type Changes = Vec<(Change, NodeId)>;

impl Membership {
    /// The next change of the voters that a leader has to propose, if there is one. `quorate_for` says for how long
    /// there has been a majority, in milliseconds.
    pub fn voters_change(&mut self, now: Now, view: &View, quorate_for: u64) -> Option<ConfChangeV2> {
        let (changes, kept) = due_changes(now, view, quorate_for);
        self.kept = kept;
        if changes.is_empty() {
            return None;
        }

        let mut proposal = ConfChangeV2::default();
        let voters = view.voters();
        let takes_a_vote = changes.iter().any(|(change, node)| *change != Change::Promote && voters.contains(node));
        if voters.len() == 3 && takes_a_vote {
            // Either of the two remaining voters may have to go on alone later, so each needs every committed entry.
            // This change therefore ends with an entry that both must accept.
            proposal.set_transition(ConfChangeTransition::Implicit);
        }

        let mut audited = Vec::new();
        for (change, node) in changes {
            let mut single = ConfChangeSingle { node_id: node.0, ..ConfChangeSingle::default() };
            single.set_change_type(change.raft_type());
            proposal.mut_changes().push(single);
            audited.push((change.audit_kind().to_owned(), node));
        }
        let who = format!("leader {}", view.name());
        let command = Command::Voters { changes: audited, who, time: now.unix };
        proposal.context = serde_json::to_vec(&command).ok()?.into();
        Some(proposal)
    }
}

/// Whether a majority of `voters` can vote now. A node that is behind may have an empty log. Then it cannot vote until a
/// leader has brought it up to date and let it join.
fn has_majority(now: Now, view: &View, voters: &[NodeId]) -> bool {
    let can_vote = |node: NodeId| {
        let has_joined = view.is_let_in(node) || view.conf.node(node).is_none();
        node == view.me() || (view.present(now, node) && has_joined && view.follows(node))
    };
    voters.iter().filter(|node| can_vote(**node)).count() > voters.len() / 2
}

/// Whether `node` has been away for so long that a learner should get its vote.
fn is_long_lost(now: Now, view: &View, node: NodeId, quorate_for: u64) -> bool {
    let seconds = TOKENS_UNTIL_REPLACED * view.token_ms / 1000 + 10;
    let is_overdue = match view.member(node) {
        Some(member) => !member.is_present() && now.unix >= member.since + seconds,
        // No record: the node never joined.
        None => quorate_for >= 1000 * seconds,
    };
    !view.is_here(now, node) && is_overdue
}

/// The learners that could vote at once. The lowest id comes last.
fn spare_voters(now: Now, view: &View) -> Vec<NodeId> {
    let may_vote = |node: NodeId| view.conf.node(node).is_some_and(|node| node.votes > 0) && !view.departs(node);
    let mut spare = view.learners();
    spare.retain(|node| may_vote(*node) && view.is_here(now, *node) && view.caught_up(*node) && view.is_let_in(*node));
    spare.sort_unstable_by_key(|node| std::cmp::Reverse(*node));
    spare
}

fn without(voters: &[NodeId], node: NodeId) -> Vec<NodeId> {
    voters.iter().copied().filter(|other| *other != node).collect()
}

/// The changes that are due, and the nodes that keep a vote although they should not, each with the reason.
fn due_changes(now: Now, view: &View, quorate_for: u64) -> (Changes, Vec<(NodeId, String)>) {
    let learners = view.learners();
    let mut kept = Vec::new();
    let mut changes: Changes = Vec::new();
    let mut voters = view.voters();
    let mut spare = spare_voters(now, view);

    // A leader does not take away its own vote. The next leader does that.
    for node in without(&voters, view.me()) {
        let is_one_of_pair = view.conf.two_node || view.peer_of_pair() == Some(node);
        let stays_even = spare.is_empty() && voters.len() > 2 && voters.len().is_multiple_of(2);
        let (change, why) = match view.conf.node(node) {
            None => (Change::Remove, "it is not in the configuration any more"),
            Some(known) if known.votes == 0 => (Change::Demote, "it has votes=\"0\""),
            // If the number of voters is even, a node that left loses its vote even without a replacement. With two
            // voters, the other node could otherwise decide nothing. With four, the majority drops from three to two.
            Some(_) if view.has_left(node) && (is_one_of_pair || stays_even) => (Change::Demote, "it left"),
            Some(_) if view.departs(node) || is_long_lost(now, view, node, quorate_for) => {
                if let Some(other) = spare.pop() {
                    changes.push((Change::Demote, node));
                    changes.push((Change::Promote, other));
                    voters = without(&voters, node);
                    voters.push(other);
                }
                continue;
            }
            Some(_) => continue,
        };
        let rest = without(&voters, node);
        if has_majority(now, view, &rest) {
            changes.push((change, node));
            voters = rest;
        } else {
            kept.push((node, format!("{why}, but without it no majority of the others is here and up to date")));
        }
    }

    if changes.is_empty() && spare.is_empty() {
        let given_up = view.votes_to_give_up(now);
        let rest: Vec<NodeId> = voters.iter().copied().filter(|node| !given_up.contains(node)).collect();
        if !given_up.is_empty() && has_majority(now, view, &rest) {
            changes.extend(given_up.into_iter().map(|node| (Change::Demote, node)));
            voters = rest;
        }
    }

    // Demote a voter that is switched off. Only one at a time, and only if no other change is due.
    if changes.is_empty() && spare.is_empty() {
        let is_dispensable = |node: NodeId| {
            let rest = without(&voters, node);
            !view.is_here(now, node)
                && is_off(now, view, node)
                && has_majority(now, view, &rest)
                && can_survive_a_loss(view, &rest)
        };
        if let Some(node) = voters.iter().find(|node| is_dispensable(**node)) {
            changes.push((Change::Demote, *node));
        }
    }

    // Bring the learners in line with the configuration, and fill the free votes.
    for node in learners.iter().filter(|node| view.conf.node(**node).is_none()) {
        changes.push((Change::Remove, *node));
    }
    while voters.len() < MAX_VOTERS
        && let Some(node) = spare.pop()
    {
        changes.push((Change::Promote, node));
        voters.push(node);
    }
    if view.voters().len() == 1
        && let Some(node) = third_voter(now, view, &voters)
    {
        changes.push((Change::Promote, node));
    }
    for node in &view.conf.nodes {
        let known = view.voters().contains(&node.id) || learners.contains(&node.id);
        let heard = view.is_here(now, node.id)
            && view.peers.store(node.id).is_some_and(|store| view.state.configured.removed(store).is_none());
        if !known && heard {
            changes.push((Change::Add, node.id));
        }
    }
    (changes, kept)
}

/// The absent learner that gets its vote back when a sole voter gets a second one. Two voters that are no pair would
/// each depend on the other. With the third vote, that node's return is enough to replace either of them.
fn third_voter(now: Now, view: &View, voters: &[NodeId]) -> Option<NodeId> {
    let [one, other] = *voters else { return None };
    if view.conf.two_node || view.could_be_pair([one, other]) {
        return None;
    }
    let may_vote = |node: NodeId| view.conf.node(node).is_some_and(|node| node.votes > 0);
    let is_away = |node: NodeId| view.member(node).is_some() && (!view.is_here(now, node) || view.departs(node));
    view.learners().into_iter().filter(|node| may_vote(*node) && is_away(*node)).min()
}

/// Whether `node` counts as off: it has been away for `boot_delay`, holds nothing, and no fencing of it is pending.
fn is_off(now: Now, view: &View, node: NodeId) -> bool {
    let is_over = |since: u64| now.unix >= since.saturating_add(view.conf.fence_daemon.boot_delay.as_secs());
    view.member(node).is_some_and(|member| !member.is_present() && is_over(member.since))
        && !view.state.protected(node)
        && view.state.fencing.pending(node).is_none()
}

/// Whether these voters could survive the loss of one of them. Two voters can only if they act as a pair.
fn can_survive_a_loss(view: &View, voters: &[NodeId]) -> bool {
    match *voters {
        [one, other] => view.could_be_pair([one, other]) && view.state.grace.is_none(),
        _ => voters.len() > 2,
    }
}

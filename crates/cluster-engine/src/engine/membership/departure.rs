//! A node that departs, which means that its host shuts down or that it leaves the cluster, first gives up its vote if
//! the others would have no majority without it.
//!
//! 1. The node says in the log that it departs. It goes on voting. If it leads, another node takes over.
//! 2. The leader takes votes from absent and departing nodes, and only until the nodes that stay are a
//!    majority. Of three voters, one is left.
//! 3. The node ends when that change is complete, or when its time is up.
//! 4. The votes come back as those of any learner do: see `voters.rs`.
//!
//! **There are never two majorities.** Step 2 is an ordinary change of the voters. The old majority commits it, and what
//! this file decides is only when it is proposed. A change of several votes has two entries, and a majority of the old
//! voters must store both. The second one is made only when the first is committed, and tells them so. So every old
//! majority has a node that knows the first entry to be in force. Even after a crash, that node leads only with a
//! majority of the new voters, and it elects no node whose log is older. So the rebooted node and a node that was absent
//! cannot go on without the last host. A change of one vote needs one entry, because the two majorities overlap.
//!
//! A crash before the change is complete costs the majority until the node is back, as any crash of that node would. The
//! next leader then completes or drops the change. No lock changes hands here: a node that loses its vote keeps what it
//! holds until it is fenced, and the leases of `lease/mod.rs` rest on the same overlap of majorities.
//!
//! **The price** is that the cluster cannot start again without the nodes that stayed. So it is paid only for an *heir*:
//! a host that stays, is no witness, and holds something that it would lose with the majority. A watchdog that is still
//! armed does not count: in a power failure, a host whose last guest has just stopped is about to go down too. The log
//! puts nodes that depart at the same moment in an order, and each counts the earlier ones as gone.
//!
//! `Situation::hands_vote_over` in the crate `xen-plan` foretells this for the programs that advise an administrator.

use cluster_conf::NodeId;
use nines_proto::ctl::{Note, NoteKind};
use nines_proto::records::keys::DEPARTURES;

use crate::engine::{Now, View};
use crate::state::{MemberRecord, Standing};

/// The key in which `node` says that its host shuts down. It belongs to the cluster, so the node holds nothing by it, and
/// nodes of 0.6.0 keep it like any other.
pub(crate) fn departure_key(node: NodeId) -> String {
    format!("{DEPARTURES}{node}")
}

/// The value of that key. It names the run, so it ends with the node's next join.
pub(crate) fn departure_value(member: &MemberRecord) -> String {
    format!("{} {}", member.boot, member.incarnation.0)
}

impl View {
    /// Whether the last run of `node` has left the cluster, or has said that its host shuts down.
    pub(crate) fn departs(&self, node: NodeId) -> bool {
        let Some(member) = self.member(node) else { return false };
        let announcement = self.state.keys.get(&departure_key(node));
        member.has_left() || announcement.is_some_and(|entry| entry.value == departure_value(member))
    }

    /// A note for each node that has shut down in an orderly way and is still away. The fencer writes the notes for a node
    /// that has a lock, a key or an armed watchdog.
    pub(crate) fn departure_notes(&self, now: Now) -> Vec<Note> {
        let mut notes = Vec::new();
        for (&node, member) in &self.state.members {
            let is_away = member.standing == Standing::Lost && !self.is_here(now, node);
            let is_harmless = !self.state.protected(node) && self.state.fencing.pending(node).is_none();
            if is_away && is_harmless && self.departs(node) {
                let name = self.conf.name_of(node);
                notes.push(Note::new(NoteKind::Lost, format!("{name} has shut down, and is not back yet")).about(name));
            }
        }
        notes
    }

    pub(super) fn is_here(&self, now: Now, node: NodeId) -> bool {
        node == self.me() || self.present(now, node)
    }

    fn stays(&self, now: Now, node: NodeId) -> bool {
        self.is_here(now, node) && self.is_member(node) && !self.departs(node)
    }

    fn is_heir(&self, now: Now, node: NodeId) -> bool {
        let may_lead = self.conf.node(node).is_some_and(|known| known.votes > 0 && !known.witness);
        may_lead && self.stays(now, node) && self.state.holds_anything(node)
    }

    /// Whether another host would take this node's vote, if it were needed.
    pub(crate) fn has_heir(&self, now: Now) -> bool {
        self.conf.nodes.iter().any(|node| node.id != self.me() && self.is_heir(now, node.id))
    }

    /// Whether this departing node should go on voting, because the others cannot do without it yet.
    pub(crate) fn must_hand_over(&self, now: Now) -> bool {
        let voters = self.voters();
        let staying = voters.iter().filter(|node| self.stays(now, **node)).count();
        let is_changing = !self.raw.store().conf_state().voters_outgoing.is_empty();
        (is_changing || staying <= voters.len() / 2) && self.has_heir(now)
    }

    /// Whether the others' majority rests on a voter that has been silent since the time `since`. A node that has just
    /// died counts as present for the token time.
    pub(crate) fn may_have_to_hand_over(&self, now: Now, since: u64) -> bool {
        let voters = self.voters();
        let surely_stays = |node: &&NodeId| self.stays(now, **node) && self.peers.is_heard_after(**node, since);
        voters.iter().filter(surely_stays).count() <= voters.len() / 2 && self.has_heir(now)
    }

    /// For a leader: the voters that must lose their votes, so that a departure does not end the majority.
    pub(super) fn votes_to_give_up(&self, now: Now) -> Vec<NodeId> {
        let mut going = self.voters();
        let is_departing = |node: &NodeId| self.is_here(now, *node) && self.departs(*node);
        if !going.iter().any(is_departing) {
            return Vec::new();
        }
        let staying: Vec<NodeId> = going.extract_if(.., |node| self.stays(now, *node)).collect();
        if !staying.contains(&self.me()) || !staying.iter().any(|node| self.is_heir(now, *node)) {
            return Vec::new();
        }
        // The absent nodes lose their votes first, because a rebooting node is likely to return sooner.
        going.sort_by_key(is_departing);
        let may_keep_vote = staying.len() - 1;
        going.truncate(going.len().saturating_sub(may_keep_vote));
        going
    }
}

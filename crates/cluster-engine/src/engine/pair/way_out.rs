//! Tells an administrator how a cluster without a leader gets one again, and on which host to type the command.
//! `report.rs` does that for a pair whose other node is silent.

use cluster_conf::NodeId;
use nines_proto::ctl::{Note, NoteKind};

use super::newest::Objection;
use crate::engine::{Engine, Now, View};
use crate::ms;

/// Hosts that hear each other and have no leader after this many token times will not elect one by themselves.
const TOKENS_UNTIL_STUCK: u64 = 5;

impl Engine {
    /// The note for `cluster-stat`. `None` while the cluster may still get a leader by itself, or has one.
    pub(crate) fn way_out(&self, now: Now) -> Option<Note> {
        let view = &self.view;
        let leaderless = self.lead.leaderless_for(now);
        if view.other_of_pair().is_some_and(|peer| !view.present(now, peer)) {
            return None;
        }
        let missed = view.missed_voters(now);
        let is_stuck = leaderless >= TOKENS_UNTIL_STUCK * view.token_ms;
        if missed.is_empty() {
            return if is_stuck { view.ask_elsewhere(now) } else { None };
        }

        // Voters that are away get the time to boot. A node without a vote does not notice that its leader is gone, so
        // their silence counts too.
        let delay = ms(view.conf.fence_daemon.boot_delay);
        let is_late = leaderless >= delay || missed.iter().all(|node| view.peers.silent(now, *node, delay));
        // A missed voter that is heard has lost its log.
        let empty: Vec<NodeId> = missed.iter().copied().filter(|node| view.present(now, *node)).collect();
        let is_stuck_with_majority = is_stuck && view.hears_majority(now);
        if !is_late && !is_stuck_with_majority {
            return None;
        }
        if let Some(objection) = view.objection(now) {
            return Some(objection.note(view));
        }
        let cause = match view.names(&empty) {
            Some(names) => format!("the log of {names} is empty, so it cannot vote; "),
            None => String::new(),
        };
        let what = format!(
            "{cause}{}if the voters that are away or empty are gone for good, this host can go on without them; changes \
             that only they know of are then lost; type on {}:",
            view.start_the_others(now),
            view.name()
        );
        Some(Note::new(NoteKind::Lost, what).with(view.command_to_give_up(&missed)))
    }
}

impl View {
    /// The note of a host that cannot go on from its own log, or that hears a majority and still has no leader. It
    /// sends the administrator to the host with the most committed entries.
    fn ask_elsewhere(&self, now: Now) -> Option<Note> {
        let heard = self.peers.nodes().filter(|node| self.present(now, *node));
        let best = heard.max_by_key(|node| self.peers.hello(*node).map(|hello| hello.commit))?;
        let name = self.conf.name_of(best);
        let start = self.start_the_others(now);
        let what = if self.identity.catching_up {
            format!(
                "this host has lost its log, and cannot vote until the others have a leader; {start}if {name} names no \
                 other way, switch this host off"
            )
        } else if self.applied() == 0 {
            // The cluster is just being formed.
            return None;
        } else if let Some(newer) = self.newer_node(now) {
            return Some(Objection::Newer(newer).note(self));
        } else {
            format!("{name} is heard, but no leader is elected; {start}see what {name} waits for")
        };
        Some(Note::new(NoteKind::Lost, what).with(format!("on {name}: cluster-stat")))
    }

    /// The advice to start the nodes that are not heard, if there are any.
    fn start_the_others(&self, now: Now) -> String {
        let away: Vec<NodeId> = self.peers.nodes().filter(|node| !self.present(now, *node)).collect();
        self.names(&away).map(|names| format!("first try to start {names}; ")).unwrap_or_default()
    }

    /// The names of these nodes for a message, or `None` if the list is empty.
    fn names(&self, nodes: &[NodeId]) -> Option<String> {
        let names: Vec<String> = nodes.iter().map(|node| self.conf.name_of(*node)).collect();
        if names.is_empty() { None } else { Some(names.join(" and ")) }
    }
}

//! Handles the greeting ([`Hello`]) that another node sends when a session opens. It describes that node and its log.
//! From it this node learns whether its own log is empty by accident or out of date, and whether there is a split
//! brain.

use cluster_conf::NodeId;
use nines_proto::ctl::ErrorKind;
use raft::eraftpb::HardState;

use super::peers::Danger;
use super::{Engine, Now};
use crate::log::{Identity, Loaded, Recovered};
use crate::peer::{Hello, is_valid_conf_state};

/// How to end a split brain. The domains stop first, because nothing protects their disks once the state is gone.
const GIVE_UP_STATE: &str = "stop its domains and cluster-join, rm -r /var/lib/cluster, reboot";

impl Engine {
    /// Handles the new session number `link`, which has opened over the network `ring`.
    pub(super) fn peer_up(&mut self, now: Now, link: u64, ring: usize, hello: Hello) {
        let node = hello.node;
        let me = self.view.me();
        if !self.view.peers.knows(node) {
            // The node is in a newer configuration, which this node will receive soon.
            return self.view.peers.keep_stranger(link, ring, hello);
        }
        self.no_danger_from(now, node);
        let run_before = self.view.peers.hello(node).map(|hello| (hello.incarnation, hello.store.clone()));
        let is_new = self.view.peers.greeted(now, link, ring, &hello);
        if !is_new {
            return;
        }
        self.membership.greeted(node);

        // A node that was away may remember this node's log from before this node was removed and added again. That old
        // log is ignored.
        let known = hello.known.get(&me).filter(|(_, store)| self.view.state.configured.removed(store).is_none());
        if self.view.leads() {
            self.old_copies.compare_logs(&self.view, node, run_before, hello.last);
        }
        if self.check_left_behind(now, &hello) {
            return;
        }
        self.bring_up_to_date(node, hello.config_version);
        if self.has_empty_log && hello.last > 0 {
            self.adopt_initial_voters(now, &hello);
        }

        // This check must come before the return below, because a second greeting may never arrive. Until `catching_up`
        // is set, a node that lost its log votes as if it were a new node.
        if self.has_empty_log && hello.commit > 0 && !self.view.identity.catching_up {
            self.change_identity(|identity| identity.catching_up = true);
            self.log(
                "this node's log is empty, but the cluster's is not: this node has no vote before it has caught up",
            );
        }

        if let Some((incarnation, store)) = known {
            let is_another_boot = hello.boots.get(&me).is_some_and(|boot| *boot != self.view.boot);
            let is_another_run = *store != self.view.identity.store || is_another_boot;
            if *incarnation > self.view.run() || (*incarnation == self.view.run() && is_another_run) {
                return self.handle_known_run(*incarnation, store);
            }
        }

        // If the other node's log was emptied, it has fewer entries than this leader remembers.
        if self.view.leads()
            && let Some(progress) = self.view.raw.raft.mut_prs().get_mut(node.0)
            && hello.last < progress.matched
        {
            progress.matched = hello.last;
            progress.become_probe();
        }
    }

    /// Takes the cluster's initial voters from a greeting, because this node's log is empty. Replaying the changes of
    /// voters in the cluster's log then gives the same result here as on the other nodes.
    fn adopt_initial_voters(&mut self, now: Now, hello: &Hello) {
        let voters = hello.voters.clone();
        let learners = hello.learners.clone();
        if self.view.identity.voters == voters && self.view.identity.learners == learners {
            return;
        }
        let identity = Identity { voters, learners, ..self.view.identity.clone() };
        let hard_state = HardState { commit: 0, ..self.view.raw.store().hard_state().clone() };
        let log = Recovered { hard_state, number: self.writes.batch(), ..Recovered::default() };
        let state = super::start::initial_conf_state(&identity);
        if !is_valid_conf_state(&state) {
            return;
        }
        if self.rebuild(state, Loaded { snapshot: None, log }, 0).is_err() {
            return;
        }
        self.change_identity(|present| *present = identity);
        self.log(format!("the cluster's log began with the nodes {:?}", self.view.identity.voters));
        self.update_sessions(now);
    }

    /// Checks a refused greeting, `theirs`, for a risk of split brain. Its sender has the cluster's key.
    pub(super) fn refused_peer(&mut self, now: Now, theirs: &Hello) {
        let ours = self.hello();
        if ours.is_dropped_by(theirs) {
            self.view.peers.note_removal(theirs.node, theirs.config_version);
        }
        let Some(conflict) = ours.conflict(theirs) else { return };
        if !ours.is_split_from(theirs) {
            return;
        }
        let name = self.view.conf.name_of(theirs.node);
        let command =
            format!("on the host whose changes are to be lost ({name} or {}): {GIVE_UP_STATE}", self.view.name());
        let may_grant_locks = theirs.node != self.view.me() && !theirs.voting.contains(&self.view.me());
        self.report_danger(now, theirs.node, Danger { what: format!("{name} {conflict}"), command, may_grant_locks });
    }

    /// Handles a conflict: the log of `node` differs from this node's log at a committed index.
    pub(super) fn report_contradiction(&mut self, now: Now, node: NodeId) {
        let name = self.view.conf.name_of(node);
        let what = format!(
            "{name} leads with a log that contradicts what this node knows to be decided: was an old copy of a state \
             directory put back?"
        );
        let command = format!("on the host whose changes are to be lost: {GIVE_UP_STATE}");
        self.report_danger(now, node, Danger { what, command, may_grant_locks: true });
    }

    fn report_danger(&mut self, now: Now, node: NodeId, danger: Danger) {
        let line = format!("data is in danger: {}", danger.what);
        let is_new = self.view.peers.note_danger(node, danger);
        if is_new {
            self.log(line);
        }
        // Refuses the calls that wait for a lock, because nobody may get one now.
        if let Some(reason) = self.view.contested_reason(now) {
            self.out.extend(self.calls.give_up_grants(now, &self.view, ErrorKind::Inquorate, &reason));
        }
    }

    /// Clears the danger from `node`, which no longer conflicts with this node's cluster.
    fn no_danger_from(&mut self, now: Now, node: NodeId) {
        let had_danger = self.view.peers.clear_danger(node);
        if had_danger {
            self.log(format!("node {} no longer conflicts with this cluster", self.view.conf.name_of(node)));
            self.take_early(now);
        }
    }
}

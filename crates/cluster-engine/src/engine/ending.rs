//! How this node goes away in an orderly way: its daemon ends, its host shuts down, or it leaves the cluster.

use cluster_conf::NodeId;
use nines_proto::ctl::KeyOwner;
use nines_proto::records::keys::HOSTS_DOWN;

use super::membership::{departure_key, departure_value};
use super::{Engine, Now, View};
use crate::state::Op;

/// The key that a host sets when it shuts down while it holds locks or keys. The key belongs to this run of the daemon,
/// so a later run in the same boot does not count as shut down.
fn down_key(node: NodeId) -> String {
    format!("{HOSTS_DOWN}{node}")
}

/// The connection number in calls that the daemon makes itself. No client connection has this number.
const OWN_CONNECTION: u64 = 0;

impl View {
    /// Whether the host of `node` has shut down in an orderly way.
    pub(crate) fn went_down(&self, node: NodeId) -> bool {
        let has_announced_restart = self.member(node).is_some_and(|member| member.restarts);
        has_announced_restart && self.state.keys.get(&down_key(node)).is_some()
    }
}

impl Engine {
    /// Prepares the end of the daemon.
    pub(super) fn stop(&mut self, now: Now) {
        self.view.stopping = true;
        self.calls.withdraw_requests(now);
        self.out.extend(self.calls.refuse_all("cluster-join is stopping"));
        // Nobody moves the deadline until the next daemon has joined, and that one may not know of the filters.
        self.withdraw_short_bound(now, "its cluster-join restarts");
        let is_needed = self.view.state.holds_anything(self.view.me()) || self.view.peer_of_pair().is_some();
        if self.view.admitted() && !self.view.is_leaving() && is_needed {
            // Announces the restart. Otherwise the host would be fenced, with all its domains, as soon as it is silent.
            // A node of a pair announces it even without locks or keys, because the other node needs its vote.
            self.calls.submit(now, Op::Restarts { name: self.view.name(), is_long: self.view.restarts_long() });
        }
        if self.view.leads()
            && let Some(next_leader) = self.view.best_next_leader()
        {
            // A leader accepts no proposals during a transfer of the leadership. So all waiting commands are proposed
            // first.
            self.propose(now);
            self.transfer_leader(next_leader);
        }
    }

    /// Reports that the whole host shuts down.
    ///
    /// Returns whether the node should leave the cluster first. A node of a pair should leave if it holds nothing, so
    /// that the other node can go on alone. In a larger cluster the node stays: if it left, its vote would be missing
    /// when the whole site is switched on again.
    pub fn host_goes_down(&mut self, now: Now) -> bool {
        let pair = self.view.peer_of_pair().is_some();
        if !self.view.admitted() || self.view.is_leaving() || self.why_blocked(now).is_some() {
            return false;
        }
        if pair && !self.view.state.holds_anything(self.view.me()) {
            return true;
        }
        if self.view.state.holds_anything(self.view.me()) {
            let key = down_key(self.view.me());
            let value = self.view.boot.clone();
            self.calls.submit(
                now,
                Op::Put { key, value, if_revision: None, owner: KeyOwner::Connection, connection: OWN_CONNECTION },
            );
        }
        false
    }

    /// Says in the log that this host shuts down, so that the leader takes its vote away if the others need that. The
    /// other node of a pair has its own way to go on alone.
    pub(super) fn announce_departure(&mut self, now: Now) {
        let view = &self.view;
        if !view.admitted() || view.is_leaving() || view.peer_of_pair().is_some() || !view.hears_majority(now) {
            return;
        }
        let Some(value) = view.member(view.me()).map(departure_value) else { return };
        let key = departure_key(view.me());
        let put = Op::Put { key, value, if_revision: None, owner: KeyOwner::Cluster, connection: OWN_CONNECTION };
        self.calls.submit(now, put);
        self.departure_announced_at = Some(now.ms);
    }

    /// After [`super::Event::Departs`]: whether it would help nobody if the daemon went on.
    #[must_use]
    pub fn may_depart(&self, now: Now) -> bool {
        let view = &self.view;
        let Some(announced_at) = self.departure_announced_at else { return true };
        // A lapse of the lease is no reason to give up: a leader has one whenever it passes the lead on.
        if !view.hears_majority(now) {
            return true;
        }
        // Only its own entry in the log shows this node what the others hold, and which of them depart before it.
        view.departs(view.me()) && !view.must_hand_over(now) && !view.may_have_to_hand_over(now, announced_at)
    }

    /// This node has left the cluster. Refuses the calls that wait, closes the watchdog, and sets the time when the
    /// daemon ends.
    pub(super) fn left_now(&mut self, now: Now) {
        if self.view.is_leaving() {
            return;
        }
        self.log("left the cluster");
        self.out.extend(self.calls.answer_leave());
        self.out.extend(self.calls.refuse_all("cluster-join is stopping"));
        self.out.extend(self.leases.disarm_for_good());
        // This node waits longer if the others need its vote before they can go on alone.
        let is_needed = self.view.voters().len() <= 2 || self.view.must_hand_over(now);
        let wait = if is_needed { 5 * self.view.token_ms } else { 2 * self.view.token_ms };
        self.view.leaving = Some(now.ms + wait);
        if self.view.leads()
            && let Some(next_leader) = self.view.best_next_leader()
        {
            self.transfer_leader(next_leader);
        }
    }

    /// Runs with every tick: answers updates of the configuration, and ends the daemon of a node that does not belong
    /// to the cluster any more.
    pub(super) fn watch_membership(&mut self, now: Now) {
        self.out.extend(self.membership.answer_updates(now, &self.view));
        if self.membership.is_expelled(&self.view) {
            // The removed node may still have to vote for a while, but it gets no more leases or locks.
            self.out.extend(self.leases.disarm_for_good());
            self.out.extend(self.calls.refuse_all("this host was removed from the cluster"));
        }
        self.out.extend(self.membership.end_daemon(now, &self.view));
    }
}

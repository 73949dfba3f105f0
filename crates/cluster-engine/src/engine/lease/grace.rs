//! The grace: for how long a host goes on feeding its watchdog after its lease has ended. It lets the host survive a
//! short outage. The other nodes must wait at least as long before they count the host as reset.
//!
//! Both times are `quorum_grace` of cluster.conf, with two exceptions. While that setting changes, they differ (see
//! `state/grace.rs`). And both are longer after the daemon has announced its restart. The usual grace may be short,
//! because the daemon can seal the host (`seal.rs`) instead of letting it be reset. During a restart it cannot.

use std::time::Duration;

use cluster_conf::{Bound, NodeId, grace_of_restart};

use super::Leases;
use super::arming::DeviceState;
use crate::engine::{Now, View};
use crate::state::Op;

impl View {
    /// All values of the grace that some host may be using now. This node's configuration may be ahead of its log.
    fn graces(&self) -> impl Iterator<Item = Duration> {
        let changing = self.state.grace.iter().flat_map(|change| [change.shortest_ms, change.longest_ms]);
        let logged = changing.chain(self.state.configured.grace_ms()).map(Duration::from_millis);
        logged.chain(self.conf.watchdog.iter().map(|watchdog| watchdog.quorum_grace))
    }

    /// Returns `grace`, or the longer grace for a restart if `node` has asked for that.
    fn for_restart(&self, node: NodeId, grace: Duration) -> Duration {
        if self.member(node).is_some_and(|member| member.restarts_long) { grace_of_restart(grace) } else { grace }
    }

    /// The time after which the watchdog of `node` has reset it.
    pub(crate) fn bound_of(&self, node: NodeId) -> Option<Bound> {
        Some(Bound { grace: self.for_restart(node, self.graces().max()?), ..Bound::of(&self.conf)? })
    }

    /// For how long this host feeds its watchdog after its lease.
    pub(super) fn own_grace(&self) -> Duration {
        // A daemon that acts as a former run may have a lease before it has read the change that this run has
        // confirmed.
        let confirmed = if self.acts_as_former_run() { self.grace_at_start } else { None };
        let grace = self.graces().chain(confirmed).min().unwrap_or_default();
        // Only this run's own announcement counts. The others may have seen the end of an earlier one.
        let has_announced =
            self.stopping && self.gets_decisions() && self.member(self.me()).is_some_and(|member| member.restarts);
        if has_announced { self.for_restart(self.me(), grace) } else { grace }
    }

    /// Whether to ask the others to wait longer, because this daemon ends. The other node of a pair waits by a timer,
    /// and may not have read the request.
    pub(crate) fn restarts_long(&self) -> bool {
        let gains_time = self.graces().min().is_some_and(|grace| grace_of_restart(grace) > grace);
        gains_time && self.peer_of_pair().is_none()
    }
}

impl Leases {
    /// The call that confirms a change of the grace, once this host cannot go by the former one any more. `on_disk` is
    /// the version of its cluster.conf, which the next daemon starts with.
    pub fn confirm_grace(&mut self, now: Now, view: &View, on_disk: u32) -> Option<Op> {
        let change = view.state.grace.as_ref()?;
        if !change.waiting.contains(&view.me()) {
            return None;
        }
        let version = change.version;
        if self.grace_version != version {
            let has_grown = view.state.configured.grace_ms() == Some(change.longest_ms);
            self.grace_version = version;
            self.former_fed_until = Some(if has_grown { 0 } else { self.fed_until });
        }
        // An earlier run may have left the device with a longer timeout.
        let is_device_ours = self.device == DeviceState::Armed || !view.is_armed(view.me());
        let may_confirm = is_device_ours && view.gets_decisions() && !view.stopping && on_disk >= version;
        let former_fed_until = self.former_fed_until?;
        if !may_confirm || now.ms < former_fed_until {
            return None;
        }
        self.former_fed_until = None;
        Some(Op::ConfirmsGrace { version })
    }
}

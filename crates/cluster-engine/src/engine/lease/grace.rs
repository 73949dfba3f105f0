//! For how long a host feeds its watchdog after its lease, and how long the others wait for that.
//!
//! Both are `quorum_grace`, except while that changes (see `state/grace.rs`), and after an announced restart of the
//! daemon. The grace may be short because a host can seal itself. But nobody seals a host whose daemon is away.

use std::time::Duration;

use cluster_conf::{Bound, NodeId, grace_of_restart};

use super::Leases;
use super::arming::Guard;
use crate::engine::{Now, View};
use crate::state::Op;

impl View {
    /// The graces that a host may go by. This node's configuration may be ahead of its log.
    fn graces(&self) -> impl Iterator<Item = Duration> {
        let changing = self.state.grace.iter().flat_map(|change| [change.shortest_ms, change.longest_ms]);
        let logged = changing.chain(self.state.configured.grace_ms()).map(Duration::from_millis);
        logged.chain(self.conf.watchdog.iter().map(|watchdog| watchdog.quorum_grace))
    }

    fn for_restart(&self, node: NodeId, grace: Duration) -> Duration {
        if self.member(node).is_some_and(|member| member.restarts_long) { grace_of_restart(grace) } else { grace }
    }

    /// The time after which the watchdog of `node` has reset it.
    pub(crate) fn bound_of(&self, node: NodeId) -> Option<Bound> {
        Some(Bound { grace: self.for_restart(node, self.graces().max()?), ..Bound::of(&self.conf)? })
    }

    /// For how long this host feeds its watchdog after its lease.
    pub(super) fn own_grace(&self) -> Duration {
        // A daemon that speaks for a former run may have a lease before it has read the change that this run has confirmed.
        let confirmed = if self.speaks_for_former() { self.grace_at_start } else { None };
        let grace = self.graces().chain(confirmed).min().unwrap_or_default();
        // Only this run's own announcement counts. The others may have seen the end of an earlier one.
        let has_announced = self.stopping && self.listens() && self.member(self.me()).is_some_and(|it| it.restarts);
        if has_announced { self.for_restart(self.me(), grace) } else { grace }
    }

    /// Whether to ask the others to wait longer, because this daemon ends. The other node of a pair waits by a timer,
    /// and may not have read the request.
    pub(crate) fn restarts_long(&self) -> bool {
        self.graces().min().is_some_and(|grace| grace_of_restart(grace) > grace) && self.peer_of_pair().is_none()
    }
}

impl Leases {
    /// The call that confirms a change of the grace, once this host cannot go by the former one any more. `on_disk` is
    /// the version of its cluster.conf, which the next daemon starts with.
    pub fn confirm_grace(&mut self, now: Now, view: &View, on_disk: u32) -> Option<Op> {
        let change = view.state.grace.as_ref().filter(|change| change.waiting.contains(&view.me()))?;
        let version = change.version;
        if self.grace_version != version {
            let has_grown = view.state.configured.grace_ms() == Some(change.longest_ms);
            self.grace_version = version;
            self.former_fed_until = Some(if has_grown { 0 } else { self.fed_until });
        }
        // An earlier run may have left the device with a longer timeout.
        let is_ours = self.guard == Guard::Armed || !view.is_armed(view.me());
        let may_confirm = is_ours && view.listens() && !view.stopping && on_disk >= version;
        let former_fed_until = self.former_fed_until?;
        if !may_confirm || now.ms < former_fed_until {
            return None;
        }
        self.former_fed_until = None;
        Some(Op::ConfirmsGrace { version })
    }
}

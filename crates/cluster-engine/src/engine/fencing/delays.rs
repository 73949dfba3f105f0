//! How long the leader waits for a lost node before it fences it.
//!
//! A fencing ends all guests of the host. So a node gets more time when it is likely to come back by itself: when its
//! daemon restarts, when the host boots, or when the whole network has just been down.

use std::time::Duration;

use cluster_conf::{FenceDaemon, NodeId};
use nines_proto::ctl::{Note, NoteKind, utc};

use super::Fencer;
use crate::Incarnation;
use crate::engine::lease::Leases;
use crate::engine::{Now, View};
use crate::ms;
use crate::state::Standing;
use crate::state::fence::Operation;

/// How long a daemon may take to come back after an orderly stop, before its host is fenced.
const RESTART_TIMEOUT_MS: u64 = 30_000;
/// How long a daemon may take to be started again after it was killed by a signal or ran out of memory.
const RESPAWN_TIMEOUT_MS: u64 = 5000;
/// A loss of the majority for this long may be the reboot of a switch. Its ports then come up one by one, and may flap.
const LONG_OUTAGE_MS: u64 = 15_000;
/// How long the nodes may take to return after such an outage.
const RETURN_TIMEOUT_MS: u64 = 60_000;

/// The leader's wait for a lost node whose watchdog is armed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wait {
    pub until: u64,
    pub bound: Duration,
}

impl Fencer {
    /// Notes whether this node is in contact with a majority.
    pub(super) fn note_majority(&mut self, now: Now, majority: bool) {
        match (majority, self.quorate_at) {
            (false, Some(_)) => {
                self.quorate_at = None;
                self.inquorate_at = Some(now.ms);
            }
            (true, None) => {
                self.quorate_at = Some(now.ms);
                if self.inquorate_at.is_some_and(|at| now.ms >= at + LONG_OUTAGE_MS) {
                    self.postponed_until = now.ms + RETURN_TIMEOUT_MS;
                }
            }
            _ => {}
        }
    }

    /// Whether the leader delays this fencing after an outage. It never delays a fencing that a client has asked for.
    pub(super) fn postpones(&self, now: Now, operation: &Operation) -> bool {
        now.ms < self.postponed_until && operation.waiting.is_empty()
    }

    /// When the lost `node` counts as fenced without an agent, if its watchdog is armed. Only the leader knows this.
    pub(super) fn fenced_by(&self, now: Now, view: &View, leases: &Leases, node: NodeId) -> Option<Wait> {
        let bound = view.bound_of(node)?;
        match leases.cut_off_by(view, node) {
            Some(until) if self.has_failed_alone(now, view, node) => {
                Some(Wait { until, bound: bound.short_after_lease() })
            }
            _ => Some(Wait { until: leases.dead_by(view, node)?, bound: bound.after_lease() }),
        }
    }

    /// Whether `node` has fallen silent without a word, while the others had a majority. Any other node is likely to come
    /// back, and gets the long bound although the short one would be safe: its daemon was killed or is just returning,
    /// or its port is slow after the reboot of a switch.
    fn has_failed_alone(&self, now: Now, view: &View, node: NodeId) -> bool {
        let was_heard = self.quorate_at.is_some_and(|since| view.peers.heard_ms(now, node) >= Some(since));
        let is_heard = view.present(now, node) || view.peers.heard_by(now, node, view.token_ms).is_some();
        was_heard && !is_heard && !view.peers.has_closed(node)
    }

    /// Until when a silent node is expected to be booting. This applies if the node shut down in an orderly way, or has
    /// not been heard since this daemon started, as after a power failure. Until then the node is fenced only if a
    /// client waits for its locks.
    pub fn boots_until(&self, now: Now, view: &View, node: NodeId) -> Option<u64> {
        let heard = view.peers.heard_ms(now, node);
        let since = if view.went_down(node) {
            // The later of the two times. `None` is less than any time.
            let lost_at = self.lost_at.get(&node).copied();
            lost_at.max(heard)?
        } else if heard.is_none() {
            self.quorate_at?
        } else {
            return None;
        };
        let until = since + ms(view.conf.fence_daemon.boot_delay);
        if self.awaited.contains(&node) || now.ms >= until { None } else { Some(until) }
    }

    /// Notes about nodes that are expected to be booting. `calls_wait` says whether calls of this host wait. If they
    /// do, the other node of a pair gets no time to boot.
    pub fn boot_notes(&self, now: Now, view: &View, calls_wait: bool) -> Vec<Note> {
        let mut notes = Vec::new();
        for (&node, member) in &view.state.members {
            let is_lost_holder = member.standing == Standing::Lost && view.state.protected(node);
            let is_needed_peer = calls_wait && view.peer_of_pair() == Some(node);
            if !is_lost_holder || view.state.fencing.pending(node).is_some() || is_needed_peer {
                continue;
            }
            let Some(until_ms) = self.boots_until(now, view, node) else { continue };

            let name = view.conf.name_of(node);
            let until = utc(now.unix + until_ms.saturating_sub(now.ms) / 1000);
            let what = format!(
                "{name} is away since {} and expected to boot: what it holds is free when it is back; it is fenced at \
                 {until}, or when somebody waits for that. If it does not boot, `cluster-fence {name}' fences it now",
                utc(member.since)
            );
            notes.push(Note::new(NoteKind::Lost, what).about(name));
        }
        notes
    }

    /// The run of the silent `node` that must be fenced now, and the reason. The run is 0 if the node never joined.
    pub(super) fn to_be_fenced(
        &self,
        now: Now,
        view: &View,
        leases: &Leases,
        node: NodeId,
    ) -> Option<(Incarnation, String)> {
        let quorate_at = self.quorate_at?;
        let since_quorum = now.ms.saturating_sub(quorate_at);
        let Some(member) = view.member(node).filter(|member| member.incarnation > Incarnation::NONE) else {
            let has_waited = view.conf.fence_daemon.post_join_delay.is_some_and(|delay| since_quorum >= ms(delay));
            if view.may_run_unknown_work(node) && has_waited {
                return Some((Incarnation::NONE, "it never joined, so nobody knows what it does".to_owned()));
            }
            return None;
        };
        if member.standing != Standing::Lost || !view.state.protected(node) {
            return None;
        }
        let lost_for = now.ms.saturating_sub(*self.lost_at.get(&node)?);

        // An armed node is soon reset by its own watchdog.
        let awaits_reset = member.armed && leases.dead_by(view, node).is_some_and(|moment| now.ms < moment);
        if self.boots_until(now, view, node).is_some() && (!member.armed || awaits_reset) {
            return None;
        }
        if lost_for < view.wait_before_fencing(node) {
            return None;
        }

        // A node that fell silent while there was a majority has failed. Any other node may still be starting, as
        // after a power failure or the repair of a switch.
        let has_failed = view.peers.heard_ms(now, node).is_some_and(|heard| heard >= quorate_at);
        // An infinite `post_join_delay` applies only to nodes that never joined. Other nodes get the default.
        let join_delay = view.conf.fence_daemon.post_join_delay.or(FenceDaemon::default().post_join_delay);
        let may_be_starting = join_delay.is_some_and(|delay| since_quorum < ms(delay));
        if !has_failed && (may_be_starting || awaits_reset) {
            return None;
        }

        let count = view.state.locks.owned_by(node);
        let armed = if member.armed { ", its watchdog is armed" } else { "" };
        let why = format!("lost since {} holding {count} locks{armed}", utc(member.since));
        Some((member.incarnation, why))
    }

    /// How long there has been a majority, in milliseconds.
    pub fn quorate_for(&self, now: Now) -> u64 {
        self.quorate_at.map_or(0, |at| now.ms.saturating_sub(at))
    }
}

impl View {
    /// Whether `node`, which never joined, may run old workloads and can be fenced. That is possible only while the
    /// cluster first forms. A node that is added later was never a member, or has left, or was fenced.
    fn may_run_unknown_work(&self, node: NodeId) -> bool {
        let is_forming = self.state.configured.history().count() <= 1;
        is_forming
            && !self.conf.fence_daemon.clean_start
            && self.conf.node(node).is_some_and(|node| !node.methods.is_empty())
            && self.member(node).is_none_or(|member| !member.is_fenced())
            && self.peers.last_heard(node).is_none()
    }

    /// How long the cluster waits for a lost node before it fences the node, in milliseconds.
    pub(crate) fn wait_before_fencing(&self, node: NodeId) -> u64 {
        let post_fail_delay = self.post_fail_delay();
        let Some(member) = self.member(node) else { return post_fail_delay };
        let usual = if member.restarts {
            RESTART_TIMEOUT_MS
        } else if self.peers.has_closed(node) {
            RESPAWN_TIMEOUT_MS
        } else {
            return post_fail_delay;
        };
        // The wait for an armed node is limited to the watchdog's timeout. So is the wait for the other node of a pair,
        // because this host's own watchdog may be running too. A node that announces its restart raises its timeout.
        let is_peer = self.peer_of_pair() == Some(node);
        let limit = match self.bound_of(node) {
            Some(bound) if is_peer => ms(bound.watchdog),
            Some(bound) if member.armed && member.restarts => ms(bound.watchdog.max(bound.grace)),
            Some(bound) if member.armed => ms(bound.watchdog),
            _ => usual,
        };
        post_fail_delay.max(limit.min(usual))
    }

    pub(crate) fn post_fail_delay(&self) -> u64 {
        ms(self.conf.fence_daemon.post_fail_delay)
    }
}

//! Prepares this host for holding locks and keys. It needs access to the storage, which its unfence agents restore, and
//! an armed watchdog, which resets it if it drops out of the cluster. Requests of clients that arrive before that are
//! called early calls. They wait for both.

use cluster_conf::job::End;
use nines_proto::ctl::ErrorKind;

use super::lease::{FilterFault, escapes_filters};
use super::{Engine, Now};
use crate::state::{HostBound, Op};

impl Engine {
    /// Whether this host may be granted a lock or a key now.
    pub(super) fn may_hold_more(&self, now: Now) -> bool {
        self.fencer.is_unfenced(&self.view)
            && self.leases.watchdog_permits_locks(&self.view)
            && !self.view.is_contested(now)
    }

    /// Runs with every tick: starts this host's unfence agents if they are needed and due.
    pub(super) fn watch_unfence(&mut self, now: Now) {
        if !self.fencer.may_lack_access(&self.view) {
            return;
        }
        if self.fencer.has_access(&self.view) {
            return self.unfenced(now);
        }
        if self.why_blocked(now).is_none() {
            self.out.extend(self.fencer.unfence(now, &self.view));
        }
    }

    /// Handles the result of this host's unfence agents.
    pub(super) fn own_unfence_ended(&mut self, now: Now, end: End) {
        match end {
            End::Done { .. } => {
                if let Some(op) = self.fencer.unfence_done(&self.view) {
                    self.calls.submit(now, op);
                    self.unfenced(now);
                }
            }
            End::Failed { what } => self.out.extend(self.fencer.unfence_failed(now, &self.view, what)),
        }
    }

    fn unfenced(&mut self, now: Now) {
        self.fencer.unfenced();
        self.take_early(now);
    }

    /// Runs with every tick: feeds the watchdog while this host has a lease, and disarms it when the host has held
    /// nothing for a while.
    pub(super) fn watch_lease(&mut self, now: Now) {
        self.leases.note_leadership(now, &self.view);
        let blocked = self.why_blocked(now);
        self.out.extend(self.leases.due(now, &self.view, blocked));
        self.out.extend(self.leases.watch_deadline(now, &self.view));
        if let Some(why) = self.leases.short_bound_lapses(now, &self.view) {
            self.withdraw_short_bound(now, why);
        }
        let is_fencing = self.pair.wants_to_fence(&self.view);
        self.out.extend(self.leases.watch_seal(now, &self.view, is_fencing));
        self.forget_peer_if_sealed();
        if let Some(op) = self.leases.confirm_grace(now, &self.view, self.membership.file_version()) {
            self.calls.submit(now, op);
        }
        let calls_wait = !self.calls.is_empty();
        if self.leases.may_disarm(now, &self.view, calls_wait) {
            // The watchdog is disarmed only after the log has recorded this host as not armed.
            let seq = self.calls.submit(now, Op::Armed { name: self.view.name(), armed: false, bound: None });
            self.leases.disarm_after(seq);
        }
    }

    pub(super) fn hook_ended(&mut self, now: Now, result: Result<(), String>) {
        self.out.extend(self.leases.hook_ended(now, &self.view, result));
        self.forget_peer_if_sealed();
    }

    pub(super) fn filters_inspected(&mut self, now: Now, result: Result<(), FilterFault>) {
        let has_escaping_call = self.calls.has_undecided(escapes_filters);
        if let Some(bound) = self.leases.inspected(now, &self.view, result, has_escaping_call, &mut self.out) {
            self.record_bound(now, bound);
        }
    }

    /// Calls take effect in order. So the others wait for the long bound before any later call of this host is decided.
    pub(super) fn withdraw_short_bound(&mut self, now: Now, why: &str) {
        if self.leases.claims_short_bound() {
            self.record_bound(now, HostBound::Long { why: why.to_owned() });
        }
    }

    fn record_bound(&mut self, now: Now, bound: HostBound) {
        let op = Op::Armed { name: self.view.name(), armed: true, bound: Some(bound.clone()) };
        let seq = self.calls.submit(now, op);
        self.leases.note_bound_call(&self.view, seq, &bound);
        if let HostBound::Long { why } = bound {
            self.log(format!("if this host fails, the others wait for its watchdog: {why}"));
        }
    }

    /// The other node of a pair may count a sealed host as reset, and go on alone. So this one must not.
    fn forget_peer_if_sealed(&mut self) {
        if self.leases.is_sealed() {
            self.pair.forget_peer();
        }
    }

    /// Handles the result of [`super::Watchdog::Arm`].
    pub(super) fn watchdog_opened(&mut self, now: Now, result: Result<(), String>) {
        let was_pending = self.leases.opened(now, &self.view, result.is_ok());
        if !was_pending {
            return;
        }
        match result {
            Ok(()) => {
                // Calls take effect in order. So the log has this host as armed before it grants the host anything.
                self.calls.submit(now, Op::Armed { name: self.view.name(), armed: true, bound: None });
                self.take_early(now);
            }
            Err(cause) => {
                self.log(format!(
                    "the watchdog cannot be armed, so this host gets no locks and starts no guests: {cause}"
                ));
                let message = format!("nothing is granted to a host whose watchdog cannot be armed: {cause}");
                self.out.extend(self.calls.refuse_early(ErrorKind::Invalid, &message));
            }
        }
    }

    /// Runs with every tick. Handles the early calls if this host may hold locks now. Arms the watchdog if nothing else
    /// is missing. Refuses the calls whose deadline has passed. If more than the watchdog is missing, also refuses the
    /// calls that do not want to wait.
    pub(super) fn watch_early(&mut self, now: Now) {
        if !self.calls.has_early() {
            return;
        }
        if self.may_hold_more(now) {
            return self.take_early(now);
        }
        let mut reason = match self.why_undecidable(now).or_else(|| self.view.contested_reason(now)) {
            Some(why) => Some((ErrorKind::Inquorate, why)),
            None => self.fencer.not_unfenced(&self.view).map(|why| (ErrorKind::Busy, why)),
        };
        if reason.is_none() {
            self.out.extend(self.leases.arm(now, &self.view));
            if !self.leases.watchdog_permits_locks(&self.view) && !self.leases.is_arming() {
                reason = self.cannot_arm(now).map(|why| (ErrorKind::Inquorate, format!("not quorate: {why}")));
            }
        }
        self.out.extend(self.calls.check_early(now, reason.as_ref()));
    }

    /// Why the watchdog cannot be armed soon. `None` if only the next lease is missing: all calls wait for that.
    fn cannot_arm(&self, now: Now) -> Option<String> {
        if self.view.stopping || self.view.is_leaving() {
            Some("this host is leaving the cluster".into())
        } else if !self.view.admitted() {
            Some("this host has not joined yet".into())
        } else {
            self.leases.lease_overdue(now, &self.view)
        }
    }

    /// Retries the queued early calls, because the reason for queuing them may be gone.
    pub(super) fn take_early(&mut self, now: Now) {
        for (caller, call) in self.calls.take_early(now) {
            self.call(now, &caller, call);
        }
    }
}

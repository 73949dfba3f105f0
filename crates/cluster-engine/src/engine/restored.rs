//! Updates this node after a snapshot has replaced the replicated state. The node has not seen the commands that the
//! snapshot covers, so it reads their effects from the new state.

use nines_proto::ctl::ErrorKind;

use super::{Engine, Now};
use crate::lock::{Outcome, Refusal};
use crate::state::Op;

impl Engine {
    pub(super) fn restored(&mut self, now: Now) {
        let current = self.view.state.configured.current().map(|conf| conf.version);
        if self.view.was_admitted || current.is_some_and(|version| version >= self.view.conf.version) {
            self.adopt_current(now);
        }
        self.update_sessions(now);
        self.forced_applied();
        self.fencer.unfence_if_fenced(&self.view);

        // The member record shows whether this node left, even if the client that asked for it is gone. Without a
        // record, the node was removed: by its own `leave` call if one waits here, otherwise by a configuration update.
        let has_left = match self.view.member(self.view.me()) {
            Some(member) => member.has_left(),
            None => self.calls.leave_waits(),
        };
        if self.view.was_admitted && has_left {
            self.left_now(now);
        }
        let Some(member) = self.view.member(self.view.me()) else { return };
        let incarnation = member.incarnation;
        let next = member.next_seq;
        self.joined_myself(now, incarnation);
        if !self.view.admitted() || self.view.acts_as_former_run() {
            return;
        }
        self.calls.taken(now, next - 1);
        if let Some(actions) = self.leases.restored(&self.view, next) {
            self.out.extend(actions);
            self.take_early(now);
        }
        for (seq, op) in self.calls.waiting_before(next) {
            self.decided_unseen(now, seq, &op);
        }
    }

    /// Answers the call `seq` for `op`, whose decision is only in a snapshot. Reads the result from the state.
    fn decided_unseen(&mut self, now: Now, seq: u64, op: &Op) {
        let kind = match self.view.outcome(seq, op) {
            Outcome::Waits => return,
            Outcome::Is(value) => return self.decided(now, seq, Ok(value)),
            Outcome::Refused(kind) => kind,
            // A request that may wait was dropped when this host was lost. `Inquorate` makes `decided` submit it again.
            // A conversion that gives up rights is not repeated: it may have taken effect, and a later call may have
            // changed the mode since.
            Outcome::Isnt => {
                let waits =
                    matches!(op, Op::Lock { now_or_never: false, .. } | Op::Convert { now_or_never: false, .. });
                let may_repeat = waits && (self.view.can_be_undone(op) || self.view.converts_from(op).is_none());
                if may_repeat { ErrorKind::Inquorate } else { ErrorKind::Busy }
            }
        };
        let message = "refused while this host was out of the cluster".to_owned();
        self.decided(now, seq, Err(Refusal { kind, message, holders: Vec::new() }));
    }
}

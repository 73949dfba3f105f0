//! Unfences this host.
//!
//! A fencing can take away more than power: it can also close a switch port. When this host has joined again, it runs
//! the agents of its own `<unfence>` devices to undo that. It is granted nothing before they have succeeded.
//!
//! The host does not run these agents:
//!
//! - before it has joined, because only the log knows whether this boot of the host was fenced;
//! - while it holds something, because it had its access to storage when that was granted. The exception is a fencing
//!   that ended because it was not needed: it may have closed a port before it ended;
//! - while it is being fenced, because an agent that opens the port late would undo the fencing. For the same reason it
//!   waits for the end of its own agents, even if another member has unfenced it before.

use cluster_conf::job::{Action as Task, Job};
use nines_proto::ctl::{Note, NoteKind};

use super::{Fencer, Purpose};
use crate::engine::{Action, Now, View};
use crate::ms;
use crate::state::Op;
use crate::state::fence::OperationId;

/// The progress of unfencing this host, in this run of the daemon.
#[derive(Debug, Default)]
pub struct Unfence {
    /// This host is known to have access to storage.
    done: bool,
    /// A fencing may have taken away this host's access to storage.
    lost: bool,
    /// This host's unfence agents are running.
    running: bool,
    /// The number of the newest fencing operation at the time when this host's unfence agents were started.
    after: OperationId,
    /// The next attempt is not made before this time.
    retry_at: u64,
    /// Why the last attempt failed.
    failed: Option<String>,
}

impl Fencer {
    /// Whether this host has been unfenced, or has no unfence devices and so does not need it.
    pub fn is_unfenced(&self, view: &View) -> bool {
        self.unfence.done || view.conf.node(view.me()).is_none_or(|node| node.unfence.is_empty())
    }

    /// Why nothing is granted to this host yet, if it is not unfenced.
    pub fn not_unfenced(&self, view: &View) -> Option<String> {
        if self.is_unfenced(view) {
            return None;
        }
        let state = match &self.unfence.failed {
            Some(what) => what.as_str(),
            None if self.unfence.running => "its agents run",
            None => "it has not joined yet",
        };
        Some(format!("this host is not unfenced: {state}"))
    }

    /// Whether this host has joined and may still lack access to storage. False while its unfence agents run.
    pub fn may_lack_access(&self, view: &View) -> bool {
        !self.unfence.done && !self.unfence.running && view.is_member(view.me()) && view.admitted()
    }

    /// Whether this host already has access to storage, so that it need not run its unfence agents.
    pub fn has_access(&self, view: &View) -> bool {
        let me = view.me();
        let has_no_devices = view.conf.node(me).is_none_or(|node| node.unfence.is_empty());
        let is_logged_as_unfenced = view.member(me).is_some_and(|member| member.unfenced.is_some());
        let may_have_lost_access = self.unfence.lost || view.state.fencing.last_was_cancelled(me);
        let has_kept_access = !may_have_lost_access && view.state.holds_anything(me);
        has_no_devices || is_logged_as_unfenced || has_kept_access
    }

    /// Starts the agents that unfence this host, unless the daemon stops, a fencing is pending or a retry is not due.
    pub fn unfence(&mut self, now: Now, view: &View) -> Option<Action> {
        if view.stopping || view.state.fencing.pending(view.me()).is_some() || now.ms < self.unfence.retry_at {
            return None;
        }
        let devices = view.conf.node(view.me())?.unfence.clone();
        self.unfence.running = true;
        self.unfence.after = view.state.fencing.last();
        let number = self.begin(Purpose::UnfenceSelf);
        Some(Action::Fence(Job { number, node: view.name(), action: Task::Unfence(devices) }))
    }

    /// Handles the success of this host's unfence agents. Returns the call that records it in the log, or `None` if the
    /// host was fenced again in the meantime.
    pub fn unfence_done(&mut self, view: &View) -> Option<Op> {
        self.unfence.running = false;
        let node = view.me();
        let name = view.name();
        let after = self.unfence.after;
        if view.state.fencing.fenced_since(node, after) {
            return None;
        }
        let who = format!("{name} itself");
        Some(Op::Unfence { node, who, name, devices: Some(view.boot.clone()), after: Some(after) })
    }

    /// Records that the agents failed to unfence this host. Returns a log message, unless the reason is the same as
    /// before.
    pub fn unfence_failed(&mut self, now: Now, view: &View, what: String) -> Option<Action> {
        self.unfence.running = false;
        self.unfence.retry_at = now.ms.saturating_add(ms(view.conf.fence_daemon.override_time));
        if self.unfence.failed.as_ref() == Some(&what) {
            return None;
        }
        let line = format!("this host is not unfenced, so nothing is granted: {what}");
        self.unfence.failed = Some(what);
        Some(Action::Log(line))
    }

    /// Records that this host has access to storage again, whichever node restored it.
    pub fn unfenced(&mut self) {
        self.unfence.done = true;
        self.unfence.lost = false;
        self.unfence.failed = None;
    }

    /// Records that a fencing of this host has begun. The access to storage counts as lost, however the fencing ends.
    pub fn unfence_again(&mut self) {
        self.unfence.done = false;
        self.unfence.lost = true;
    }

    /// After a snapshot was loaded, checks whether a fencing of this host began in the skipped part of the log.
    pub fn unfence_if_fenced(&mut self, view: &View) {
        if view.state.fencing.fenced_since(view.me(), self.unfence.after) {
            self.unfence_again();
        }
    }

    pub fn unfence_notes(&self, view: &View) -> Vec<Note> {
        let Some(why) = &self.unfence.failed else { return Vec::new() };
        if self.is_unfenced(view) {
            return Vec::new();
        }
        let what = format!("this host is not unfenced, so nothing is granted to it: {why}");
        let command = format!("on another member: cluster-fence unfence {}", view.name());
        vec![Note::new(NoteKind::Unfence, what).with(command)]
    }
}

//! Tells the administrator why a pair (a cluster with two voters) stands still while one node is silent, and which
//! command helps. The texts appear in `cluster-stat`, in `cluster-fence list`, and in refusals of locks.

use nines_proto::ctl::{FenceOperation, Note, NoteKind, utc};

use super::Pair;
use super::newest::Objection;
use crate::engine::fencing::Fencer;
use crate::engine::{Now, View};

impl Pair {
    /// Why this node, which is not fencing the other node, must not go on alone either.
    fn objection(&self, now: Now, view: &View) -> Option<Objection> {
        if self.fencing.is_none() && view.applied() > 0 { view.objection(now) } else { None }
    }

    /// Why nothing can be granted, if the other node of a pair is the reason.
    pub fn reason(&self, now: Now, view: &View, fencer: &Fencer) -> Option<String> {
        let peer = view.other_of_pair()?;
        let name = view.conf.name_of(peer);
        if view.present(now, peer) {
            return None;
        }
        if let Some(objection) = self.objection(now, view) {
            return Some(objection.reason(view));
        }
        let acknowledge = match view.heard_by(now, peer) {
            Some(by) => format!("repair the network, because {by} still hears it"),
            None => format!("when it is certainly off, type on {}: {}", view.name(), self.command_for(&name)),
        };
        let Some(fencing) = &self.fencing else {
            if view.applied() == 0 {
                return Some(format!("this node's log is empty, so it waits for {name}"));
            }
            if self.met != Some((peer, view.committed_run(peer))) || view.may_be_outvoted() {
                return Some(format!("it may have gone on without this node: start it, or {acknowledge}"));
            }
            return None;
        };

        let has_methods = view.conf.node(peer).is_some_and(|node| !node.methods.is_empty());
        Some(if !has_methods {
            format!(
                "{name} has died or is cut off, and has no fence method; if it is on, start cluster-join there; {acknowledge}"
            )
        } else if fencing.attempts > 0 {
            let attempts = fencing.attempts;
            let last = &fencing.last_error;
            format!("{name} has died or is cut off, and is not fenced after attempt {attempts} ({last}); {acknowledge}")
        } else if fencer.runs(view.pair_operation()) {
            format!("{name} has died or is cut off; it is being fenced, then this node goes on alone")
        } else {
            let left = fencing.begin_at.saturating_sub(now.ms).div_ceil(1000);
            format!("{name} has died or is cut off; it is fenced in {left} s, then this node goes on alone")
        })
    }

    /// The result of `reason` as a status note, with the command that helps.
    pub fn notes(&self, now: Now, view: &View, fencer: &Fencer) -> Vec<Note> {
        let Some(what) = self.reason(now, view, fencer) else { return Vec::new() };
        let Some(peer) = view.other_of_pair() else { return Vec::new() };
        let name = view.conf.name_of(peer);
        if let Some(objection) = self.objection(now, view) {
            return vec![objection.note(view).about(name)];
        }
        // A node with an empty log cannot go on alone.
        let may_go_on = (self.fencing.is_some() || view.applied() > 0) && view.heard_by(now, peer).is_none();
        // While the agents have not failed, the other node may still write, and nobody needs to acknowledge.
        let has_methods = view.conf.node(peer).is_some_and(|node| !node.methods.is_empty());
        let is_automatic = has_methods && self.fencing.as_ref().is_some_and(|fencing| fencing.attempts == 0);
        let command = if may_go_on && !is_automatic { Some(self.command_for(&name)) } else { None };
        vec![Note { command, ..Note::new(NoteKind::Lost, what).about(name) }]
    }

    /// The command that confirms that the other node, `name`, is off.
    fn command_for(&self, name: &str) -> String {
        format!("cluster-fence --ack {name}{}", if self.fencing.is_none() { " --i-am-the-newest" } else { "" })
    }

    /// The fencing of the other node, which is not in the log, for the list of operations.
    pub fn pending(&self, now: Now, view: &View, fencer: &Fencer) -> Option<FenceOperation> {
        let peer = view.other_of_pair().filter(|peer| !view.present(now, *peer))?;
        let name = view.conf.name_of(peer);
        let since = view.peers.last_heard(peer);
        let why =
            since.map_or_else(|| "not heard since the start".into(), |since| format!("silent since {}", utc(since)));
        let fencing = self.fencing.as_ref();
        let state = match fencing {
            Some(fencing) if fencing.attempts > 0 => fencing.last_error.clone(),
            _ => self.reason(now, view, fencer).unwrap_or_default(),
        };
        Some(FenceOperation {
            operation: view.pair_operation().0,
            node: name,
            incarnation: view.committed_run(peer).0,
            who: view.name(),
            why,
            asked: fencing.map_or(now.unix, |fencing| fencing.asked),
            attempts: fencing.map_or(0, |fencing| fencing.attempts),
            state,
            ended: None,
            end: None,
        })
    }
}

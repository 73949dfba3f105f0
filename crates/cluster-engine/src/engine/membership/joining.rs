//! How the leader records in the log which nodes join and which are lost. It compares the log's member records with
//! the nodes that it hears, and proposes a command for each difference.

use cluster_conf::NodeId;

use super::Membership;
use crate::engine::fencing::Fencer;
use crate::engine::{Now, View};
use crate::state::configured::Proposed;
use crate::state::{Command, MemberRecord};

impl Membership {
    /// The commands that the leader must propose now for nodes that have appeared or have fallen silent.
    pub fn joins_and_losses(&mut self, now: Now, view: &View, fencer: &Fencer) -> Vec<Command> {
        let mut commands = Vec::new();
        let is_due = |proposed: Option<u64>| proposed.is_none_or(|at| now.ms >= at + view.token_ms);
        if view.state.configured.current().is_none() && is_due(self.proposed) {
            self.proposed = Some(now.ms);
            let conf = Box::new(Proposed::of(&view.conf, format!("leader {}", view.name())));
            commands.push(Command::Configured { conf, time: now.unix });
        }
        for node in [view.me()].into_iter().chain(view.peers.nodes()) {
            if !is_due(self.changes.get(&node).copied()) {
                continue;
            }
            let command =
                if node == view.me() { own_change(now, view, fencer) } else { change(now, view, fencer, node) };
            if command.is_some() {
                self.changes.insert(node, now.ms);
            }
            commands.extend(command);
        }
        commands
    }
}

/// The command that records the leader's own join, or the end of its former run, if the log lacks that.
fn own_change(now: Now, view: &View, fencer: &Fencer) -> Option<Command> {
    let node = view.me();
    let time = now.unix;
    if view.is_member(node) && view.admitted() {
        return None;
    }
    if !fencer.lets_in(view, node) {
        // This run may not join yet, so it cannot take over the locks of the former run. The former run is over, and is
        // recorded as lost.
        let former = view.member(node)?;
        if !former.is_present() || former.incarnation >= view.run() {
            return None;
        }
        return Some(Command::Lost { node, incarnation: former.incarnation, time });
    }

    if view.is_leaving() {
        return None;
    }
    Some(Command::Joined {
        node,
        incarnation: view.run(),
        boot: view.boot.clone(),
        store: view.identity.store.clone(),
        unclean: !view.leftovers.is_empty(),
        changes_grace: true,
        time,
    })
}

/// The command that records that another node has joined or is lost, if the log lacks that.
fn change(now: Now, view: &View, fencer: &Fencer, node: NodeId) -> Option<Command> {
    let record = view.member(node);
    let time = now.unix;
    let member = record.filter(|member| member.is_present());
    let lost = |member: &MemberRecord| Command::Lost { node, incarnation: member.incarnation, time };
    if !view.present(now, node) {
        return if view.peers.silent(now, node, view.token_ms) { member.map(lost) } else { None };
    }
    let hello = view.peers.hello(node)?;
    if !fencer.lets_in(view, node) {
        // A later run is heard but may not join. The run in the log is over anyway, so it is recorded as lost.
        return member.filter(|member| member.incarnation < hello.incarnation).map(lost);
    }
    let is_new = |member: &MemberRecord| {
        member.incarnation < hello.incarnation
            || member.incarnation == hello.incarnation && !member.is_present() && !member.has_left()
    };
    let configured = &view.state.configured;
    if configured.lacks(node) || configured.removed(&hello.store).is_some() || !record.is_none_or(is_new) {
        return None;
    }
    Some(Command::Joined {
        node,
        incarnation: hello.incarnation,
        boot: hello.boot.clone(),
        store: hello.store.clone(),
        unclean: !hello.leftovers.is_empty(),
        changes_grace: true,
        time,
    })
}

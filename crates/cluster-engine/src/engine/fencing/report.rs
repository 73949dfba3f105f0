//! Describes the state of fencing for administrators: the lists of `cluster-fence`, the notes of `cluster-stat`, and
//! the daemon's log messages. Nothing here changes any state.

use cluster_conf::NodeId;
use nines_proto::ctl::{FenceNode, FenceOperation, Fences, MemberState, Note, NoteKind, utc};

use super::Fencer;
use crate::engine::lease::Leases;
use crate::engine::{Now, View};
use crate::state::fence::{News, Operation};
use crate::state::{HostBound, Standing};

impl Fencer {
    /// Converts a fencing operation to the form that clients get.
    fn for_clients(&self, now: Now, view: &View, leases: &Leases, operation: &Operation) -> FenceOperation {
        let Operation { number, name, incarnation, who, why, asked, attempts, ended, end, .. } = operation.clone();
        let state = if end.is_some() { operation.state.clone() } else { self.waits_for(now, view, leases, operation) };
        FenceOperation {
            operation: number.0,
            node: name,
            incarnation: incarnation.0,
            who,
            why,
            asked,
            attempts,
            state,
            ended,
            end,
        }
    }

    /// Describes what a pending fencing operation waits for.
    fn waits_for(&self, now: Now, view: &View, leases: &Leases, operation: &Operation) -> String {
        let mut parts = Vec::new();
        let node = operation.node;
        if !operation.state.is_empty() {
            parts.push(operation.state.clone());
        }
        if self.runs(operation.number) {
            parts.push("agents run".into());
        } else if view.conf.node(node).is_none_or(|node| node.methods.is_empty()) {
            parts.push("cluster.conf has no method for it".into());
        }
        if view.is_armed(node)
            && let Some(wait) = self.fenced_by(now, view, leases, node)
        {
            parts.push(format!(
                "it is sealed or its watchdog has reset it in {} s at the latest",
                wait.until.saturating_sub(now.ms).div_ceil(1000)
            ));
        }
        parts.join("; ")
    }

    /// The fencing status for clients. `outside` is an operation that a pair runs outside the log.
    pub fn fences(&self, now: Now, view: &View, leases: &Leases, outside: Option<FenceOperation>) -> Fences {
        let nodes = view.conf.nodes.iter().map(|node| {
            let methods = node.methods.iter().map(|method| {
                let devices = method.devices.iter().map(|device| format!("{} ({})", device.name, device.agent));
                format!("{}: {}", method.name, devices.collect::<Vec<_>>().join(", "))
            });
            let member = view.member(node.id);
            let recorded = member.filter(|member| member.armed).and_then(|member| member.bound.as_ref());
            let short_bound = if recorded == Some(&HostBound::Short) { view.bound_of(node.id) } else { None };
            FenceNode {
                short_bound: short_bound.map(|bound| crate::ms(bound.short_after_lease()).div_ceil(1000)),
                why_long: if let Some(HostBound::Long { why }) = recorded { Some(why.clone()) } else { None },
                node: node.name.clone(),
                methods: methods.collect(),
                bound: view.bound_of(node.id).map(|bound| crate::ms(bound.after_lease()).div_ceil(1000)),
                armed: member.is_some_and(|member| member.armed),
                held: member.is_some_and(|member| member.held.is_some()),
                tested: view.state.fencing.tested(node.id).cloned(),
            }
        });

        let mut pending: Vec<_> =
            view.state.fencing.all_pending().map(|operation| self.for_clients(now, view, leases, operation)).collect();
        // A pair that has lost its majority fences outside the log. The operation in the log makes no progress then,
        // so it is not shown.
        if let Some(outside) = outside {
            pending.retain(|operation| operation.node != outside.node);
            pending.insert(0, outside);
        }

        Fences {
            pending,
            history: view
                .state
                .fencing
                .history()
                .map(|operation| self.for_clients(now, view, leases, operation))
                .collect(),
            nodes: nodes.collect(),
        }
    }

    /// The problems with fencing, each with the command that helps.
    pub fn notes(&self, now: Now, view: &View, leases: &Leases) -> Vec<Note> {
        let mut notes = Vec::new();
        for operation in view.state.fencing.all_pending() {
            let name = &operation.name;
            let is_silent = view.heard_by(now, operation.node).is_none();
            let fate = if is_silent { " has died or is cut off, and" } else { "" };
            let mut what =
                format!("{name}{fate} waits to be fenced (operation {}): {}", operation.number, operation.why);
            let state = self.waits_for(now, view, leases, operation);
            if !state.is_empty() {
                what += &format!("; {state}");
            }
            let note = if is_silent && view.needs_a_person(operation) {
                what += "; switch it off, and only when it is certainly off, confirm that:";
                Note::new(NoteKind::Lost, what).with(format!("cluster-fence --ack {name}"))
            } else {
                Note::new(NoteKind::Lost, what + "; there is nothing to type yet")
            };
            notes.push(note.about(name));
        }

        for (node, member) in &view.state.members {
            let Some(hold) = &member.held else { continue };
            let name = view.conf.name_of(*node);
            let what = format!("{name} is not let in since {}: {}", utc(hold.since), hold.why);
            // A node that is held out of the cluster cannot run the command that lets it in.
            let on = if *node == view.me() { "on another host: " } else { "" };
            let command = format!("{on}cluster-fence unfence {name}");
            let note = if hold.firm {
                Note::new(NoteKind::Held, what).with(command)
            } else {
                // Leftovers have no locks, so letting them in is not the command to offer.
                let what = format!(
                    "{what}; stop that on {name}, then it joins by itself. To let it in with that, although other \
                     hosts may then write to the same disks: {command}"
                );
                Note::new(NoteKind::Held, what)
            };
            notes.push(note.about(name));
        }
        notes
    }
}

impl View {
    /// Whether neither a watchdog nor a first run of the agents is going to end this fencing. Until then the host may
    /// still write, and an administrator who acknowledges in a hurry lets its guests run twice.
    fn needs_a_person(&self, operation: &Operation) -> bool {
        let has_watchdog = self.is_armed(operation.node) && self.bound_of(operation.node).is_some();
        let has_methods = self.conf.node(operation.node).is_some_and(|node| !node.methods.is_empty());
        !has_watchdog && (operation.attempts > 0 || !has_methods)
    }

    /// The state of a node that is held, has left, was fenced or never joined. `None` for any other node.
    pub(crate) fn fence_state(&self, now: Now, node: NodeId) -> Option<MemberState> {
        let member = self.member(node).filter(|member| !member.is_present())?;
        if member.held.is_some() && self.present(now, node) {
            return Some(MemberState::Held);
        }
        match member.standing {
            Standing::Left => Some(MemberState::Left),
            Standing::Fenced => Some(MemberState::Fenced),
            Standing::Absent => Some(MemberState::Absent),
            Standing::Member | Standing::Lost => None,
        }
    }

    /// The daemon's log message for a fencing event.
    pub(crate) fn news_line(&self, news: &News) -> String {
        match news {
            News::Asked { node, operation, why } => {
                format!("node {} is to be fenced (operation {operation}): {why}", self.conf.name_of(*node))
            }
            News::Failed { node, operation, attempts, what } => {
                let name = self.conf.name_of(*node);
                format!("node {name} is not fenced (operation {operation}, attempt {attempts}): {what}")
            }
            News::Fenced { node, operation, how, .. } => {
                format!("node {} is fenced (operation {operation}): {how}", self.conf.name_of(*node))
            }
            News::Void { node, operation, why } => {
                format!("node {} is not fenced (operation {operation}): {why}", self.conf.name_of(*node))
            }
            News::Held { node, why } => format!("node {} is not let in: {why}", self.conf.name_of(*node)),
            News::Released { node } => format!("node {} may join again", self.conf.name_of(*node)),
            News::Unfenced { node, who } => format!("node {} is unfenced by {who}", self.conf.name_of(*node)),
            News::Armed { armed: true, .. } => "the watchdog is armed".to_owned(),
            News::Armed { .. } => "this host holds nothing: the watchdog is disarmed".to_owned(),
        }
    }
}

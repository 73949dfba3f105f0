//! Handles the requests of `cluster-fence`: to fence a node, to acknowledge that it is off, to test its fence devices,
//! and to unfence it. Checks whether each is allowed now, and then starts the agents or submits it to the log.

use cluster_conf::job;
use cluster_conf::{ClusterNode, NodeId};
use nines_proto::ctl::ErrorKind;

use super::calls::{Refused, Reply, Waiting};
use super::fencing::Purpose;
use super::{Caller, Engine, Now, View};
use crate::Incarnation;
use crate::state::Op;
use crate::state::fence::OperationId;

/// The maximum length in bytes of the reason that an administrator gives for a fencing.
const MAX_WHY: usize = 255;

/// An administrator's statement that a run of a node has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Acknowledgement {
    /// The fencing that the administrator means.
    pub operation: OperationId,
    /// The run that has ended.
    pub incarnation: Incarnation,
    /// The administrator also declares this node's log the newest.
    pub newest: bool,
}

impl View {
    /// The client's name in the audit log, with its host.
    pub(super) fn who(&self, caller: &Caller) -> String {
        format!("{} on {}", caller.who, self.name())
    }

    /// Why `node` must not be unfenced now. Programs from before its fencing may still run there, and would write to
    /// the storage again. `has_devices` says whether the call would restore the node's access to the storage.
    fn stays_shut_out(&self, now: Now, node: NodeId, has_devices: bool) -> Option<&'static str> {
        // The node's present boot id. It is unknown while the node is silent.
        let boot = match self.peers.hello(node) {
            _ if node == self.me() => Some(&self.boot),
            Some(hello) if self.present(now, node) => Some(&hello.boot),
            _ => None,
        };
        if boot.is_some_and(|boot| self.state.is_fenced_boot(node, boot)) {
            return Some(
                "the node was fenced and has not rebooted since, so its programs would write again: reboot it",
            );
        }
        if !has_devices {
            return None;
        }
        // If the node is heard with a new boot id, the boot that was to be fenced is over.
        let is_pending = self.state.fencing.pending(node).is_some();
        let is_same_boot = |boot: &String| self.member(node).is_none_or(|member| member.boot == *boot);
        match boot {
            None if is_pending => Some("the node waits to be fenced"),
            Some(boot) if is_pending && is_same_boot(boot) => Some("the node waits to be fenced"),
            None => Some("the node does not answer, so nobody knows what runs there: start cluster-join on it"),
            Some(_) => None,
        }
    }

    /// The name of a node that still receives messages from `node`, if there is one.
    pub(super) fn heard_by(&self, now: Now, node: NodeId) -> Option<String> {
        if self.present(now, node) {
            return Some(self.name());
        }
        self.peers.heard_by(now, node, self.token_ms).map(|by| self.conf.name_of(by))
    }
}

impl Engine {
    /// The node that a call about fencing names. Fails if the call cannot be accepted now.
    fn named_node(&self, caller: &Caller, name: &str) -> Result<ClusterNode, Refused> {
        let Some(node) = self.view.conf.nodes.iter().find(|node| node.name == name) else {
            let message = format!("`{}' is not a node of this cluster", name.chars().take(64).collect::<String>());
            return Err((ErrorKind::Unknown, message));
        };
        self.calls.has_room(&self.view, caller.connection, name)?;
        Ok(node.clone())
    }

    /// Checks an administrator's request to fence a node, and returns the operation for the log.
    pub(super) fn check_fence(&self, caller: &Caller, name: &str, why: String) -> Result<Op, Refused> {
        let node = self.named_node(caller, name)?;
        if why.len() > MAX_WHY || why.chars().any(char::is_control) {
            let message = format!("{name}: the reason is longer than {MAX_WHY} bytes or has control characters");
            return Err((ErrorKind::Invalid, message));
        }
        if node.methods.is_empty() {
            let message = format!(
                "{name}: cluster.conf has no fence method for it: switch it off by hand; if it is lost, acknowledge its \
                 fencing"
            );
            return Err((ErrorKind::Invalid, message));
        }
        Ok(Op::Fence { node: node.id, name: node.name, who: self.view.who(caller), why })
    }

    /// Handles an administrator's statement that a node is off.
    pub(super) fn acknowledge_fence(
        &mut self,
        now: Now,
        caller: &Caller,
        id: u64,
        name: &str,
        said: Acknowledgement,
    ) -> Result<Reply, Refused> {
        let node = self.named_node(caller, name)?.id;
        if self.why_blocked(now).is_some()
            && let Some(reply) = self.pair.acknowledge(now, &self.view, caller, id, node, said)
        {
            return reply;
        }
        let Acknowledgement { operation, incarnation, newest } = said;
        if newest && let Some(reply) = self.pair.give_up(now, &self.view, caller, id, node, incarnation) {
            return reply;
        }
        if let Some(by) = self.view.heard_by(now, node) {
            return Err((ErrorKind::Invalid, format!("{name} is not off: {by} still hears it")));
        }
        self.can_decide(now, name)?;

        // A voter that has just died still counts as present. The call would wait for a leader that never comes.
        if newest && self.view.leader().is_none() {
            return Err((
                ErrorKind::Inquorate,
                format!("{name}: not acknowledged, because a majority may still elect a leader: try again"),
            ));
        }

        // An acknowledgement may reach the log late, when a new operation has begun, and must not confirm that
        // operation. So an operation number that is not assigned yet is refused here: the administrator cannot have
        // read it anywhere.
        if operation > self.view.state.fencing.last() {
            return Err((ErrorKind::Unknown, format!("{name}: this host knows no fencing operation {operation}")));
        }
        let op = Op::FenceAck { node, name: name.to_owned(), operation, incarnation, who: self.view.who(caller) };
        Ok(self.calls.submit_call(now, caller.connection, id, op))
    }

    /// Tests the devices of a node. They are only asked for their status, unless `really` is true: then they switch the
    /// node off and on.
    pub(super) fn test_fence(
        &mut self,
        now: Now,
        caller: &Caller,
        id: u64,
        name: &str,
        really: bool,
    ) -> Result<Reply, Refused> {
        let known = self.named_node(caller, name)?;
        let methods = known.methods_to_test();
        let ClusterNode { id: node, name, .. } = known;
        if methods.is_empty() {
            return Err((ErrorKind::Invalid, format!("{name}: cluster.conf has no fence method for this node")));
        }
        if !really {
            let purpose = Purpose::Test { node, really, connection: caller.connection, id };
            return self.run_job(name, purpose, job::Action::Test(methods, false));
        }
        if node == self.view.me() {
            let message = format!("{name}: a host does not switch itself off: ask on another member");
            return Err((ErrorKind::Invalid, message));
        }
        self.can_decide(now, &name)?;
        let op = Op::FenceTest { node, name, who: self.view.who(caller) };
        Ok(self.calls.submit_call(now, caller.connection, id, op))
    }

    pub(super) fn ask_unfence(&mut self, now: Now, caller: &Caller, id: u64, name: &str) -> Result<Reply, Refused> {
        let ClusterNode { id: node, name, unfence, .. } = self.named_node(caller, name)?;
        self.can_decide(now, &name)?;
        if let Some(why) = self.view.stays_shut_out(now, node, !unfence.is_empty()) {
            return Err((ErrorKind::Invalid, format!("{name}: {why}")));
        }
        if unfence.is_empty() {
            let op = Op::Unfence { node, name, who: self.view.who(caller), devices: None, after: None };
            return Ok(self.calls.submit_call(now, caller.connection, id, op));
        }
        let after = self.view.state.fencing.last();
        let boot = self.view.boot_of(node).unwrap_or_default().to_owned();
        let purpose = Purpose::Unfence { node, boot, after, caller: caller.clone(), id };
        self.run_job(name, purpose, job::Action::Unfence(unfence))
    }

    /// Starts to power-cycle a node as a test, after the log has recorded the test.
    pub(super) fn test_devices(&mut self, call: &Waiting, node: NodeId, name: &str) -> Result<Reply, Refused> {
        let methods = self.view.conf.node(node).map(ClusterNode::methods_to_test).unwrap_or_default();
        let purpose = Purpose::Test { node, really: true, connection: call.connection, id: call.id };
        self.run_job(name.to_owned(), purpose, job::Action::Test(methods, true))
    }

    /// Runs fence agents for a call, which is answered when they have ended.
    fn run_job(&mut self, node: String, purpose: Purpose, action: job::Action) -> Result<Reply, Refused> {
        self.out.push(self.fencer.start_job(node, purpose, action)?);
        Ok(Reply::Later)
    }
}

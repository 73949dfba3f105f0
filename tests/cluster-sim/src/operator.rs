//! Administrators who handle fencing. They confirm that fenced hosts are off, sometimes for the wrong operation or run.
//! They also ask the cluster to fence nodes, and let held nodes in again.

use cluster_conf::NodeId;
use cluster_engine::Incarnation;
use nines_proto::ctl::{Mode, Request};

use crate::host::{Client, ClientState};
use crate::world::World;

impl World {
    /// Lets an administrator type commands on host `id`.
    pub(crate) fn operator_acts(&mut self, id: u64) {
        let Some(daemon) = &self.host(id).daemon else { return };
        let state = daemon.engine.state();
        let held: Vec<NodeId> =
            state.members.iter().filter(|(_, member)| member.held.is_some()).map(|(node, _)| *node).collect();
        let pending: Vec<_> = state
            .fencing
            .all_pending()
            .map(|operation| (operation.number.0, operation.node.0, operation.name.clone(), operation.incarnation.0))
            .collect();
        for node in held {
            self.type_command(id, Request::Unfence { node: format!("n{node}") });
        }
        for (operation, node, name, incarnation) in pending {
            let is_on = self.host(node).on;
            let boot = self.host(node).boot;
            let over = !is_on || !self.check.fencing.ran_in_boot(NodeId(node), Incarnation(incarnation), boot);
            if over {
                self.counts.increment("acknowledgements");
                self.type_command(id, Request::FenceAck { node: name, operation, incarnation, newest: false });
            } else if !self.healing {
                // The host still runs. So this administrator confirms a wrong operation or a wrong run, which the
                // cluster must refuse.
                let wrong = self.random.pick(&[
                    (operation + 1, incarnation),
                    (operation.saturating_sub(1), incarnation),
                    (operation, incarnation + 1),
                ]);
                self.counts.increment("wrong acknowledgements");
                self.type_command(
                    id,
                    Request::FenceAck { node: name, operation: wrong.0, incarnation: wrong.1, newest: false },
                );
            }
        }
        if self.plan.storage_switch && !self.healing && self.extra_random.one_in(4) {
            let node = self.extra_random.between(1, self.hosts.len() as u64);
            self.type_command(id, Request::Unfence { node: format!("n{node}") });
        }
        if !self.healing && self.random.one_in(20) && self.hosts.len() > 1 {
            let node = self.random.between(1, self.hosts.len() as u64);
            self.type_command(id, Request::Fence { node: format!("n{node}"), why: "a test".into() });
        }
    }

    pub(crate) fn type_command(&mut self, id: u64, request: Request) {
        self.trace.note(self.time, || format!("operator on n{id}: {request:?}"));
        let client = Client { resource: String::new(), mode: Mode::Nl, sticky: false, state: ClientState::Returning };
        let connection = self.connect(id, client);
        self.call(id, connection, request);
    }
}

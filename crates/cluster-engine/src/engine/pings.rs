//! The periodic work about the other nodes: pings them, finds the silent ones, and sends lost messages again. It runs
//! with every tick of the engine's timer, which is twenty times in each token timeout.

use cluster_conf::NodeId;
use raft::ProgressState;

use super::peers::{LinkChange, Outdated};
use super::{Action, Engine, Now};
use crate::peer::Peer;

impl Engine {
    pub(super) fn watch_peers(&mut self, now: Now) {
        // A leader pings together with the library's heartbeat, so that the other nodes wake up once for both.
        let leads = self.view.leads();
        let beats = leads && self.view.raw.raft.heartbeat_elapsed() == 0;
        let next = now.ms + self.view.token_ms / 4 + if leads { self.view.tick_ms() } else { 0 };
        if self.view.peers.is_ping_due(now, beats, next) {
            self.ping(now);
            self.out.extend(self.view.query_logs(now));
        }
        if leads {
            for node in self.view.peers.nodes().collect::<Vec<_>>() {
                self.watch_snapshot(now, node);
            }
        }
        self.watch_configurations(now);
        self.watch_leader(now);
        self.watch_quorum(now);
        self.watch_links(now);
        if let Some(next_leader) = self.paths.due(now, &self.view) {
            self.log(format!(
                "node {} reaches more nodes, so it becomes the leader",
                self.view.conf.name_of(next_leader)
            ));
            self.transfer_leader(next_leader);
        }
    }

    pub(super) fn ping(&mut self, now: Now) {
        let incarnation = self.view.run();
        let stamp = self.view.first_stamp() + now.ms;
        let hears = self.view.peers.lately_heard(now, self.view.token_ms);
        if let Ok(bytes) = (Peer::Ping { incarnation, stamp, hears }).encode() {
            self.out.extend(self.view.peers.nodes().map(|to| Action::Send { to, bytes: bytes.clone() }));
        }
        self.tell_stall(now);
    }

    /// Sends the configuration in force to non-members that have an older version. They may need it to find the members
    /// that can let them join. The configuration is also sent after a greeting, but that message is lost if this node
    /// has no session to the other node yet.
    fn watch_configurations(&mut self, now: Now) {
        let Some(version) = self.view.state.configured.current().map(|current| current.version) else { return };
        let outdated = self.view.peers.outdated(now, version, self.view.token_ms);
        for Outdated { node, incarnation, config_version } in outdated {
            let member = self.view.member(node);
            // A member gets the configuration through the log.
            if !member.is_some_and(|member| member.is_present() && member.incarnation == incarnation) {
                self.view.peers.told_configuration(now, node);
                self.bring_up_to_date(node, config_version);
            }
        }
    }

    /// Tells the raft library that a snapshot is lost, if the node has not answered it in time. Only then does the
    /// library send it again.
    fn watch_snapshot(&mut self, now: Now, node: NodeId) {
        let pending = self.view.progress(node).is_some_and(|progress| progress.state == ProgressState::Snapshot);
        let timeout_ms = (2 * self.view.token_ms).max(5000);
        if pending && self.view.peers.has_lost_snapshot(now, node, timeout_ms) {
            self.view.raw.report_snapshot(node.0, raft::SnapshotStatus::Failure);
        }
    }

    fn watch_links(&mut self, now: Now) {
        let networks = |node: NodeId| self.view.addresses.get(&node).map_or(1, Vec::len);
        for LinkChange { node, ring, is_up } in self.view.peers.watch_links(now, self.view.token_ms, networks) {
            let name = self.view.conf.name_of(node);
            let address = self.view.link_address(node, ring);
            if is_up {
                self.log(format!("node {name}: link {address} is back"));
            } else {
                self.log(format!("node {name}: link {address} is lost; the node's other link still works"));
            }
        }
    }
}

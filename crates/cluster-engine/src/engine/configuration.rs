//! Puts a version of cluster.conf in force on this node, and tells the other parts of the engine about it.
//!
//! The replicated log decides which version is in force. A node whose log is behind may also get that version directly
//! from another node, because it may need the new addresses to catch up.

use cluster_conf::{Conf, NodeId};

use super::{Action, Engine, Now};
use crate::ms;
use crate::peer::Peer;
use crate::state::{Op, State};

/// Whether the most recent configuration with exactly two nodes had `two_node="1"`.
fn was_pair(state: &State) -> bool {
    let texts: Vec<&str> = state.configured.history().map(|conf| conf.text.as_str()).collect();
    let mut newest_first = texts.iter().rev().filter_map(|text| Conf::parse("cluster.conf", text).ok());
    let last_with_two = newest_first.find(|conf| conf.nodes.len() == 2);
    last_with_two.is_some_and(|conf| conf.two_node)
}

impl Engine {
    /// Puts the newest configuration in the log in force on this node.
    pub(super) fn adopt_current(&mut self, now: Now) {
        let Some(current) = self.view.state.configured.current() else { return };
        let version = current.version;
        let text = current.text.clone();
        self.adopt(now, version, &text);
        self.membership.reached(version);
    }

    /// Puts a configuration in force on this node. It comes from a committed log entry, or from another node.
    pub(super) fn adopt(&mut self, now: Now, version: u32, text: &str) {
        self.view.was_pair = was_pair(&self.view.state);
        let is_outdated = version < self.membership.learned();
        let is_in_force = text == self.view.conf.text && self.view.conf.version == version;
        if is_outdated || is_in_force {
            return self.update_sessions(now);
        }
        let conf = match Conf::parse("cluster.conf", text) {
            Ok(conf) => conf,
            // Another version of this program accepted this configuration. This node keeps its present one.
            Err(error) => {
                return self.log(format!("this host cannot parse version {version} of cluster.conf: {error}"));
            }
        };

        if version != self.view.conf.version || self.view.was_admitted {
            self.log(format!("configuration {version} is in force"));
        }
        let token_ms = ms(conf.token);
        if token_ms < self.view.token_ms {
            // The token time is now shorter. Nodes that still use the old token time may be silent for longer than the
            // new one allows. So the timeout of every present node starts again.
            self.view.peers.restart_timeouts(now, self.view.token_ms);
            self.time.hurry(now.ms);
        }

        self.view.token_ms = token_ms;
        if version < self.membership.file_version() {
            // The file that was read at the start is not in force. It may lack nodes or have other addresses for them.
            self.out.push(Action::Find(text.to_owned()));
        }

        // A change of `quorum_grace` alone does not count: the device does not know that setting, and must stay open.
        let device = |conf: &Conf| conf.watchdog.as_ref().map(|it| (it.device.clone(), it.timeout));
        let watchdog_changed = device(&self.view.conf) != device(&conf);
        self.view.conf = conf;
        if watchdog_changed {
            self.out.extend(self.leases.watchdog_changed(now, &self.view));
        }
        self.set_priority();
        self.membership.adopted(&self.view, version);
        self.update_sessions(now);
    }

    /// Takes the configuration in force from a node whose log is ahead of this node's log.
    pub(super) fn learn(&mut self, now: Now, from: NodeId, text: &str) {
        let conf = match Conf::parse("cluster.conf", text) {
            Ok(conf) if conf.name == self.view.conf.name => conf,
            Ok(_) => return,
            Err(error) => {
                let line = format!(
                    "node {}: this host cannot parse that node's cluster.conf: {error}",
                    self.view.conf.name_of(from)
                );
                return self.log(line);
            }
        };
        let known = self.view.state.configured.current().map_or(0, |current| current.version);
        if conf.version <= known.max(self.membership.learned()) {
            return;
        }
        self.adopt(now, conf.version, text);
        self.membership.learn(conf.version);
    }

    /// Sends the configuration in force to `node`, if that node's `version` is older.
    pub(super) fn bring_up_to_date(&mut self, node: NodeId, version: u32) {
        if let Some(current) = self.view.state.configured.current()
            && current.version > version
            && let Ok(bytes) = Peer::Configuration(current.text.clone()).encode()
        {
            self.out.push(Action::Send { to: node, bytes });
        }
    }

    /// Opens and ends sessions, so that they match the configuration and the voters.
    pub(super) fn update_sessions(&mut self, now: Now) {
        let Some(nodes) = self.membership.update_sessions(&self.view) else { return };
        let sessions = self.view.peers.follow(&nodes, now);
        self.out.push(Action::Wire(nodes));
        for (link, ring, hello) in sessions {
            self.peer_up(now, link, ring, hello);
        }
    }

    /// Gives a witness a lower election priority, so that it becomes leader only if no other node can.
    pub(super) fn set_priority(&mut self) {
        let witness = self.view.conf.node(self.view.me()).is_some_and(|node| node.witness);
        self.view.raw.raft.set_priority(i64::from(!witness));
    }

    /// Writes the configuration in force to the disk if necessary, and reports the result to the log.
    pub(super) fn provide_configuration(&mut self, now: Now) {
        self.out.extend(self.membership.write_file(now, &self.view));
        if let Some(stored) = self.membership.report_file(&self.view) {
            self.calls.submit(now, Op::Stored(stored));
        }
    }

    /// Handles the result of writing cluster.conf. The text in `Ok` names other problems, if there are any.
    pub(super) fn conf_stored(&mut self, now: Now, version: u32, result: Result<String, String>) {
        let (problem, report) = self.membership.file_written(now, &self.view, version, result);
        self.out.extend(problem);
        if let Some(stored) = report {
            self.calls.submit(now, Op::Stored(stored));
        }
    }
}

//! Frees the locks and keys of a node when a run of its daemon, or a boot of its host, is over.

use cluster_conf::NodeId;

use super::State;
use crate::lock::Decided;

/// What has certainly ended on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Over {
    /// The daemon's run, and with it the connections of its clients. The host's sticky locks and keys stay.
    Run,
    /// The host's boot, and with it everything that ran there.
    Boot,
}

impl State {
    /// Frees the locks and keys of `node`, and forgets the calls of its clients. Returns how many locks and keys the
    /// node owned before.
    pub(super) fn clean_up(&mut self, node: NodeId, over: Over, time: u64, decided: &mut Vec<Decided>) -> usize {
        let owned = self.locks.owned_by(node) + self.keys.owned_by(node);
        let everything = over == Over::Boot;
        self.locks.returned(node, everything, time, decided);
        self.keys.drop_node(node, everything);
        self.keys.forget_results(node);
        self.fencing.forget_calls(node);
        decided.retain(|decided| decided.call.node != node);
        owned
    }
}

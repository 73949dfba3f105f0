//! The identity file: it says which node and cluster own the log in a state directory.
//!
//! The file is JSON, so that people can read it. Its last line, `crc32 XXXXXXXX`, is the checksum of all lines before
//! it. Without the checksum, one changed digit could give this node another id or another incarnation.

use anyhow::{Context as _, ensure};
use cluster_conf::{Conf, NodeId};
use nines_proto::ctl::FenceEnd;
use serde::{Deserialize, Serialize};

use crate::Incarnation;

/// The file `STATE/identity`. It is written when the directory is first used, and at each start with a higher
/// incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub format: u32,
    pub cluster: String,
    pub node: NodeId,
    /// The voters and learners before the first entry of the cluster's log. Later changes are in the log.
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// A random name for this log. The log gets a new name when the directory was emptied.
    pub store: String,
    pub incarnation: Incarnation,
    /// The directory was empty at the start although the cluster already had a log. This node may have forgotten votes
    /// and acknowledged entries. So it must not vote before it has caught up.
    #[serde(default)]
    pub catching_up: bool,
    /// The log is invalid and must be emptied. If the daemon ends before that, the next start empties it.
    #[serde(default)]
    pub start_over: bool,
    /// The most recent case in which a node of a pair went on alone.
    #[serde(default)]
    pub forced: Forced,
}

/// Records that a node of a pair went on without its peer, which was certainly off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forced {
    /// How often a node of a pair went on alone. 0 means never.
    pub epoch: u64,
    /// The node that went on alone.
    pub node: NodeId,
    /// The node that was off. `incarnation` is the run of that node which has ended.
    pub peer: NodeId,
    pub incarnation: Incarnation,
    /// How the survivor knew that its peer was off: `end` is for programs, `how` is a text for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<FenceEnd>,
    pub how: String,
    /// Who asked the node to go on alone: an administrator, or the node itself.
    pub who: String,
}

/// The last line of the file: the checksum of `text`, which is all lines before it.
fn last_line(text: &[u8]) -> String {
    format!("crc32 {:08x}\n", crc32fast::hash(text))
}

impl Identity {
    pub const FORMAT: u32 = 1;

    /// The contents of the identity file.
    ///
    /// # Errors
    /// The identity cannot be written as JSON.
    pub fn encode(&self) -> anyhow::Result<Vec<u8>> {
        let mut bytes = serde_json::to_vec_pretty(self)?;
        bytes.push(b'\n');
        let sum = last_line(&bytes);
        bytes.extend_from_slice(sum.as_bytes());
        Ok(bytes)
    }

    /// Reads the contents of an identity file.
    ///
    /// # Errors
    /// The checksum is wrong, or the bytes are no identity.
    pub fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        let length = bytes.len().saturating_sub(last_line(b"").len());
        let (text, sum) = bytes.split_at(length);
        ensure!(sum == last_line(text).as_bytes(), "its last line is not the checksum of the others");
        serde_json::from_slice(text).context("not an identity file of this version of cluster-join")
    }

    /// The identity of a node that begins with an empty log called `store`.
    #[must_use]
    pub fn new(conf: &Conf, node: NodeId, store: String) -> Self {
        let (voters, learners) = conf.formation();
        Self {
            format: Self::FORMAT,
            cluster: conf.name.clone(),
            node,
            voters,
            learners,
            store,
            incarnation: Incarnation::NONE,
            catching_up: false,
            start_over: false,
            forced: Forced::default(),
        }
    }

    /// Why this log must not be used for the node and cluster in `wanted`, if there is a reason.
    #[must_use]
    pub fn conflict(&self, wanted: &Self) -> Option<String> {
        let Self { format, cluster, node, .. } = self;
        if *format != Self::FORMAT {
            return Some(format!("has format {format}, this program knows {}", Self::FORMAT));
        }
        if *cluster != wanted.cluster {
            return Some(format!("belongs to cluster `{cluster}', not `{}'", wanted.cluster));
        }
        if *node != wanted.node {
            return Some(format!("belongs to node {node}, not {}", wanted.node));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        let conf = r#"<cluster name="c" config_version="1"><clusternodes>
            <clusternode name="n1" nodeid="1"/><clusternode name="n2" nodeid="2"/></clusternodes></cluster>"#;
        let mut identity = Identity::new(&Conf::parse("cluster.conf", conf).unwrap(), NodeId(2), "5".repeat(32));
        identity.incarnation = Incarnation(1234);
        identity.forced =
            Forced { epoch: 3, node: NodeId(2), peer: NodeId(1), how: "agent".into(), ..Forced::default() };
        identity
    }

    #[test]
    fn an_identity_is_read_as_it_was_written() {
        assert_eq!(Identity::decode(&identity().encode().unwrap()).unwrap(), identity());
    }

    #[test]
    fn an_identity_with_any_bit_changed_is_refused() {
        let bytes = identity().encode().unwrap();
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut changed = bytes.clone();
                changed[at] ^= 1 << bit;
                assert!(Identity::decode(&changed).is_err(), "byte {at} bit {bit}");
            }
        }
    }

    #[test]
    fn an_identity_cut_at_any_length_is_refused() {
        let bytes = identity().encode().unwrap();
        for length in 0..bytes.len() {
            assert!(Identity::decode(&bytes[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn an_identity_without_a_checksum_is_refused() {
        assert!(Identity::decode(&serde_json::to_vec_pretty(&identity()).unwrap()).is_err());
    }
}

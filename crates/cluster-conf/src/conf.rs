//! The configuration in cluster.conf: the nodes, and the settings that all of them must share.
//!
//! The file has the format of cman, the cluster manager of Red Hat's former cluster suite. See cluster.conf(5).
//! A file that has been in use for years must still work. So elements for other programs of that suite are accepted and
//! ignored, and unknown elements are ignored with a warning. Only malformed XML, wrong values and contradictions are
//! errors.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use roxmltree::TextPos;

use crate::fence::{Device, FenceDaemon, Method, Watchdog};
use crate::node_id::NodeId;

/// The largest number of nodes in a cluster.
pub const MAX_NODES: usize = 16;
/// The largest number of voters at a time. Further nodes are learners, and a learner replaces a lost voter.
pub const MAX_VOTERS: usize = 7;
/// The longest cluster.conf, in bytes. There is a limit because every member keeps the last versions in memory.
pub const MAX_FILE: u64 = 128 << 10;
/// The file with the cluster's key, if the configuration names no other.
pub const KEY: &str = "/etc/cluster/cluster.key";

/// TCP port of the sessions between nodes, the same number as cman's.
const PORT: u16 = 5405;
const TOKEN_MS: u64 = 1000;

/// The content of cluster.conf.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conf {
    pub name: String,
    pub version: u32,
    /// Sorted by node id.
    pub nodes: Vec<ClusterNode>,
    /// How long a node may be silent before it is lost.
    pub token: Duration,
    pub port: u16,
    /// The cluster has two nodes, and one may go on alone after it has fenced the other.
    pub two_node: bool,
    /// The file with the cluster's key. `None` means [`KEY`].
    pub keyfile: Option<PathBuf>,
    pub fence_daemon: FenceDaemon,
    pub watchdog: Option<Watchdog>,
    /// What the reader has ignored in the file, such as unknown elements.
    pub warnings: Vec<ConfError>,
    /// The text of the file.
    pub text: String,
}

/// A node, as its `clusternode` element describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterNode {
    pub id: NodeId,
    pub name: String,
    /// 1 for a voter, 0 for a learner.
    pub votes: u32,
    /// The node's address on the second network, if there is one.
    pub altname: Option<String>,
    /// The node only votes: it runs no domains and gets no locks.
    pub witness: bool,
    /// The node is a witness whose only address, that of its name, is on the second network.
    pub altnet: bool,
    /// The fence methods, in the order in which they are tried.
    pub methods: Vec<Method>,
    /// The methods that are not used until a test has shown that they switch this very machine, see [`crate::proof`].
    pub unproven: Vec<Method>,
    /// The records of such tests.
    pub proofs: Vec<crate::proof::Proof>,
    /// The devices of `<unfence>`. The node runs their agents itself, before it gets its first lock.
    pub unfence: Vec<Device>,
}

impl ClusterNode {
    /// A node with one vote and default settings.
    #[must_use]
    pub fn plain(id: NodeId, name: impl Into<String>) -> Self {
        Self {
            id,
            name: name.into(),
            votes: 1,
            altname: None,
            witness: false,
            altnet: false,
            methods: Vec::new(),
            unproven: Vec::new(),
            proofs: Vec::new(),
            unfence: Vec::new(),
        }
    }

    /// The node's addresses on the first network, and on the second one if the node has an `altname`. Loopback
    /// addresses come last, because Debian's /etc/hosts maps the host's own name to a loopback address.
    ///
    /// # Errors
    /// The name or the altname cannot be resolved.
    pub fn resolve(&self, port: u16) -> anyhow::Result<[Vec<SocketAddr>; 2]> {
        let addresses = |name: &str, what: String| {
            let mut found: Vec<_> = (name, port).to_socket_addrs().with_context(|| what.clone())?.collect();
            ensure!(!found.is_empty(), "{what}: the name has no address");
            found.dedup();
            found.sort_by_key(|address| address.ip().is_loopback());
            Ok(found)
        };
        let first = addresses(&self.name, format!("node {}", self.name))?;
        let second = match &self.altname {
            Some(altname) => addresses(altname, format!("node {}: altname {altname}", self.name))?,
            None => Vec::new(),
        };
        Ok([first, second])
    }
}

/// An error or a warning about the file, shown as `file:line:column: what`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{at}: {what}")]
pub struct ConfError {
    pub(crate) file: String,
    pub(crate) at: TextPos,
    pub(crate) what: String,
}

impl Conf {
    /// A configuration with these nodes and default settings.
    #[must_use]
    pub fn plain(name: impl Into<String>, nodes: Vec<ClusterNode>) -> Self {
        let name = name.into();
        let mut text = format!("<cluster name=\"{name}\" config_version=\"1\">\n<clusternodes>\n");
        for ClusterNode { id, name, votes, witness, .. } in &nodes {
            let witness = if *witness { " witness=\"1\"" } else { "" };
            text += &format!("<clusternode name=\"{name}\" nodeid=\"{id}\" votes=\"{votes}\"{witness}/>\n");
        }
        text += "</clusternodes>\n</cluster>\n";
        Self {
            name,
            version: 1,
            nodes,
            token: Duration::from_millis(TOKEN_MS),
            port: PORT,
            two_node: false,
            keyfile: None,
            fence_daemon: FenceDaemon::default(),
            watchdog: None,
            warnings: Vec::new(),
            text,
        }
    }

    /// The node with this id.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&ClusterNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The path of the file with the cluster's key.
    #[must_use]
    pub fn key(&self) -> PathBuf {
        self.keyfile.clone().unwrap_or_else(|| KEY.into())
    }

    /// The node that is called `name`. If no name is equal, compares the parts before the first dot, ignoring case,
    /// because a host name may be short or fully qualified.
    ///
    /// # Errors
    /// No node matches, or more than one.
    pub fn find(&self, name: &str) -> anyhow::Result<&ClusterNode> {
        if let Some(node) = self.nodes.iter().find(|node| node.name == name) {
            return Ok(node);
        }
        let is_address = |name: &str| name.parse::<std::net::IpAddr>().is_ok();
        let short = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
        let mut matches = self.nodes.iter().filter(|node| !is_address(&node.name) && short(&node.name) == short(name));
        let found = matches.next();
        ensure!(matches.next().is_none(), "`{name}' is the short name of several nodes: name one with --node");
        let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        found.with_context(|| format!("`{name}' is not one of the nodes {}: name one with --node", names.join(", ")))
    }

    /// Ids of the nodes with a vote.
    #[must_use]
    pub fn voters(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| node.votes > 0).map(|node| node.id).collect()
    }

    /// Ids of the nodes without a vote.
    #[must_use]
    pub fn learners(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| node.votes == 0).map(|node| node.id).collect()
    }

    /// The voters and the learners with which a new cluster of these nodes starts. Nodes with a vote beyond
    /// [`MAX_VOTERS`] start as learners.
    #[must_use]
    pub fn formation(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let mut voters = self.voters();
        let mut learners = voters.split_off(voters.len().min(MAX_VOTERS));
        learners.extend(self.learners());
        learners.sort_unstable();
        (voters, learners)
    }

    /// A node's name, or `node ID` if it is not in the file.
    #[must_use]
    pub fn name_of(&self, id: NodeId) -> String {
        self.nodes.iter().find(|node| node.id == id).map_or_else(|| format!("node {id}"), |node| node.name.clone())
    }
}

#[cfg(test)]
mod tests;

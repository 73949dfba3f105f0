//! Watches the links between this node and each other node. Two nodes have one link for each network that they share.
//! The cluster works on when one of two links fails, so the administrator has to be told of that failure.

use cluster_conf::NodeId;
use nines_proto::ctl::{Note, NoteKind};

use crate::engine::peers::{Link, Peers};
use crate::engine::{Now, View};

/// A link has fallen silent while its node is still heard, or it works again.
#[derive(Debug, Clone, Copy)]
pub struct LinkChange {
    pub node: NodeId,
    /// The link's network: 0 or 1.
    pub ring: usize,
    pub is_up: bool,
}

impl Peers {
    pub(crate) fn links(&self, node: NodeId) -> &[Link] {
        self.others.get(&node).map_or(&[], |peer| &peer.links)
    }

    /// Records which links work. Returns the changes that have to be reported. `networks` says how many networks a node
    /// shares with this one.
    pub fn watch_links(&mut self, now: Now, token_ms: u64, networks: impl Fn(NodeId) -> usize) -> Vec<LinkChange> {
        let ms = self.unpaused_ms(now);
        let recent = |heard: Option<u64>| heard.is_some_and(|heard| ms < heard + token_ms);
        let mut news = Vec::new();
        for (node, peer) in &mut self.others {
            let present = recent(peer.heard.map(|heard| heard.ms));
            if present {
                peer.present_since.get_or_insert(ms);
            } else {
                peer.present_since = None;
            }
            // A node that has just appeared may need two token times before it uses all its links.
            let settled = peer.present_since.is_some_and(|since| ms >= since + 2 * token_ms);
            let networks = networks(*node);
            for (ring, link) in peer.links.iter_mut().enumerate().take(networks) {
                // The session of an `altnet` witness arrives on the second network.
                let up = recent(link.heard) || (networks == 1 && present);
                if up != link.up {
                    link.up = up;
                    link.since = Some(now.unix);
                }
                let is_back = up && link.is_reported_down;
                let is_lost = !up && settled && !link.is_reported_down;
                if is_back || is_lost {
                    link.is_reported_down = is_lost;
                    news.push(LinkChange { node: *node, ring, is_up: up });
                }
            }
        }
        news
    }
}

impl View {
    pub(crate) fn link_address(&self, node: NodeId, ring: usize) -> String {
        let addresses = self.addresses.get(&node);
        addresses.and_then(|addresses| addresses.get(ring)).cloned().unwrap_or_default()
    }

    /// Notes about links that are lost although their node is still heard.
    pub(crate) fn link_notes(&self) -> Vec<Note> {
        let mut notes = Vec::new();
        for node in self.conf.nodes.iter().map(|node| node.id) {
            let links = self.peers.links(node);
            // The links of a failing host seldom time out at the same moment. The first one is then not worth a note.
            if !links.iter().any(|link| link.up) {
                continue;
            }
            for (ring, _) in links.iter().enumerate().filter(|(_, link)| link.is_reported_down) {
                let name = self.conf.name_of(node);
                let address = self.link_address(node, ring);
                let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
                let host = host.trim_matches(['[', ']']);
                let what = format!("node {name}: nothing is heard over link {address}; one more failure cuts it off");
                notes.push(Note::new(NoteKind::Network, what).about(name).with(format!("ping -c 3 {host}")));
            }
        }
        notes
    }
}

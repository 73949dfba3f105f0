//! Looks up the addresses of the nodes in cluster.conf, and chooses those that this node connects to.
//!
//! A node's `name` gives its address on the first network. Its `altname`, if it has one, gives that on the second.
//! `ring` is the index of a network. A witness (a node that only votes) with `altnet` is on the second network only.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster_conf::{ClusterNode, Conf, NodeId};
use cluster_engine::peer::RINGS;

/// How long a starting daemon waits for names to be looked up. The time is short, because the previous run may have
/// left an armed watchdog, which resets the host if nobody feeds it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A node's address on each network, if it has one there.
pub type Addresses = [Option<SocketAddr>; RINGS];

/// All addresses of a node's names, for each network.
pub type Choices = [Vec<SocketAddr>; RINGS];

/// A node and its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub node: NodeId,
    pub name: String,
    /// The addresses of `node`, but only on networks that this host uses too.
    pub addresses: Addresses,
    /// All addresses of the node's names. `addresses` is chosen from them.
    pub choices: Choices,
    /// The node has one address, on the second network. The link to it still counts as the first.
    pub is_altnet: bool,
}

/// The addresses of this node, and the other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Places {
    /// This node's addresses. It listens at all of them, and other nodes know it by the first of each network.
    pub own: Choices,
    pub others: Vec<Place>,
}

/// The first address on each network.
#[must_use]
pub fn first(choices: &Choices) -> Addresses {
    choices.each_ref().map(|addresses| addresses.first().copied())
}

/// Looks up the addresses at which node `me` can reach `node`. If `me` is an `altnet` witness, the two networks change
/// places: its only link counts as the first, and leads to the other node's altname.
///
/// # Errors
/// A name cannot be resolved.
pub fn look_up(conf: &Conf, me: NodeId, node: &ClusterNode) -> anyhow::Result<Choices> {
    let [mut first, second] = node.resolve(conf.port)?;
    let is_altnet = conf.node(me).is_some_and(|own| own.altnet);
    if second.is_empty() || !is_altnet {
        return Ok([first, second]);
    }
    first.retain(|address| !second.contains(address));
    Ok([second, first])
}

/// Describes each address that two nodes share. Connections that are meant for the second node then reach the first.
pub fn shared_addresses<'a>(found: impl IntoIterator<Item = (&'a str, Addresses)>) -> Vec<String> {
    let mut taken: Vec<(SocketAddr, &str)> = Vec::new();
    let mut problems = Vec::new();
    for (name, addresses) in found {
        for address in addresses.into_iter().flatten() {
            match taken.iter().find(|(other, _)| *other == address) {
                Some((_, other)) => {
                    problems.push(format!("node {name}: {} is the address of {other} as well", address.ip()));
                }
                None => taken.push((address, name)),
            }
        }
    }
    problems
}

impl Places {
    /// Looks up the addresses in `conf` that node `me` can use. Also returns texts about what is wrong with them.
    /// Another node is left out if its address is not found within [`LOOKUP_TIMEOUT`]. The daemon starts without that node,
    /// because the name server may be a guest that waits for this daemon.
    ///
    /// # Errors
    /// The name of this node has no address.
    pub fn known(conf: &Conf, me: NodeId) -> anyhow::Result<(Self, Vec<String>)> {
        let (sender, found) = mpsc::channel();
        let others = || conf.nodes.iter().filter(|node| node.id != me);
        for node in others().cloned() {
            let sender = sender.clone();
            let conf = conf.clone();
            let resolve = move || {
                // After the timeout nobody waits for the answer.
                let _ = sender.send((node.id, look_up(&conf, me, &node)));
            };
            thread::Builder::new()
                .name("name".into())
                .spawn(resolve)
                .context("cannot start a thread to look up a node's name")?;
        }

        drop(sender);
        let node = conf.node(me).context("this node is not in cluster.conf")?;
        let own = node.resolve(conf.port)?;
        let until = Instant::now() + LOOKUP_TIMEOUT;
        let next = || found.recv_timeout(until.saturating_duration_since(Instant::now())).ok();
        let mut answers: BTreeMap<NodeId, anyhow::Result<Choices>> = std::iter::from_fn(next).collect();
        let mut places = Vec::new();
        let mut wrong = Vec::new();
        for ClusterNode { id, name, .. } in others() {
            let why = match answers.remove(id) {
                Some(Ok(choices)) => {
                    places.push(Place::new(conf, *id, choices));
                    continue;
                }
                Some(Err(error)) => format!("{error:#}"),
                None => format!("node {name}: the name lookup took longer than {} s", LOOKUP_TIMEOUT.as_secs()),
            };
            wrong.push(format!("{why}; trying again until it has an address"));
        }
        let all = places.iter().map(|place| (place.name.as_str(), place.addresses));
        wrong.extend(shared_addresses(all.chain([(conf.name_of(me).as_str(), first(&own))])));
        Ok((Self { own, others: places }.on_shared_networks(), wrong))
    }

    /// Removes the addresses on networks that this node is not on.
    #[must_use]
    pub fn on_shared_networks(mut self) -> Self {
        for place in &mut self.others {
            for (theirs, ours) in place.addresses.iter_mut().zip(first(&self.own)) {
                if ours.is_none() {
                    *theirs = None;
                }
            }
        }
        self
    }

    /// The addresses of every node, as text, on the networks that it shares with this one.
    #[must_use]
    pub fn addresses(&self, me: NodeId) -> BTreeMap<NodeId, Vec<String>> {
        let text = |addresses: &Addresses| addresses.iter().flatten().map(SocketAddr::to_string).collect();
        let others = self.others.iter().map(|place| (place.node, text(&place.addresses)));
        others.chain([(me, text(&first(&self.own)))]).collect()
    }
}

impl Place {
    pub fn new(conf: &Conf, node: NodeId, choices: Choices) -> Self {
        let is_altnet = conf.node(node).is_some_and(|node| node.altnet);
        Self { node, name: conf.name_of(node), addresses: first(&choices), choices, is_altnet }
    }

    /// Which of its `own` addresses this node uses for that link.
    pub fn source(&self, ring: usize, own: &Addresses) -> Option<SocketAddr> {
        if self.is_altnet && own[1].is_some() { own[1] } else { own[ring] }
    }

    /// Switches to the node's next address on this network. Returns whether the address has changed.
    pub fn try_next(&mut self, ring: usize) -> bool {
        let choices = &self.choices[ring];
        let tried = self.addresses[ring];
        let after_tried = choices.iter().skip_while(|address| Some(**address) != tried).nth(1);
        let next = after_tried.or(choices.first());
        self.addresses[ring] = next.copied();
        self.addresses[ring] != tried
    }

    pub fn is_at(&self, address: IpAddr) -> bool {
        self.choices.iter().flatten().any(|own| own.ip() == address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONF: &str = r#"<cluster name="c" config_version="1"><cman port="7000"/><clusternodes>
        <clusternode name="127.0.0.1" nodeid="1"><altname name="127.0.1.1"/></clusternode>
        <clusternode name="127.0.0.2" nodeid="2"><altname name="127.0.1.2"/></clusternode>
        <clusternode name="127.0.0.3" nodeid="3"/></clusternodes></cluster>"#;

    fn seen_by(me: NodeId, text: &str) -> (Places, Vec<String>) {
        Places::known(&Conf::parse("c", text).unwrap(), me).unwrap()
    }

    #[test]
    fn a_second_link_is_where_both_ends_have_an_altname() {
        let (seen, wrong) = seen_by(NodeId(1), CONF);
        assert_eq!(seen.addresses(NodeId(1))[&NodeId(2)], ["127.0.0.2:7000", "127.0.1.2:7000"]);
        assert_eq!(seen.addresses(NodeId(1))[&NodeId(3)], ["127.0.0.3:7000"]);
        assert_eq!(seen_by(NodeId(3), CONF).0.addresses(NodeId(3))[&NodeId(2)], ["127.0.0.2:7000"]);
        assert_eq!(wrong, Vec::<String>::new());
        assert!(Places::known(&Conf::parse("c", CONF).unwrap(), NodeId(4)).is_err());
    }

    #[test]
    fn an_altnet_witness_has_its_link_to_the_second_addresses() {
        let text = CONF.replace("nodeid=\"3\"", "nodeid=\"3\" witness=\"1\" altnet=\"1\"");
        // Its /etc/hosts may give a host's name the second address too.
        for text in [&text, &text.replace("127.0.0.2", "127.0.1.2")] {
            let (witness, wrong) = seen_by(NodeId(3), text);
            assert_eq!(witness.addresses(NodeId(3))[&NodeId(2)], ["127.0.1.2:7000"]);
            assert_eq!(wrong, Vec::<String>::new());
        }
        let (host, _) = seen_by(NodeId(1), &text);
        let sources = host.others.iter().map(|place| place.source(0, &first(&host.own)).unwrap().to_string());
        assert_eq!(sources.collect::<Vec<_>>(), ["127.0.0.1:7000", "127.0.1.1:7000"]);
    }

    #[test]
    fn others_may_be_unknown_and_this_node_may_not() {
        let text = CONF.replace("127.0.0.3", "nobody.invalid");
        assert!(Places::known(&Conf::parse("c", &text).unwrap(), NodeId(3)).is_err());
        let (places, wrong) = seen_by(NodeId(1), &text);
        assert_eq!(places.others.iter().map(|place| place.node).collect::<Vec<_>>(), [NodeId(2)]);
        assert!(matches!(&wrong[..], [why] if why.starts_with("node nobody.invalid: ")), "{wrong:?}");
    }

    #[test]
    fn an_address_of_two_nodes_keeps_no_daemon_from_starting() {
        let (places, wrong) = seen_by(NodeId(1), &CONF.replace("127.0.1.2", "127.0.0.3"));
        assert_eq!(places.others.len(), 2);
        assert_eq!(wrong, ["node 127.0.0.3: 127.0.0.3 is the address of 127.0.0.2 as well"]);
    }
}

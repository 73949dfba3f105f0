//! The edits of cluster.conf by which one node takes the place of another.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use cluster_conf::edit::with_version;
use cluster_conf::{ClusterNode, Conf};
use roxmltree::Node;

use super::Xml;

/// Begins a comment in the element of a node that is on its way out. The next word is the name of its successor.
/// XML forbids `--` in a comment, so `--` in the name is written as `-*-`.
const SUCCESSOR: &str = " cluster-setup is replacing this node by ";
/// Begins a comment in the element of a successor. The name of the former node follows, and the ids of its disks.
const DISKS: &str = " cluster-setup takes over the disks of ";

impl Xml {
    /// Notes which disks the node `old` leaves to the node `name`. The cluster forgets that with the node, and such a disk
    /// may come back before it has left its group.
    pub fn note_disks(&mut self, name: &str, old: &str, ids: &[String]) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        self.add_comment(name, &format!("{DISKS}{} {}", escaped_for_comment(old), ids.join(" ")))
    }

    /// The former node of each disk that [`Self::note_disks`] has noted.
    pub fn former_disks(text: &str) -> BTreeMap<String, String> {
        let mut hosts = BTreeMap::new();
        for note in text.split(DISKS).skip(1) {
            let mut words = note.split("-->").next().unwrap_or_default().split_whitespace();
            let name = words.next().unwrap_or_default().replace('*', "");
            hosts.extend(words.map(|id| (id.to_owned(), name.clone())));
        }
        hosts
    }

    fn add_comment(&mut self, node: &str, text: &str) -> Result<()> {
        self.set(&[("clusternodes", None), ("clusternode", Some(node)), ("comment", None)], &[])?;
        self.0 = self.0.replace("<comment/>", &format!("<!--{text} -->"));
        Ok(())
    }

    /// Gives the place of the node `old`, with its votes and its fence devices, to another machine.
    pub fn replace_node(&mut self, old: &str, name: &str, id: u64, altname: Option<Ipv4Addr>) -> Result<()> {
        self.note_id(id)?;
        self.rename_successor(old, name);
        let node = [("clusternodes", None), ("clusternode", Some(old))];
        self.remove(&[node[0], node[1], ("altname", None)])?;
        if let Some(altname) = altname {
            self.set(&[node[0], node[1], ("altname", Some(&altname.to_string()))], &[])?;
        }
        for (attribute, value) in [("nodeid", id.to_string()), ("name", name.to_owned())] {
            let range = self.read_element(&node, |it| Some(it.attribute_node(attribute)?.range_value()))?.flatten();
            let range = range.context(
                "a node has no nodeid in cluster.conf: first give each node its id from `cluster-stat nodes' \
                 as nodeid: see cluster-conf(8)",
            )?;
            self.0.replace_range(range, &value);
        }
        Ok(())
    }

    /// Notes that the node `name` is to take the place of `old`, and gives it the same votes.
    pub fn set_successor(&mut self, old: &ClusterNode, name: &str) -> Result<()> {
        self.rename_successor(&old.name, name);
        let nodes = ("clusternodes", None);
        let start = self.read_element(&[nodes, ("clusternode", Some(name))], |node| node.range().start)?;
        if old.votes == 0
            && let Some(start) = start
        {
            self.0.insert_str(start + "<clusternode".len(), " votes=\"0\"");
        }
        self.add_comment(&old.name, &format!("{SUCCESSOR}{}", escaped_for_comment(name)))
    }

    /// The node that [`Self::set_successor`] has noted for the node `old`.
    pub fn successor<'a>(conf: &'a Conf, old: &str) -> Option<&'a ClusterNode> {
        let noted = |node: Node<'_, '_>| {
            let mut comments = node.children().filter(Node::is_comment);
            comments.find_map(|it| conf.find(&it.text()?.strip_prefix(SUCCESSOR)?.trim().replace('*', "")).ok())
        };
        let xml = Self(conf.text.clone());
        let Ok(Some(successor)) = xml.read_element(&[("clusternodes", None), ("clusternode", Some(old))], noted) else {
            return None;
        };
        successor
    }

    /// A successor may itself be replaced before it has taken over.
    fn rename_successor(&mut self, old: &str, new: &str) {
        let comment = |name: &str| format!("{SUCCESSOR}{} ", escaped_for_comment(name));
        self.0 = self.0.replace(&comment(old), &comment(new));
    }

    /// Takes the node out as `cluster-leave --remove` does, if that has not happened, and its fence devices too.
    pub fn remove_node(&mut self, node: &ClusterNode) -> Result<()> {
        let conf = Conf::parse("cluster.conf", &self.0)?;
        if conf.node(node.id).is_some() {
            self.0 = with_version(&cluster_conf::without(&self.0, node.id)?, conf.version)?;
        }
        self.remove_unused_devices(node)
    }

    /// Takes its fence devices from the node.
    pub fn remove_devices(&mut self, node: &ClusterNode) -> Result<()> {
        for tag in ["fence", "unfence"] {
            self.remove(&[("clusternodes", None), ("clusternode", Some(&node.name)), (tag, None)])?;
        }
        self.remove_unused_devices(node)
    }

    fn remove_unused_devices(&mut self, of: &ClusterNode) -> Result<()> {
        for device in of.all_methods().flat_map(|method| &method.devices).chain(&of.unfence) {
            let name = Some(device.name.as_str());
            let is_use = |it: Node<'_, '_>| it.has_tag_name("device") && it.attribute("name") == name;
            if self.read_element(&[], |root| root.descendants().any(is_use))? == Some(false) {
                self.remove(&[("fencedevices", None), ("fencedevice", name)])?;
            }
        }
        Ok(())
    }
}

fn escaped_for_comment(name: &str) -> String {
    name.replace("--", "-*-").replace("--", "-*-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_of_a_successor_follows_its_replacement_and_goes_with_the_old_node() {
        let conf = |xml: &Xml| Conf::parse("", &xml.0).unwrap();
        let mut xml = Xml::new("c");
        (1..=2).try_for_each(|id| xml.add_node(&format!("n{id}"), id, false, None)).unwrap();
        let old = ClusterNode { votes: 0, ..conf(&xml).nodes[1].clone() };
        xml.add_node("a---b", 3, false, None).unwrap();
        xml.set_successor(&old, "a---b").unwrap();
        assert_eq!(Xml::successor(&conf(&xml), "n1"), None);
        xml.replace_node("a---b", "n4", 4, None).unwrap();
        assert_eq!(Xml::successor(&conf(&xml), "n2").map(|it| (&*it.name, it.votes)), Some(("n4", 0)));
        xml.remove_node(&old).unwrap();
        assert!(!xml.0.contains(SUCCESSOR) && conf(&xml).version == 1, "{}", xml.0);
    }

    #[test]
    fn a_successor_stays_one_of_a_pair_and_keeps_only_the_fence_device_of_its_own_machine() {
        for is_same_machine in [false, true] {
            let mut xml = Xml::new("c");
            for (node, id) in [("n1", 1), ("n2", 2)] {
                xml.add_node(node, id.into(), false, Some(Ipv4Addr::new(192, 0, 2, id))).unwrap();
                xml.set_device(node, &format!("apc-{node}"), &[("agent", "fence_apc")]).unwrap();
            }
            xml.make_pair().unwrap();
            if !is_same_machine {
                xml.remove_devices(&Conf::parse("", &xml.0).unwrap().nodes[1]).unwrap();
            }
            xml.replace_node("n2", "new", 3, Some(Ipv4Addr::new(192, 0, 2, 9))).unwrap();
            let conf = Conf::parse("", &xml.0).unwrap();
            let nodes: Vec<_> = conf.nodes.iter().map(|it| (&*it.name, it.id.0, it.unproven.len())).collect();
            assert_eq!((conf.two_node, nodes), (true, vec![("n1", 1, 1), ("new", 3, is_same_machine.into())]));
            assert_eq!(
                ["apc-n2", "192.0.2.2", "192.0.2.9"].map(|it| xml.0.contains(it)),
                [is_same_machine, false, true]
            );
        }
    }
}

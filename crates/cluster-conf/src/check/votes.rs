//! The part of the check of cluster.conf that finds out whether one failure can stop the cluster: with an even number
//! of votes, or with only one network. It also checks witnesses, the nodes that only vote, and `altname`, a node's name
//! on the second network.

use roxmltree::Node;

use super::{Findings, child, clusternodes, node_of};
use crate::Conf;

pub fn check<'a>(root: Node<'a, '_>, conf: &Conf, findings: &mut Findings<'a, '_>) {
    let Some(list) = child(root, "clusternodes") else { return };
    let votes = conf.voters().len();
    if votes.is_multiple_of(2) && !conf.two_node {
        let may_be_pair = votes == 2 && conf.nodes.iter().all(|node| !node.witness);
        let other_way = if may_be_pair { ", or two_node=\"1\"" } else { "" };
        let what = format!(
            "{votes} votes: a cluster cut in two halves stops on both sides; add a clusternode with \
             witness=\"1\"{other_way}"
        );
        findings.warning(list, what);
    }

    for element in clusternodes(root) {
        let Some(node) = node_of(conf, element) else { continue };
        if element.attribute("altnet") == Some("1") && !node.altnet {
            findings.error(element, format!("{}: altnet is only for a witness without an <altname>", node.name));
        }
        if !node.witness {
            continue;
        }
        if node.votes == 0 {
            findings.error(element, format!("{} is a witness without a vote: it would do nothing", node.name));
        }
        if !node.methods.is_empty() {
            let what = format!("{} is a witness: it is never fenced, so it needs no methods", node.name);
            findings.warning(element, what);
        }
    }

    if conf.nodes.iter().all(|node| node.witness) {
        findings.error(list, "every node is a witness: none could hold a lock");
    }
    if conf.nodes.len() < 2 {
        return;
    }
    if conf.nodes.iter().all(|node| node.altname.is_none()) {
        let what = "one network only: when its switch restarts, all nodes lose each other; give each node an <altname>";
        findings.warning(list, what);
    } else {
        for element in clusternodes(root).filter(|element| child(*element, "altname").is_none()) {
            let name = element.attribute("name").unwrap_or_default();
            findings.warning(element, format!("{name} has no <altname>, but other nodes have: it has only one link"));
        }
    }

    // Each name and altname found so far, with the name of its node.
    let mut taken: Vec<(&str, &str)> = conf.nodes.iter().map(|node| (node.name.as_str(), node.name.as_str())).collect();
    for element in clusternodes(root) {
        let name = element.attribute("name").unwrap_or_default();
        let Some(alt) = child(element, "altname") else { continue };
        let altname = alt.attribute("name").unwrap_or_default();
        match taken.iter().find(|(other, _)| *other == altname) {
            Some((_, of)) if *of == name => {
                findings.error(alt, format!("the altname of {name} is its name: two links over one network"));
            }
            Some((_, of)) => findings.error(alt, format!("the altname of {name} leads to {of}: {altname}")),
            None => taken.push((altname, name)),
        }
    }
}

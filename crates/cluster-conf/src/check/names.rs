//! The part of the check of cluster.conf that compares the names of elements and attributes, and their values, with the
//! [`schema`]. It finds typing errors, and suggests the name that was meant.

use nines_cli::did_you_mean;
use roxmltree::Node;

use super::{Findings, MAX_FINDINGS, Severity, child};
use crate::schema::{self, Element};

/// How many levels of elements are checked. No known element is deeper.
const MAX_DEPTH: usize = 16;

pub fn check<'a>(root: Node<'a, '_>, findings: &mut Findings<'a, '_>) {
    if root.has_tag_name("cluster")
        && let Some(element) = schema::element("cluster")
    {
        check_element(root, element, MAX_DEPTH, findings);
        unused_devices(root, findings);
    }
}

fn check_element<'a>(node: Node<'a, '_>, element: &Element, levels_left: usize, findings: &mut Findings<'a, '_>) {
    if element.open || levels_left == 0 || findings.is_full() {
        return;
    }
    for attribute in node.attributes().take(MAX_FINDINGS) {
        let name = attribute.name();
        let Some((_, kind)) = element.attributes.iter().find(|(known, _)| *known == name) else {
            let known = element.attributes.iter().map(|(known, _)| *known);
            let what =
                format!("`{name}' of <{}> is unknown and ignored{}", element.name, did_you_mean("", name, known));
            findings.add(Severity::Warning, attribute.range().start, what);
            continue;
        };
        if let Some(wanted) = kind.refuses(attribute.value()) {
            let what = format!("{name}=`{}' of <{}> is not {wanted}", attribute.value(), element.name);
            let severity = if is_read(element.name, name) { Severity::Error } else { Severity::Warning };
            findings.add(severity, attribute.range().start, what);
        }
    }

    for child in node.children().filter(Node::is_element) {
        if findings.is_full() {
            return;
        }
        let name = child.tag_name().name();
        match schema::element(name) {
            Some(known) if element.children.contains(&name) => check_element(child, known, levels_left - 1, findings),
            _ => {
                let elsewhere = schema::ELEMENTS.iter().find(|other| other.children.contains(&name));
                let hint = match elsewhere {
                    Some(parent) => format!(": it belongs in <{}>", parent.name),
                    None => did_you_mean("", name, element.children.iter().copied()),
                };
                findings.warning(child, format!("<{name}> is unknown in <{}> and ignored{hint}", element.name));
            }
        }
    }
}

/// Whether cluster-join reads this value and refuses the file if it is wrong.
fn is_read(element: &str, attribute: &str) -> bool {
    match element {
        "cluster" | "clusternode" | "fence_daemon" | "watchdog" => {
            !["weight", "alias", "skip_undefined"].contains(&attribute)
        }
        "cman" => ["two_node", "expected_votes", "port"].contains(&attribute),
        "totem" => attribute == "token",
        _ => false,
    }
}

/// Reports fence devices that no method uses, and two devices with the same name.
fn unused_devices<'a>(root: Node<'a, '_>, findings: &mut Findings<'a, '_>) {
    let Some(list) = child(root, "fencedevices") else { return };
    let used: std::collections::BTreeSet<&str> = root
        .descendants()
        .filter(|node| node.has_tag_name("device"))
        .filter_map(|device| device.attribute("name"))
        .collect();
    let mut seen = std::collections::BTreeSet::new();
    for device in list.children().filter(|child| child.has_tag_name("fencedevice")) {
        let Some(name) = device.attribute("name") else {
            findings.error(device, "a fencedevice without a name: no method can use it");
            continue;
        };
        let is_first = seen.insert(name);
        if !is_first {
            findings.error(device, format!("a second fencedevice `{name}'"));
        } else if !used.contains(name) {
            findings.warning(device, format!("fence device `{name}' is in no method"));
        }
    }
}

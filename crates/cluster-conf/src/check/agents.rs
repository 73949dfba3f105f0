//! The part of the check of cluster.conf that needs this host: it asks the installed fence agents about the options of
//! their devices, whether a method can turn a node off, and whether the names of the nodes have usable addresses.

use roxmltree::Node;

use super::{Findings, Severity, all_methods, child, clusternodes, node_of};
use crate::fence::is_manual_agent;
use crate::{Conf, Device, Method};

/// Answers questions about fence agents and names. The caller implements it, because this crate runs no programs.
pub trait Agents {
    /// Why the method cannot turn a node off, or `None` if it can.
    fn method(&self, method: &Method) -> Option<String>;

    /// What is wrong with the device, according to its agent.
    fn device(&self, device: &Device) -> Vec<(Severity, String)>;

    /// What is wrong with the address that this host finds for the name of a node.
    fn name(&self, _name: &str) -> Option<String> {
        None
    }
}

pub fn check<'a>(root: Node<'a, '_>, conf: &Conf, agents: &dyn Agents, findings: &mut Findings<'a, '_>) {
    for element in clusternodes(root) {
        let Some(node) = node_of(conf, element) else { continue };
        for named in std::iter::once(element).chain(child(element, "altname")) {
            if let Some(what) = named.attribute("name").and_then(|name| agents.name(name)) {
                findings.add_at_attribute(Severity::Warning, named, "name", what);
            }
        }
        // `node` has the same methods and devices as the element, in the same order.
        for (at, method) in all_methods(element).zip(node.all_methods()) {
            if let Some(why) = agents.method(method)
                && !method.devices.is_empty()
            {
                findings.error(at, format!("method `{}' of {}: {why}", method.name, node.name));
            }
            ask(at, &method.devices, agents, findings);
        }
        if let Some(unfence) = child(element, "unfence") {
            ask(unfence, &node.unfence, agents, findings);
        }
    }
}

/// Reports what the agents find wrong with `devices`. `at` is the XML element that contains these devices.
fn ask<'a>(at: Node<'a, '_>, devices: &[Device], agents: &dyn Agents, findings: &mut Findings<'a, '_>) {
    for (element, device) in super::devices(at).zip(devices).filter(|(_, device)| !is_manual_agent(&device.agent)) {
        for (severity, what) in agents.device(device) {
            findings.add_at_attribute(severity, element, "name", what);
        }
    }
}

//! The checks of cluster.conf that are about fencing. They find fence devices that cannot work, or that would fence
//! another node. A plug is the option that selects one machine on a device that switches several.

use std::collections::BTreeMap;

use roxmltree::Node;

use super::{Findings, Severity, all_methods, child, clusternodes, devices, methods, node_of};
use crate::Conf;
use crate::bound::grace_of_pair;
use crate::fence::{ADDRESS, PLUG, Watchdog, is_manual_agent, leaves_running};
use crate::secret::{HIDDEN, is_secret_of};

/// More agent options that select the machine to switch, like [`PLUG`]. Only a few agents have them.
const RARE_PLUG: [&str; 5] = ["uuid", "module_name", "modulename", "systemid", "systems_uri"];
/// Attributes that select one of several devices at the same address.
const WITHIN: [&str; 5] = ["ipport", "target", "switch", "managed", "suborg"];
/// Agents that find the machine by the node's name, so that they need no plug.
const BY_NODE: [&str; 6] =
    ["fence_aoemask", "fence_scsi", "fence_mpath", "fence_kdump", "fence_sanlock", "fence_dummy"];
/// Programs that people name as agents to try a cluster without a fence device.
const PRETEND: [&str; 8] = ["true", "echo", "cat", "logger", "sleep", "fence_dummy", "fence_true", "fence_null"];

/// What identifies a power outlet.
///
/// Two devices count as the same if they may switch the same outlet, which is reason enough for a finding. The crate
/// `fence` has to be certain that two devices are the same, so it compares all attributes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Outlet<'a> {
    agent: &'a str,
    /// The device's address or, if it has none, its name.
    device: &'a str,
    plug: Option<&'a str>,
    /// The values of the [`WITHIN`] attributes.
    within: Vec<&'a str>,
}

pub fn check<'a>(root: Node<'a, '_>, conf: &Conf, findings: &mut Findings<'a, '_>) {
    wrong_nodes(root, findings);
    hidden_secrets(root, findings);
    false_agents(root, findings);
    missing_methods(root, conf, findings);
    two_node(root, conf, findings);
}

/// Reports every method that leaves its node running, instead of switching it off. Works on the XML, because the reader
/// refuses a file with such a method and returns no `Conf`.
pub fn leave_running<'a>(root: Node<'a, '_>, findings: &mut Findings<'a, '_>) {
    for element in clusternodes(root) {
        let agents = |of| -> Vec<String> { devices(of).map(|device| findings.agent_of(device).to_owned()).collect() };
        let unfence = child(element, "unfence").map(agents).unwrap_or_default();
        let name = element.attribute("name").unwrap_or_default();
        let mut faults = Vec::new();
        for method in all_methods(element) {
            if let Some(why) = leaves_running(&agents(method), &unfence) {
                faults.push((method, why));
            }
        }
        for (method, why) in faults {
            let label = method.attribute("name").unwrap_or_default();
            findings.error(method, format!("method `{label}' of {name}: {why}"));
        }
    }
}

/// Reports devices that would fence another node, and devices that fail together with their own node.
fn wrong_nodes<'a>(root: Node<'a, '_>, findings: &mut Findings<'a, '_>) {
    // Agents that cut a node off from its disks have a list of these disks instead of an address.
    let addresses = [&ADDRESS[..], &["devices"]].concat();
    let plugs = [PLUG, RARE_PLUG].concat();
    // For each outlet found so far, the first node that uses it.
    let mut users: BTreeMap<Outlet<'_>, &str> = BTreeMap::new();
    for element in clusternodes(root) {
        let Some(node) = element.attribute("name") else { continue };
        let altname = child(element, "altname").and_then(|alt| alt.attribute("name"));
        for device in all_methods(element).flat_map(devices) {
            let agent = findings.agent_of(device);
            let name = device.attribute("name").unwrap_or_default();
            if let Some(other) = findings.option(device, &["nodename"])
                && other != node
            {
                let what = format!("fence device `{name}' of {node} has nodename=\"{other}\": it would fence {other}");
                findings.add_at_attribute(Severity::Error, device, "nodename", what);
            }
            if is_manual_agent(agent) {
                continue;
            }
            let address = findings.option(device, &addresses);
            if let Some(address) = address
                && (address == node || altname == Some(address))
            {
                let what = format!(
                    "fence device `{name}' of {node} is at {address}, which is {node} itself: it does not answer when {node} is lost"
                );
                findings.add_at_attribute(Severity::Error, device, "name", what);
            }
            if BY_NODE.contains(&agent) {
                continue;
            }
            let plug = findings.option(device, &plugs);
            let within = WITHIN.iter().filter_map(|name| findings.option(device, &[name])).collect();
            // Devices with the same address are the same device, whatever their names. A device without an address is
            // identified by its name.
            let outlet = Outlet { agent, device: address.unwrap_or(name), plug, within };
            let other = *users.entry(outlet).or_insert(node);
            if other != node {
                let what = match plug {
                    Some(plug) => format!(
                        "plug `{plug}' of fence device `{name}' belongs to {other} already: fencing {node} would fence {other}"
                    ),
                    None => format!(
                        "fence device `{name}' is used for {other} too and has no plug: unless {agent} finds the \
                         plug by the node's name, fencing {node} fences {other}"
                    ),
                };
                let severity = if plug.is_some() || address.is_some() { Severity::Error } else { Severity::Warning };
                findings.add_at_attribute(severity, device, "name", what);
            }
        }
    }
}

/// Reports agents that may report success without switching anything off. Then a lost node's domains run twice.
fn false_agents<'a>(root: Node<'a, '_>, findings: &mut Findings<'a, '_>) {
    for device in clusternodes(root).flat_map(all_methods).flat_map(devices) {
        let agent = findings.agent_of(device);
        let why = match agent {
            _ if PRETEND.contains(&agent) => "switches nothing off",
            _ if !agent.starts_with("fence") => "is not named fence_*, and may be no fence agent",
            _ => continue,
        };
        let Some(declared) = device.attribute("name").and_then(|name| findings.declared.get(name)) else { continue };
        let what = format!(
            "`{agent}' {why}: if it reports success while a lost node still runs, that node's domains start a second \
             time; name the agent of a power switch, or fence_manual"
        );
        findings.add_at_attribute(Severity::Warning, *declared, "agent", what);
    }
}

/// Reports `***` in place of a secret. `cluster-conf show` prints this placeholder for every user but root.
fn hidden_secrets<'a>(root: Node<'a, '_>, findings: &mut Findings<'a, '_>) {
    for node in root.descendants().filter(Node::is_element) {
        for attribute in node.attributes().filter(|it| it.value() == HIDDEN && is_secret_of(node, it.name())) {
            let what = format!(
                "{}=\"{HIDDEN}\" is a placeholder, because only root sees secrets: enter the real value, or edit the \
                 output that root gets from `cluster-conf show'",
                attribute.name()
            );
            findings.add_at_attribute(Severity::Error, node, attribute.name(), what);
        }
    }
}

/// Reports nodes that can only be fenced by hand, and nodes whose storage access nothing restores after a fencing.
fn missing_methods<'a>(root: Node<'a, '_>, conf: &Conf, findings: &mut Findings<'a, '_>) {
    let some_have = conf.nodes.iter().any(|node| !node.methods.is_empty());
    let watchdog = conf.watchdog.is_some();
    for element in clusternodes(root) {
        let Some(node) = node_of(conf, element).filter(|node| !node.witness) else { continue };
        let name = &node.name;
        let at = child(element, "fence").unwrap_or(element);
        if node.methods.is_empty() {
            if some_have && !watchdog {
                let what = format!(
                    "{name} has no fence method, but other nodes have: if it is lost, its locks wait for \
                     `cluster-fence --ack {name}'"
                );
                findings.warning(at, what);
            }
            continue;
        }
        for method in methods(element) {
            if devices(method).next().is_none() {
                let label = method.attribute("name").unwrap_or_default();
                findings.warning(method, format!("method `{label}' of {name} has no device, so it always fails"));
            }
            if let Some(device) = devices(method).find(|device| findings.agent_of(*device) == "fence_pcmk") {
                let what = format!(
                    "fence_pcmk asks Pacemaker to fence {name}: without Pacemaker, name the device's own agent"
                );
                findings.warning(device, what);
            }
        }
        let agents = || node.methods.iter().flat_map(|method| &method.devices).map(|device| device.agent.as_str());
        if agents().any(|agent| agent == "fence_aoemask") && node.unfence.is_empty() {
            let what = format!(
                "fence_aoemask takes {name}'s access to its targets away and nothing restores it: add an <unfence> with \
                 the same device and action=\"on\""
            );
            findings.warning(at, what);
        }
        let manual = agents().next().is_some() && agents().all(is_manual_agent);
        if manual && !watchdog {
            let what = format!(
                "fence_manual is all that can fence {name}: if it is lost, its locks wait until a person has switched \
                 it off and runs `cluster-fence --ack {name}'"
            );
            findings.warning(at, what);
        }
    }

    if !some_have && !watchdog && conf.nodes.len() > 1 && !conf.two_node {
        let at = child(root, "clusternodes").unwrap_or(root);
        let what = "no node has a fence method and there is no <watchdog>: the locks of a lost node wait for \
                    `cluster-fence --ack NODE'";
        findings.warning(at, what);
    }
}

fn two_node<'a>(root: Node<'a, '_>, conf: &Conf, findings: &mut Findings<'a, '_>) {
    if !conf.two_node {
        return;
    }
    let at = child(root, "cman").unwrap_or(root);
    if conf.watchdog.is_none() && conf.nodes.iter().all(|node| node.methods.is_empty()) {
        let what = "two_node=\"1\" without fencing: when one node is lost, the other stops until somebody types `cluster-fence --ack'";
        findings.add_at_attribute(Severity::Warning, at, "two_node", what);
    }
    if let Some(watchdog) = &conf.watchdog {
        pair_with_watchdog(root, conf, watchdog, findings);
    }
    let delays: Vec<(Node<'a, '_>, &str)> = clusternodes(root)
        .filter_map(|element| {
            methods(element)
                .flat_map(devices)
                .find_map(|device| findings.option(device, &["delay"]).map(|delay| (device, delay)))
        })
        .collect();
    if let [(_, first), (device, second)] = delays[..] {
        // Equal delays are fine: then the node with the lower id fences first.
        let close = match (first.parse::<f64>(), second.parse::<f64>()) {
            (Ok(first), Ok(second)) => first != second && (first - second).abs() < conf.token.as_secs_f64(),
            _ => false,
        };
        if close {
            let what = format!(
                "delay=\"{first}\" and delay=\"{second}\": when the link between the two nodes breaks, each fences the \
                 other; the delays must differ by more than the token"
            );
            findings.add_at_attribute(Severity::Warning, device, "delay", what);
        }
    }
}

/// Checks whether a node of a pair has time to fence its lost peer. Without the peer, the node has no quorum and so no
/// lease. Its own watchdog then resets it, unless it fences the peer first.
fn pair_with_watchdog<'a>(root: Node<'a, '_>, conf: &Conf, watchdog: &Watchdog, findings: &mut Findings<'a, '_>) {
    let at = child(root, "watchdog").unwrap_or(root);
    if conf.nodes.iter().any(|node| node.methods.is_empty()) {
        let what = "two_node=\"1\" with a <watchdog> and a node without a fence method: when that node is lost, the \
                    other resets itself too, because it cannot fence it";
        findings.add_at_attribute(Severity::Warning, at, "device", what);
    }
    // The peer's daemon may only be restarting. So this node waits for one watchdog timeout before it fences the peer.
    let needed = grace_of_pair(conf.fence_daemon.post_fail_delay.max(watchdog.timeout));
    if watchdog.quorum_grace < needed {
        let what = format!(
            "two_node=\"1\" with a <watchdog>: when one node is lost, the other has {} s to fence it before it resets \
             itself: set quorum_grace to {} or more",
            (watchdog.quorum_grace + conf.token).as_secs(),
            needed.as_secs()
        );
        findings.add_at_attribute(Severity::Warning, at, "quorum_grace", what);
    }
}

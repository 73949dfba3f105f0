//! The types for the fencing part of cluster.conf: devices, methods, delays, the watchdog. An agent is the program that
//! controls a fence device, such as a power switch. A method is a set of devices that together switch one node off.

use std::time::Duration;

/// One device of a method, with the attributes of `<fencedevice>` and `<device>` merged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// The fencedevice's name.
    pub name: String,
    /// The name of the agent's program without a directory, such as `fence_ipmilan`.
    pub agent: String,
    /// All other attributes in the order of the file. Those of the `<device>` override those of the `<fencedevice>`.
    pub attributes: Vec<(String, String)>,
}

/// The agent's name without its directory, if the file gives one of the usual directories.
#[must_use]
pub fn agent_name(given: &str) -> &str {
    ["/usr/sbin/", "/usr/bin/", "/sbin/", "/bin/"].iter().find_map(|folder| given.strip_prefix(folder)).unwrap_or(given)
}

/// One way to fence a node. All of its devices have to succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Method {
    pub name: String,
    pub devices: Vec<Device>,
}

/// The names of the agent option that selects one machine on a device that switches several. Newest name first.
pub const PLUG: [&str; 5] = ["plug", "port", "blade", "fm", "domain"];
/// The names of the option with the address of the device, the newest first.
pub const ADDRESS: [&str; 3] = ["ip", "ipaddr", "hostname"];

/// How long an agent may take if its device has no `timeout`. If the device's options ask for pauses, these are added.
pub const AGENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether the node must be fenced by hand. Old files say so with the agent `fence_manual`, which is not a program.
#[must_use]
pub fn is_manual_agent(agent: &str) -> bool {
    agent == "fence_manual"
}

/// The fence agents, of Debian and of this project, that leave a node running. They cut it off from its storage or from
/// the network, or do nothing to it.
const LEAVE_RUNNING: [&str; 11] = [
    "fence_aoemask",
    "fence_brocade",
    "fence_cisco_mds",
    "fence_compute",
    "fence_crosslink",
    "fence_evacuate",
    "fence_heuristics_ping",
    "fence_ifmib",
    "fence_mpath",
    "fence_sanbox2",
    "fence_scsi",
];

/// Says why a method with these `agents` does not stop a node, or returns `None` if it does. `unfence` has the agents
/// of the node's `<unfence>`.
///
/// A node that is only cut off from its storage keeps running, and its domains keep their addresses. When
/// it is unfenced, perhaps at once, it writes again. Only a power device stops it for certain.
pub(crate) fn leaves_running(agents: &[String], unfence: &[String]) -> Option<String> {
    let known = |agent: &String| LEAVE_RUNNING.contains(&agent.as_str());
    if agents.is_empty() || !agents.iter().all(|agent| known(agent) || unfence.contains(agent)) {
        return None;
    }
    let names = agents.join(" and ");
    Some(if agents.iter().all(known) {
        format!("{names} alone leaves the node and its domains running: add a power device to the same method")
    } else {
        format!(
            "{names} is undone by <unfence>: add a power device to the same method, or, if this is one, remove it from <unfence>"
        )
    })
}

/// The settings of `<fence_daemon>`: when a node is fenced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FenceDaemon {
    /// How long a starting cluster waits for a node to join before it fences the node. The time counts from the first
    /// majority. `None`: there is no limit.
    pub post_join_delay: Option<Duration>,
    /// The pause between the loss of a node and its fencing.
    pub post_fail_delay: Duration,
    /// How long a host may take to boot before it is fenced. This counts only for a host that was shut down properly or
    /// went down with the whole site, and only while nobody waits for its locks.
    pub boot_delay: Duration,
    /// Nodes that have never joined count as off, and are not fenced.
    pub clean_start: bool,
    /// The pause before the methods are tried again, after all of them have failed.
    pub override_time: Duration,
}

impl Default for FenceDaemon {
    fn default() -> Self {
        Self {
            post_join_delay: Some(Duration::from_secs(6)),
            post_fail_delay: Duration::ZERO,
            boot_delay: Duration::from_secs(600),
            clean_start: false,
            override_time: Duration::from_secs(3),
        }
    }
}

/// `<watchdog>`: hosts reset themselves when they are no longer members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watchdog {
    /// The device file, `/dev/watchdog` of the driver `xen_wdt` on Xen.
    pub device: String,
    /// The time from the last feeding to the reset, in whole seconds.
    pub timeout: Duration,
    /// How long a host without a majority goes on feeding the watchdog after its lease has ended.
    pub quorum_grace: Duration,
}

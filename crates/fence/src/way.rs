//! Chooses how a device switches a node off, so that its agent's success proves that the node has been off.
//!
//! The agents of the fence-agents package wait until the device reports `off`, and list the parameter `power_timeout`
//! for that. With `method="cycle"` they do not wait: the device accepts the command, and the node runs on for a moment.
//! Agents that administrators write themselves may return too early as well. So after such an agent has succeeded, the
//! device's status is queried, if the agent supports that.

use cluster_conf::Device;

use crate::metadata::Metadata;

/// Agents that wait until the node is off, although their metadata have no `power_timeout`. They learn that it is off
/// from `fence_virtd`, from the kernel that writes the node's crash dump, or from our AoE targets.
const AGENTS_THAT_WAIT: [&str; 4] = ["fence_xvm", "fence_virt", "fence_kdump", "fence_aoemask"];

/// How one device is switched off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Way {
    /// The action for the agent; `None` means the agent's default.
    pub action: Option<String>,
    /// After the agent's success, the device must also report `off`.
    pub confirm: bool,
    /// cluster.conf asks for a reboot, but the device is only switched off: it has to be switched on again.
    pub on_again: bool,
    /// cluster.conf asks for `method="cycle"`, but separate `off` and `on` steps are used instead.
    pub replaces_cycle: bool,
}

impl Way {
    /// The way to do `action` with this device. It depends on the agent's metadata.
    #[must_use]
    pub fn of(device: &Device, action: Option<&str>, metadata: Option<&Metadata>) -> Self {
        let reboots = match action {
            Some(action) => action == "reboot",
            None => metadata.is_none_or(Metadata::reboots),
        };
        // An agent without metadata is taken to offer every action.
        let offers = |action| metadata.is_none_or(|metadata| metadata.offers(action));
        let cycles = reboots && asks_for_cycle(device, metadata);
        let confirm = metadata.is_some_and(|metadata| {
            let waits_itself =
                AGENTS_THAT_WAIT.contains(&device.agent.as_str()) || metadata.parameter("power_timeout").is_some();
            !waits_itself && metadata.offers("status")
        });
        let may_return_early = cycles || confirm;
        if reboots && may_return_early && offers("off") && offers("on") {
            return Self { action: Some("off".into()), confirm, on_again: true, replaces_cycle: cycles };
        }
        // After a reboot the device reports `on`, so there is nothing to confirm.
        Self { action: action.map(Into::into), confirm: confirm && !reboots, on_again: false, replaces_cycle: false }
    }
}

/// Whether cluster.conf asks for `method="cycle"` although it is not the agent's default. Agents that cycle by default
/// are safe, because they wait until the cycle is over.
fn asks_for_cycle(device: &Device, metadata: Option<&Metadata>) -> bool {
    let is_cycle = |value: &str| value.trim().eq_ignore_ascii_case("cycle");
    let chosen = device.attributes.iter().rfind(|(name, _)| name.eq_ignore_ascii_case("method"));
    let default = metadata.and_then(|metadata| metadata.parameter("method")?.default.as_deref());
    chosen.is_some_and(|(_, value)| is_cycle(value)) && !default.is_some_and(is_cycle)
}

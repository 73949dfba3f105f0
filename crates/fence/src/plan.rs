//! Decides in which order the devices of a method are switched off and on.
//!
//! A node with two power supplies is off only while both are off. So if several devices should each reboot the node,
//! all are switched off first, and then all are switched on. The node counts as fenced as soon as all are off, even if
//! it does not come on again.

use cluster_conf::{Device, Method};

use crate::options;

/// One call of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step<'a> {
    pub device: &'a Device,
    /// `None` means the agent's default: `reboot` for power, and `off` for agents that cut a node off from its
    /// storage or network.
    pub action: Option<String>,
}

/// The steps of a method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan<'a> {
    /// The steps that switch the node off. When all of them have succeeded, the node is fenced.
    pub off: Vec<Step<'a>>,
    /// The steps that switch devices on again, after the `off` steps.
    pub on: Vec<Step<'a>>,
    /// Devices in `off` with no action in cluster.conf. They are switched on again if their agents reboot by default.
    pub by_default: Vec<&'a Device>,
}

/// Why a method can never fence a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("it has no devices")]
    Empty,
    #[error(
        "device {device} has action=\"{action}\", which does not turn a node off: use off or reboot, or on after off"
    )]
    Action { device: String, action: String },
    #[error("device {device} is switched on and never off")]
    NeverOff { device: String },
}

/// Plans the steps of a method.
///
/// # Errors
/// The method cannot turn a node off.
pub fn plan(method: &Method) -> Result<Plan<'_>, PlanError> {
    let mut plan = Plan { off: Vec::new(), on: Vec::new(), by_default: Vec::new() };
    let alone = method.devices.len() == 1;
    for device in &method.devices {
        let step = |action: &str| Step { device, action: Some(action.into()) };
        match options::action(device).as_deref() {
            None if alone => plan.off.push(Step { device, action: None }),
            None => {
                plan.off.push(step("off"));
                plan.by_default.push(device);
            }
            Some("reboot") if !alone => {
                plan.off.push(step("off"));
                plan.on.push(step("on"));
            }
            Some(action @ ("off" | "reboot")) => plan.off.push(step(action)),
            Some("on") => plan.on.push(step("on")),
            Some(action) => {
                return Err(PlanError::Action { device: device.name.clone(), action: action.into() });
            }
        }
    }

    let is_switched_off = |device: &Device| plan.off.iter().any(|off| same_outlet(off.device, device));
    if let Some(on) = plan.on.iter().find(|on| !is_switched_off(on.device)) {
        return Err(PlanError::NeverOff { device: on.device.name.clone() });
    }
    if plan.off.is_empty() { Err(PlanError::Empty) } else { Ok(plan) }
}

/// Whether two devices of cluster.conf certainly switch the same outlet: they may differ only in their action, `delay`
/// and `timeout`.
pub(crate) fn same_outlet(one: &Device, other: &Device) -> bool {
    let outlet = |device: &Device| {
        let mut attributes = device.attributes.clone();
        attributes.retain(|(name, _)| !options::is_action(name) && name != "delay" && name != "timeout");
        attributes.sort();
        (device.name.clone(), device.agent.clone(), attributes)
    };
    outlet(one) == outlet(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(name: &str, attributes: &[(&str, &str)]) -> Device {
        let attributes = attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Device { name: name.into(), agent: format!("fence_{name}"), attributes }
    }

    fn method(devices: &[Device]) -> Method {
        Method { name: "1".into(), devices: devices.to_vec() }
    }

    fn shown(steps: &[Step<'_>]) -> String {
        let one = |step: &Step<'_>| format!("{} {}", step.device.name, step.action.as_deref().unwrap_or("-"));
        steps.iter().map(one).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn a_single_device_does_its_default() {
        let method = method(&[device("a", &[])]);
        let plan = plan(&method).unwrap();
        assert_eq!((shown(&plan.off), shown(&plan.on), plan.by_default.len()), ("a -".into(), String::new(), 0));
    }

    #[test]
    fn all_supplies_are_off_before_the_first_is_on_again() {
        let reboot = [("port", "1"), ("option", "Reboot")];
        for devices in [
            vec![device("a", &reboot), device("b", &[("action", "reboot")])],
            vec![
                device("a", &[("action", "off")]),
                device("a", &[("action", "on")]),
                device("b", &[("action", "off")]),
                device("b", &[("action", "on")]),
            ],
        ] {
            let method = method(&devices);
            let plan = plan(&method).unwrap();
            assert_eq!((shown(&plan.off).as_str(), shown(&plan.on).as_str()), ("a off, b off", "a on, b on"));
        }
        let method = method(&[device("a", &[]), device("b", &[("action", "off")])]);
        let plan = plan(&method).unwrap();
        assert_eq!((shown(&plan.off).as_str(), plan.on.len()), ("a off, b off", 0));
        assert_eq!(plan.by_default, [&method.devices[0]]);
    }

    #[test]
    fn a_method_that_cannot_turn_a_node_off_is_refused() {
        assert_eq!(plan(&method(&[])), Err(PlanError::Empty));
        for action in ["status", "monitor", "metadata", "list", "nmi", ""] {
            let device = device("a", &[("action", action)]);
            let wanted = PlanError::Action { device: "a".into(), action: action.into() };
            assert_eq!(plan(&method(&[device])), Err(wanted));
        }
        let one = device("a", &[("port", "1"), ("action", "off")]);
        let other = device("a", &[("port", "2"), ("action", "on")]);
        assert_eq!(plan(&method(&[one, other])), Err(PlanError::NeverOff { device: "a".into() }));
    }
}

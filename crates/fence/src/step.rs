//! Carries out one step of a plan (see [`crate::plan`]): calls the fence agent that switches one device off or on.

use std::time::Duration;

use cluster_conf::Device;
use cluster_conf::fence::{AGENT_TIMEOUT, is_manual_agent};

use crate::agent::Agents;
use crate::metadata::Metadata;
use crate::options;
use crate::plan::Step;

/// The upper limit for attributes such as `timeout`. A longer time in cluster.conf is reduced to this limit.
const MAX_DURATION: Duration = Duration::from_secs(3600);

impl Agents {
    /// Calls the agent of the step's device. `metadata` is that of the agent, if it has any. Returns a text for people
    /// about what was done.
    pub(crate) fn step(&self, node: &str, step: &Step<'_>, metadata: Option<&Metadata>) -> Result<String, String> {
        let Step { device, action } = step;
        if is_manual_agent(&device.agent) {
            return Err(by_hand(node, &format!("has to be fenced by hand (device {})", device.name)));
        }
        let failed = |why: String| format!("device {}: {why}", device.name);
        if let Some(action) = action
            && let Some(metadata) = metadata
            && metadata.lacks(action)
        {
            return Err(failed(format!("{} does not offer {action}, and would reboot instead", device.agent)));
        }
        let options = options::build(device, node, action.as_deref(), metadata);
        let reply = self.call(&device.agent, &[], &options, deadline(device));
        let reply = reply.map_err(|error| failed(error.to_string()))?;
        if reply.code != Some(0) {
            return Err(failed(reply.ending));
        }
        let done = action.as_deref().map(|action| format!(" {action}")).unwrap_or_default();
        Ok(format!("{} ({}{done})", device.name, device.agent))
    }
}

/// A text for people about a node that no agent can fence: `why`, and what to do.
pub(crate) fn by_hand(node: &str, why: &str) -> String {
    format!("{node} {why}: switch it off, see that it is off, and type `cluster-fence --ack {node}'")
}

/// The timeout for the device's agent: its `timeout` attribute, or else a minute plus `delay` and `power_wait`.
pub(crate) fn deadline(device: &Device) -> Duration {
    match seconds(device, "timeout") {
        Some(timeout) if !timeout.is_zero() => timeout,
        _ => {
            let pauses = ["delay", "power_wait"].into_iter().filter_map(|name| seconds(device, name));
            AGENT_TIMEOUT + pauses.sum::<Duration>()
        }
    }
}

/// The time in the attribute `name`. A wrong value is ignored, so that it cannot prevent a fencing.
pub(crate) fn seconds(device: &Device, name: &str) -> Option<Duration> {
    let (_, value) = device.attributes.iter().rfind(|(given, _)| given == name)?;
    let seconds = value.trim().trim_end_matches('s').parse().ok()?;
    let time = Duration::try_from_secs_f64(seconds).ok()?;
    Some(time.min(MAX_DURATION))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_may_take_as_long_as_its_device_says() {
        let table = [
            ("timeout", "90", 90.0),
            ("timeout", "90.5", 90.5),
            ("timeout", "5s", 5.0),
            ("timeout", "7200", 3600.0),
            ("timeout", "0", 60.0),
            ("timeout", "never", 60.0),
            ("timeout", "-5", 60.0),
            ("timeout", "1e999", 60.0),
            ("delay", "5", 65.0),
            ("power_wait", "4000", 3660.0),
        ];
        for (name, value, wanted) in table {
            let attributes = vec![(name.into(), value.into())];
            let device = Device { name: "a".into(), agent: "fence_a".into(), attributes };
            assert_eq!(deadline(&device), Duration::from_secs_f64(wanted), "{name}={value}");
        }
    }
}

//! Checks a configuration on this host: the fence devices with the installed agents, the node names with the resolver.

use std::cell::Cell;
use std::net::{IpAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use cluster_conf::check::{Agents, Severity};
use cluster_conf::{Device, Method};
use fence::describe::MetadataError;

/// A lookup that fails after this long has waited for a name server.
const SLOW_LOOKUP_TIME: Duration = Duration::from_secs(2);

/// The agents of this host.
#[derive(Debug)]
pub struct Installed {
    /// Whether to run the agents, so that they print their metadata.
    pub ask: bool,
    /// Whether to resolve names. Turned off once a name server does not answer, because each name would take seconds.
    pub looks_up: Cell<bool>,
}

impl Installed {
    pub fn new(ask: bool, looks_up: bool) -> Self {
        Self { ask, looks_up: looks_up.into() }
    }
}

impl Agents for Installed {
    fn name(&self, name: &str) -> Option<String> {
        if !self.looks_up.get() || name.parse::<IpAddr>().is_ok() {
            return None;
        }
        let asked = Instant::now();
        let resolved = (name, 0).to_socket_addrs();
        match resolved.map(|found| found.map(|address| address.ip()).collect::<Vec<_>>()) {
            Ok(found) if found.iter().all(IpAddr::is_loopback) => Some(format!(
                "{name} is {} on this host, where no other host can reach it: give it its real address in /etc/hosts",
                found.first()?
            )),
            Ok(_) => None,
            Err(_) => {
                self.looks_up.set(asked.elapsed() < SLOW_LOOKUP_TIME);
                Some(format!("{name} has no address on this host: put it into /etc/hosts"))
            }
        }
    }

    fn method(&self, method: &Method) -> Option<String> {
        fence::plan::plan(method).err().map(|error| error.to_string())
    }

    fn device(&self, device: &Device) -> Vec<(Severity, String)> {
        if !self.ask {
            return Vec::new();
        }
        match fence::Agents::from_env().metadata(&device.agent) {
            Ok(metadata) => metadata.complaints(device),
            Err(error) => {
                // An agent that prints no metadata may still work, so this is only a warning.
                let silent = matches!(error, MetadataError::Silent(_));
                let severity = if silent { Severity::Warning } else { Severity::Error };
                vec![(severity, format!("device {}: {error}", device.name))]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_of_the_loopback_interface_is_no_name_for_a_node() {
        assert!(Installed::new(false, true).name("localhost").unwrap().contains("no other host can reach it"));
        assert_eq!(Installed::new(false, false).name("localhost"), None);
    }

    #[test]
    fn a_missing_agent_is_an_error() {
        let device = Device { name: "d".into(), agent: "fence_of_no_host".into(), attributes: Vec::new() };
        assert!(Installed::new(false, false).device(&device).is_empty());
        let found = Installed::new(true, false).device(&device);
        assert!(matches!(&found[..], [(Severity::Error, what)] if what.contains("fence_of_no_host")), "{found:?}");
    }
}

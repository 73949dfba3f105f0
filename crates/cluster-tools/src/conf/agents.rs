//! Checks a configuration on this host: the fence devices with the installed agents, the node names with the resolver.

use std::cell::Cell;
use std::net::{IpAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use cluster_conf::check::{Agents, Severity};
use cluster_conf::{Device, Method};
use fence::describe::MetadataError;

/// A lookup that fails after this long has waited for a name server.
const SLOW_LOOKUP_TIME: Duration = Duration::from_secs(2);

/// The checks that need this host's fence agents or its resolver. Each method of [`Agents`] returns its complaints.
#[derive(Debug)]
pub struct Installed {
    /// Whether to run the agents, so that they print their metadata.
    pub runs_agents: bool,
    /// Whether to resolve names. Turned off once a name server does not answer, because each name would take seconds.
    pub looks_up: Cell<bool>,
}

impl Agents for Installed {
    fn name(&self, name: &str) -> Option<String> {
        if !self.looks_up.get() || name.parse::<IpAddr>().is_ok() {
            return None;
        }
        let asked = Instant::now();
        match (name, 0).to_socket_addrs() {
            Ok(found) => {
                let addresses: Vec<_> = found.map(|address| address.ip()).collect();
                if !addresses.iter().all(IpAddr::is_loopback) {
                    return None;
                }
                let first = addresses.first()?;
                Some(format!(
                    "{name} is {first} on this host, where no other host can reach it: give it its real address in /etc/hosts"
                ))
            }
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
        if !self.runs_agents {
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
        assert!(
            Installed { runs_agents: false, looks_up: true.into() }
                .name("localhost")
                .unwrap()
                .contains("no other host can reach it")
        );
        assert_eq!(Installed { runs_agents: false, looks_up: false.into() }.name("localhost"), None);
    }

    #[test]
    fn a_missing_agent_is_an_error() {
        let device = Device { name: "d".into(), agent: "fence_of_no_host".into(), attributes: Vec::new() };
        assert!(Installed { runs_agents: false, looks_up: false.into() }.device(&device).is_empty());
        let found = Installed { runs_agents: true, looks_up: false.into() }.device(&device);
        assert!(matches!(&found[..], [(Severity::Error, what)] if what.contains("fence_of_no_host")), "{found:?}");
    }
}

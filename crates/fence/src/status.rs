//! Queries the state of fence devices without switching them.
//!
//! An agent that does not know an action does its default action, which is a reboot for most agents. So an agent is
//! asked only if its metadata offer `status` or `monitor`.

use std::time::Duration;

use cluster_conf::fence::is_manual_agent;
use cluster_conf::job::End;
use cluster_conf::{Device, Method};

use crate::agent::{Agents, CallError, Reply};
use crate::describe::MetadataError;
use crate::metadata::Metadata;
use crate::step::{by_hand, deadline};
use crate::{options, plan};

/// The result of reading one device's state.
enum Status {
    /// The state, as a word for people.
    Known(&'static str),
    /// The agent has no read-only action, as the text explains. The device may still work.
    NotAsked(String),
}

impl Agents {
    /// Reads the state of every device of every method.
    pub(crate) fn check_status(&self, node: &str, methods: &[Method]) -> End {
        let mut good = true;
        let mut states = Vec::new();
        // How many devices were really queried.
        let mut asked = 0;
        for method in methods {
            if let Err(error) = plan::plan(method) {
                good = false;
                states.push(format!("method {}: {error}", method.name));
            }
            let mut seen: Vec<&Device> = Vec::new();
            for device in &method.devices {
                if seen.iter().any(|other| plan::same_outlet(other, device)) {
                    continue;
                }
                seen.push(device);
                if is_manual_agent(&device.agent) {
                    states.push(format!("{}: a person", device.name));
                    continue;
                }
                match self.status(node, device) {
                    Ok(Status::Known(state)) => {
                        asked += 1;
                        states.push(format!("{}: {state}", device.name));
                    }
                    Ok(Status::NotAsked(why)) => states.push(format!("{}: not asked: {why}", device.name)),
                    Err(why) => {
                        asked += 1;
                        good = false;
                        states.push(format!("{}: {why}", device.name));
                    }
                }
            }
        }

        if asked == 0 {
            states.push(by_hand(node, "has no fence device that can be asked"));
            good = false;
        }
        let what = states.join("; ");
        if good { End::Done { method: "status".into(), what } } else { End::Failed { what } }
    }

    /// Reads the state of one device.
    ///
    /// # Errors
    /// The agent fails: its exit status is neither 0 nor 2.
    fn status(&self, node: &str, device: &Device) -> Result<Status, String> {
        let metadata = match self.describe(&device.agent) {
            Ok(metadata) => metadata,
            Err(error @ MetadataError::Silent(_)) => return Ok(Status::NotAsked(error.to_string())),
            Err(error) => return Err(error.to_string()),
        };
        let Some(action) = ["status", "monitor"].into_iter().find(|action| metadata.offers(action)) else {
            return Ok(Status::NotAsked(format!("{} offers neither status nor monitor", device.agent)));
        };
        let reply = self.query(node, device, action, Some(&metadata), deadline(device));
        let reply = reply.map_err(|error| error.to_string())?;
        match reply.code {
            Some(0 | 2) if action == "monitor" => Ok(Status::Known("answers")),
            Some(0) => Ok(Status::Known("on")),
            Some(2) => Ok(Status::Known("off")),
            _ => Err(reply.ending),
        }
    }

    /// Calls the device's agent with an action that changes nothing. The agent must know the action.
    pub(crate) fn query(
        &self,
        node: &str,
        device: &Device,
        action: &str,
        metadata: Option<&Metadata>,
        deadline: Duration,
    ) -> Result<Reply, CallError> {
        let options = options::build(device, node, Some(action), metadata);
        self.call(&device.agent, &[], &options, deadline)
    }
}

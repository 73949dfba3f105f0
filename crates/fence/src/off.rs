//! Switches a fence device off, and makes sure that it is off. Some agents report success too early, while the node
//! still runs. After such an agent, the device is asked for its state until it says `off`.

use std::thread;
use std::time::{Duration, Instant};

use cluster_conf::Device;

use crate::agent::Agents;
use crate::metadata::Metadata;
use crate::plan::Step;
use crate::step::seconds;
use crate::way::Way;

/// How long a device may go on reporting `on` after its agent has succeeded, unless it has a `power_timeout`. The
/// agents of the fence-agents package wait for the same time.
const POWER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to retry the status query if the device does not answer.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for one status query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause between two requests.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The state that a device reports after its agent has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Off,
    On,
    /// The device does not answer, or its answer has no state. Only the agent's success counts then.
    Unknown,
}

/// A successful step.
pub(crate) struct Off {
    /// A description of what was done, for people.
    pub what: String,
    /// cluster.conf asks for a reboot, but the device was only switched off: it has to be switched on again.
    pub on_again: bool,
}

impl Agents {
    /// Runs one step of a method. Success means that the device was off, at least for a moment. An error is a text for
    /// people.
    pub(crate) fn switch_off(&self, node: &str, step: &Step<'_>) -> Result<Off, String> {
        let metadata = self.describe(&step.device.agent).ok();
        let way = Way::of(step.device, step.action.as_deref(), metadata.as_deref());
        let first = Step { device: step.device, action: way.action.clone() };
        match self.step(node, &first, metadata.as_deref()) {
            Ok(what) => {
                if way.confirm {
                    let state = self.wait_until_off(node, step.device, metadata.as_deref());
                    if state == State::On {
                        return Err(still_on(step.device));
                    }
                }
                Ok(Off { what, on_again: way.on_again })
            }
            Err(why) if way.replaces_cycle => {
                self.cycle(node, step, metadata.as_deref()).map_err(|then| format!("{why}; {then}"))
            }
            Err(why) => Err(why),
        }
    }

    /// Power-cycles a device that could not be switched off and on in two separate steps. After the command, the device
    /// must report `off` at least once.
    fn cycle(&self, node: &str, step: &Step<'_>, metadata: Option<&Metadata>) -> Result<Off, String> {
        let what = self.step(node, step, metadata)?;
        if metadata.is_some() && self.wait_until_off(node, step.device, metadata) != State::Off {
            return Err(format!("device {} accepted the power cycle, but never reported off", step.device.name));
        }
        Ok(Off { what, on_again: false })
    }

    /// Asks for the device's state until the device reports `off`, or has had enough time for that. Returns the last
    /// known state.
    fn wait_until_off(&self, node: &str, device: &Device, metadata: Option<&Metadata>) -> State {
        let began = Instant::now();
        let mut last = State::Unknown;
        loop {
            // For the action `status`, an agent exits with 0 if the device is on, and with 2 if it is off.
            match self.query(node, device, "status", metadata, QUERY_TIMEOUT) {
                Ok(reply) if reply.code == Some(2) => return State::Off,
                // Some scripts exit with 0 for every action, so the status proves nothing without the word "on".
                Ok(reply) if reply.code == Some(0) && !reports_on(&reply.output) => return State::Unknown,
                Ok(reply) if reply.code == Some(0) => last = State::On,
                _ => {}
            }
            let limit = if last == State::On { power_timeout(device) } else { SILENCE_TIMEOUT };
            if began.elapsed() >= limit {
                return last;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

fn reports_on(output: &[u8]) -> bool {
    output.split(|byte| !byte.is_ascii_alphanumeric()).any(|word| word.eq_ignore_ascii_case(b"on"))
}

fn power_timeout(device: &Device) -> Duration {
    seconds(device, "power_timeout").filter(|time| !time.is_zero()).unwrap_or(POWER_TIMEOUT)
}

fn still_on(device: &Device) -> String {
    let seconds = power_timeout(device).as_secs_f64();
    format!(
        "device {}: {} reported success, but {seconds} s later the device still reports on",
        device.name, device.agent
    )
}

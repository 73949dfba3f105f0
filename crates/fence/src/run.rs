//! Runs a [`Job`]: fences a node, tests its devices, or unfences it. A fencing tries the node's methods in order.
//!
//! An agent has succeeded only if its exit status is 0. After anything else, such as another status, a signal, a
//! timeout or a missing program, the node's state is unknown, and the next method is tried.

use cluster_conf::fence::is_manual_agent;
use cluster_conf::job::{Action, End, Job};
use cluster_conf::{Device, Method};

use crate::agent::Agents;
use crate::options;
use crate::plan::{self, Step, same_outlet};
use crate::step::by_hand;

/// The work that remains after a node is fenced: switching its devices on again.
#[derive(Debug)]
#[must_use = "the node stays off"]
pub struct Rest {
    agents: Agents,
    node: String,
    off: SwitchedOff,
}

/// Devices that were switched off.
#[derive(Debug, Default)]
struct SwitchedOff {
    /// The devices that have to be switched on again.
    on: Vec<Device>,
    /// Devices with no action in cluster.conf. They are switched on again if their agents reboot by default.
    by_default: Vec<Device>,
}

/// A method that failed.
struct Failure {
    why: String,
    /// What the method had switched off before it failed.
    off: SwitchedOff,
}

impl SwitchedOff {
    fn has(&self, device: &Device) -> bool {
        self.on.iter().chain(&self.by_default).any(|known| same_outlet(known, device))
    }

    fn retain(&mut self, keep: impl Fn(&Device) -> bool) {
        self.on.retain(&keep);
        self.by_default.retain(&keep);
    }

    fn extend(&mut self, other: Self) {
        self.on.extend(other.on);
        self.by_default.extend(other.by_default);
    }
}

impl Rest {
    fn none(agents: &Agents) -> Self {
        Self { agents: agents.clone(), node: String::new(), off: SwitchedOff::default() }
    }

    /// Switches the devices on again. Returns what failed.
    #[must_use]
    pub fn finish(self) -> Vec<String> {
        let Self { agents, node, off: SwitchedOff { mut on, by_default } } = self;
        let mut failures = Vec::new();
        for device in by_default {
            match agents.describe(&device.agent) {
                Ok(metadata) if metadata.reboots() => on.push(device),
                // This agent cuts the node off from its storage or network. Only unfencing undoes that.
                Ok(_) => {}
                Err(error) => failures.push(format!("device {} stays off: {error}", device.name)),
            }
        }
        for device in on {
            if let Err(why) = agents.switch_on(&node, &device) {
                failures.push(format!("not switched on again: {why}"));
            }
        }
        failures
    }
}

impl Agents {
    /// Runs the whole job, including switching the devices on again.
    #[must_use]
    pub fn run(&self, job: &Job) -> End {
        let (end, rest) = self.begin(job);
        let failures = rest.finish();
        match end {
            End::Done { method, what } if !failures.is_empty() => {
                let what = format!("{what}; {}", failures.join("; "));
                // The node may have stayed off. That fails a test, but a real fencing has still succeeded.
                if matches!(job.action, Action::Test(..)) { End::Failed { what } } else { End::Done { method, what } }
            }
            End::Failed { what } if !failures.is_empty() => {
                End::Failed { what: format!("{what}; {}", failures.join("; ")) }
            }
            end => end,
        }
    }

    /// Does the job up to the point where its result is certain: a node is fenced as soon as it has been off.
    /// The caller then has to call [`Rest::finish`], which switches the node on again.
    pub fn begin(&self, job: &Job) -> (End, Rest) {
        match &job.action {
            Action::Fence(methods) => self.fence(&job.node, methods),
            Action::Test(methods, false) => (self.check_status(&job.node, methods), Rest::none(self)),
            Action::Test(methods, true) => self.power_cycle(&job.node, methods),
            Action::Unfence(devices) => (self.unfence(&job.node, devices), Rest::none(self)),
        }
    }

    /// Tries the methods in order until one succeeds.
    fn fence(&self, node: &str, methods: &[Method]) -> (End, Rest) {
        let mut failures = Vec::new();
        let mut off = SwitchedOff::default();
        for method in methods {
            match self.run_method(node, method) {
                Ok((what, own)) => {
                    // Earlier methods may have switched devices off before they failed. Those devices are switched on
                    // again, except devices that this method also uses: this method decides their final state.
                    off.retain(|device| !method.devices.iter().any(|known| same_outlet(known, device)));
                    off.extend(own);
                    let rest = Rest { agents: self.clone(), node: node.into(), off };
                    return (End::Done { method: method.name.clone(), what }, rest);
                }
                Err(Failure { why, off: own }) => {
                    failures.push(format!("method {}: {why}", method.name));
                    off.retain(|device| !own.has(device));
                    off.extend(own);
                }
            }
        }

        if failures.is_empty() {
            failures.push(by_hand(node, "has no fence method"));
        }
        (End::Failed { what: failures.join("; ") }, Rest::none(self))
    }

    /// Switches all devices of a method off. Returns a text about that, and the devices to switch on again.
    fn run_method(&self, node: &str, method: &Method) -> Result<(String, SwitchedOff), Failure> {
        let plan =
            plan::plan(method).map_err(|error| Failure { why: error.to_string(), off: SwitchedOff::default() })?;
        let mut off = SwitchedOff {
            on: plan.on.iter().map(|step| step.device.clone()).collect(),
            by_default: plan.by_default.into_iter().cloned().collect(),
        };
        let mut done = Vec::new();
        for (count, step) in plan.off.iter().enumerate() {
            match self.switch_off(node, step) {
                Ok(result) => {
                    done.push(result.what);
                    if result.on_again {
                        off.on.push(step.device.clone());
                    }
                }
                Err(why) => {
                    off.retain(|device| plan.off[..count].iter().any(|step| same_outlet(step.device, device)));
                    return Err(Failure { why, off });
                }
            }
        }
        Ok((done.join(", "), off))
    }

    /// Power-cycles the node with its first method. Afterwards all devices of the method are on, even those that a
    /// fencing would leave off.
    fn power_cycle(&self, node: &str, methods: &[Method]) -> (End, Rest) {
        let Some(method) = methods.first() else {
            return (End::Failed { what: by_hand(node, "has no fence method") }, Rest::none(self));
        };
        let (end, mut on, rebooted) = match self.run_method(node, method) {
            Ok((what, off)) => (End::Done { method: method.name.clone(), what }, off.on, self.reboots(method)),
            // The method has failed, and any of its devices may be off now. So all of them are switched on below.
            Err(Failure { why, .. }) => {
                (End::Failed { what: format!("method {}: {why}", method.name) }, Vec::new(), false)
            }
        };
        if !rebooted {
            for device in &method.devices {
                if !is_manual_agent(&device.agent) && !on.iter().any(|known| same_outlet(known, device)) {
                    on.push(device.clone());
                }
            }
        }
        (end, Rest { agents: self.clone(), node: node.into(), off: SwitchedOff { on, by_default: Vec::new() } })
    }

    /// Whether the method is one device whose agent switches it off and on in one step.
    fn reboots(&self, method: &Method) -> bool {
        let [device] = &method.devices[..] else { return false };
        match options::action(device) {
            Some(action) => action == "reboot",
            None => self.describe(&device.agent).is_ok_and(|metadata| metadata.reboots()),
        }
    }

    /// Switches all `<unfence>` devices of the node on.
    fn unfence(&self, node: &str, devices: &[Device]) -> End {
        let mut done = Vec::new();
        for device in devices {
            match self.switch_on(node, device) {
                Ok(what) => done.push(what),
                Err(what) => return End::Failed { what },
            }
        }
        End::Done { method: "unfence".into(), what: done.join(", ") }
    }

    fn switch_on(&self, node: &str, device: &Device) -> Result<String, String> {
        let metadata = self.describe(&device.agent).ok();
        self.step(node, &Step { device, action: Some("on".into()) }, metadata.as_deref())
    }
}

//! What this host knows of its domains and of itself.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use nines_proto::records::Need;
use nines_sys::child;
use serde::Deserialize;
use xen_host::{memory, needs};
use xen_plan::{Cause, Found, Here, Situation};

use crate::booting::Booting;
use crate::commands::Domctl;
use crate::probes::Probes;
use crate::processors::Processors;
use crate::smart::Smart;
use crate::stalls::Stalls;
use crate::suspended::Suspended;
use crate::{cause, network};

/// How long `xen-domctl list` may take. xl may need a minute, and the command also waits for a rebooting domain.
const LIMIT: Duration = Duration::from_secs(180);
const OUTPUT: usize = 16 << 20;

/// A line of `xen-domctl list --cluster --json`.
#[derive(Debug, Deserialize)]
struct Listed {
    name: String,
    /// Whether the domain runs. Set only for this host's domains, and only if xl answers.
    running: Option<bool>,
    id: Option<u32>,
    memory: Option<u64>,
    state: Option<String>,
    /// The host that the domain is moving to.
    offered_to: Option<String>,
    /// The domain has shut down, and xl keeps it in its table.
    #[serde(default)]
    ended: bool,
    /// `xen-domctl tend` has something to do for the domain.
    #[serde(default)]
    untended: bool,
}

impl Listed {
    /// Whether xl lists the domain, and it has not shut down.
    fn runs(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.ends_with("---"))
    }

    /// Whether xl has finished building the domain. Until then xl lists it as paused.
    fn is_built(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.ends_with("----"))
    }
}

/// This host. Its domains and its free memory are cached between looks, because listing them runs other programs.
#[derive(Debug)]
pub struct Host {
    /// The domains whose locks this host had at the last listing.
    domains: Vec<Listed>,
    free: Option<u64>,
    /// A problem to report: why no domain can start here, or which domain stays suspended.
    trouble: Option<String>,
    suspended: Suspended,
    booting: Booting,
    processors: Processors,
    stalls: Stalls,
    probes: Probes,
    smart: Smart,
    last_alive: Option<u64>,
}

impl Host {
    /// `last_alive` is the last heartbeat timestamp on this host's disk, see [`Here::last_alive`].
    pub fn new(stalls: Stalls, probes: Probes, last_alive: Option<u64>) -> Self {
        let (suspended, booting, processors) = Default::default();
        Self {
            domains: Vec::new(),
            free: None,
            trouble: None,
            suspended,
            booting,
            processors,
            stalls,
            probes,
            smart: Smart::start(),
            last_alive,
        }
    }

    /// Lists this host's domains and its free memory.
    ///
    /// # Errors
    /// `xen-domctl` cannot list the domains.
    pub fn list(&mut self, domctl: &Domctl, situation: &Situation, now: Duration) -> anyhow::Result<()> {
        let has_any = situation.held.values().any(|holder| holder.node == situation.node);
        self.domains = if has_any { list_cluster(domctl)? } else { Vec::new() };
        self.domains.retain(|listed| situation.is_on(&listed.name, &situation.node));
        self.booting.keep(&self.domains.iter().filter_map(|listed| listed.id).collect());
        self.processors
            .look(self.domains.iter().filter_map(|listed| Some((&*listed.name, listed.id?, listed.is_built()))));
        let still = self.domains.iter().filter(|listed| is_suspended(listed)).map(|listed| listed.name.clone());
        let suspended = self.suspended.look(now, still.collect());
        (self.free, self.trouble) = match memory::free() {
            Ok(free) => (Some(free), suspended),
            Err(error) => (None, Some(format!("no domain can start here: {error:#}"))),
        };
        Ok(())
    }

    /// A message for the log, if the last listing found a problem.
    pub fn trouble(&self) -> Option<&str> {
        self.trouble.as_deref()
    }

    /// The domains that did not run at the last listing. They must be polled: no event reports that they run again.
    pub fn unsettled(&self) -> impl Iterator<Item = &str> {
        self.domains.iter().filter(|listed| !listed.runs()).map(|listed| listed.name.as_str())
    }

    /// The domains that needed `xen-domctl tend` at the last listing.
    pub fn untended(&self) -> impl Iterator<Item = &str> {
        self.domains.iter().filter(|listed| listed.untended).map(|listed| listed.name.as_str())
    }

    /// Combines the last listing with fresh data from files. Starts no program.
    pub fn look(&mut self, situation: &Situation, now: Duration) -> Here {
        let mut here = Here {
            free: self.free,
            lacks: lacks(situation),
            checked: situation.needs_mark(),
            time: nines_cli::now(),
            macs: network::cards(),
            unplugged: network::unplugged(),
            cpu: self.processors.host(),
            guest_cpus: self.processors.guests(),
            last_alive: self.last_alive,
            failing_disks: self.smart.failing(),
            ..Here::default()
        };
        let running = self.domains.iter().filter(|listed| listed.id.is_some() && !listed.ended);
        let probe = |listed: &Listed| Some((listed.name.clone(), situation.wanted(&listed.name)?.probe?));
        let probes = self.probes.look(running.filter_map(probe).collect());
        for listed in &self.domains {
            if let Some(id) = listed.id {
                let answers = probes.get(&listed.name);
                if self.booting.is(now, id, answers.map(|answers| answers.is_up)) {
                    here.booting.insert(listed.name.clone());
                }
                let mut stalls = self.stalls.of(id);
                stalls.extend(answers.into_iter().flat_map(|answers| &answers.stalls));
                stalls.sort_by_key(|stall| stall.from);
                here.stalls.insert(listed.name.clone(), stalls);
            }
            if let Some(found) = found(listed, cause::of) {
                here.domains.insert(listed.name.clone(), found);
            }
        }
        here
    }
}

fn list_cluster(domctl: &Domctl) -> anyhow::Result<Vec<Listed>> {
    let what = "xen-domctl list --cluster";
    let mut command = domctl.command(&["list", "--cluster", "--json"]);
    // stderr is discarded, because `xen-domctl` would repeat the same warnings at each look.
    let output = child::output(command.stderr(Stdio::null()), OUTPUT, LIMIT).context(what)?;
    let Some((_, output)) = output.filter(|(status, _)| status.success()) else {
        return Err(anyhow!("{what}: has failed"));
    };
    let read = |line| serde_json::from_str(line).with_context(|| format!("{what}: {line}"));
    let text = String::from_utf8_lossy(&output);
    text.lines().map(read).collect()
}

/// Whether the domain is suspended, and not because it is being moved.
fn is_suspended(listed: &Listed) -> bool {
    let state = listed.state.as_deref().unwrap_or_default();
    listed.offered_to.is_none() && state.as_bytes().get(3..5) == Some(b"ss")
}

fn found(listed: &Listed, cause: impl Fn(&str) -> Cause) -> Option<Found> {
    if !listed.running? {
        return Some(Found::Ended(cause(&listed.name)));
    }
    if !listed.ended || listed.untended {
        return Some(Found::Running { memory: listed.memory.unwrap_or(0) });
    }
    // The fifth letter of xl's state is the reason for the end.
    Some(Found::Ended(match listed.state.as_ref().and_then(|state| state.as_bytes().get(4)) {
        Some(b'-') => Cause::PoweredOff,
        Some(b'r') => Cause::Rebooted,
        Some(b'c' | b'w') => Cause::Crashed,
        _ => Cause::Unknown,
    }))
}

/// The things that enrolled domains need and this host does not have. Each thing is listed once.
fn lacks(situation: &Situation) -> Vec<Need> {
    let mut lacks: Vec<Need> = Vec::new();
    let mut here: Vec<&Need> = Vec::new();
    for need in situation.domains.values().flat_map(|enrolled| &enrolled.value.needs) {
        if here.contains(&need) || lacks.contains(need) {
            continue;
        }
        if needs::is_here(need) { here.push(need) } else { lacks.push(need.clone()) }
    }
    lacks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_that_has_ended_is_told_from_one_that_runs_or_moves() {
        let see = |text: &str| found(&serde_json::from_str(text).unwrap(), |_| Cause::Unknown);
        let state = |letters: &str, ended: bool| {
            see(&format!(r#"{{"name":"g","running":true,"memory":64,"state":"{letters}","ended":{ended}}}"#))
        };
        let running = Some(Found::Running { memory: 64 });
        // The third domain has crashed, but counts as running: xl is about to remove it or to start it again.
        for (letters, ended, found) in [
            ("-b----", false, running),
            ("---ss-", false, running),
            ("---sc-", false, running),
            ("---s--", true, Some(Found::Ended(Cause::PoweredOff))),
            ("---sr-", true, Some(Found::Ended(Cause::Rebooted))),
            ("---sw-", true, Some(Found::Ended(Cause::Crashed))),
        ] {
            assert_eq!(state(letters, ended), found, "{letters}");
        }
        assert_eq!(see(r#"{"name":"g","host":"n1","running":false}"#), Some(Found::Ended(Cause::Unknown)));
        assert_eq!(see(r#"{"name":"g","host":"n2"}"#), None);
    }

    #[test]
    fn a_domain_that_stands_still_is_told_from_one_that_moves() {
        let see = |text: &str| is_suspended(&serde_json::from_str(text).unwrap());
        assert!(see(r#"{"name":"g","running":true,"state":"---ss-"}"#));
        assert!(!see(r#"{"name":"g","running":true,"state":"---ss-","offered_to":"n2"}"#));
        assert!(!see(r#"{"name":"g","running":true,"state":"-b----"}"#));
        assert!(!see(r#"{"name":"g","host":"n2"}"#));
    }
}

//! What this host knows of its domains and of itself.

use std::collections::BTreeSet;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use std::time::Duration;

use nines_proto::records::Need;
use nines_proto::records::outages::Hang;
use xen_host::memory::Memory;
use xen_host::notes::RunDir;
use xen_host::{arrivals, monitor, needs};
use xen_plan::{Found, Here, Situation, Symptom};

use crate::booting::Booting;
use crate::commands::Domctl;
use crate::listing::{self, Listed, found};
use crate::news::News;
use crate::ports::Ports;
use crate::probes::{Answers, Probes};
use crate::processors::Processors;
use crate::smart::Smart;
use crate::stalls::Stalls;
use crate::trials::Trials;
use crate::vlans::Vlans;
use crate::{cause, network, parts};

/// This host. Its domains and its free memory are cached between looks, because listing them runs other programs.
#[derive(Debug)]
pub struct Host {
    /// The domains whose locks this host had at the last listing.
    domains: Vec<Listed>,
    free: Option<u64>,
    /// Why no domain can start here.
    trouble: Option<String>,
    /// Set while xl does not answer.
    awaits_xl: Option<JoinHandle<()>>,
    /// The ids of the domains whose guests have answered their probe at least once.
    answered: BTreeSet<u32>,
    /// Whether a guest has stopped answering its probe.
    has_silent: bool,
    booting: Booting,
    processors: Processors,
    stalls: Stalls,
    probes: Probes,
    ports: Ports,
    smart: Smart,
    trials: Trials,
    vlans: Vlans,
    last_alive: Option<u64>,
}

impl Host {
    /// `last_alive` is the last heartbeat timestamp on this host's disk, see [`Here::last_alive`].
    pub fn new(stalls: Stalls, probes: Probes, ports: Ports, last_alive: Option<u64>) -> Self {
        let (booting, processors) = Default::default();
        Self {
            domains: Vec::new(),
            free: None,
            trouble: None,
            awaits_xl: None,
            answered: BTreeSet::new(),
            has_silent: false,
            booting,
            processors,
            stalls,
            probes,
            ports,
            smart: Smart::start(),
            trials: Trials::start(),
            vlans: Vlans::default(),
            last_alive,
        }
    }

    /// Lists this host's domains and its free memory.
    ///
    /// # Errors
    /// `xen-domctl` cannot list the domains.
    pub fn list(&mut self, domctl: &Domctl, situation: &Situation, news: &Sender<News>) -> anyhow::Result<()> {
        if self.awaits_xl.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return Ok(());
        }
        let Some(domains) = listing::list(domctl, situation)? else {
            (self.domains, self.free) = (Vec::new(), None);
            self.trouble = Some("no domain can start here: xl list does not answer; does xenstored run?".into());
            self.awaits_xl = Some(listing::await_xl(news.clone()));
            return Ok(());
        };
        (self.domains, self.awaits_xl) = (domains, None);
        let ids = self.domains.iter().filter_map(|listed| listed.id).collect();
        self.booting.keep(&ids);
        self.answered.retain(|id| ids.contains(id));
        self.processors
            .look(self.domains.iter().filter_map(|listed| Some((&*listed.name, listed.id?, listed.is_built()))));
        (self.free, self.trouble) = match free_memory(situation) {
            Ok(free) => (Some(free), None),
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

    /// Whether a guest has stopped answering its probe. It must be polled: no event reports that it is paused.
    pub fn has_silent(&self) -> bool {
        self.has_silent
    }

    /// The domains that needed `xen-domctl tend` at the last listing.
    pub fn untended(&self) -> impl Iterator<Item = &str> {
        self.domains.iter().filter(|listed| listed.untended).map(|listed| listed.name.as_str())
    }

    /// Combines the last listing with fresh data from files. Starts a program only for a new VLAN.
    pub fn look(&mut self, situation: &Situation, now: Duration) -> Here {
        self.vlans.provide(situation, now);
        let breaks = self.ports.breaks();
        let mut here = Here {
            free: self.free,
            lacks: lacks(situation),
            missing: parts::missing(),
            checked: situation.needs_mark(),
            time: nines_cli::now(),
            macs: network::addresses(),
            unplugged: breaks.bridges,
            cpu: self.processors.host(),
            guest_cpus: self.processors.guests(),
            last_alive: self.last_alive,
            failing_disks: self.smart.failing(),
            defects: [self.smart.worn(), self.trials.defects()].concat(),
            ..Here::default()
        };
        if self.awaits_xl.is_some() {
            return self.look_without_xl(situation, here);
        }
        let running = self.domains.iter().filter(|listed| listed.id.is_some() && !listed.ended);
        let probe = |listed: &Listed| Some((listed.name.clone(), situation.wanted(&listed.name)?.probe?));
        let probes = self.probes.look(running.filter_map(probe).collect());
        self.has_silent = false;
        for listed in &self.domains {
            let mut symptom = listed.symptom();
            if let Some(id) = listed.id {
                let mut bridges = situation.wanted(&listed.name).into_iter().flat_map(|it| it.bridges());
                let answers = probes.get(&listed.name);
                // The host's own probe passes no cable, but it does pass a port.
                let lacks_port = breaks.domains.contains(&id) && !answers.is_some_and(|answers| answers.is_up);
                if lacks_port || bridges.any(|bridge| here.unplugged.contains(bridge)) {
                    symptom = symptom.or(listed.runs().then_some(Symptom { hang: Hang::Offline, restartable: None }));
                }
                if self.booting.is(now, id, answers.map(|answers| answers.is_up)) {
                    here.booting.insert(listed.name.clone());
                }
                self.answered.extend(answers.is_some_and(|answers| answers.is_up).then_some(id));
                if answers.is_some_and(Answers::is_down) {
                    // If the guest has never answered, the probe's address may be wrong, or fsck may be running.
                    let restartable = self.answered.get(&id).copied();
                    self.has_silent |= restartable.is_some();
                    symptom = symptom.or(listed.is_built().then_some(Symptom { hang: Hang::Silent, restartable }));
                }
                let mut stalls = self.stalls.of(id);
                stalls.extend(answers.into_iter().flat_map(|answers| &answers.stalls));
                stalls.sort_by_key(|stall| stall.from);
                here.stalls.insert(listed.name.clone(), stalls);
            }
            if let Some(symptom) = symptom.filter(|symptom| !is_worked_on(listed, *symptom)) {
                here.symptoms.insert(listed.name.clone(), symptom);
            }
            if let Some(found) = found(listed, cause::of) {
                here.domains.insert(listed.name.clone(), found);
            }
        }
        here
    }

    /// Guests run on without xenstored, but then only their probes show it.
    fn look_without_xl(&mut self, situation: &Situation, mut here: Here) -> Here {
        let own = || situation.held.keys().filter(|domain| situation.is_on(domain, &situation.node));
        let probe = |domain: &String| Some((domain.clone(), situation.wanted(domain)?.probe?));
        let probes = self.probes.look(own().filter_map(probe).collect());
        for domain in own() {
            if probes.get(domain).is_some_and(|answers| answers.is_up) {
                here.domains.insert(domain.clone(), Found::Running { memory: 0 });
            } else {
                here.symptoms.insert(domain.clone(), Symptom { hang: Hang::Unseen, restartable: None });
            }
        }
        Here { xl_fails: true, ..here }
    }
}

/// The free memory in MiB, as if the enrolled domains that are arriving had not begun to, and the others had arrived.
/// The plan counts the enrolled ones itself.
fn free_memory(situation: &Situation) -> anyhow::Result<u64> {
    let arrivals = arrivals::under_way(&RunDir::from_env())?;
    let before = Memory::of_host()?.free + arrivals.iter().map(|arrival| arrival.taken).sum::<u64>();
    let strangers = arrivals.iter().filter(|arrival| !situation.domains.contains_key(&arrival.domain));
    Ok(strangers.fold(before, |free, arrival| free.saturating_sub(arrival.reserved)))
}

/// Whether a command or an xl is at work on the domain, which explains why its guest stands still.
fn is_worked_on(listed: &Listed, symptom: Symptom) -> bool {
    let is_copied = match symptom.hang {
        Hang::Suspended => monitor::is_being_copied,
        Hang::Silent => monitor::is_leaving,
        _ => return false,
    };
    RunDir::from_env().is_guarded(&listed.name) || symptom.restartable.is_some_and(|id| is_copied(&listed.name, id))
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

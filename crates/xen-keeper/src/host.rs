//! Collects everything that the keeper observes on its own host: the domains, the free memory, the network and the host's
//! faults. The result is a [`Here`], from which `xen-plan` decides.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use std::time::Duration;

use nines_proto::records::history::Event;
use nines_proto::records::outages::Hang;
use nines_proto::records::{Defect, DefectCause, Need};
use xen_host::disk_limit::Limit;
use xen_host::memory::Memory;
use xen_host::notes::RunDir;
use xen_host::{arrivals, needs};
use xen_plan::{Found, Here, Situation, Symptom};

use crate::commands::Domctl;
use crate::cpus::Cpus;
use crate::disk_limits::{self, DiskLimits, Limited};
use crate::guests::{Guests, Look};
use crate::listing::{self, Listed, found};
use crate::news::News;
use crate::ports::Ports;
use crate::probes::Probes;
use crate::scarcity::Scarcity;
use crate::smart::{Health, Smart};
use crate::stalls::Stalls;
use crate::trials::Trials;
use crate::vlans::Vlans;
use crate::{cause, network, news, parts};

/// This host. Its domains and its free memory are cached, because listing them runs other programs.
#[derive(Debug)]
pub struct Host {
    /// The domains whose locks this host had at the last listing.
    domains: Vec<Listed>,
    /// The free memory in MiB. `None`: it is not known.
    free: Option<u64>,
    /// Why no domain can start here.
    trouble: Option<String>,
    /// While xl does not answer: the thread that ends when it answers again.
    awaits_xl: Option<JoinHandle<()>>,
    guests: Guests,
    cpus: Cpus,
    stalls: Stalls,
    probes: Probes,
    ports: Ports,
    disk_limits: DiskLimits,
    scarcity: Scarcity,
    smart: Smart,
    trials: Trials,
    vlans: Vlans,
    last_alive: Option<u64>,
}

impl Host {
    /// `last_alive` is the last heartbeat timestamp on this host's disk, see [`Here::last_alive`].
    pub fn new(stalls: Stalls, socket: Option<PathBuf>, sender: &Sender<News>, last_alive: Option<u64>) -> Self {
        Self {
            domains: Vec::new(),
            free: None,
            trouble: None,
            awaits_xl: None,
            guests: Guests::new(sender),
            cpus: Cpus::default(),
            stalls,
            probes: Probes::new(sender.clone()),
            ports: news::watch_ports(sender.clone()),
            disk_limits: news::watch_disk_limits(sender.clone()),
            scarcity: Scarcity::default(),
            smart: Smart::start(sender.clone()),
            trials: Trials::new(socket, sender.clone()),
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
            self.domains.clear();
            self.free = None;
            self.trouble = Some("no domain can start here: xl list does not answer; does xenstored run?".into());
            self.awaits_xl = Some(listing::await_xl(news.clone()));
            return Ok(());
        };
        self.domains = domains;
        self.awaits_xl = None;

        let ids: BTreeSet<u32> = self.domains.iter().filter_map(|listed| listed.id).collect();
        self.guests.retain_ids(&ids);
        self.cpus.update(&self.domains);
        match free_memory(situation) {
            Ok(free) => {
                self.free = Some(free);
                self.trouble = None;
            }
            Err(error) => {
                self.free = None;
                self.trouble = Some(format!("no domain can start here: {error:#}"));
            }
        }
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

    /// Whether a guest is paused, or has stopped answering its probe. It must be polled: no event reports a pause, or its end.
    pub fn has_unresponsive(&self) -> bool {
        self.guests.has_unresponsive()
    }

    /// Removes the oldest event that the guests' history lacks, and returns it.
    pub fn take_event(&mut self) -> Option<Event> {
        self.guests.take_event()
    }

    /// The domains that needed `xen-domctl tend` at the last listing.
    pub fn untended(&self) -> impl Iterator<Item = &str> {
        self.domains.iter().filter(|listed| listed.untended).map(|listed| listed.name.as_str())
    }

    /// Combines the last listing with fresh data from files. Starts a program only for a new VLAN.
    pub fn observe(&mut self, situation: &Situation, now: Duration) -> Here {
        self.vlans.provide(situation, now);
        let breaks = self.ports.breaks();
        let (failing_disks, defects) = self.faults(situation);
        let mut here = Here {
            free: self.free,
            lacks: lacks(situation),
            missing: parts::missing(),
            checked: situation.needs_hash(),
            time: nines_cli::now(),
            macs: network::addresses(),
            unplugged: breaks.bridges,
            cpu: self.cpus.host(),
            guest_cpus: self.cpus.guests(),
            last_alive: self.last_alive,
            failing_disks,
            defects,
            ..Here::default()
        };
        if self.awaits_xl.is_some() {
            return self.observe_without_xl(situation, here);
        }
        self.observe_guests(situation, now, &breaks.domains, &mut here);
        self.disk_limits.want(limited_domains(situation, &self.domains));
        here
    }

    /// This host's failing disks, and its defects. They are found by threads that take their time, and the host must not
    /// count as sound meanwhile. So the keeper repeats its last report until it has a new result.
    fn faults(&mut self, situation: &Situation) -> (Vec<String>, Vec<Defect>) {
        let report = situation.report(&situation.node);
        let reported = || report.into_iter().flat_map(|it| &it.defects).cloned();
        let Health { failing, worn } = self.smart.health(Health {
            failing: report.map(|it| it.failing_disks.clone()).unwrap_or_default(),
            worn: reported().filter(|it| it.cause == DefectCause::DiskWorn).collect(),
        });
        if situation.quorate {
            self.trials.begin();
        }

        let is_of_trials = |it: &Defect| it.cause.is_of_trials();
        let tried = self.trials.defects(reported().filter(is_of_trials).collect());
        let unlimited = self.disk_limits.defects(reported().filter(|it| it.cause == DefectCause::Unlimited).collect());
        (failing, [self.scarcity.defects(), worn, tried, unlimited].concat())
    }

    /// `portless` has the ids of the domains with a port that leads nowhere.
    fn observe_guests(&mut self, situation: &Situation, now: Duration, portless: &BTreeSet<u32>, here: &mut Here) {
        for listed in &self.domains {
            if let Some(state) = found(listed, cause::of) {
                here.domains.insert(listed.name.clone(), state);
            }
        }
        // A probe goes on through a reboot.
        let running = here.domains.iter().filter(|(_, found)| matches!(found, Found::Running { .. }));
        let addresses = running.filter_map(|(name, _)| probe_of(situation, name));
        let probes = self.probes.update(addresses.collect(), situation);

        let look = Look { situation, uptime: now, probes: &probes, portless, stalls: &self.stalls };
        self.guests.observe(&self.domains, look, here);
    }

    /// Guests run on without xenstored, but then only their probes show it.
    fn observe_without_xl(&mut self, situation: &Situation, mut here: Here) -> Here {
        let own = || situation.held.keys().filter(|domain| situation.is_on(domain, &situation.node));
        let probe = |domain: &String| probe_of(situation, domain);
        let probes = self.probes.update(own().filter_map(probe).collect(), situation);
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

/// The domain's name and the address of its TCP probe, if the domain should run and has a probe.
fn probe_of(situation: &Situation, domain: &str) -> Option<(String, SocketAddr)> {
    let address = situation.wanted(domain)?.probe?;
    Some((domain.to_owned(), address))
}

/// The enrolled domains that have a disk limit. `listing` has the domains of this host.
fn limited_domains(situation: &Situation, listing: &[Listed]) -> disk_limits::Wanted {
    let mut limited = disk_limits::Wanted::new();
    for (name, enrolled) in situation.domains.iter().filter(|(_, enrolled)| enrolled.value.has_disk_limit()) {
        let limit = Limit { bytes: enrolled.value.disk_rate, requests: enrolled.value.disk_iops };
        let id = listing.iter().find(|listed| listed.name == *name).and_then(|listed| listed.id);
        limited.insert(name.clone(), Limited { limit, id });
    }
    limited
}

/// The free memory in MiB, as if the enrolled domains that are arriving had not begun to, and the others had arrived.
/// The plan counts the enrolled ones itself.
fn free_memory(situation: &Situation) -> anyhow::Result<u64> {
    let arrivals = arrivals::under_way(&RunDir::from_env())?;
    let before = Memory::of_host()?.free + arrivals.iter().map(|arrival| arrival.taken).sum::<u64>();
    let unenrolled = arrivals.iter().filter(|arrival| !situation.domains.contains_key(&arrival.domain));
    Ok(unenrolled.fold(before, |free, arrival| free.saturating_sub(arrival.reserved)))
}

/// The things that enrolled domains need and this host does not have. Each thing is listed once.
fn lacks(situation: &Situation) -> Vec<Need> {
    let mut lacks: Vec<Need> = Vec::new();
    let mut present: Vec<&Need> = Vec::new();
    for need in situation.domains.values().flat_map(|enrolled| &enrolled.value.needs) {
        if present.contains(&need) || lacks.contains(need) {
            continue;
        }
        if needs::is_here(need) {
            present.push(need);
        } else {
            lacks.push(need.clone());
        }
    }
    lacks
}

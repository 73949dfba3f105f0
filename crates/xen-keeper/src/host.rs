//! What this host knows of its domains and of itself.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use std::time::Duration;

use nines_proto::records::history::{Event, Happening, KEEPER};
use nines_proto::records::outages::{Hang, Why};
use nines_proto::records::{Defect, DefectCause, Need};
use xen_host::disk_limit::Limit;
use xen_host::memory::Memory;
use xen_host::notes::{Mark, RunDir};
use xen_host::{arrivals, monitor, needs, standby};
use xen_plan::{Cause, Found, Here, Situation, Symptom};

use crate::activity::Activities;
use crate::booting::{self, Phase};
use crate::commands::Domctl;
use crate::disk_limits::{self, DiskLimits, Limited};
use crate::listing::{self, Listed, found};
use crate::lives::{Life, Sight};
use crate::news::News;
use crate::ports::Ports;
use crate::probes::{Answers, Probes};
use crate::processors::Processors;
use crate::reported::Reported;
use crate::scarcity::Scarcity;
use crate::shutdowns::Shutdowns;
use crate::signs::{self, Facts};
use crate::smart::{Health, Smart};
use crate::stalls::Stalls;
use crate::trials::Trials;
use crate::vlans::Vlans;
use crate::{cause, network, news, parts};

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
    /// The ids of the domains that xl has finished building.
    built: BTreeSet<u32>,
    /// Whether a guest has stopped answering its probe.
    has_silent: bool,
    /// Whether the guests have been looked at since the keeper's start.
    has_looked: bool,
    activities: Activities,
    lives: BTreeMap<String, Life>,
    /// What the guests' history lacks so far.
    pub events: Vec<Event>,
    shutdowns: Shutdowns,
    processors: Processors,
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
            answered: BTreeSet::new(),
            built: BTreeSet::new(),
            has_silent: false,
            has_looked: false,
            activities: Activities::watch(sender.clone()),
            lives: BTreeMap::new(),
            events: Vec::new(),
            shutdowns: Shutdowns::default(),
            processors: Processors::default(),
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
            (self.domains, self.free) = (Vec::new(), None);
            self.trouble = Some("no domain can start here: xl list does not answer; does xenstored run?".into());
            self.awaits_xl = Some(listing::await_xl(news.clone()));
            return Ok(());
        };
        (self.domains, self.awaits_xl) = (domains, None);
        let ids: BTreeSet<u32> = self.domains.iter().filter_map(|listed| listed.id).collect();
        self.answered.retain(|id| ids.contains(id));
        self.built.retain(|id| ids.contains(id));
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

    /// Whether a guest is paused, or has stopped answering its probe. It must be polled: no event reports a pause, or its end.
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
        let (failing_disks, defects) = self.faults(situation);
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
            failing_disks,
            defects,
            ..Here::default()
        };
        if self.awaits_xl.is_some() {
            return self.look_without_xl(situation, here);
        }
        self.look_at_guests(situation, now, &breaks.domains, &mut here);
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
    fn look_at_guests(&mut self, situation: &Situation, now: Duration, portless: &BTreeSet<u32>, here: &mut Here) {
        here.domains.extend(self.domains.iter().filter_map(|it| Some((it.name.clone(), found(it, cause::of)?))));
        // A probe goes on through a reboot.
        let running = here.domains.iter().filter(|(_, it)| matches!(it, Found::Running { .. }));
        let probes = self.probes.look(
            running.filter_map(|(name, _)| Some((name.clone(), situation.wanted(name)?.probe?))).collect(),
            situation,
        );
        self.lives.retain(|name, _| situation.is_on(name, &situation.node));
        self.has_silent = false;
        let is_first_look = !std::mem::replace(&mut self.has_looked, true);
        for listed in &self.domains {
            let (name, time, mut symptom) = (&listed.name, here.time, listed.symptom());
            let reported = Reported::of(situation, name);
            let inherited = if self.lives.contains_key(name) { None } else { reported.hang };
            let life = self.lives.entry(name.clone()).or_insert_with(|| Life::begin(reported, time));
            let mut is_cut_off = self.stalls.is_sealed();
            life.asked = situation.is_asked_to_end(name).then(|| life.asked.unwrap_or(time));
            let is_deaf = life.is_deaf(time);
            self.built.extend(listed.id.filter(|_| listed.is_built() || inherited == Some(Hang::Paused)));
            let is_marked = RunDir::from_env().marked(name, Mark::Paused).is_some();
            // xl also lists a domain as paused while it builds it. A migration slows its guest by pauses, and a save pauses it.
            let has_run = is_marked || listed.id.is_some_and(|id| self.built.contains(&id));
            let is_paused = has_run && listed.runs() && !listed.is_built() && !RunDir::from_env().is_guarded(name);
            self.has_silent |= is_marked || is_paused;
            let is_wanted = situation.wanted(name).is_some() || life.asked.is_some();
            symptom = symptom.or((is_paused && is_wanted).then_some(Symptom { hang: Hang::Paused, restartable: None }));
            symptom = symptom.or((is_deaf && listed.runs()).then_some(Symptom { hang: Hang::Deaf, restartable: None }));
            let mut stalls = probes.get(name).map(|answers| answers.stalls.clone()).unwrap_or_default();
            // A silence that begins with the shutdown is planned, and no symptom.
            let planned = stalls.last_mut().filter(|it| !is_deaf && life.asked.is_some_and(|asked| it.from >= asked));
            let answers = probes.get(name).filter(|_| planned.is_none());
            planned.into_iter().for_each(|stall| stall.why = Why::Planned);
            let is_up = answers.is_some_and(|answers| answers.is_up);
            let silence = stalls.last().filter(|it| it.until.is_none()).map_or(0, |it| time.saturating_sub(it.from));
            if let Some(id) = listed.id {
                let mut bridges = situation.wanted(name).into_iter().flat_map(|it| it.bridges());
                // The host's own probe passes no cable, but it does pass a port.
                if listed.runs() && (portless.contains(&id) && !is_up || bridges.any(|it| here.unplugged.contains(it)))
                {
                    (symptom, is_cut_off) =
                        (symptom.or(Some(Symptom { hang: Hang::Offline, restartable: None })), true);
                }
                self.answered.extend(is_up.then_some(id));
                if answers.is_some_and(Answers::is_down) {
                    // If the guest has never answered, the probe's address may be wrong, or fsck may be running.
                    let restartable = self.answered.get(&id).copied();
                    self.has_silent |= restartable.is_some();
                    symptom = symptom.or(listed.is_built().then_some(Symptom { hang: Hang::Silent, restartable }));
                }
                stalls.extend(self.stalls.of(id));
                // Checkpoints use the same entry of xenstore as this request, so the twin goes first.
                let is_free = || !RunDir::from_env().is_guarded(name) && !standby::holds_output(name);
                if life.asked.is_some() && listed.runs() && is_free() {
                    self.shutdowns.ask(name, id);
                }
            }
            let found = here.domains.get(name).copied();
            let obeys = !listed.is_built() && !life.loops() && RunDir::from_env().is_guarded(name);
            let has_crashed = found == Some(Found::Ended(Cause::Crashed));
            let by_watchdog = has_crashed && (listed.is_ended_by_watchdog() || cause::is_watchdog(name));
            let sight =
                Sight { uptime: now, time, id: listed.id, found, answers: is_up, obeys, is_cut_off, by_watchdog };
            let ledger = situation.ledgers.get(name).map(|ledger| &ledger.value);
            let facts = Facts {
                name,
                ledger,
                is_built: listed.is_built(),
                answers: answers.map(|_| is_up),
                is_first_look,
                was_silent: inherited == Some(Hang::Silent),
            };
            let former_phase = life.booting.phase();
            here.signs.insert(name.clone(), signs::look(&mut life.booting, &self.activities, sight, facts));
            let phase = life.booting.phase();
            // Further boots do not excuse a long silence.
            if listed.id.is_some() && phase.is_some_and(|it| it != Phase::Booted) && silence < booting::LONG.as_secs() {
                here.booting.insert(name.clone());
            }
            if phase == Some(Phase::Stuck) && listed.is_built() {
                symptom = symptom.or(Some(Symptom { hang: Hang::Boot, restartable: None }));
            }
            let has_got_stuck = former_phase == Some(Phase::Boots) && phase == Some(Phase::Stuck);
            for what in life.look(sight).into_iter().chain(has_got_stuck.then_some(Happening::StuckInBoot)) {
                nines_cli::log(format_args!("{name}: {what}"));
                let (domain, host) = (name.clone(), situation.node.clone());
                self.events.push(Event { time, domain, host, user: KEEPER.into(), what });
            }
            if life.loops() {
                symptom = Some(Symptom { hang: Hang::Loops, restartable: None });
                here.booting.remove(name);
            }
            stalls.extend(life.stalls());
            stalls.sort_by_key(|stall| (stall.from, stall.why));
            here.stalls.insert(name.clone(), stalls);
            here.symptoms
                .extend(symptom.filter(|symptom| !is_worked_on(listed, *symptom)).map(|it| (name.clone(), it)));
        }
    }

    /// Guests run on without xenstored, but then only their probes show it.
    fn look_without_xl(&mut self, situation: &Situation, mut here: Here) -> Here {
        let own = || situation.held.keys().filter(|domain| situation.is_on(domain, &situation.node));
        let probe = |domain: &String| Some((domain.clone(), situation.wanted(domain)?.probe?));
        let probes = self.probes.look(own().filter_map(probe).collect(), situation);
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

//! Finds out for each guest of this host whether it is booting, is stalled, or shows a symptom of a hang. It combines xl's
//! listing, the guest's TCP probe and the counters of its devices. `xen-plan` then decides what to do about a symptom.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::mpsc::Sender;
use std::time::Duration;

use nines_proto::records::history::{Event, Happening, KEEPER};
use nines_proto::records::outages::{Hang, Stall, Why};
use xen_host::notes::{Mark, RunDir};
use xen_host::{monitor, standby};
use xen_plan::{Cause, Found, Here, Situation, Symptom};

use crate::activity::Activities;
use crate::booting::{BOOT_TIMEOUT, Phase};
use crate::cause;
use crate::listing::Listed;
use crate::lives::{Life, Observation};
use crate::news::News;
use crate::probes::Answers;
use crate::reported::Reported;
use crate::shutdowns::Shutdowns;
use crate::signs::{self, Facts};
use crate::stalls::Stalls;

/// What one pass of the main loop knows of the guests, beside their listing.
#[derive(Debug, Clone, Copy)]
pub struct Look<'a> {
    pub situation: &'a Situation,
    pub uptime: Duration,
    pub probes: &'a BTreeMap<String, Answers>,
    /// The ids of the domains with a NIC whose bridge port is down, or not in its bridge.
    pub portless: &'a BTreeSet<u32>,
    pub stalls: &'a Stalls,
}

/// What the keeper remembers of this host's guests between two passes of the main loop.
#[derive(Debug)]
pub struct Guests {
    /// The ids of the domains whose guests have answered their probe at least once.
    answered: BTreeSet<u32>,
    /// The ids of the domains that xl has finished building.
    built: BTreeSet<u32>,
    /// Whether a guest is paused, or has stopped answering its probe.
    has_unresponsive: bool,
    is_first_look: bool,
    activities: Activities,
    lives: BTreeMap<String, Life>,
    /// The events that have not been written to the guests' history yet.
    events: VecDeque<Event>,
    shutdowns: Shutdowns,
}

/// What a guest's probe has shown.
#[derive(Debug, Default)]
struct Probed {
    /// Whether the guest answers. `None`: it has no probe, or is silent because it shuts down.
    answers: Option<bool>,
    /// Its last two probes have failed, and that was not planned.
    is_down: bool,
    /// For how many seconds it has not answered.
    silence: u64,
    stalls: Vec<Stall>,
}

impl Probed {
    fn of(answers: Option<&Answers>, life: &Life, time: u64) -> Self {
        let Some(answers) = answers else { return Self::default() };
        let mut stalls = answers.stalls.clone();
        let silence = match stalls.last() {
            Some(stall) if stall.until.is_none() => time.saturating_sub(stall.from),
            _ => 0,
        };
        // A silence that begins with the shutdown is planned, and no symptom.
        if let Some(last) = stalls.last_mut()
            && life.shutdown_asked_at.is_some_and(|asked| last.from >= asked)
            && !life.ignores_shutdown(time)
        {
            last.why = Why::Planned;
            return Self { answers: None, is_down: false, silence, stalls };
        }
        Self { answers: Some(answers.is_up), is_down: answers.is_down(), silence, stalls }
    }

    fn is_up(&self) -> bool {
        self.answers == Some(true)
    }
}

impl Guests {
    pub fn new(news: &Sender<News>) -> Self {
        Self {
            answered: BTreeSet::new(),
            built: BTreeSet::new(),
            has_unresponsive: false,
            is_first_look: true,
            activities: Activities::watch(news.clone()),
            lives: BTreeMap::new(),
            events: VecDeque::new(),
            shutdowns: Shutdowns::default(),
        }
    }

    /// Forgets the domains that xl no longer lists.
    pub fn retain_ids(&mut self, ids: &BTreeSet<u32>) {
        self.answered.retain(|id| ids.contains(id));
        self.built.retain(|id| ids.contains(id));
    }

    pub fn has_unresponsive(&self) -> bool {
        self.has_unresponsive
    }

    pub fn take_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Adds the guests' signs of life, boots, stalls and symptoms to `here`.
    pub fn observe(&mut self, listing: &[Listed], look: Look<'_>, here: &mut Here) {
        let situation = look.situation;
        self.lives.retain(|name, _| situation.is_on(name, &situation.node));
        self.has_unresponsive = false;
        for listed in listing {
            let name = &listed.name;
            let reported = Reported::of(situation, name);
            let (mut life, inherited) = match self.lives.remove(name) {
                Some(life) => (life, None),
                None => (Life::begin(reported, here.time), reported.hang),
            };
            self.observe_guest(listed, &mut life, inherited, look, here);
            self.lives.insert(name.clone(), life);
        }
        self.is_first_look = false;
    }

    /// `inherited` is the hang that an earlier keeper has reported, if this keeper sees the guest for the first time.
    fn observe_guest(
        &mut self,
        listed: &Listed,
        life: &mut Life,
        inherited: Option<Hang>,
        look: Look<'_>,
        here: &mut Here,
    ) {
        let situation = look.situation;
        let name = &listed.name;
        let time = here.time;
        if situation.is_asked_to_end(name) {
            life.shutdown_asked_at.get_or_insert(time);
        } else {
            life.shutdown_asked_at = None;
        }
        // The start command outlives its keeper, and has the domain's guard until it ends.
        life.has_stuck_start = life.has_stuck_start && RunDir::from_env().is_guarded(name);

        let is_paused = self.check_pause(listed, inherited);
        let probed = Probed::of(look.probes.get(name), life, time);
        let is_offline = is_offline(listed, &probed, look, here);
        let silent = self.check_silence(listed, &probed);
        if life.shutdown_asked_at.is_some() {
            self.ask_to_shut_down(listed);
        }

        let found = here.domains.get(name).copied();
        let has_crashed = found == Some(Found::Ended(Cause::Crashed));
        let seen = Observation {
            uptime: look.uptime,
            time,
            id: listed.id,
            found,
            answers: probed.is_up(),
            is_ordered_to_reboot: !listed.is_built() && !life.loops() && RunDir::from_env().is_guarded(name),
            is_cut_off: is_offline || look.stalls.is_sealed(),
            by_watchdog: has_crashed && (listed.is_ended_by_watchdog() || cause::is_watchdog(name)),
        };
        let facts = Facts {
            name,
            ledger: situation.ledgers.get(name).map(|ledger| &ledger.value),
            is_built: listed.is_built(),
            answers: probed.answers,
            is_first_look: self.is_first_look,
            was_silent: inherited == Some(Hang::Silent),
        };
        let former_phase = life.booting.phase();
        let signs = signs::update(&mut life.booting, &self.activities, seen, facts);
        here.signs.insert(name.clone(), signs);
        let phase = life.booting.phase();

        if let Some(what) = life.update(seen) {
            self.record(situation, name, time, what);
        }
        if former_phase == Some(Phase::Boots) && phase == Some(Phase::Stuck) {
            self.record(situation, name, time, Happening::StuckInBoot);
        }

        let boots = listed.id.is_some() && phase.is_some_and(|phase| phase != Phase::Booted);
        // Further boots do not excuse a long silence.
        if boots && probed.silence < BOOT_TIMEOUT.as_secs() && !life.loops() {
            here.booting.insert(name.clone());
        }

        let mut stalls = probed.stalls;
        if let Some(id) = listed.id {
            stalls.extend(look.stalls.of(id));
        }
        stalls.extend(life.stalls());
        stalls.sort_by_key(|stall| (stall.from, stall.why));
        here.stalls.insert(name.clone(), stalls);

        let is_wanted = situation.wanted(name).is_some() || life.shutdown_asked_at.is_some();
        let without_restart = |hang| Some(Symptom { hang, restartable: None });
        let symptom = if life.loops() {
            without_restart(Hang::Loops)
        } else if let Some(symptom) = listed.symptom() {
            Some(symptom)
        } else if life.has_stuck_start {
            without_restart(Hang::Starting)
        } else if is_paused && is_wanted {
            without_restart(Hang::Paused)
        } else if life.ignores_shutdown(time) && listed.runs() {
            without_restart(Hang::Deaf)
        } else if is_offline {
            without_restart(Hang::Offline)
        } else if silent.is_some() {
            silent
        } else if phase == Some(Phase::Stuck) && listed.is_built() {
            without_restart(Hang::Boot)
        } else {
            None
        };
        if let Some(symptom) = symptom
            && !is_worked_on(listed, symptom)
        {
            here.symptoms.insert(name.clone(), symptom);
        }
    }

    /// Whether somebody has paused the guest. Also updates `built` and `has_unresponsive`.
    fn check_pause(&mut self, listed: &Listed, inherited: Option<Hang>) -> bool {
        if listed.is_built() || inherited == Some(Hang::Paused) {
            self.built.extend(listed.id);
        }
        let run = RunDir::from_env();
        let is_marked = run.marked(&listed.name, Mark::Paused).is_some();
        // xl also lists a domain as paused while it builds it. A migration slows its guest by pauses, and a save pauses it.
        let has_run = is_marked || listed.id.is_some_and(|id| self.built.contains(&id));
        let is_paused = has_run && listed.runs() && !listed.is_built() && !run.is_guarded(&listed.name);
        self.has_unresponsive |= is_marked || is_paused;
        is_paused
    }

    /// The symptom of a guest that does not answer its probe. Also updates `answered` and `has_unresponsive`.
    fn check_silence(&mut self, listed: &Listed, probed: &Probed) -> Option<Symptom> {
        let id = listed.id?;
        if probed.is_up() {
            self.answered.insert(id);
        }
        if !probed.is_down {
            return None;
        }
        // If the guest has never answered, the probe's address may be wrong, or fsck may be running.
        let restartable = self.answered.get(&id).copied();
        self.has_unresponsive |= restartable.is_some();
        listed.is_built().then_some(Symptom { hang: Hang::Silent, restartable })
    }

    fn ask_to_shut_down(&mut self, listed: &Listed) {
        let Some(id) = listed.id else { return };
        let name = &listed.name;
        // Checkpoints use the same entry of xenstore as this request, so the twin goes first.
        if listed.runs() && !RunDir::from_env().is_guarded(name) && !standby::holds_output(name) {
            self.shutdowns.ask(name, id);
        }
    }

    /// Logs an event, and queues it for the history.
    fn record(&mut self, situation: &Situation, domain: &str, time: u64, what: Happening) {
        nines_cli::log(format_args!("{domain}: {what}"));
        let host = situation.node.clone();
        self.events.push_back(Event { time, domain: domain.into(), host, user: KEEPER.into(), what });
    }
}

/// Whether the guest runs, and one of its NICs leads nowhere.
fn is_offline(listed: &Listed, probed: &Probed, look: Look<'_>, here: &Here) -> bool {
    let Some(id) = listed.id else { return false };
    let mut bridges = look.situation.wanted(&listed.name).into_iter().flat_map(|enrolment| enrolment.bridges());
    let is_unplugged = bridges.any(|bridge| here.unplugged.contains(bridge));
    // The host's own probe passes no cable, but it does pass a port.
    let is_portless = look.portless.contains(&id) && !probed.is_up();
    listed.runs() && (is_portless || is_unplugged)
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

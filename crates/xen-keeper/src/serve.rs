//! The main loop: reads the state of the cluster and this host (a "look"), starts what the keeper decides, and waits.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nines_cli::{Exit, Pulse, Ready, log};
use nines_proto::ctl::{Client, ClientError, ErrorKind};
use nines_proto::records;
use nines_proto::records::Wanted;
use nines_proto::records::history::{Event, Happening, KEEPER};
use nix::sys::signal::Signal;
use xen_host::notes::interrupted;
use xen_host::presence::Daemon;
use xen_plan::{Change, Decision, Keeper, Situation};

use crate::alive;
use crate::commands::Domctl;
use crate::freshness::Freshness;
use crate::host::Host;
use crate::news::{self, Ended, News};
use crate::notify::Notifier;
use crate::old_enrolments;
use crate::overdue::{self, Overdue};
use crate::packages::Packages;
use crate::parts;
use crate::restarts::{self, uptime};
use crate::stalls::Stalls;
use crate::tending::Tending;

/// Longest wait of the main loop while a timer runs, or while xenstored does not report the ends of domains.
const BUSY_INTERVAL: Duration = Duration::from_secs(3);
/// Longest wait of the main loop while no timer runs and events report all changes.
const IDLE_INTERVAL: Duration = Pulse::LONGEST_WAIT;
/// How long a listing of this host is cached. A change of free memory causes no event, so it may be seen this late.
const LISTING_MAX_AGE: Duration = Duration::from_secs(60);
/// Replaces [`LISTING_MAX_AGE`] while the keeper checks whether a change of the free memory lasts.
const MEASURING_MAX_AGE: Duration = Duration::from_secs(10);
/// Events often come in bursts, as when a host is fenced. So the main loop waits for this long a pause between events.
const BURST_GAP: Duration = Duration::from_millis(30);
/// The main loop runs at the latest this long after the first event of a burst.
const LONGEST_BURST: Duration = Duration::from_millis(300);
/// A look reads all guests' keys. So an event that is not urgent waits for this many times the length of the last look,
/// and shares one look with the events that follow.
const GATHER_FACTOR: u32 = 10;
const LONGEST_GATHER: Duration = Duration::from_secs(10);
/// Starts that began together end at about the same time. Those within this time share one look.
const START_GATHER_TIME: Duration = Duration::from_secs(1);

/// Runs until a signal asks it to end.
pub fn serve(socket: Option<PathBuf>, ready_fd: Option<u32>) -> anyhow::Result<Exit> {
    let signals = nines_sys::proc::signal_fd(&[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP])?;
    let Some(_presence) = Daemon::Keeper.attend(&signals)? else { return Ok(Exit::Ok) };
    let (sender, news) = mpsc::channel();
    news::watch_signals(signals, sender.clone());
    news::watch_cluster(socket.as_deref(), &sender);
    news::watch_clock(sender.clone());
    let has_xenstore_watch = Arc::new(AtomicBool::new(false));
    news::watch_domains(sender.clone(), has_xenstore_watch.clone());
    let stalls = Stalls::default();
    stalls.watch(Client::path(socket.as_deref()).with_extension("sealed"), sender.clone());
    crate::room::keep(socket.clone());
    crate::machine::check_in_background(socket.clone());
    let notifier = Notifier::start(socket.clone());

    let mut serving = Serving {
        domctl: Domctl::from_env(socket.clone()),
        socket: socket.clone(),
        keeper: Keeper::new(restarts::read()),
        trouble: String::new(),
        host: Host::new(stalls.clone(), socket, &sender, alive::read()),
        heartbeat_stalls: Some(stalls),
        freshness: Freshness::default(),
        overdue: Overdue::default(),
        tending: Tending::default(),
        packages: Packages::start(),
        has_xenstore_watch,
        starts_twin: false,
        cost: Duration::ZERO,
        sender,
    };

    let mut ready = Some(Ready::new(ready_fd));
    let mut pulse = Pulse::start("xen-keeper", serving.socket.as_deref());
    loop {
        match serving.run_once() {
            Ok(trouble) => {
                serving.report(trouble.as_deref().unwrap_or_default());
                if let Some(ready) = ready.take() {
                    ready.announce()?;
                    log(format_args!("has started, and keeps the cluster's domains running"));
                }
            }
            Err(error) => serving.report(&format!("{error:#}")),
        }
        notifier.wake();
        pulse.beat();
        let goes_on = serving.wait(&news)?;
        if !goes_on {
            pulse.end();
            parts::report_end(serving.socket.take());
            return Ok(Exit::Ok);
        }
    }
}

/// The state of the main loop.
struct Serving {
    socket: Option<PathBuf>,
    domctl: Domctl,
    keeper: Keeper,
    /// The last logged problem, so that the same problem is not logged again.
    trouble: String,
    host: Host,
    /// The argument for [`alive::keep_writing`]. `None` once that thread has started.
    heartbeat_stalls: Option<Stalls>,
    freshness: Freshness,
    overdue: Overdue,
    tending: Tending,
    packages: Packages,
    /// Whether xenstored reports when a domain ends.
    has_xenstore_watch: Arc<AtomicBool>,
    /// Whether the last look has begun to start a domain that has a twin.
    starts_twin: bool,
    /// How long the last look has taken to read the cluster's keys and to decide.
    cost: Duration,
    sender: Sender<News>,
}

impl Serving {
    /// One pass of the main loop: reads the state and starts what the keeper decides. Returns any non-fatal problem.
    fn run_once(&mut self) -> anyhow::Result<Option<String>> {
        // Connect again for each pass, because a restarted cluster-join kills the clients of its previous run.
        let socket = self.socket.clone();
        let connect = || Client::connect(socket.as_deref());
        let mut client = connect()?;
        let asked = Instant::now();
        let mut situation = read_situation(&mut client)?;
        let begun = uptime()?;
        let reading = asked.elapsed();
        if self.must_list(begun, &situation) {
            drop(client);
            self.host.list(&self.domctl, &situation, &self.sender)?;
            self.freshness.renew(begun, &situation);
            // The cluster's locks are read again after the listing. So a domain that ends meanwhile is noticed at the
            // next look, and a domain that has just arrived is not taken for one that has ended.
            client = connect()?;
            situation = read_situation(&mut client)?;
        }
        self.start_chores(&situation)?;

        let here = self.host.observe(&situation, uptime()?);
        let deciding = Instant::now();
        let decisions = self.keeper.decide(uptime()?, &situation, &here);
        self.cost = reading + deciding.elapsed();
        let has_twin = |it: &Decision| matches!(it, Decision::Start { domain } if situation.twins.contains_key(domain));
        self.starts_twin = decisions.iter().any(has_twin);

        let mut refused = None;
        carry_out(
            &decisions,
            |decision| write(&mut client, &situation, decision, &mut refused),
            |command| self.domctl.begin(command, self.sender.clone()),
        )?;
        if situation.quorate {
            for decision in old_enrolments::writes(&situation) {
                write(&mut client, &situation, &decision, &mut refused)?;
            }
            self.packages.update(&situation);
            while let Some(event) = self.host.take_event() {
                event.append(&mut client).context("cannot add an event to the history")?;
            }
        }

        if let Some(trouble) = self.host.trouble() {
            return Ok(Some(trouble.to_owned()));
        }
        if refused.is_some() {
            return Ok(refused);
        }
        if let Some(message) = hang(&situation) {
            return Ok(Some(message));
        }
        Ok(situation.unreadable.first().map(ToString::to_string))
    }

    /// Starts the work that needs no decision of the keeper: the heartbeat, overdue fencings, and `xen-domctl tend`.
    fn start_chores(&mut self, situation: &Situation) -> anyhow::Result<()> {
        // The last timestamp from before the boot must not be overwritten until this host's report contains it.
        if situation.quorate
            && situation.has_reported_boot()
            && let Some(stalls) = self.heartbeat_stalls.take()
        {
            alive::keep_writing(stalls);
        }
        for domain in self.overdue.take_due(uptime()?, situation) {
            overdue::ask_for(self.socket.clone(), &domain);
        }
        let untended = self.host.untended().map(str::to_owned).chain(interrupted()).collect();
        for domain in self.tending.take_due(uptime()?, untended) {
            let name = domain.clone();
            self.domctl.spawn(&["tend", &name], self.sender.clone(), |outcome| News::Tended(Ended { domain, outcome }));
        }
        Ok(())
    }

    /// Whether the last listing of this host cannot be used again.
    fn must_list(&mut self, now: Duration, situation: &Situation) -> bool {
        let is_busy = |domain: &str| self.keeper.works_on(domain);
        let may_change = |domain: &&str| !is_busy(domain) && situation.stays_saved(domain).is_none();
        let unsettled: Vec<_> = self.host.unsettled().filter(may_change).collect();
        // A domain is restarted or released only on the basis of a fresh listing.
        if unsettled.iter().any(|domain| situation.domains.contains_key(*domain)) {
            self.freshness.expire();
        }

        let can_use_cache = unsettled.is_empty()
            && !self.host.has_unresponsive()
            && self.host.trouble().is_none()
            && self.has_xenstore_watch.load(Ordering::Relaxed);
        let max_age = if !can_use_cache {
            Duration::ZERO
        } else if self.keeper.is_measuring_memory() {
            MEASURING_MAX_AGE
        } else {
            LISTING_MAX_AGE
        };
        self.freshness.is_due(now, situation, max_age, is_busy)
    }

    /// Logs a problem, unless it is the same as the last one. An empty text means that the problem is gone.
    fn report(&mut self, trouble: &str) {
        if self.trouble != trouble {
            trouble.clone_into(&mut self.trouble);
            log(format_args!("{}", if trouble.is_empty() { "is healthy again" } else { trouble }));
        }
    }

    /// Waits for an event, at most until the next periodic pass. Returns false if the program has to end.
    fn wait(&mut self, news: &Receiver<News>) -> anyhow::Result<bool> {
        let is_idle = self.has_xenstore_watch.load(Ordering::Relaxed)
            && !self.keeper.has_running_timer()
            && !self.overdue.has_running_timer()
            && !self.tending.has_running_timer()
            && self.trouble.is_empty();
        let starts_twin = std::mem::take(&mut self.starts_twin);
        let gather = (self.cost * GATHER_FACTOR).clamp(BURST_GAP, LONGEST_GATHER);
        let mut limit = if is_idle && !starts_twin { IDLE_INTERVAL } else { BUSY_INTERVAL };
        let mut latest = Instant::now() + limit;

        loop {
            match news.recv_timeout(limit.min(latest.saturating_duration_since(Instant::now()))) {
                Ok(News::Stop) => return Ok(false),
                // That start writes many keys while clients wait, and a look at each would take the CPU from it.
                Ok(News::Changed | News::UrgentKey | News::RoutineKey) if starts_twin => continue,
                Ok(News::RoutineKey) => {
                    latest = latest.min(Instant::now() + gather);
                    continue;
                }
                // Each start changes the plan and this host's report, and its end brings a look anyway.
                Ok(News::UrgentKey) if self.keeper.is_starting() => {
                    latest = latest.min(Instant::now() + gather.min(BUSY_INTERVAL));
                    continue;
                }
                Ok(News::Changed | News::UrgentKey) => {}
                Ok(News::Released) => self.freshness.expire(),
                Ok(News::Tended(ended)) => {
                    self.freshness.expire();
                    self.tending.ended(uptime()?, &ended.domain, &ended.outcome);
                }
                Ok(News::Ended(ended)) => {
                    self.freshness.expire();
                    let before = self.keeper.restarts().clone();
                    self.keeper.ended(uptime()?, &ended.domain, ended.outcome);
                    if *self.keeper.restarts() != before {
                        restarts::write(self.keeper.restarts());
                    }
                    if self.keeper.is_starting() {
                        latest = latest.min(Instant::now() + gather.min(START_GATHER_TIME));
                        continue;
                    }
                }
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return Ok(true),
            }
            limit = BURST_GAP;
            latest = latest.min(Instant::now() + LONGEST_BURST);
        }
    }
}

/// A message for the log, if a domain hangs on this host.
fn hang(situation: &Situation) -> Option<String> {
    let mut own = situation.held.keys().filter(|domain| situation.is_on(domain, &situation.node));
    own.find_map(|domain| situation.hang(domain).map(|(how, command)| format!("{domain} hangs {how}; {command}")))
}

/// Carries out the decisions. After a failed write, further keys are not written. All commands are started anyway,
/// because the keeper has recorded them as running and waits for their results.
fn carry_out<E>(
    decisions: &[Decision],
    mut write: impl FnMut(&Decision) -> Result<(), E>,
    mut begin: impl FnMut(&Decision),
) -> Result<(), E> {
    let mut written = Ok(());
    for decision in decisions {
        match decision {
            Decision::Write { .. } if written.is_err() => {}
            Decision::Write { .. } => written = write(decision),
            command => begin(command),
        }
    }
    written
}

/// Writes a key. If another keeper was faster, the next look shows its value. Any other refusal is kept in `refused`.
fn write(
    client: &mut Client,
    situation: &Situation,
    decision: &Decision,
    refused: &mut Option<String>,
) -> Result<(), ClientError> {
    let Decision::Write { change, revision } = decision else { return Ok(()) };
    let (key, value) = change.entry(&situation.node);
    match client.replace(&key, value, *revision) {
        Ok(_) => note_give_up(client, situation, change),
        Err(ClientError::Refused(why)) if matches!(why.kind, ErrorKind::Changed | ErrorKind::Unknown) => {}
        Err(ClientError::Refused(why)) => {
            // The message of full keys has their size, which changes from look to look.
            let why = if why.kind == ErrorKind::Busy { "the cluster's keys are full".into() } else { why.message };
            refused.get_or_insert(format!("{key} cannot be written: {why}"));
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Adds an event to the domain's history, if this change has given the domain up.
fn note_give_up(client: &mut Client, situation: &Situation, change: &Change) {
    let Change::Enrolment { domain, now } = change else { return };
    if now.state == Wanted::GivenUp && situation.wanted(domain).is_some() {
        let host = situation.node.clone();
        let what = Happening::GivenUp { why: now.why.clone() };
        let event = Event { time: nines_cli::now(), domain: domain.clone(), host, user: KEEPER.into(), what };
        if let Err(error) = event.append(client) {
            log(format_args!("{domain}: cannot write its history: {error}"));
        }
    }
}

/// Reads what this host knows of the cluster's domains. This needs no majority.
fn read_situation(client: &mut Client) -> Result<Situation, ClientError> {
    let (status, entries, locks) = records::snapshot(client)?;
    Ok(Situation::read(&status, &entries, &locks))
}

#[cfg(test)]
mod tests {
    use super::*;
    use xen_plan::Change;

    #[test]
    fn a_command_begins_although_a_key_before_it_could_not_be_written() {
        let write = || Decision::Write { change: Change::Forget("x".into()), revision: 1 };
        let start = Decision::Start { domain: "web".into() };
        let mut writes = 0;
        let mut begun = Vec::new();
        let fails = |_: &Decision| {
            writes += 1;
            Err("no answer")
        };
        let result = carry_out(&[write(), start.clone(), write()], fails, |command| begun.push(command.clone()));
        assert_eq!((result, writes, begun), (Err("no answer"), 1, vec![start]));
    }
}

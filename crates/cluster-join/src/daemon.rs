//! The daemon's main loop: it waits for events, passes them to the engine, and carries out the engine's actions.

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster_conf::NodeId;
use cluster_engine::engine::{Caller, Engine, Event, Now, Sources, Survivor, read_input};
use cluster_engine::log::Write;
use nines_cli::{Exit, Pulse, log};
use nines_proto::ctl::{Call, Request};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;

use crate::abandoned::Abandoned;
use crate::agents::Agents;
use crate::clock::Clock;
use crate::conffile::ConfFile;
use crate::control::{ClientEvent, Control};
use crate::count::Counters;
use crate::deadline::Filters;
use crate::disk::Disk;
use crate::ending::{self, Shutdown};
use crate::net::{Net, Place, Times, Waker, Wakeup};
use crate::seal::Hook;
use crate::watchdog::Guard;
use crate::writer::{Done, Job, Writer};

/// How often the greeting for new sessions is renewed, because the facts in it change.
const HELLO_INTERVAL_MS: u64 = 50;
/// The retry interval for a write that failed because the disk is full.
const WRITE_RETRY_DELAY_MS: u64 = 500;
/// The pause between two attempts to listen at an address.
const LISTEN_RETRY_DELAY_MS: u64 = 5000;

/// What [`Daemon::wait`] has found. Events that come later are found in the next turn of the main loop.
#[derive(Debug, Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools)] // One for each descriptor.
struct Found {
    signals: bool,
    /// The threads of the network have events from other nodes.
    net: bool,
    /// Another thread has a result. [`Daemon::helpers`] says which threads these are.
    helpers: bool,
    /// The thread that writes cluster.conf has written it, or has found addresses of nodes.
    file: bool,
    /// A client wants to connect.
    accept: bool,
}

/// The input of one turn, which is one pass through the main loop.
pub struct Arrived {
    writes: Vec<Done>,
    /// From other nodes, fence agents, the hook and the watchdog.
    events: Vec<Event>,
    calls: Vec<ClientEvent>,
}

/// What a daemon that was told to end waits for, before it begins to stop.
#[derive(Debug, Clone, Copy)]
enum Farewell {
    Nothing,
    /// The node leaves the cluster. The engine then stops the daemon.
    Leaving {
        until: Instant,
    },
    /// The others may need this node's vote to go on without it.
    HandOver {
        until: Instant,
    },
}

impl Farewell {
    fn is_over(self, at: Instant, may_depart: impl FnOnce() -> bool) -> bool {
        match self {
            Self::Nothing => true,
            Self::Leaving { until } => at >= until,
            Self::HandOver { until } => at >= until || may_depart(),
        }
    }
}

/// A write to the log that failed because the disk is full.
pub struct Unwritten {
    write: Write,
    /// When it is tried again, in milliseconds of the daemon's clock.
    retry_at: u64,
}

/// The engine, which makes all decisions, and the parts that connect it to the network, the disk and the clients.
pub struct Daemon {
    pub engine: Engine,
    pub writer: Writer,
    pub disk: Disk,
    pub unwritten: Option<Unwritten>,
    pub net: Net,
    /// The events from other nodes.
    pub arrivals: Receiver<Event>,
    /// Wakes the main loop when `arrivals` has an event.
    pub wakeup: Wakeup,
    pub control: Control,
    /// What the clients have said since the last turn.
    pub client_events: Vec<ClientEvent>,
    pub counters: Arc<Counters>,
    /// The path of the cluster's key file.
    pub keys: PathBuf,
    pub file: ConfFile,
    pub me: NodeId,
    /// The nodes whose addresses were found, this one included.
    pub known: BTreeMap<NodeId, Place>,
    /// The nodes with which this node should have sessions.
    pub session_nodes: Vec<NodeId>,
    pub times: Times,
    /// The daemon has to stop, because of a signal or at the engine's request.
    pub stop: bool,
    pub signals: SignalFd,
    pub clock: Clock,
    /// When the greeting, the first message of each new session, was last renewed. In milliseconds of `clock`.
    pub hello_at: u64,
    /// When the daemon last checked whether to try other addresses of unreachable nodes.
    pub addresses_at: u64,
    /// The next value of `session_nodes`, while it is not on the disk.
    pub next_session_nodes: Option<Vec<NodeId>>,
    /// When to try again to listen at an address that this host could not use.
    pub listen_retry_at: u64,
    pub agents: Agents,
    pub realtime: bool,
    /// The watchdog, while it is armed.
    pub watchdog: Option<Guard>,
    /// The result of opening the watchdog, until the next turn gives it to the engine.
    pub armed: Option<Result<(), String>>,
    /// Runs the program that seals this host, which means that it blocks its network traffic.
    pub hook: Hook,
    pub filters: Filters,
    /// Reports what is in use on this host although only a member may use it. See [`crate::leftovers`].
    pub leftovers: Receiver<Vec<String>>,
    /// Reports the programs that still use locks of the previous run.
    pub survivors: Receiver<Vec<Survivor>>,
    pub abandoned: Abandoned,
    /// Wakes the main loop for the threads that write, run fence agents or the hook, or look for leftovers and surviving programs.
    pub helpers: Wakeup,
    pub waker: Arc<Waker>,
}

impl Sources for Daemon {
    type Arrived = Arrived;

    fn take_arrived(&mut self) -> Arrived {
        let writes = std::iter::from_fn(|| self.writer.next_result()).collect();
        let mut events = Vec::new();
        if let Some(result) = self.armed.take() {
            events.push(Event::Armed(result));
        }
        events.extend(self.arrivals.try_iter());
        for (number, end) in self.agents.ended() {
            events.push(Event::Fenced { number, end });
        }
        events.extend(self.hook.ended().map(Event::Sealed));
        events.extend(self.filters.inspected().map(Event::Inspected));
        Arrived { writes, events, calls: std::mem::take(&mut self.client_events) }
    }

    fn read_clock(&mut self) -> Now {
        self.now()
    }
}

impl Daemon {
    pub fn now(&self) -> Now {
        self.clock.now()
    }

    /// Runs the main loop until the daemon stops.
    pub fn run(&mut self, pulse: &mut Pulse) -> anyhow::Result<Exit> {
        // A signal stops the daemon in three steps. A thread finds out whether the whole host shuts down (`goes_down`).
        // If it does, the node may first leave the cluster or hand its vote over (`farewell`). Then the engine may
        // finish its work, until `stop_by`.
        let mut goes_down: Option<Receiver<Option<Shutdown>>> = None;
        let mut farewell: Option<Farewell> = None;
        let mut stop_by: Option<Instant> = None;
        let mut now = self.now();
        loop {
            self.work(now)?;
            pulse.beat();
            if let Some(deadline) = stop_by
                && (!self.engine.is_ending() || Instant::now() >= deadline)
                && !self.waits_for_disk(now)
            {
                if !self.engine.is_sealed()
                    && let Some(guard) = self.watchdog.take()
                {
                    guard.hand_over();
                }
                return Ok(Exit::Ok);
            }

            let mut readable = Vec::new();
            let mut writable = Vec::new();
            let found = self.wait(&mut readable, &mut writable)?;
            if found.helpers {
                self.helpers.clear();
            }
            if found.signals {
                let is_told_to_stop = self.read_signals()?;
                if is_told_to_stop && goes_down.is_none() {
                    goes_down = Some(ending::find_out(Arc::clone(&self.waker)));
                }
            }
            if let Some(answer) = &goes_down
                && !self.waits_for_disk(now)
                && let Ok(shutdown) = answer.try_recv()
            {
                farewell = Some(shutdown.map_or(Farewell::Nothing, |shutdown| self.announce_shutdown(shutdown)));
            }
            if farewell.is_some_and(|farewell| farewell.is_over(Instant::now(), || self.engine.may_depart(now))) {
                self.stop = true;
            }
            if self.stop && stop_by.is_none() {
                stop_by = Some(self.begin_to_stop());
            }

            if found.file {
                self.file_done()?;
            }
            self.control.accept(found.accept)?;
            for id in readable {
                self.control.read(id, &mut self.client_events);
            }
            for id in writable.into_iter().chain(self.control.finished()) {
                self.control.write(id, &mut self.client_events);
            }
            if found.net {
                self.wakeup.clear();
            }

            let (arrived, read_at) = read_input(self);
            now = read_at;
            self.take(now, arrived)?;
        }
    }

    /// Tells the engine that the daemon ends. Returns the latest time for that.
    fn begin_to_stop(&mut self) -> Instant {
        log(format_args!("stopping"));
        let now = self.now();
        self.engine.step(now, Event::Stop);
        Instant::now() + self.engine.ending_timeout()
    }

    /// Gives the input of a turn to the engine.
    fn take(&mut self, now: Now, arrived: Arrived) -> anyhow::Result<()> {
        self.writes_done(now, arrived.writes)?;
        self.engine.step(now, Event::Tick);
        for event in arrived.events {
            self.engine.step(now, event);
        }
        if let Some(found) = self.leftovers.try_iter().last() {
            self.engine.change_leftovers(found);
        }
        self.note_survivors()?;
        for event in arrived.calls {
            match event {
                ClientEvent::Call { caller, call } => self.engine.step(now, Event::Call { caller, call }),
                ClientEvent::Closed { connection } => self.closed(now, connection),
                ClientEvent::Abandoned(holder) => self.abandoned.add(holder),
            }
        }
        for connection in self.abandoned.take_ended() {
            self.closed(now, connection);
        }
        Ok(())
    }

    fn closed(&mut self, now: Now, connection: u64) {
        self.control.closed(connection);
        self.engine.step(now, Event::Closed { connection });
    }

    /// Whether the daemon must put off its end until a slow write has finished. The next daemon could not start in
    /// time on such a disk, so the watchdog would reset the host.
    fn waits_for_disk(&self, now: Now) -> bool {
        self.engine.is_stalled(now) && !self.engine.is_silent() && !self.disk.is_failing()
    }

    /// Tells the engine which programs still use locks of the former run. When the last one has ended, the engine
    /// changes its greeting. That must not happen during a write, so the news waits until all writes are durable.
    fn note_survivors(&mut self) -> anyhow::Result<()> {
        if self.engine.is_durable()
            && let Some(left) = self.survivors.try_iter().last()
        {
            if left.is_empty() {
                self.control.forget_former();
            }
            self.engine.set_former_programs(left);
            self.perform()?;
        }
        Ok(())
    }

    /// Tells the other nodes that the whole host shuts down.
    fn announce_shutdown(&mut self, shutdown: Shutdown) -> Farewell {
        log(format_args!("this host goes down: telling the other nodes"));
        let now = self.now();
        let until = Instant::now() + shutdown.timeout;
        let leaves = self.engine.host_goes_down(now);
        if leaves {
            let caller = Caller { connection: 0, may_change_state: true, who: "its host, which goes down".into() };
            let call = Call { id: 0, request: Request::Leave { remove: false, force: false } };
            self.engine.step(now, Event::Call { caller, call });
            return Farewell::Leaving { until };
        }
        if shutdown.is_of_cluster {
            // Any majority shall be able to start the cluster again.
            return Farewell::Nothing;
        }
        self.engine.step(now, Event::Departs);
        Farewell::HandOver { until }
    }

    /// Reads the signals that have arrived, and loads the keys again after SIGHUP. Returns whether a signal tells the
    /// daemon to stop.
    fn read_signals(&mut self) -> anyhow::Result<bool> {
        let mut stop = false;
        let mut reload = false;
        while let Some(signal) = self.signals.read_signal()? {
            if signal.ssi_signo == Signal::SIGHUP as u32 {
                reload = true;
            } else {
                stop = true;
            }
        }
        if reload {
            self.file.load_keys(self.keys.clone());
        }
        Ok(stop)
    }

    /// Waits until something happens, or until the engine's deadline. Returns what has happened. `readable` and
    /// `writable` get the connections of clients that can be read or written.
    fn wait(&self, readable: &mut Vec<u64>, writable: &mut Vec<u64>) -> anyhow::Result<Found> {
        let list = self.control.poll_list();
        let mut fds = vec![
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.wakeup.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.helpers.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.file.wakeup.as_fd(), PollFlags::POLLIN),
        ];
        fds.extend(list.iter().map(|(_, fd, flags)| PollFd::new(*fd, *flags)));
        let left = self.engine.deadline_ms().saturating_sub(self.now().ms);
        let timeout = PollTimeout::try_from(Duration::from_millis(left)).unwrap_or(PollTimeout::MAX);
        match poll(&mut fds, timeout) {
            Ok(_) => {}
            Err(Errno::EINTR) => return Ok(Found::default()),
            Err(error) => return Err(error).context("poll"),
        }
        let happened = |fd: &PollFd<'_>| fd.revents().unwrap_or(PollFlags::empty());
        let [signals, net, helpers, file] = [0, 1, 2, 3].map(|at| !happened(&fds[at]).is_empty());
        let mut accept = false;
        for ((id, _, _), fd) in list.iter().zip(&fds[4..]) {
            let flags = happened(fd);
            match id {
                None => accept |= !flags.is_empty(),
                Some(id) => {
                    if flags.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
                        readable.push(*id);
                    }
                    if flags.intersects(PollFlags::POLLOUT | PollFlags::POLLHUP | PollFlags::POLLERR) {
                        writable.push(*id);
                    }
                }
            }
        }
        Ok(Found { signals, net, helpers, file, accept })
    }

    /// Tells the engine of the writes that have ended. If the disk is full, the write is tried again later, as long as the
    /// cluster still counts this host as a member. If the daemon ended instead, the other nodes would fence the host, and
    /// its domains would end.
    fn writes_done(&mut self, now: Now, results: Vec<Done>) -> anyhow::Result<()> {
        for done in results {
            match done {
                Done::Log { room } => {
                    self.disk.written();
                    if let Some(room) = room {
                        self.engine.shorten_log(usize::try_from(room)?);
                    }
                    self.engine.written(now)?;
                }
                Done::Failed(write, error) => {
                    let is_bearable = self.engine.write_refused(now);
                    let may_retry = self.disk.failed(&error, now.ms, is_bearable, self.times.silence);
                    if !may_retry {
                        return Err(error);
                    }
                    self.unwritten = Some(Unwritten { write, retry_at: now.ms + WRITE_RETRY_DELAY_MS });
                }
                Done::Identity(result) => {
                    result?;
                    self.engine.identity_written(now);
                }
                Done::Space(shortage) => self.disk.set_shortage(shortage),
            }
            // A busy node begins its next write at once, so this may be the only moment at which all is durable.
            self.note_survivors()?;
            self.perform()?;
            self.greet(now)?;
        }
        Ok(())
    }

    /// Does all the work that is due before the next event. `now` is the time at which the last events were read.
    fn work(&mut self, now: Now) -> anyhow::Result<()> {
        if let Some(unwritten) = self.unwritten.take_if(|unwritten| now.ms >= unwritten.retry_at) {
            self.writer.begin(Job::Log(unwritten.write));
        }
        let write = self.engine.turn(now)?;
        self.perform()?;
        if let Some(write) = write {
            self.writer.begin(Job::Log(write));
        }
        self.net.set_silent(self.engine.is_silent());
        self.greet(now)?;
        if now.ms >= self.addresses_at + HELLO_INTERVAL_MS {
            self.addresses_at = now.ms;
            self.try_other_addresses()?;
        }
        if !self.net.is_settled() && now.ms >= self.listen_retry_at {
            self.listen_retry_at = now.ms + LISTEN_RETRY_DELAY_MS;
            self.update_sessions()?;
        }
        Ok(())
    }

    /// Renews the greeting and the list of sessions, once they are on the disk. Only then may a removed node learn that
    /// it was removed.
    fn greet(&mut self, now: Now) -> anyhow::Result<()> {
        let is_due = self.next_session_nodes.is_some() || now.ms >= self.hello_at + HELLO_INTERVAL_MS;
        if !self.engine.is_durable() || !is_due {
            return Ok(());
        }
        self.hello_at = now.ms;
        self.net.set_hello(self.engine.hello());
        let Some(nodes) = self.next_session_nodes.take() else { return Ok(()) };
        self.session_nodes = nodes;
        self.update_sessions()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hand_over_holds_a_shutdown_up_only_for_its_time() {
        let began = Instant::now();
        let until = began + Duration::from_secs(15);
        let farewell = Farewell::HandOver { until };
        assert!(!farewell.is_over(began, || false));
        assert!(farewell.is_over(began, || true));
        assert!(farewell.is_over(until, || false));
    }
}

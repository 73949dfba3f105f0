//! The event loop: receives frames, submits requests to the disks, and sends the answers.
//!
//! One thread waits for the packet sockets, the disks, the signals, changes of interfaces and the control socket.
//! Nothing that comes over the network and nothing that happens to an interface ends the loop.
//!
//! The server consists of parts with private fields: `exports` and `interfaces`, `requests` with the memory for frames,
//! `exclusions`, `settling`, `state`, `labels`, `arrivals`, `addresses` and `events`. The parts do not know the server. The
//! methods of [`Server`] decide which part acts when.

mod addresses;
mod advertise;
mod arrivals;
mod events;
mod exclusions;
mod exports;
#[cfg(test)]
mod fixture;
mod frames;
mod hangup;
mod intake;
mod log_limit;
mod opening;
mod outbox;
mod replies;
mod requests;
mod settling;
mod state;
mod steer;
mod table;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_cli::{Pulse, log};
use nines_proto::aoe::control::Answer;
use nines_sys::disk::Kind;
use nines_sys::packet::link::LinkWatch;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;

use crate::control::Control;
use crate::interface::{InterfaceId, Interfaces};
use crate::labels::Labels;
use crate::state_files::StateFolder;
use crate::target::ANSWER;
use addresses::AddressWatch;
use arrivals::Arrivals;
use events::{Events, Found};
use exclusions::Exclusions;
use exports::Exports;
use frames::{FrameId, FramePool};
use hangup::Shell;
use log_limit::LogLimit;
use replies::UnsavedReplies;
use requests::Requests;
use settling::Settling;
use state::State;

/// How long the event loop handles only frames and disk I/O before it checks signals, links and the control socket.
const BUSY_LIMIT: Duration = Duration::from_millis(50);

/// What a server needs besides its exports.
#[derive(Debug, Default)]
pub struct Setup {
    /// The engine for disk I/O. `None`: io_uring, or threads if the kernel refuses io_uring.
    pub engine: Option<Kind>,
    pub control: Option<Control>,
    /// The folder of `--state`.
    pub state: Option<StateFolder>,
    /// The file that lists the exports.
    pub table: Option<PathBuf>,
    /// How many messages all targets together can queue.
    pub buffers: usize,
}

pub use addresses::AddressTaken;
pub use opening::DiskTaken;

/// The exports, and everything that serves them.
#[derive(Debug)]
pub struct Server {
    events: Events,
    links: LinkWatch,
    /// Decides what a SIGHUP means: a request to reload, or that the terminal was closed.
    shell: Shell,
    /// The event loop ends after this turn.
    ending: bool,
    interfaces: Interfaces,
    exports: Exports,
    requests: Requests,
    /// A reusable list for a batch of received frames and their lengths. It is empty outside of `receive`.
    received: Vec<(FrameId, usize)>,
    /// The buffer in which a target builds its answer.
    scratch: Box<[u8]>,
    /// Answers that wait until the disk requests of an excluded host have ended.
    exclusions: Exclusions,
    /// Control clients that wait until all earlier disk requests have ended.
    settling: Settling,
    control: Option<Control>,
    /// The mask lists, reservations and denied hosts that outlast an export.
    state: State,
    /// Refuses a disk that is not the LVM physical volume that its address had before.
    labels: Labels,
    unsaved: UnsavedReplies,
    /// Limits the log lines about changed mask lists, reservations and config strings.
    changes: LogLimit,
    /// The exports that are not served yet.
    arrivals: Arrivals,
    addresses: AddressWatch,
    table: Option<PathBuf>,
}

impl Server {
    /// A server without exports. It allocates all the memory that requests need.
    ///
    /// # Errors
    /// There is not enough memory, the kernel refuses netlink, or both io_uring and threads, or saved state is invalid.
    pub fn new(setup: Setup, signals: &SignalFd) -> anyhow::Result<Self> {
        let Setup { engine, control, state, table, buffers } = setup;
        // Open the netlink socket before any interface, so that no change of an interface is missed.
        let links = LinkWatch::open().context("netlink")?;
        // A table may grow, so it gets the largest pool. One export gets enough for four hosts that each fill its
        // queue.
        let frame_count = if table.is_some() { usize::MAX } else { 4 * buffers };
        let frames = FramePool::new(engine, frame_count)?;
        let events = Events::new(signals, &links, &frames.engine).context("epoll")?;
        Ok(Self {
            events,
            links,
            shell: Shell::default(),
            ending: false,
            interfaces: Interfaces::default(),
            exports: Exports::default(),
            received: Vec::with_capacity(frames.count()),
            requests: Requests::new(frames),
            scratch: vec![0; ANSWER].into(),
            exclusions: Exclusions::default(),
            settling: Settling::default(),
            control,
            labels: Labels::new(state.as_ref().map(|folder| folder.path().into())),
            state: State::new(state, table.is_some())?,
            unsaved: UnsavedReplies::default(),
            changes: LogLimit::default(),
            arrivals: Arrivals::default(),
            addresses: AddressWatch::default(),
            table,
        })
    }

    /// Starts the thread that reads labels and, without io_uring, the threads for disk I/O. The threads get the
    /// privileges that the process has now.
    ///
    /// # Errors
    /// The kernel refuses threads.
    pub fn launch(&mut self) -> anyhow::Result<()> {
        // Without a table and without state files, an address never gets another disk, so labels need no watching.
        if self.table.is_some() || self.state.has_files() {
            self.labels.launch().context("thread")?;
        }
        let engine = &mut self.requests.frames.engine;
        engine.launch().context(engine.kind())
    }

    /// Serves until SIGTERM or SIGINT, and then finishes the requests under way.
    ///
    /// # Errors
    /// The kernel refuses to wait, which should not happen.
    pub fn run(&mut self, signals: &SignalFd, pulse: &mut Pulse) -> anyhow::Result<()> {
        while !self.ending {
            pulse.beat();
            let found = self.wait()?;
            if found.signal {
                self.take_signals(signals)?;
            }
            // Read the socket errors before the link states. An interface that was down for a moment may be up again by
            // now, and then only its socket error shows that it was down.
            if found.error {
                for (_, interface) in self.interfaces.iter_mut() {
                    interface.take_error();
                }
            }
            if found.links {
                self.handle_link_changes();
            }
            if found.control {
                self.handle_control_requests();
            }
            if found.probes {
                self.addresses.read(&mut self.exports, &self.interfaces);
            }
            if self.shell.is_gone() {
                self.end_with_terminal();
            }
            self.addresses.check(&mut self.exports, &self.interfaces);
            self.find_missing();
            // Run the I/O loop after every event, because any event may have made requests ready or freed frames.
            self.serve_io()?;
        }

        pulse.end();
        self.finish()?;
        self.labels.read_now();
        self.report();
        Ok(())
    }

    fn wait(&mut self) -> anyhow::Result<Found> {
        // Replace buffers that are too short first. They block all receiving, so the wait might never end.
        self.requests.frames.grow()?;
        self.events.follow_interfaces(self.requests.frames.can_receive(), &self.interfaces)?;
        self.events.follow_control(self.control.as_ref())?;
        let addresses = Some(self.addresses.due_in().min(Pulse::LONGEST_WAIT));
        let times =
            [addresses, self.arrivals.due_in(), self.unsaved.due_in(), self.shell.due_in(), self.settling.due_in()];
        self.events.wait(times.into_iter().flatten().min())
    }

    /// Handles frames and disks as long as there is something to do, but not much longer than [`BUSY_LIMIT`].
    fn serve_io(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        while self.requests.now().saturating_duration_since(began) < BUSY_LIMIT {
            let can_receive = self.requests.frames.can_receive();
            let has_worked = self.turn()?;
            if can_receive {
                self.settling.turned(!has_worked, |address| self.arrivals.holds_for(address));
            }
            if !has_worked {
                break;
            }
        }
        self.save_due();
        self.send_deferred_answers();
        let has_delivered = self.sweep();
        if has_delivered {
            self.turn()?;
            self.send_deferred_answers();
        }
        Ok(())
    }

    /// Receives frames, starts and completes requests, and sends the answers. Returns whether there was anything to do.
    fn turn(&mut self) -> anyhow::Result<bool> {
        let mut has_worked = false;
        if self.requests.frames.can_receive() {
            for interface in self.interfaces.ids() {
                has_worked |= self.receive(interface);
            }
            self.await_neighbours();
        }
        self.requests.start(&mut self.exports)?;
        let has_completed = self.requests.complete(&mut self.exports);
        if has_completed {
            has_worked = true;
            // Start the requests that waited for the completed ones.
            self.requests.start(&mut self.exports)?;
        }
        self.send();
        Ok(has_worked)
    }

    fn send(&mut self) {
        self.requests.send(&mut self.exports, &mut self.interfaces);
    }

    /// Sends the answers that had to wait for disk requests, if those requests have ended.
    fn send_deferred_answers(&mut self) {
        for ticket in self.settling.settled(&self.requests, &self.exports) {
            self.answer_client(ticket, &Answer::Done);
        }
        if self.exclusions.is_empty() {
            return;
        }
        for ticket in self.exclusions.settle(&mut self.requests, &self.exports) {
            self.answer_client(ticket, &Answer::Done);
        }
        self.send();
    }

    /// Finishes the requests that are under way and answers them.
    fn finish(&mut self) -> anyhow::Result<()> {
        self.arrivals.drop_held(&mut self.requests.frames, |_| true);
        self.save_all();
        while !self.requests.frames.all_free() {
            self.requests.start(&mut self.exports)?;
            self.requests.wait()?;
            self.requests.complete(&mut self.exports);
            self.send_deferred_answers();
            self.send();
        }
        Ok(())
    }

    fn take_signals(&mut self, signals: &SignalFd) -> anyhow::Result<()> {
        while let Some(info) = signals.read_signal().context("signalfd")? {
            match Signal::try_from(info.ssi_signo.cast_signed()) {
                Ok(Signal::SIGUSR1) => self.report(),
                Ok(Signal::SIGHUP) if self.shell.is_exit_signal(&info) => self.end_with_terminal(),
                Ok(Signal::SIGHUP) => self.reload(),
                _ => self.ending = true,
            }
        }
        Ok(())
    }

    fn end_with_terminal(&mut self) {
        log(format_args!(
            "exiting, because the terminal was closed; to keep the target running, start it with nohup or from init"
        ));
        self.ending = true;
    }

    /// Handles the changes of interfaces that the kernel has reported.
    fn handle_link_changes(&mut self) {
        // Drain the netlink messages before reading the link states, so that a later change causes a new message.
        if let Err(error) = self.links.drain() {
            log(format_args!("netlink: {error}"));
        }
        for id in self.interfaces.ids() {
            let Some(interface) = self.interfaces.get_mut(id) else { continue };
            let has_changed = interface.refresh();
            if has_changed {
                self.advertise_on(id);
                self.addresses.ask_soon();
            }
        }
        self.requests.frames.fit(&self.interfaces);
        self.arrivals.search_soon();
    }

    /// Advertises the exports on all interfaces.
    pub fn advertise(&mut self) {
        for interface in self.interfaces.ids() {
            self.advertise_on(interface);
        }
    }

    fn advertise_on(&mut self, interface: InterfaceId) {
        advertise::advertise(&mut self.exports, &mut self.interfaces, interface, &mut self.scratch);
    }

    fn report(&mut self) {
        for (_, export) in self.exports.iter() {
            log(format_args!("{}: {}", export.address(), export.counters));
        }
        for (_, interface) in self.interfaces.iter_mut() {
            log(format_args!("{}: {}", interface.name().to_owned(), interface.traffic()));
        }
    }
}

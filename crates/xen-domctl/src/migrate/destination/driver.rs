//! The I/O of a migration on the host that receives the domain. The state machine [`Destination`] decides each step.
//! This file carries the steps out: it runs `xl migrate-receive`, passes the guest's memory to it, changes the volumes
//! and asks the cluster. Each call that may block runs in a thread, and its result is the machine's next event.

use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use nines_cli::log;
use nines_proto::session::Session;
use nix::poll::{PollFd, PollFlags};
use xen_host::arrivals::Reservation;
use xen_host::handshake;
use xen_host::notes::{Guard, RunDir};
use xen_host::pause::reconnect;
use xen_host::program::Process;
use xen_host::stream::Header;
use xen_host::vnc;
use xen_wire::{Inlet, Outlet};

use super::arrival::{finish, inspect, prepare, refuse_maintenance, undo};
use super::feed::Feed;
use super::{Action, Destination, End, Event, watch};
use crate::cluster::Cluster;
use crate::context::Context;
use crate::migrate::driver::{Driver, Moving, accept, error_as_text};
use crate::migrate::message::{PIECES_PER_ACK, Start, ToDestination, ToSource, WINDOW};
use crate::migrate::waits::{await_only_first, spawn_named};
use crate::whereabouts;

/// How long the source may take to deactivate the volumes, after this host has reported success.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long xl may take to destroy a small copy and exit, once its input is closed.
const XL_EXIT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long xl's output may stay open after its exit.
const XL_OUTPUT_TIMEOUT: Duration = Duration::from_secs(10);
/// An xl that reads nothing of a small domain for this long is stuck.
const XL_STALL_TIMEOUT: Duration = Duration::from_secs(180);

/// A migration that this host has agreed to.
pub struct Admitted<'a> {
    pub context: &'a Context,
    pub name: String,
    /// The name of the source host.
    pub from: String,
    pub run: RunDir,
    pub guard: Guard,
    pub cluster: Cluster,
    pub session: Session,
    /// Readable when the daemon ends.
    pub stopped: &'a PipeReader,
}

impl Admitted<'_> {
    /// Runs the migration to its end.
    pub fn run(self) -> anyhow::Result<()> {
        let (mut inlet, spare_buffers) = Inlet::new(self.session.receiver);
        // If receiving the first message fails, there is nothing to undo yet.
        let start = match ToDestination::receive(&mut inlet).with_context(|| self.from.clone())? {
            Some(ToDestination::Start(start)) => *start,
            Some(_) => bail!("{}: protocol error: the first message does not start a migration", self.from),
            None => bail!("{}: the connection was closed", self.from),
        };
        let volumes = start.uses().map_err(|why| anyhow!("{}: {why}", self.from))?;
        let machine = Destination::new(&start);
        let domain = Moving {
            name: self.name,
            peer: self.from,
            run: self.run,
            volumes,
            mirrored: start.mirrored.clone(),
            xl: self.context.xl.clone(),
            vg_tool: self.context.vg_tool.clone(),
        };

        let outlet = Outlet::new(self.session.sender);
        let receive = move || ToDestination::receive(&mut inlet);
        let driver = Driver::new(domain, self.cluster, outlet, receive, |message| {
            message.map_or_else(Event::PeerGone, Event::Peer)
        })?;

        let stopped = self.stopped.try_clone()?;
        let events = driver.events();
        let (has_ended, ending) = io::pipe()?;
        spawn_named("stop", move || {
            let fds = [&stopped, &has_ended].map(|pipe| PollFd::new(pipe.as_fd(), PollFlags::POLLIN));
            if await_only_first(&fds) {
                let _ = events.send(Event::Stop);
            }
        })?;

        let socket = self.context.socket.clone();
        DestinationDriver {
            driver,
            socket,
            start,
            id_to_reconnect: None,
            feed: None,
            header: Header::default(),
            spare_buffers,
            pieces_written: 0,
            exit_trigger: None,
            _ending: ending,
            reservation: None,
            guard: self.guard,
        }
        .drive(machine)
    }
}

struct DestinationDriver {
    driver: Driver<Event>,
    socket: Option<PathBuf>,
    start: Start,
    /// The id of the new domain, if it has disks to connect.
    id_to_reconnect: Option<u32>,
    /// xl's standard input. `None`: xl has not started, or its input is closed.
    feed: Option<Feed>,
    /// Rewrites the domain's configuration at the start of xl's stream.
    header: Header,
    /// Takes back the memory of the pieces that xl has got.
    spare_buffers: SyncSender<Vec<u8>>,
    /// How many pieces xl has got.
    pieces_written: usize,
    /// Once this pipe is closed, xl has to exit within [`XL_EXIT_TIMEOUT`].
    exit_trigger: Option<PipeWriter>,
    /// Dropping this pipe ends the thread that waits for the daemon to stop.
    _ending: PipeWriter,
    /// Keeps other domains from taking the memory that this one needs.
    reservation: Option<Reservation>,
    guard: Guard,
}

impl DestinationDriver {
    fn drive(mut self, mut machine: Destination) -> anyhow::Result<()> {
        let mut actions = Vec::new();
        machine.begin(&mut actions);
        loop {
            for action in std::mem::take(&mut actions) {
                if let Action::Finish(end) = action {
                    self.driver.close();
                    return self.report(end);
                }
                self.act(action)?;
            }
            let event = match self.next() {
                None => Event::Retry,
                Some(Event::PeerGone(why)) => Event::PeerGone(self.driver.disconnect_reason(why)),
                Some(event) => event,
            };
            machine.step(event, &mut actions);
        }
    }

    fn report(&self, end: End) -> anyhow::Result<()> {
        match end {
            End::Running => {
                log(format_args!("{}: arrived: {}", self.driver.domain.name, self.seen()));
                Ok(())
            }
            End::Failed(reason) => bail!("the migrating domain was not taken over: {reason}"),
            End::Lost(reason) => {
                bail!("the migrating domain was taken over, but the guest does not run: {reason}; {}", self.seen())
            }
        }
    }

    /// As [`Driver::next`], and feeds xl meanwhile. No timer runs while xl gets input.
    fn next(&mut self) -> Option<Event> {
        while let Some(feed) = self.feed.as_mut().filter(|feed| feed.backlog() > 0) {
            match feed.write_next() {
                Ok(Some(piece)) => {
                    let _ = self.spare_buffers.try_send(piece);
                    self.pieces_written += 1;
                    if self.pieces_written.is_multiple_of(PIECES_PER_ACK) {
                        self.driver.send(&ToSource::Taken.encode());
                    }
                }
                // A source that ignores the window must not fill this host's memory.
                Ok(None) if feed.backlog() > WINDOW => {}
                Ok(None) => {
                    if let Some(event) = self.driver.next_before(Instant::now()) {
                        return Some(event);
                    }
                }
                Err(error) => {
                    log(format_args!(
                        "{}: cannot pass the migration's data to xl migrate-receive: {error}",
                        self.driver.domain.name
                    ));
                    self.close_xl();
                }
            }
        }
        self.driver.next()
    }

    fn seen(&self) -> String {
        let domain = &self.driver.domain;
        whereabouts::describe(&domain.xl, self.socket.as_deref(), &domain.run, &domain.name)
    }

    fn act(&mut self, action: Action) -> anyhow::Result<()> {
        // By now the domain has all its memory, or none.
        if matches!(action, Action::Send(ToSource::Ready | ToSource::Outcome(_))) {
            self.reservation = None;
        }
        let driver = &mut self.driver;
        match action {
            Action::Activate => self.start_activation()?,
            Action::StartXl => {
                if let Err(error) = self.start_xl() {
                    log(format_args!("{}: {error:#}", self.driver.domain.name));
                    self.driver.spawn(|_| Event::XlExited)?;
                }
            }
            Action::ToXl(bytes) => self.tell_xl(bytes),
            Action::CloseXl => self.close_xl(),
            Action::Send(ToSource::Ready) => match finish(&driver.domain, &self.start) {
                Ok(id) => {
                    self.id_to_reconnect = id;
                    driver.send(&ToSource::Ready.encode());
                }
                // With its input closed, xl destroys its copy and exits, which cancels the migration.
                Err(error) => {
                    log(format_args!("{}: {error:#}", driver.domain.name));
                    self.close_xl();
                }
            },
            Action::Send(message) => {
                // `xen-domctl migrate` exits on this message, while this host still holds the domain's guard. So the
                // next command for the domain has to wait for the guard instead of failing.
                if matches!(message, ToSource::Outcome(_)) {
                    let _ = self.guard.mark_brief();
                }
                driver.send(&message.encode());
            }
            Action::Accept(offer) => {
                driver.ask(move |cluster, domain| Event::Accepted(accept(cluster, domain, offer)));
            }
            Action::OfferBack => {
                driver.ask(|cluster, domain| Event::OfferedBack(cluster.offer(&domain.name, &domain.peer)));
            }
            Action::RetractBack(offer) => {
                driver.ask(move |cluster, domain| Event::RetractedBack(cluster.retract(&domain.name, offer)));
            }
            Action::Unlock => {
                driver.ask(|cluster, domain| Event::Unlocked(error_as_text(cluster.release(&domain.name))));
            }
            Action::Destroy => driver.spawn(|domain| Event::Destroyed(domain.destroy()))?,
            Action::Inspect => driver.spawn(|domain| Event::Inspected(error_as_text(inspect(domain))))?,
            Action::VolumesExclusive => {
                driver.spawn(|domain| Event::VolumesExclusive(domain.make_exclusive(RELEASE_TIMEOUT)))?;
            }
            Action::VolumesOff => driver.spawn(|domain| Event::VolumesOff(error_as_text(undo(domain))))?,
            Action::Later(delay) => driver.wake_after(delay),
            Action::Log(text) => log(format_args!("{}: {text}", driver.domain.name)),
            Action::Finish(_) => {}
        }
        Ok(())
    }

    fn start_activation(&mut self) -> io::Result<()> {
        let domain = &self.driver.domain;
        let reserved = match Reservation::make(&domain.run, &domain.name, self.start.memory.unwrap_or(0)) {
            Ok(reservation) => {
                self.reservation = Some(reservation);
                Ok(())
            }
            Err(error) => Err(error),
        };

        let start = self.start.clone();
        let socket = self.socket.clone();
        self.driver.spawn(move |domain| {
            // A maintenance is the better reason for a refusal than a lack of memory.
            let admitted = refuse_maintenance(domain, socket).and(reserved);
            let prepared = admitted.and_then(|()| prepare(domain, &start));
            Event::Activated(error_as_text(prepared))
        })
    }

    fn tell_xl(&mut self, bytes: Vec<u8>) {
        let domain = &self.driver.domain;
        if bytes == handshake::GO {
            let watched = self.watch().and_then(|()| self.account_for_reconnection());
            // The lock is ours by now, so the domain must start even if nobody can watch it.
            if let Err(error) = watched {
                log(format_args!("{}: cannot be watched for a crash after its arrival: {error}", domain.name));
            }
        }
        if let Some(feed) = &mut self.feed {
            let with_private_console = |config: &[u8]| vnc::json_with_socket(&domain.run, config);
            feed.push(self.header.pass(bytes, with_private_console));
        }
    }

    fn watch(&self) -> io::Result<()> {
        let domain = Arc::clone(&self.driver.domain);
        let socket = self.socket.clone();
        spawn_named("watch", move || {
            if let Err(error) = watch::watch(&domain.xl, socket.as_deref(), &domain.run, &domain.name) {
                log(format_args!("{}: cannot be watched for a crash after its arrival: {error:#}", domain.name));
            }
        })
    }

    /// Adds the time until the guest's devices work again to its recorded downtime. The source cannot see that time.
    fn account_for_reconnection(&self) -> io::Result<()> {
        let Some(id) = self.id_to_reconnect else { return Ok(()) };
        let name = self.driver.domain.name.clone();
        let socket = self.socket.clone();
        spawn_named("reconnect", move || {
            let Some(pause) = reconnect::measure(id) else { return };
            log(format_args!(
                "{name}: was without its devices for {:.2} s after the migration",
                pause.length.as_secs_f64()
            ));
            let book = || pause.book(&mut Cluster::connect(socket)?.client, &name);
            if let Err(error) = book() {
                log(format_args!("{name}: the time without its devices is not counted in its availability: {error:#}"));
            }
        })
    }

    fn start_xl(&mut self) -> anyhow::Result<()> {
        let Moving { xl, name, .. } = &*self.driver.domain;
        let mut command = xl.for_running(name).program.command(&["migrate-receive"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = Process::start(command, "xl")?;
        let input = running.group.leader.stdin.take().map(OwnedFd::from);
        let output = running.group.leader.stdout.take();
        let (Some(input), Some(mut output)) = (input, output) else {
            bail!("xl migrate-receive: cannot open its input and output")
        };

        let allowance = self.start.allowance();
        self.feed = Some(Feed::new(input, XL_STALL_TIMEOUT + allowance)?);
        let (exit_triggered, exit_trigger) = io::pipe()?;
        self.exit_trigger = Some(exit_trigger);

        let events = self.driver.events();
        let (reading, read) = mpsc::channel::<()>();
        spawn_named("xl", move || {
            let _reading = reading;
            let mut buffer = [0; 512];
            while let Ok(length @ 1..) = output.read(&mut buffer) {
                if events.send(Event::XlOut(buffer[..length].to_vec())).is_err() {
                    return;
                }
            }
            let _ = events.send(Event::XlClosed);
        })?;

        let events = self.driver.events();
        spawn_named("work", move || {
            if let Err(error) = running.wait_unless(exit_triggered.as_fd(), XL_EXIT_TIMEOUT + allowance) {
                log(format_args!("cannot receive the domain with xl migrate-receive: {error:#}"));
            }
            let _ = events.send(Event::XlExited);
            // Do not wait for the end of the output for ever: a process that xl left behind may keep it open.
            if read.recv_timeout(XL_OUTPUT_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
                let _ = events.send(Event::XlClosed);
            }
        })?;
        Ok(())
    }

    fn close_xl(&mut self) {
        self.feed = None;
        self.exit_trigger = None;
    }
}

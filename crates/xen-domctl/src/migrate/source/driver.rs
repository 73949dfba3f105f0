//! The I/O of a migration on the host that the domain leaves. The state machine [`Source`] decides each step. This file
//! carries the steps out: it runs `xl migrate`, sends the guest's memory, changes the volumes and asks the cluster.
//! Each call that may block runs in a thread, and its result is the machine's next event.

use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use nines_cli::log;
use nines_proto::records::Use;
use nines_proto::session::Receiver;
use nix::poll::{PollFd, PollFlags};
use xen_host::blkfront::{MID_FLUSH, Watch};
use xen_host::disk_limit::{self, Lifted};
use xen_host::handshake;
use xen_host::notes::RunDir;
use xen_host::pause::throttle::Throttle;
use xen_host::pause::{Pacer, Pause};
use xen_host::program::Process;
use xen_host::row::Row;
use xen_host::transport::{Stream, Transport};
use xen_wire::Outlet;

use super::drain::drain;
use super::pieces::{read_piece, receive};
use super::underway::Underway;
use super::window::Window;
use super::{Action, End, Event, Source};
use crate::cluster::Cluster;
use crate::context::Context;
use crate::migrate::driver::{Driver, Moving, accept, error_as_text};
use crate::migrate::link::STALL_TIMEOUT;
use crate::migrate::message::{Outcome, Start, ToDestination, ToSource};
use crate::migrate::waits::{await_only_first, enlarge_pipe, spawn_named};
use crate::progress::Progress;
use crate::volume::{Active, CLOSE_TIMEOUT};

/// How long the destination may take to deactivate the volumes after a failed migration.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the last writes of the suspended domain may take.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// What the main thread receives.
enum Input {
    Event(Event),
    /// `xl migrate` has connected, and its stream can be read.
    Transport(Stream),
    /// The guest was suspended in the middle of a flush.
    MidFlush,
}

impl From<Event> for Input {
    fn from(event: Event) -> Self {
        Self::Event(event)
    }
}

/// The result of one attempt to migrate, whether it has worked or not.
pub struct Moved {
    pub end: End,
    /// The destination has reported that the domain runs there.
    pub confirmed: bool,
    /// The migration was cancelled because the guest was suspended in the middle of a flush.
    pub mid_flush: bool,
    /// The length of xl's stream, and what was left of it on the wire.
    pub bytes: u64,
    pub sent: u64,
    /// How many rounds xl has needed to copy the memory.
    pub rounds: usize,
    /// How long the guest has stood still, if it was suspended.
    pub pause: Option<Pause>,
    /// The time from the destination's "ready" to its report that the domain runs.
    pub handover: Option<Duration>,
}

/// Our ends of xl's stream. Dropping the value closes the stream.
struct XlStream {
    to_xl: File,
    /// `migrate-pipe` exits when this is closed.
    _command: UnixStream,
    /// The thread that reads xl's output ends when this is closed.
    _cancel: PipeWriter,
}

/// The domain that is to leave this host, after it has passed all checks.
pub struct Departure<'a> {
    pub name: &'a str,
    /// The destination's name.
    pub node: &'a str,
    pub run: &'a RunDir,
    /// The domain's row in `xl list`.
    pub row: &'a Row,
    /// The longest time for which the guest may stand still.
    pub max_pause: Option<Duration>,
    pub volumes: &'a [Use],
    pub start: &'a Start,
    pub watch: Watch,
}

/// Runs one migration on the source host.
pub struct SourceDriver {
    driver: Driver<Input>,
    window: Arc<Window>,
    /// How long the destination may take no memory.
    stall_timeout: Duration,
    /// All disks that the domain may write to.
    disks: Vec<PathBuf>,
    /// xl's id of the domain.
    id: u32,
    /// Keeps the domain's I/O limit switched off. It is set from just before the guest's suspension until the migration
    /// ends or is called off.
    lifted: Option<Lifted>,
    /// Tells whether the guest was suspended in the middle of a flush. The drain consumes it.
    watch: Option<Watch>,
    mid_flush: bool,
    transport: Option<Transport>,
    /// xl's stream, once `migrate-pipe` has connected.
    stream: Option<XlStream>,
    /// xl's stream must be closed as soon as it connects.
    closed: bool,
    /// Bytes for xl that wait until its stream is connected.
    unsent: Vec<u8>,
    confirmed: bool,
    bytes: u64,
    sent: u64,
    /// Follows the rounds of the copy, slows a busy guest down, and measures the pause.
    pacer: Pacer,
    /// The reason to call the migration off, until the state machine has got it.
    cancel_reason: Option<String>,
    /// When xl was told that the destination is ready.
    ready: Option<Instant>,
    handover: Option<Duration>,
}

impl SourceDriver {
    pub fn new(
        context: &Context,
        Departure { name, node, run, row, max_pause, volumes, start, watch }: Departure<'_>,
        cluster: Cluster,
        outlet: Outlet,
        mut receiver: Receiver,
    ) -> anyhow::Result<Self> {
        let transport = Transport::listen(&run.transport(name))?;
        let domain = Moving {
            name: name.into(),
            peer: node.into(),
            run: run.clone(),
            volumes: volumes.into(),
            mirrored: start.mirrored.clone(),
            xl: context.xl.clone(),
            vg_tool: context.vg_tool.clone(),
        };

        let window = Arc::new(Window::default());
        let shared = Arc::clone(&window);
        let receive = move || receive(&mut receiver, &shared);
        let driver = Driver::new(domain, cluster, outlet, receive, |message| {
            Input::Event(message.map_or_else(Event::PeerGone, Event::Peer))
        })?;

        let signals = context.signals.as_fd().try_clone_to_owned()?;
        let events = driver.events();
        spawn_named("signals", move || {
            // Only the first signal is reported. A second Ctrl-C would change nothing.
            if await_only_first(&[PollFd::new(signals.as_fd(), PollFlags::POLLIN)]) {
                let _ = events.send(Event::Signal.into());
            }
        })?;

        let throttle = Throttle::new(context.xl.clone(), run.clone(), name.into(), row)?;
        let pacer = Pacer::new(max_pause, throttle);
        let volume_paths = volumes.iter().map(|used| PathBuf::from(format!("/dev/{}", used.volume)));
        let disks = volume_paths.chain(start.caches.keys().map(PathBuf::from)).collect();
        Ok(Self {
            driver,
            window,
            stall_timeout: STALL_TIMEOUT + start.allowance(),
            disks,
            id: row.id,
            lifted: None,
            watch: Some(watch),
            mid_flush: false,
            transport: Some(transport),
            stream: None,
            closed: false,
            unsent: Vec::new(),
            confirmed: false,
            bytes: 0,
            sent: 0,
            pacer,
            cancel_reason: None,
            ready: None,
            handover: None,
        })
    }

    pub fn drive(mut self, mut machine: Source, underway: &mut Underway) -> anyhow::Result<Moved> {
        let mut actions = Vec::new();
        let mut progress = Progress::new(&self.driver.domain.name);
        machine.begin(&mut actions);
        loop {
            for action in std::mem::take(&mut actions) {
                if let Action::Finish(end) = action {
                    progress.end();
                    self.driver.close();
                    let Self { confirmed, mid_flush, bytes, sent, handover, pacer, .. } = self;
                    let rounds = pacer.rounds();
                    let pause = pacer.pause();
                    return Ok(Moved { end, confirmed, mid_flush, bytes, sent, rounds, pause, handover });
                }
                self.act(action)?;
            }
            progress.show(self.bytes, self.pacer.rounds());
            underway.has_sent(self.bytes);

            let event = match self.next() {
                None => Event::Retry,
                Some(Input::Event(Event::PeerGone(why))) => Event::PeerGone(self.driver.disconnect_reason(why)),
                Some(Input::Event(event)) => event,
                Some(Input::MidFlush) => {
                    self.mid_flush = true;
                    Event::Drained(Err(MID_FLUSH.into()))
                }
                Some(Input::Transport(stream)) => {
                    self.connected(stream)?;
                    continue;
                }
            };
            self.confirmed |= event == Event::Peer(ToSource::Outcome(Outcome::Running));
            if event == Event::XlExited {
                self.pacer.end_pause();
            }
            machine.step(event, &mut actions);
        }
    }

    /// As [`Driver::next`], and keeps the limit of the pause. No timer runs while the memory is copied.
    fn next(&mut self) -> Option<Input> {
        if let Some(reason) = self.cancel_reason.take() {
            return Some(Event::CallOff(reason).into());
        }
        let Some(deadline) = self.pacer.deadline() else { return self.driver.next() };
        if Instant::now() < deadline
            && let Some(input) = self.driver.next_before(deadline)
        {
            return Some(input);
        }
        Some(Event::CallOff(self.pacer.overdue()).into())
    }

    fn act(&mut self, action: Action) -> anyhow::Result<()> {
        let driver = &mut self.driver;
        match action {
            Action::Share => driver.spawn(|domain| Event::Shared(error_as_text(domain.share(CLOSE_TIMEOUT))))?,
            Action::VolumesOff => driver.spawn(|domain| Event::VolumesOff(error_as_text(domain.deactivate())))?,
            Action::VolumesBack => driver.spawn(|domain| Event::VolumesBack(domain.make_exclusive(RELEASE_TIMEOUT)))?,
            Action::Drain => self.start_drain()?,
            Action::Forget => {
                if let Err(error) = driver.domain.run.forget(&driver.domain.name) {
                    log(format_args!("{error:#}"));
                }
            }
            Action::Offer => driver.ask(|cluster, domain| Event::Offered(cluster.offer(&domain.name, &domain.peer))),
            Action::Retract(offer) => {
                driver.ask(move |cluster, domain| Event::Retracted(cluster.retract(&domain.name, offer)));
            }
            Action::AcceptBack(offer) => {
                driver.ask(move |cluster, domain| Event::TookBack(accept(cluster, domain, offer)));
            }
            Action::Send(ToDestination::Data(piece)) => self.send_piece(piece),
            Action::Send(message) => driver.send(&message.encode()),
            Action::StartXl => {
                if let Err(error) = self.start_xl() {
                    log(format_args!("{error:#}"));
                    self.driver.spawn(|_| Event::XlExited)?;
                }
            }
            Action::ToXl(bytes) => {
                self.handover = self.ready.map(|ready| ready.elapsed());
                if bytes == handshake::READY {
                    self.ready = Some(Instant::now());
                    self.pacer.end_copy();
                } else if bytes == handshake::success() {
                    self.pacer.end_pause();
                }
                self.tell_xl(&bytes);
            }
            Action::CloseXl => {
                self.closed = true;
                self.stream = None;
                self.lifted = None;
                self.window.close();
                self.pacer.end_copy();
            }
            Action::Later(delay) => driver.wake_after(delay),
            Action::DestroyAway => driver.spawn(|domain| Event::AwayDestroyed(domain.destroy()))?,
            Action::Log(text) => log(format_args!("{}: {text}", driver.domain.name)),
            Action::Finish(_) => {}
        }
        Ok(())
    }

    fn start_drain(&mut self) -> anyhow::Result<()> {
        let Some(watch) = self.watch.take() else {
            bail!("internal error in the migration: the domain's disks are drained twice")
        };
        if let Err(why) = self.lift_disk_limit() {
            self.driver.spawn(|_| Event::Drained(Err(why)))?;
            return Ok(());
        }

        let disks = self.disks.clone();
        self.driver.spawn(move |domain| {
            let drained = drain(&disks, &domain.volumes, DRAIN_TIMEOUT);
            let can_resume = drained.and_then(|()| error_as_text(watch.can_resume()));
            match can_resume {
                Ok(true) => Input::Event(Event::Drained(error_as_text(domain.set_mirrored(Active::Parked)))),
                Ok(false) => Input::MidFlush,
                Err(why) => Input::Event(Event::Drained(Err(why))),
            }
        })?;
        Ok(())
    }

    fn send_piece(&mut self, mut piece: Vec<u8>) {
        self.bytes += piece.len() as u64;
        self.cancel_reason = self.pacer.follow(&piece).err();
        let sent = self.driver.send_piece(&mut piece, self.window.is_backed_up());
        self.sent += sent as u64;
        self.window.note_sent(piece, self.pacer.is_suspended());

        if self.pacer.may_be_suspended()
            && !self.closed
            && let Err(why) = self.lift_disk_limit()
        {
            self.cancel_reason = Some(why);
        }
    }

    /// The limit would delay the guest's suspension, and hide its requests from the drain. While the memory is copied, the
    /// other guests still need it.
    fn lift_disk_limit(&mut self) -> Result<(), String> {
        if self.lifted.is_none() {
            let lifted = disk_limit::lift(self.id).map_err(|error| format!("cannot lift its disk limit: {error:#}"))?;
            self.lifted = Some(lifted);
        }
        Ok(())
    }

    fn start_xl(&mut self) -> anyhow::Result<()> {
        let Some(transport) = self.transport.take() else {
            bail!("internal error in the migration: xl is started twice")
        };
        let rune = transport.rune(&std::env::current_exe()?)?;
        let domain = &self.driver.domain;
        let mut command = domain.xl.program.command(&["migrate", "-s", "", &domain.name, &rune]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut running = Process::start(command, "xl")?;
        self.driver.spawn(move |_| {
            // xl is never killed, because it would leave its domain suspended.
            if let Err(error) = running.wait() {
                log(format_args!("cannot send the domain with xl migrate: {error}"));
            }
            Event::XlExited
        })?;

        let events = self.driver.events();
        spawn_named("work", move || match transport.accept() {
            Ok(stream) => drop(events.send(Input::Transport(stream))),
            Err(error) => log(format_args!("cannot open xl migrate's stream: {error:#}")),
        })?;
        Ok(())
    }

    fn connected(&mut self, stream: Stream) -> io::Result<()> {
        if self.closed {
            return Ok(());
        }
        let Stream { from_xl, to_xl, command } = stream;
        let (cancelled, cancel) = io::pipe()?;
        let events = self.driver.events();
        let window = Arc::clone(&self.window);
        let stall_timeout = self.stall_timeout;
        enlarge_pipe(&from_xl);
        // The end of this thread closes the pipe, so that xl notices.
        spawn_named("xl", move || {
            loop {
                let event = read_piece(&from_xl, &cancelled, &window, stall_timeout);
                let is_last = !matches!(event, Event::XlData(_));
                if events.send(event.into()).is_err() || is_last {
                    break;
                }
            }
        })?;
        self.stream = Some(XlStream { to_xl, _command: command, _cancel: cancel });
        let unsent = std::mem::take(&mut self.unsent);
        self.tell_xl(&unsent);
        Ok(())
    }

    fn tell_xl(&mut self, bytes: &[u8]) {
        match &mut self.stream {
            // A pipe always has room for these few bytes. If xl is gone, its exit is reported separately.
            Some(stream) => drop(stream.to_xl.write_all(bytes)),
            None => self.unsent.extend_from_slice(bytes),
        }
    }
}

//! Keeps a twin: the paused copy of a guest that runs on another host. One thread for each twin receives checkpoints
//! from that host's feed, and passes them to `xl migrate-receive`. After a failover, `xen-domctl` asks it to let the
//! twin run.
//!
//! [`machine`] makes the decisions, and this file carries them out.

mod custody;
mod hotplug;
pub mod machine;
mod nics;
mod xl;

use std::net::TcpStream;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use anyhow::{Context, ensure};
use nines_cli::log;
use nines_proto::ctl::Client;
use nines_proto::session::lobby::{Seat, speaks};
use nines_proto::session::{self, Keyring, Session};
use nines_sys::blk::Disk;
use xen_host::arrivals::Reservation;
use xen_host::blkfront::queues;
use xen_host::domain::Domain;
use xen_host::memory::Memory;
use xen_host::notes::{self, Mark, RunDir};
use xen_host::standby::{self, Call};
use xen_host::{needs, processor};
use xen_plan::Situation;
use xen_wire::{Inlet, PIECE, Received};

use crate::budget::{KEPT_CHECKPOINT_BYTES, Share};
use crate::disks::buffer::MAX_JOURNAL;
use crate::disks::journal;
use crate::message::{self, Kind, MAX_CHECKPOINT, PURPOSE, RECEIPTS, Start};
use custody::Custody;
use hotplug::Hotplug;
use machine::{Action, Event, Lock, Machine, View};

/// A feed that is silent for this long counts as gone.
const FEED_TIMEOUT: Duration = Duration::from_secs(300);
/// A lost host whose feed has spoken within an epoch and this time may only be restarting its cluster-join.
const SILENCE_MARGIN: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a call of xen-domctl and the cluster's state are checked while the feed is silent.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What the daemon has last read of the cluster.
pub type SharedReading = Arc<Mutex<Reading>>;

/// The cluster's state at one time.
#[derive(Debug)]
pub struct Reading {
    pub situation: Situation,
    /// A time just before the cluster was asked.
    pub asked: Instant,
}

impl Default for Reading {
    fn default() -> Self {
        Self { situation: Situation::default(), asked: Instant::now() }
    }
}

/// The parts of a checkpoint that are not passed to xl at once: the state of the CPUs, and the journal of disk writes.
#[derive(Debug, Default)]
struct Checkpoint {
    state: Vec<u8>,
    writes: Vec<u8>,
}

struct Twin<'a> {
    run: &'a RunDir,
    start: Start,
    domain: Domain,
    xl: xl::Receiver,
    hotplug: Hotplug,
    /// The socket on which `xen-domctl` asks for the twin.
    listener: UnixListener,
    /// The host's memory for the twin. It is reserved until all of the guest's memory has come once.
    reservation: Option<Reservation>,
    /// The domain's id. It is known once the reservation has ended.
    id: u32,
    /// What has come since the last commit. It must not reach xl before it is whole.
    memory: Vec<u8>,
    /// The checkpoint that is being received.
    next: Checkpoint,
    /// The last whole checkpoint, from which the twin would run.
    last: Checkpoint,
    /// Tells whether the volumes may have been changed since that checkpoint.
    custody: Custody,
    /// How long this thread has waited for the feed's next message. A hold-up of this process does not count.
    silence: Duration,
    share: Share,
}

/// Checks that the caller has the cluster's key. `None`: it has only tried the port.
pub fn greet(stream: TcpStream, _seat: Seat) -> anyhow::Result<Option<Session>> {
    stream.set_nodelay(true)?;
    nines_sys::tcp::end_after_silence(&stream, crate::SILENCE_TIMEOUT_SECONDS)?;
    stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
    if !speaks(&stream)? {
        return Ok(None);
    }
    let keys = Keyring::load(&cluster_conf::file::key(&cluster_conf::file::path())?)?;
    Ok(Some(Session::accept_any(stream, keys.keys(), PURPOSE, RECEIPTS)?))
}

/// Keeps the twin that another host asks for, until it runs or is destroyed.
pub fn keep(
    run: &RunDir,
    Session { mut sender, mut receiver, .. }: Session,
    known: &SharedReading,
) -> anyhow::Result<()> {
    let first_message = receiver.receive(PIECE)?.unwrap_or_default();
    let start: Start = serde_json::from_slice(&first_message)?;
    let mut twin = match Twin::admit(run, start) {
        Ok(twin) => twin,
        Err(error) => return Ok(sender.send(format!("{error:#}").as_bytes())?),
    };

    let name = twin.domain.name.clone();
    let mut call = None;
    let result = twin.serve(&mut sender, receiver, known, &mut call);
    sender.close();
    match &result {
        Ok(()) => log(format_args!("{name}: has failed over to its twin on this host")),
        Err(error) => log(format_args!("{name}: its twin on this host ends: {error:#}")),
    }

    // The next twin of this domain is admitted as soon as the mark is gone.
    drop(twin.share);
    let closed = twin.xl.close();
    let cleared = standby::clear_away(run, &name);
    closed.and(cleared).context(name)?;
    if let Some(call) = call {
        call.answer(result.is_ok())?;
    }
    Ok(())
}

/// Asks cluster-join itself, because [`SharedReading`] may be half a second old.
fn is_lost(node: &str) -> bool {
    let status = Client::connect(None).and_then(|mut client| client.status());
    status.is_ok_and(|status| status.quorate && !Situation::read(&status, &[], &[]).is_member(node))
}

impl<'a> Twin<'a> {
    /// Checks that this host can keep the twin, reserves its memory, and starts xl.
    fn admit(run: &'a RunDir, start: Start) -> anyhow::Result<Self> {
        let domain = notes::parse_note(start.config.as_bytes(), Path::new("its configuration"))?;
        let name = &domain.name;
        let guard = run.guard(name)?;
        guard.mark_brief()?;
        ensure!(run.read(name)?.is_none(), "the twin's host has not cleaned up after the domain's last run yet");
        standby::ask(run, name, &guard, None)?;
        ensure!(
            !Memory::of_host()?.balloons,
            "the twin's host needs dom0_mem, or a twin would keep other guests from starting there: see node-setup(8)"
        );
        processor::admit(name, start.cpu.as_ref(), "its twin's host")?;
        needs::provide(&needs::of_cards(&domain.vifs()))?;

        let share = Share::of_twin(start.memory)?;
        let reservation = Some(Reservation::make(run, name, start.memory)?);
        let hotplug = Hotplug::defer(run, name)?;
        let listener = standby::listen(run, name)?;
        let xl = xl::Receiver::start(name, &hotplug)?;
        run.mark(name, Mark::Twin, &start.config)?;
        Ok(Self {
            run,
            start,
            domain,
            xl,
            hotplug,
            listener,
            reservation,
            id: 0,
            memory: Vec::new(),
            next: Checkpoint::default(),
            last: Checkpoint::default(),
            custody: Custody::new(Instant::now()),
            silence: Duration::ZERO,
            share,
        })
    }

    /// Succeeds when the guest runs here.
    fn serve(
        &mut self,
        sender: &mut session::Sender,
        receiver: session::Receiver,
        known: &SharedReading,
        call: &mut Option<Call>,
    ) -> anyhow::Result<()> {
        receiver.stream().set_read_timeout(Some(FEED_TIMEOUT))?;
        // A host can die within a message, so a thread reads them.
        let (deliver, messages) = mpsc::sync_channel(4);
        let (mut inlet, used) = Inlet::new(receiver);
        // With this sender, the channel stays open after the thread's end, so a receive still waits.
        let _open = deliver.clone();
        thread::Builder::new().name("feed".into()).spawn(move || {
            while let Ok(Some(message)) = inlet.receive() {
                deliver.send(Some(message))?;
            }
            deliver.send(None)
        })?;
        sender.send(&[])?;

        let mut machine = Machine::default();
        loop {
            *call = Call::next(&self.listener);
            let event = if let Some(call) = call {
                Event::Asked { may_run: call.id == self.start.id && self.custody.may_run(Instant::now()) }
            } else {
                match messages.recv_timeout(POLL_INTERVAL) {
                    Ok(Some(received)) => {
                        let event = self.take(&received, sender)?;
                        let (Received::Piece(buffer) | Received::Message(buffer)) = received;
                        // This fails if there are enough spare buffers.
                        let _ = used.try_send(buffer);
                        let Some(event) = event else { continue };
                        event
                    }
                    Ok(None) => Event::Closed,
                    Err(_) => {
                        self.silence += POLL_INTERVAL;
                        let reading = known.lock().ok().context("cannot read the cluster's state")?;
                        Event::View(self.view(&reading))
                    }
                }
            };

            match machine.step(event) {
                Action::Wait => {}
                Action::Confirm => {
                    self.last = mem::take(&mut self.next);
                    // If the feed's host has just died, this checkpoint is as good as the one before.
                    let _ = sender.send(&[]);
                    self.xl.write(&self.memory)?;
                    self.memory.clear();
                    self.memory.shrink_to(KEPT_CHECKPOINT_BYTES);
                }
                Action::Build => {
                    sender.close();
                    self.build()?;
                }
                Action::Run => return self.resume(),
                Action::Destroy => anyhow::bail!("the standby twin was abandoned"),
            }
        }
    }

    /// Takes a message of the feed. Only a commit is an event for the machine.
    fn take(&mut self, received: &Received, sender: &mut session::Sender) -> anyhow::Result<Option<Event>> {
        self.silence = Duration::ZERO;
        let (kept, bytes, limit) = match received {
            Received::Piece(bytes) if self.reservation.is_some() => {
                self.xl.write(bytes)?;
                return Ok(None);
            }
            Received::Piece(bytes) => (&mut self.memory, &bytes[..], MAX_CHECKPOINT),
            Received::Message(message) => {
                match message::decode(message).context("the guest's host has sent a message of an unknown kind")? {
                    (Kind::Commit, _) => return Ok(Some(Event::Commit)),
                    (Kind::Receipt, _) => {
                        sender.send(&[])?;
                        return Ok(None);
                    }
                    (Kind::Copied, _) => {
                        sender.send(&[])?;
                        self.reservation = None;
                        self.id = standby::twin_id(&self.domain.name)?.context("xl does not list the twin")?;
                        return Ok(None);
                    }
                    (Kind::State, bytes) => (&mut self.next.state, bytes, MAX_JOURNAL),
                    (Kind::Writes, bytes) => (&mut self.next.writes, bytes, MAX_JOURNAL),
                }
            }
        };
        ensure!(kept.len() + bytes.len() <= limit, "a checkpoint is too large");
        kept.extend_from_slice(bytes);
        Ok(None)
    }

    /// What the cluster's state means for this twin.
    fn view(&mut self, Reading { situation, asked }: &Reading) -> View {
        let name = &self.domain.name;
        let lock = match situation.held.get(name) {
            Some(holder) if holder.node == self.start.from => {
                self.custody.note_held(*asked);
                let is_silent = self.silence > Duration::from_millis(self.start.epoch.into()) + SILENCE_MARGIN;
                // A twin with disks is built already, so cluster-join need not be asked again.
                if is_silent && (self.hotplug.has_disks() || is_lost(&holder.node)) { Lock::Lost } else { Lock::Source }
            }
            _ if self.run.is_guarded(name) => {
                self.custody.note_starting(Instant::now());
                Lock::Starting
            }
            None if situation.wanted(name).is_some() => self.custody.classify_free_lock(Instant::now()),
            _ => Lock::Gone,
        };
        View { is_recorded: situation.twins.get(name).is_some_and(|twin| twin.id == self.start.id), lock }
    }

    fn build(&mut self) -> anyhow::Result<()> {
        self.xl.build(&self.last.state)?;
        self.run.mark_resumed(&self.domain.name, self.id);
        queues::offer(self.id, &self.start.queues)?;
        self.hotplug.find_disks(self.id, &self.start.queues)
    }

    fn resume(&mut self) -> anyhow::Result<()> {
        if !self.hotplug.has_disks() {
            self.build()?;
        }
        let volumes = standby::disks(&self.domain)?.into_iter().map(|path| Disk::open_to_write(path));
        let volumes = volumes.collect::<io::Result<Vec<_>>>()?;
        journal::replay(&self.last.writes, &volumes).context("cannot replay the guest's last writes")?;
        drop(volumes);

        self.hotplug.connect()?;
        self.xl.unpause()?;
        nics::await_carrier(self.id);
        Ok(())
    }
}

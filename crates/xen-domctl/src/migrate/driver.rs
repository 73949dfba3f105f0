//! The code that both hosts of a migration share: it collects events, runs blocking calls in threads, asks the cluster,
//! and sends messages to the other host.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::time::{Duration, Instant};

use nines_cli::log;
use nines_proto::records::Use;
use xen_host::identity::Identity;
use xen_host::notes::RunDir;
use xen_host::xl::Xl;
use xen_wire::Outlet;

use super::link;
use super::message::WINDOW;
use super::waits::spawn_named;
use crate::cluster::{Cluster, Ownership};
use crate::volume::{Active, CLOSE_TIMEOUT, VgTool};

/// How many events may be queued for the main thread. Most events are pieces of the domain's memory.
const EVENT_QUEUE_LENGTH: usize = 2 * WINDOW;

/// The migrating domain, and the tools that change it on this host.
#[derive(Debug)]
pub struct Moving {
    pub name: String,
    /// The other host's name.
    pub peer: String,
    pub run: RunDir,
    pub volumes: Vec<Use>,
    /// The names of the volumes that the host mirrors, rather than the guest. They are never active on both hosts.
    pub mirrored: Vec<String>,
    pub xl: Xl,
    pub vg_tool: VgTool,
}

impl Moving {
    /// Activates the volumes exclusively. Retries until `limit` has passed.
    pub fn make_exclusive(&self, limit: Duration) -> Result<(), String> {
        error_as_text(self.vg_tool.set_all(&self.volumes, Active::Exclusive, limit))
    }

    /// Activates the volumes shared, except the host-mirrored ones. Tries again until `limit` has passed.
    pub fn share(&self, limit: Duration) -> anyhow::Result<()> {
        self.vg_tool.set_all(&self.other_volumes(), Active::Shared, limit)
    }

    /// Parks or activates the volumes that the host mirrors.
    pub fn set_mirrored(&self, active: Active) -> anyhow::Result<()> {
        self.vg_tool.set_all(&self.mirrored_volumes(), active, Duration::ZERO)
    }

    fn is_mirrored(&self, used: &Use) -> bool {
        self.mirrored.contains(&used.volume.to_string())
    }

    fn mirrored_volumes(&self) -> Vec<Use> {
        self.volumes.iter().filter(|used| self.is_mirrored(used)).cloned().collect()
    }

    fn other_volumes(&self) -> Vec<Use> {
        self.volumes.iter().filter(|used| !self.is_mirrored(used)).cloned().collect()
    }

    /// Deactivates the volumes that no other domain of this host uses.
    pub fn deactivate(&self) -> anyhow::Result<()> {
        self.vg_tool.deactivate(&self.run, &self.name, &self.volumes, CLOSE_TIMEOUT)
    }

    pub fn identity(&self) -> anyhow::Result<Identity> {
        Identity::of(&self.run, &self.name)
    }

    /// Destroys the domain's copies on this host.
    pub fn destroy(&self) -> Result<(), String> {
        error_as_text(self.identity().and_then(|identity| self.xl.clear_away(identity)))
    }
}

/// Accepts the domain's lock from the other host. Then takes over the record of the domain's copies, so that the other
/// host cannot change it any more, and activates the parked volumes. If these steps fail, vg-keeper does them later.
pub fn accept(cluster: &mut Cluster, domain: &Moving, offer: u64) -> Ownership {
    let name = &domain.name;
    let ownership = cluster.accept(name, offer);
    if ownership == Ownership::Ours {
        if let Err(error) = cluster.adopt_copies(name) {
            log(format_args!("{name}: cannot take over the record of its copies: {error:#}"));
        }
        if let Err(error) = domain.set_mirrored(Active::Exclusive) {
            log(format_args!("{name}: cannot activate a mirrored volume, and waits for its volume {error:#}"));
        }
    }
    ownership
}

/// Turns an error into text, because the state machines' events contain only text.
pub fn error_as_text<T>(result: anyhow::Result<T>) -> Result<T, String> {
    result.map_err(|error| format!("{error:#}"))
}

/// A request to the cluster. It runs in the thread that owns the connection, and returns an event.
type Question<E> = Box<dyn FnOnce(&mut Cluster, &Moving) -> E + Send>;

/// One end of a migration. `E` is the type of the events there.
pub struct Driver<E> {
    pub domain: Arc<Moving>,
    outlet: Outlet,
    /// Why the connection cannot be used any more.
    send_error: Option<String>,
    inputs: Receiver<E>,
    events: SyncSender<E>,
    questions: Sender<Question<E>>,
    timer: Option<Instant>,
}

impl<E: Send + 'static> Driver<E> {
    /// Starts to receive messages. `event` turns each message, and finally the reason for the disconnect, into an
    /// event.
    pub fn new<M: 'static>(
        domain: Moving,
        mut cluster: Cluster,
        outlet: Outlet,
        receive: impl FnMut() -> io::Result<Option<M>> + Send + 'static,
        event: fn(Result<M, String>) -> E,
    ) -> io::Result<Self> {
        let domain = Arc::new(domain);
        let (events, inputs) = mpsc::sync_channel(EVENT_QUEUE_LENGTH);

        let peer = domain.peer.clone();
        let out = events.clone();
        spawn_named("peer", move || {
            link::pump(receive, &peer, |message| out.send(event(message)).is_ok());
        })?;

        let (questions, asked) = mpsc::channel::<Question<E>>();
        let shared = Arc::clone(&domain);
        let out = events.clone();
        // This thread sends the requests to the cluster one at a time, over one connection.
        spawn_named("cluster", move || {
            for question in asked {
                let answer = question(&mut cluster, &shared);
                if out.send(answer).is_err() {
                    break;
                }
            }
        })?;
        Ok(Self { domain, outlet, send_error: None, inputs, events, questions, timer: None })
    }

    /// Waits for the next event. `None`: the timer of [`wake_after`](Self::wake_after) has expired.
    pub fn next(&mut self) -> Option<E> {
        let Some(timer) = self.timer else {
            // This struct holds a sender itself, so the channel never closes.
            return self.inputs.recv().ok();
        };
        let event = self.next_before(timer);
        if event.is_none() {
            self.timer = None;
        }
        event
    }

    /// Waits for the next event, but not beyond `deadline`. Ignores the timer.
    pub fn next_before(&self, deadline: Instant) -> Option<E> {
        self.inputs.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok()
    }

    /// Sets the timer that wakes [`next`](Self::next). A later call replaces the timer.
    pub fn wake_after(&mut self, delay: Duration) {
        self.timer = Some(Instant::now() + delay);
    }

    /// A channel on which a thread can report events. It is for threads that report several events, or perhaps none.
    pub fn events(&self) -> SyncSender<E> {
        self.events.clone()
    }

    /// Runs `work`, which may block, in a thread. Its result is an event.
    pub fn spawn<R: Into<E>>(&self, work: impl FnOnce(&Moving) -> R + Send + 'static) -> io::Result<()> {
        let domain = Arc::clone(&self.domain);
        let events = self.events();
        spawn_named("work", move || {
            let result = work(&domain);
            let _ = events.send(result.into());
        })
    }

    /// Queues a request to the cluster. The answer arrives as an event.
    pub fn ask<R: Into<E>>(&self, question: impl FnOnce(&mut Cluster, &Moving) -> R + Send + 'static) {
        // The send cannot fail, because the cluster thread lives as long as this struct.
        let _ = self.questions.send(Box::new(|cluster, domain| question(cluster, domain).into()));
    }

    /// Sends a message to the other host.
    pub fn send(&mut self, message: &[u8]) {
        if let Err(error) = self.outlet.send(message) {
            self.break_off(&error);
        }
    }

    /// As [`Outlet::send_piece`].
    pub fn send_piece(&mut self, piece: &mut Vec<u8>, is_backed_up: bool) -> usize {
        // On a slow link the socket's buffer may be full long before the window is.
        let may_compress = is_backed_up || self.outlet.is_full();
        match self.outlet.send_piece(piece, may_compress) {
            Ok(sent) => sent,
            Err(error) => {
                self.break_off(&error);
                0
            }
        }
    }

    fn break_off(&mut self, error: &io::Error) {
        // Keep the real error, because the receiving thread only reports that this host has closed the connection.
        self.send_error.get_or_insert_with(|| format!("{}: the connection broke: {error}", self.domain.peer));
        self.close();
    }

    /// Why the connection has ended: the error of a failed send if there was one, else `why` from the receiving thread.
    pub fn disconnect_reason(&mut self, why: String) -> String {
        self.send_error.take().unwrap_or(why)
    }

    pub fn close(&self) {
        self.outlet.close();
    }
}

//! The session that this node opens to another node over one network. A thread reconnects whenever the session ends,
//! until the [`Dialer`] is dropped.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cluster_engine::engine::Event;
use cluster_engine::peer::{Hello, PURPOSE};
use nines_proto::session::{self, Key, Refusal};
use socket2::{Domain, Socket, Type};

use super::absence::Why;
use super::queue::{Waiting, queue};
use super::reader::read_all;
use super::sessions::{Session, Slot};
use super::{Place, SEGMENT, Shared, locked};

/// The timeout for one attempt to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// An outgoing session that this node keeps open. Dropping this ends the session and its thread.
#[derive(Debug)]
pub struct Dialer {
    /// This node's address for the connection.
    pub source: Option<SocketAddr>,
    /// The other node's address.
    pub address: SocketAddr,
    slot: Slot,
    /// Nothing is ever sent over this channel. The thread ends when it finds the sender dropped.
    wanted: Option<Sender<Infallible>>,
    /// `None` if the session is open.
    outage: Arc<Mutex<Option<Outage>>>,
    shared: Arc<Shared>,
}

/// A series of failed attempts to open the session.
#[derive(Debug)]
struct Outage {
    since: Instant,
    /// Why the last attempt failed.
    why: Why,
}

/// The state of the thread behind a [`Dialer`].
struct Outgoing {
    slot: Slot,
    name: String,
    source: Option<SocketAddr>,
    address: SocketAddr,
    wanted: Receiver<Infallible>,
    outage: Arc<Mutex<Option<Outage>>>,
    shared: Arc<Shared>,
}

/// A session whose handshake has succeeded.
struct Opened {
    session: session::Session,
    /// The other node's greeting.
    hello: Hello,
    /// The session's number.
    link: u64,
    /// The messages to send.
    waiting: Waiting,
}

impl Dialer {
    pub fn start(
        place: &Place,
        ring: usize,
        source: Option<SocketAddr>,
        address: SocketAddr,
        shared: &Arc<Shared>,
    ) -> anyhow::Result<Self> {
        let (keep, wanted) = channel();
        let slot = Slot { node: place.node, ring, ours: true };
        let outage = Arc::default();
        let name = format!("node {}", place.name);
        let outgoing =
            Outgoing { slot, name, source, address, wanted, outage: Arc::clone(&outage), shared: Arc::clone(shared) };
        let name = format!("to-{}-{ring}", place.node);
        thread::Builder::new().name(name).spawn(move || outgoing.run()).context("thread")?;
        Ok(Self { source, address, slot, wanted: Some(keep), outage, shared: Arc::clone(shared) })
    }

    /// For how long the attempts to open the session have failed. `None` if it is open.
    pub fn fails_for(&self) -> Option<Duration> {
        locked(&self.outage).as_ref().map(|outage| outage.since.elapsed())
    }

    /// Why the last attempt to open the session failed. `None` if it is open.
    pub fn why(&self) -> Option<Why> {
        locked(&self.outage).as_ref().map(|outage| outage.why.clone())
    }
}

impl Drop for Dialer {
    fn drop(&mut self) {
        // The thread checks `wanted` after it has opened a session. So `wanted` has to be dropped before the session is
        // ended. In the other order, the thread could open a new session that nobody ends.
        self.wanted = None;
        locked(&self.shared.sessions).end_ours(self.slot.node, self.slot.ring);
    }
}

impl Outgoing {
    fn run(self) {
        self.shared.run_realtime();
        loop {
            while self.shared.is_silent() {
                if !self.wait_if_wanted(self.shared.retry_delay()) {
                    return;
                }
            }
            let before = Instant::now();
            match self.dial() {
                Ok(opened) => {
                    self.shared.notices.forget(&self.link());
                    *locked(&self.outage) = None;
                    if self.wait_if_wanted(Duration::ZERO)
                        && let Err(error) = self.serve(opened)
                    {
                        self.complain(&format!("send: {error}"));
                    }
                }
                Err(Failed { error, why }) => {
                    let since = locked(&self.outage).as_ref().map_or(before, |outage| outage.since);
                    *locked(&self.outage) = Some(Outage { since, why });
                    self.complain(&format!("{error:#}"));
                }
            }
            // After a session that worked, or an attempt that has waited in vain, the next one begins at once.
            let has_lasted = before.elapsed() > self.shared.retry_delay();
            let pause = if has_lasted { Duration::ZERO } else { self.shared.retry_delay() };
            if !self.wait_if_wanted(pause) {
                return;
            }
        }
    }

    /// Starts a thread that reads from the session, and sends until the session ends.
    fn serve(&self, opened: Opened) -> io::Result<()> {
        let Opened { session, hello, link, waiting } = opened;
        let mut sender = session.sender;
        let receiver = session.receiver;
        let slot = self.slot;
        // No read timeout: the other node may send over another session, so this session may stay silent.
        receiver.stream().set_read_timeout(None)?;
        let shared = Arc::clone(&self.shared);
        let from = self.address.ip();
        let read = move || {
            shared.run_realtime();
            read_all(receiver, slot, link, hello, from, &shared);
        };
        thread::Builder::new().name(format!("from-{}-{}", slot.node, slot.ring)).spawn(read)?;
        let end = waiting.send_all(&mut sender, &self.shared);
        sender.close();
        locked(&self.shared.sessions).ended(slot, link);
        end
    }

    /// Waits for the time `wait`, but only while the session is wanted. Returns whether it is still wanted.
    fn wait_if_wanted(&self, wait: Duration) -> bool {
        self.wanted.recv_timeout(wait) != Err(RecvTimeoutError::Disconnected)
    }

    /// Logs a problem with this link, but only if no other session with the node works. cluster-stat always shows how
    /// many links are up.
    fn complain(&self, what: &str) {
        if !locked(&self.shared.sessions).reaches(self.slot.node) {
            self.shared.notices.say_of(&self.link(), &self.name, what);
        }
    }

    /// The name of this link. It differs from the name of the other link to the same node.
    fn link(&self) -> String {
        format!("{} at {}", self.name, self.address)
    }

    /// Opens a session with the main key. If the other node refuses it, tries the other keys, because nodes have
    /// different main keys during a key rotation.
    fn dial(&self) -> Result<Opened, Failed> {
        let began = locked(&self.shared.sessions).began();
        let keys = locked(&self.shared.keys).clone();
        let mut first = None;
        for key in keys.keys() {
            match self.dial_with(key, began) {
                Ok(opened) => return Ok(opened),
                Err(failed) if failed.why == Why::Key => first = first.or(Some(failed)),
                Err(failed) => return Err(failed),
            }
        }
        Err(first.context("no cluster key is loaded")?)
    }

    fn dial_with(&self, key: &Key, began: u64) -> Result<Opened, Failed> {
        let shared = &self.shared;
        let address = self.address;
        let stream = self.connect().map_err(|error| Failed {
            why: if error.kind() == io::ErrorKind::ConnectionRefused { Why::NotListening } else { Why::Silent },
            error: anyhow::Error::new(error).context(format!("cannot connect to {address}")),
        })?;
        shared.tune(&stream).context("socket")?;
        let ours = shared.hello();
        let hello = super::greeting::encode(&ours).context("greeting")?;
        let session = session::Session::connect(stream, key, PURPOSE, &hello).map_err(|error| Failed {
            // A node that does not know the key closes the connection without an answer.
            why: match (Refusal::of(&error), error.kind()) {
                (Some(_), _) | (_, io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => Why::Key,
                _ => Why::Mute,
            },
            error: anyhow::Error::new(error).context(format!(
                "{address}: the handshake failed: do both nodes have the same key, and does cluster-join listen there?"
            )),
        })?;
        self.opened(session, &ours, began).map_err(Failed::from)
    }

    fn opened(&self, session: session::Session, ours: &Hello, began: u64) -> anyhow::Result<Opened> {
        let address = self.address;
        let theirs = Hello::decode(&session.hello)?;
        if ours.is_dropped_by(&theirs) {
            // The send fails only if the main loop has ended.
            let _ =
                self.shared.arrivals.send(Event::Dropped { version: theirs.config_version, applied: theirs.applied });
        }
        if let Some(conflict) = ours.conflict(&theirs) {
            self.shared.refused(theirs);
            bail!("{address}: refused: it {conflict}");
        }
        let name = self.shared.name(theirs.node);
        ensure!(theirs.node == self.slot.node, "{address}: refused: this address belongs to another node, {name}");
        let stream = session.sender.stream().try_clone()?;
        let link = self.shared.next_link();
        let (queue, waiting) = queue();
        let incarnation = theirs.incarnation;
        let key = session.key.clone();
        let keys = locked(&self.shared.keys).clone();
        let open = Session { link, incarnation, key, stream, queue };
        locked(&self.shared.sessions).opened(self.slot, open, &keys, began).with_context(|| address.to_string())?;
        Ok(Opened { session, hello: theirs, link, waiting })
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let socket = Socket::new(Domain::for_address(self.address), Type::STREAM, None)?;
        socket.set_tcp_mss(SEGMENT)?;
        // The other node identifies this node by its address in cluster.conf, so the connection must have that source
        // address.
        if let Some(own) = self.source.filter(|own| own.is_ipv4() == self.address.is_ipv4()) {
            socket.bind(&SocketAddr::new(own.ip(), 0).into())?;
        }
        socket.connect_timeout(&self.address.into(), CONNECT_TIMEOUT.min(self.shared.token() / 2))?;
        Ok(socket.into())
    }
}

struct Failed {
    error: anyhow::Error,
    why: Why,
}

impl From<anyhow::Error> for Failed {
    fn from(error: anyhow::Error) -> Self {
        Self { why: Why::Refused(format!("{error:#}")), error }
    }
}

//! Sessions between nodes. Each node opens a session to every other node over each network that they share, and reads
//! from all sessions. It sends over the sessions that it opened. If one of them is missing, or nothing gets through, it
//! sends over the session that the other node opened. So a firewall that lets connections through in only one direction
//! does not separate two nodes. And two nodes that both open a session do not have to agree on one of them.
//!
//! Every message goes over all networks that are up. It has a number, by which the receiver recognises the second copy.
//! Only a message as large as a snapshot goes over one network. So when a link is lost, nothing that goes over the
//! other link is lost or delayed.
//!
//! A node has one or two networks. `ring` is the index of a network, as in corosync. A link is the way to one node
//! over one network. Each session begins with an exchange of greetings ([`Hello`]), which say who the nodes are.

mod absence;
mod greeting;
mod incoming;
mod outgoing;
mod place;
mod queue;
mod reader;
mod sessions;
pub(crate) mod wake;
mod window;

use cluster_engine::engine::Event;
use cluster_engine::ms;
use cluster_engine::peer::RINGS;
use cluster_engine::peer::{self, Hello};

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster_conf::bound::longest_silence;
use cluster_conf::{Conf, NodeId};
use nines_proto::ctl::{Note, NoteKind};
use nines_proto::session::Keyring;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};

use crate::count::{Cause, Counters};
use crate::notice::Notices;
use incoming::{Handshakes, Listening};
use outgoing::Dialer;
pub use place::{Addresses, Choices, Place, Places, first, look_up, shared_addresses};
use sessions::{Sent, Sessions};
pub use wake::{Waker, Wakeup, pair as wake_pair};

/// The type of service with the DSCP CS6, which a switch with queues for classes sends first.
const NETWORK_CONTROL: u32 = 0xc0;
/// `TC_PRIO_INTERACTIVE`, which this host's own queues send first.
const INTERACTIVE: i32 = 6;

/// The capacity of the main loop's event queue. When it is full, the network threads block.
const MAX_ARRIVALS: usize = 256;
/// A message of this size or more goes over one link only. Snapshots can be so large. Messages with parts of the log
/// have about half this size at most.
const LARGE: usize = 2 << 20;
/// The size of the header before each message: the sender's run, and the message's number in that run. The number is 0
/// if the message is sent only once, or if every copy counts, as with a ping.
const HEADER: usize = 16;
/// The most bytes in one TCP segment. Every network carries packets of this size. Some networks lose larger packets
/// without telling the sender, and a session would then hang at the first large message.
const SEGMENT: u32 = 536;
/// cluster-stat shows a note if a session fails to open for this long while another session with the node works.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// The sessions of this node.
#[derive(Debug)]
pub struct Net {
    shared: Arc<Shared>,
    listening: [Option<Listening>; RINGS],
    /// The sockets at the further addresses that this node's names resolve to. `None`: the host lacks that address.
    further_listeners: BTreeMap<SocketAddr, Option<Listening>>,
    /// The addresses at which this node should listen.
    wanted: Addresses,
    /// The sessions that this node opens, by node and network.
    dialers: BTreeMap<(NodeId, usize), Dialer>,
    /// A random number for this run of the daemon. It tells the other nodes that message 1 of this run is not a copy of
    /// message 1 of the previous run.
    run: u64,
    /// The number of the last message to each node.
    numbers: BTreeMap<NodeId, u64>,
}

/// What the main loop shares with the threads of the sessions.
#[derive(Debug)]
struct Shared {
    keys: Mutex<Keyring>,
    /// The addresses at which this node listens now.
    own: Mutex<Addresses>,
    token_ms: AtomicU64,
    silence_ms: AtomicU64,
    /// When the main loop last ran. `None`: the engine wants the other nodes to take this host for dead.
    alive_at: Mutex<Option<Instant>>,
    realtime: bool,
    /// The other nodes and their addresses.
    places: Mutex<Vec<Place>>,
    hello: Mutex<Hello>,
    sessions: Mutex<Sessions>,
    arrivals: SyncSender<Event>,
    waker: Waker,
    /// The number that the next session gets. The engine calls this number `link`.
    next_link: AtomicU64,
    handshakes: Mutex<Handshakes>,
    notices: Notices,
    counters: Arc<Counters>,
}

/// The timeouts for a silent node, from the current configuration.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    pub token: Duration,
    /// How long the threads keep telling the other nodes that this host runs, while the main loop is held up.
    pub silence: Duration,
}

impl Times {
    #[must_use]
    pub fn of(conf: &Conf) -> Self {
        Self { token: conf.token, silence: longest_silence(conf) }
    }
}

/// What [`Net::start`] needs besides the addresses of the nodes.
#[derive(Debug)]
pub struct Setup {
    pub keys: Keyring,
    pub times: Times,
    pub hello: Hello,
    pub counters: Arc<Counters>,
    /// Whether the threads of the sessions get real-time priority.
    pub realtime: bool,
    /// A random number for this run of the daemon.
    pub run: u64,
}

/// The source address that the kernel's routes give a packet to `to`. Nothing is sent.
fn source_for(to: SocketAddr) -> Option<SocketAddr> {
    let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None).ok()?;
    socket.connect(&to.into()).ok()?;
    socket.local_addr().ok()?.as_socket()
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Net {
    /// Starts threads that listen at this node's addresses, and threads that open sessions to the other nodes.
    ///
    /// # Errors
    /// An address cannot be listened on.
    pub fn start(places: Places, setup: Setup) -> anyhow::Result<(Self, Receiver<Event>, Wakeup)> {
        let (arrivals, inbox) = sync_channel(MAX_ARRIVALS);
        let (waker, wakeup) = wake::pair().context("eventfd")?;
        let shared = Arc::new(Shared {
            keys: Mutex::new(setup.keys),
            own: Mutex::new([None; RINGS]),
            token_ms: AtomicU64::new(0),
            silence_ms: AtomicU64::new(0),
            alive_at: Mutex::new(Some(Instant::now())),
            realtime: setup.realtime,
            places: Mutex::default(),
            hello: Mutex::new(setup.hello),
            sessions: Mutex::default(),
            arrivals,
            waker,
            next_link: AtomicU64::new(1),
            handshakes: Mutex::default(),
            notices: Notices::default(),
            counters: setup.counters,
        });

        let mut net = Self {
            shared,
            listening: [None, None],
            further_listeners: BTreeMap::new(),
            wanted: [None; RINGS],
            dialers: BTreeMap::new(),
            run: setup.run,
            numbers: BTreeMap::new(),
        };
        net.set_places(places, setup.times)?;
        Ok((net, inbox, wakeup))
    }

    /// Applies new addresses and timeouts. Closes the sessions with removed nodes, opens sessions with new nodes, and
    /// keeps all other sessions.
    ///
    /// # Errors
    /// This node cannot listen at any address, or no thread can be started for a new node.
    pub fn set_places(&mut self, places: Places, times: Times) -> anyhow::Result<()> {
        let Places { own: choices, others } = places;
        let mut further = Vec::new();
        for (ring, addresses) in choices.iter().enumerate() {
            further.extend(addresses.iter().skip(1).map(|address| (ring, *address)));
        }
        self.further_listeners.retain(|known, _| further.iter().any(|(_, address)| address == known));
        self.wanted = first(&choices);
        self.shared.token_ms.store(ms(times.token), Ordering::Relaxed);
        self.shared.silence_ms.store(ms(times.silence), Ordering::Relaxed);

        let own = self.move_listeners()?;
        *locked(&self.shared.own) = own;
        for (ring, address) in further {
            if !address.ip().is_loopback() {
                let listen = || Listening::start(address, ring, true, &self.shared).ok();
                self.further_listeners.entry(address).or_insert_with(listen);
            }
        }
        self.update_dialers(&own, &others)
    }

    /// Listens at the addresses in `wanted`, as far as that is possible. Returns those at which this node listens now.
    fn move_listeners(&mut self) -> anyhow::Result<Addresses> {
        let mut own = self.wanted;
        let before = *locked(&self.shared.own);
        for ring in 0..RINGS {
            if before[ring] != own[ring] && before[ring].is_some() && own.contains(&before[ring]) {
                // This address belongs to the other network now. Before the node can listen there again, this socket
                // has to be closed.
                self.listening[ring] = None;
            }
        }

        for ring in 0..RINGS {
            if before[ring] == own[ring] {
                continue;
            }
            // The address may come up later if this host has two, or is moving to it.
            let freebind = own[1].is_some() || before[ring].is_some();
            let listening = own[ring].map(|address| {
                let listening = Listening::start(address, ring, freebind, &self.shared);
                listening.with_context(|| format!("cannot listen on {address}"))
            });
            match listening.transpose() {
                Ok(listening) => self.listening[ring] = listening,
                // Another program may have the port at the new address. The daemon must not end because of that. So the
                // node goes on with the old address, or without this network.
                Err(error) => {
                    if self.listening[ring].is_none()
                        && let Some(former) = before[ring]
                    {
                        self.listening[ring] = Listening::start(former, ring, true, &self.shared).ok();
                    }
                    if self.listening.iter().all(Option::is_none) {
                        return Err(error);
                    }
                    own[ring] = if self.listening[ring].is_some() { before[ring] } else { None };
                    let instead = own[ring].map_or_else(
                        || "this host does not use this network now".to_owned(),
                        |former| format!("this host still uses {former}"),
                    );
                    self.shared.notices.say(&format!("{error:#}"), &instead);
                }
            }
        }
        Ok(own)
    }

    /// Ends the sessions that no longer fit these addresses, and opens the missing ones.
    fn update_dialers(&mut self, own: &Addresses, others: &[Place]) -> anyhow::Result<()> {
        let nodes: Vec<NodeId> = others.iter().map(|place| place.node).collect();
        *locked(&self.shared.places) = others.to_vec();
        self.dialers.retain(|&(node, ring), dialer| {
            let Some(place) = others.iter().find(|place| place.node == node) else { return false };
            place.addresses[ring] == Some(dialer.address) && place.source(ring, own) == dialer.source
        });
        locked(&self.shared.sessions).keep_nodes(&nodes);
        self.numbers.retain(|node, _| nodes.contains(node));

        for place in others {
            for (ring, address) in place.addresses.into_iter().enumerate() {
                let Some(address) = address else { continue };
                if self.dialers.contains_key(&(place.node, ring)) {
                    continue;
                }
                let dialer = Dialer::start(place, ring, place.source(ring, own), address, &self.shared)?;
                self.dialers.insert((place.node, ring), dialer);
            }
        }
        Ok(())
    }

    /// The nodes and networks with which no session has opened for a second.
    pub fn failing(&self) -> Vec<(NodeId, usize)> {
        let fails = |dialer: &Dialer| dialer.fails_for().is_some_and(|time| time >= Duration::from_secs(1));
        self.dialers.iter().filter(|(_, dialer)| fails(dialer)).map(|(at, _)| *at).collect()
    }

    /// Whether this node listens at all addresses in `wanted`.
    pub fn is_settled(&self) -> bool {
        *locked(&self.shared.own) == self.wanted
    }

    /// Queues a message on every link to `to` that is up, or on only one link if the message is large. The message is
    /// dropped if no link is up, or if the queues are full.
    pub fn send(&mut self, to: NodeId, message: &[u8]) {
        let large = message.len() >= LARGE;
        let number = if large || !peer::is_numbered(message) {
            0
        } else {
            let last = self.numbers.entry(to).or_insert(0);
            *last += 1;
            *last
        };
        let mut frame = Vec::with_capacity(HEADER + message.len());
        frame.extend_from_slice(&self.run.to_be_bytes());
        frame.extend_from_slice(&number.to_be_bytes());
        frame.extend_from_slice(message);
        let frame: Arc<[u8]> = frame.into();
        let sessions = locked(&self.shared.sessions);
        let sent = if large { sessions.send_once(to, &frame) } else { sessions.send(to, &frame) };
        if sent == Sent::Full {
            self.shared.counters.add(Cause::Dropped);
        }
    }

    /// Notes for the administrator about outgoing sessions that do not open although the other node can connect.
    #[must_use]
    pub fn notes(&self) -> Vec<Note> {
        let own = *locked(&self.shared.own);
        let sessions = locked(&self.shared.sessions);
        let one_way = |(node, ring): &(NodeId, usize), dialer: &Dialer| {
            // An `altnet` witness connects to this host's second address.
            let ring = if dialer.source == own[1] && own[1].is_some() { 1 } else { *ring };
            sessions.has_incoming(*node, ring) && dialer.fails_for().is_some_and(|time| time >= REPORT_AFTER)
        };
        let dialers = self.dialers.iter().filter(|(at, dialer)| one_way(at, dialer));
        let notes = dialers.map(|((node, _), dialer)| {
            let name = self.shared.name(*node);
            let address = dialer.address;
            let what = format!(
                "{name}: no connection opens from here to {address}, so messages use the connection that {name} has \
                 opened: does its firewall accept TCP port {}?",
                address.port()
            );
            let command = format!("nc -vz {} {}", address.ip(), address.port());
            Note::new(NoteKind::Network, what).about(name).with(command)
        });
        notes.collect()
    }

    /// Whether the only link to `node` uses this host's first address, although its packets leave over the second network.
    pub fn is_detour(&self, node: NodeId) -> bool {
        let [first, Some(second)] = *locked(&self.shared.own) else { return false };
        let Some(dialer) = self.dialers.get(&(node, 0)) else { return false };
        if self.dialers.contains_key(&(node, 1)) || dialer.source != first {
            return false;
        }
        source_for(dialer.address).is_some_and(|source| source.ip() == second.ip())
    }

    /// Sets the greeting for new sessions.
    pub fn set_hello(&self, hello: Hello) {
        *locked(&self.shared.hello) = hello;
    }

    /// Replaces the keyring, and closes the sessions whose key is no longer valid.
    pub fn set_keys(&self, keys: &Keyring) {
        locked(&self.shared.keys).clone_from(keys);
        locked(&self.shared.sessions).keep_keys(keys);
    }

    /// The main loop must call this in each turn. If it stops doing so, this node falls silent too.
    pub fn set_silent(&self, is_silent: bool) {
        *locked(&self.shared.alive_at) = if is_silent { None } else { Some(Instant::now()) };
    }

    /// Ends every session. New ones open after that.
    pub fn reconnect(&self) {
        locked(&self.shared.sessions).end_all();
    }
}

impl Shared {
    /// Tells the main loop about the greeting of a node that was refused.
    fn refused(&self, theirs: Hello) {
        // The send fails only if the main loop has ended.
        let _ = self.arrivals.send(Event::Refused(Box::new(theirs)));
        self.waker.wake();
    }

    /// Whether the other nodes should take this host for dead: the engine says so, or the main loop is held up. Then no
    /// ping is repeated and no handshake begins, because a greeting is a sign of life too, and would put the fencing off.
    fn is_silent(&self) -> bool {
        locked(&self.alive_at).is_none_or(|at| ms(at.elapsed()) >= self.silence_ms.load(Ordering::Relaxed))
    }

    fn next_link(&self) -> u64 {
        self.next_link.fetch_add(1, Ordering::Relaxed)
    }

    fn hello(&self) -> Hello {
        locked(&self.hello).clone()
    }

    fn name(&self, node: NodeId) -> String {
        let places = locked(&self.places);
        let place = places.iter().find(|place| place.node == node);
        place.map_or_else(|| format!("node {node}"), |place| format!("node {}", place.name))
    }

    fn is_known(&self, address: IpAddr) -> bool {
        locked(&self.places).iter().any(|place| place.is_at(address))
    }

    /// How long a read or a write may wait for the other node.
    fn io_timeout(&self) -> Duration {
        self.token().max(Duration::from_secs(1)) * 3
    }

    /// The pause between two attempts to open a session. It is short, so that a link that works again is used within a
    /// token time.
    fn retry_delay(&self) -> Duration {
        Duration::from_millis(200).min(self.token() / 5)
    }

    fn token(&self) -> Duration {
        Duration::from_millis(self.token_ms.load(Ordering::Relaxed))
    }

    /// Gives this thread real-time priority. An error is ignored, because the daemon has logged it at startup.
    fn run_realtime(&self) {
        if self.realtime {
            let _ = nines_sys::proc::run_realtime();
        }
    }

    /// Sets the TCP options: send small messages without delay, and close the connection if the other end is gone. Lost
    /// packets are retransmitted at constant intervals. With the usual exponential backoff, the silence could last
    /// twice as long as the network outage.
    fn tune(&self, stream: &TcpStream) -> io::Result<()> {
        let socket = SockRef::from(stream);
        socket.set_tcp_nodelay(true)?;
        socket.set_tcp_thin_linear_timeouts(true)?;
        // A guest's flood must not crowd the heartbeats out. The session works without these options.
        let _ = socket.set_tclass_v6(NETWORK_CONTROL).or_else(|_| socket.set_tos_v4(NETWORK_CONTROL));
        let _ = setsockopt(stream, sockopt::Priority, &INTERACTIVE);
        let idle = Duration::from_secs(1);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(idle).with_retries(3))?;
        socket.set_tcp_user_timeout(Some(self.token() * 2))?;
        stream.set_read_timeout(Some(self.io_timeout()))?;
        stream.set_write_timeout(Some(self.io_timeout()))
    }
}

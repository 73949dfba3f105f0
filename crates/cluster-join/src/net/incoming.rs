//! Accepts the sessions that other nodes open to this one. Each connection gets a thread, which does the handshake and
//! then reads messages. Anybody can connect, so the number of unfinished handshakes is limited.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use anyhow::Context;
use cluster_engine::peer::{Hello, PURPOSE};
use nines_proto::session::{self, Key, Refusal, Sender};
use socket2::{Domain, SockRef, Socket, Type};

use super::queue::queue;
use super::reader::read_all;
use super::sessions::{Session, Slot};
use super::{SEGMENT, Shared, locked};
use crate::count::Cause;

/// The limits for connections without a valid greeting yet: per address of a node, and for all other addresses
/// (strangers) together. One more connection closes the oldest, or is refused if closed connections are not cleaned up
/// yet. With these limits a node can still connect while strangers open a few hundred connections a second.
const MAX_PER_NODE: usize = 16;
const MAX_STRANGERS: usize = 32;
/// The most connections that the kernel keeps for this node until they are accepted.
const BACKLOG: i32 = 1024;

/// Connections that have not sent a valid greeting yet, oldest first, each with its number. The key is their class: the
/// source address if that belongs to a node, and `None` for all other addresses.
#[derive(Debug, Default)]
pub struct Handshakes {
    by_class: BTreeMap<Option<IpAddr>, Vec<(u64, TcpStream)>>,
}

/// A listening socket and its thread. Dropping this ends the thread.
#[derive(Debug)]
pub struct Listening {
    socket: Arc<TcpListener>,
    ended: Arc<AtomicBool>,
}

impl Listening {
    /// Listens at `address`, on the network `ring`. With `freebind`, the host need not have the address yet
    /// (`IP_FREEBIND`).
    pub fn start(address: SocketAddr, ring: usize, freebind: bool, shared: &Arc<Shared>) -> io::Result<Self> {
        let socket = Arc::new(listen(address, freebind)?);
        let ended = Arc::new(AtomicBool::new(false));
        let this = Self { socket: Arc::clone(&socket), ended: Arc::clone(&ended) };
        let shared = Arc::clone(shared);
        thread::Builder::new().name("accept".into()).spawn(move || {
            shared.run_realtime();
            while !ended.load(Ordering::Acquire) {
                match socket.accept() {
                    Ok((stream, from)) => {
                        // While this host must seem dead, the caller gets no answer. The connection stays open, because
                        // the caller would take a closed one for a wrong key.
                        while shared.is_silent() {
                            if ended.load(Ordering::Acquire) {
                                return;
                            }
                            thread::park_timeout(shared.retry_delay());
                        }
                        admit(stream, from, ring, &shared);
                    }
                    Err(_) if ended.load(Ordering::Acquire) => return,
                    Err(error) => {
                        shared.notices.say("accept", &error.to_string());
                        // When descriptors or memory run out, an immediate retry would fail too. So the thread pauses.
                        thread::park_timeout(shared.token());
                    }
                }
            }
        })?;
        Ok(this)
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Release);
        // The shutdown interrupts the thread's accept(2).
        let _ = SockRef::from(&*self.socket).shutdown(Shutdown::Both);
    }
}

fn listen(own: SocketAddr, freebind: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(own), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_tcp_mss(SEGMENT)?;
    if freebind {
        match own {
            SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
            SocketAddr::V6(_) => socket.set_freebind_v6(true)?,
        }
    }
    socket.bind(&own.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Starts the thread for a new connection, within the limits for unfinished handshakes.
fn admit(stream: TcpStream, from: SocketAddr, ring: usize, shared: &Arc<Shared>) {
    let what = from.ip().to_string();
    let class = if shared.is_known(from.ip()) { Some(from.ip()) } else { None };
    let most = if class.is_some() { MAX_PER_NODE } else { MAX_STRANGERS };
    let id = shared.next_link();
    let Ok(copy) = stream.try_clone() else {
        return shared.notices.say_of_stranger(&what, "connection refused: no file descriptor is left");
    };
    let mut handshakes = locked(&shared.handshakes);
    let waiting = handshakes.by_class.entry(class).or_default();
    if waiting.len() >= most {
        shared.counters.add(Cause::Crowd);
        shared.notices.say_of_stranger(&what, "connections closed: too many have sent no valid greeting");
        let Some((_, oldest)) = waiting.get(waiting.len() - most) else { return };
        let _ = oldest.shutdown(Shutdown::Both);
        if waiting.len() >= 2 * most {
            return;
        }
    }

    waiting.push((id, copy));
    drop(handshakes);
    let threads = Arc::clone(shared);
    let serve = move || serve(stream, from, ring, id, class, &threads);
    if thread::Builder::new().name("peer-in".into()).spawn(serve).is_err() {
        leave(&shared.handshakes, class, id);
        shared.notices.say_of_stranger(&what, "connection refused: no thread can be started");
    }
}

/// Removes a connection from the pending handshakes, after its greeting has succeeded or failed.
fn leave(handshakes: &Mutex<Handshakes>, class: Option<IpAddr>, id: u64) {
    let mut handshakes = locked(handshakes);
    if let Some(waiting) = handshakes.by_class.get_mut(&class) {
        waiting.retain(|(other, _)| *other != id);
        if waiting.is_empty() {
            handshakes.by_class.remove(&class);
        }
    }
}

fn serve(stream: TcpStream, from: SocketAddr, ring: usize, link: u64, class: Option<IpAddr>, shared: &Arc<Shared>) {
    let began = locked(&shared.sessions).began();
    let session = greet(stream, class.is_some(), shared);
    leave(&shared.handshakes, class, link);
    let (session, hello) = match session {
        Ok(Some(session)) => session,
        Ok(None) => return,
        Err(error) => return shared.notices.say_of_stranger(&from.ip().to_string(), &format!("{error:#}")),
    };
    let slot = Slot { node: hello.node, ring, ours: false };
    if let Err(error) = register(session.sender, session.key, slot, link, &hello, began, shared) {
        return shared.notices.say(&shared.name(hello.node), &format!("{error:#}"));
    }
    shared.notices.forget(&from.ip().to_string());
    shared.run_realtime();
    read_all(session.receiver, slot, link, hello, from.ip(), shared);
}

/// Adds a session to the open ones. Starts a thread that sends over it.
fn register(
    mut sender: Sender,
    key: Key,
    slot: Slot,
    link: u64,
    hello: &Hello,
    began: u64,
    shared: &Arc<Shared>,
) -> anyhow::Result<()> {
    let stream = sender.stream().try_clone().context("session")?;
    let (queue, waiting) = queue();
    // While this session opened, the main loop may have changed the keys or the greeting, and ended all sessions that
    // no longer fit. So this session is checked again under the lock: either it is refused here, or the main loop ends
    // it with the others.
    let mut sessions = locked(&shared.sessions);
    if let Some(conflict) = shared.hello().conflict(hello) {
        anyhow::bail!("refused: it {conflict}");
    }
    let keys = locked(&shared.keys).clone();
    let session = Session { link, incarnation: hello.incarnation, key, stream, queue };
    sessions.opened(slot, session, &keys, began)?;
    drop(sessions);
    let threads = Arc::clone(shared);
    let send = move || {
        threads.run_realtime();
        // The error is ignored here, because the reader thread reports why the session broke.
        let _ = waiting.send_all(&mut sender, &threads);
        sender.close();
    };

    if let Err(error) = thread::Builder::new().name("peer-out".into()).spawn(send) {
        locked(&shared.sessions).ended(slot, link);
        return Err(error).context("cannot start the thread that sends to this node");
    }
    Ok(())
}

/// Does the handshake, and returns the session with the other node's greeting. `None`: a node has only probed the port.
fn greet(stream: TcpStream, is_node: bool, shared: &Shared) -> anyhow::Result<Option<(session::Session, Hello)>> {
    shared.tune(&stream)?;
    // The nodes try each other's ports.
    if is_node {
        let speaks = session::lobby::speaks(&stream).inspect_err(|_| shared.counters.add(Cause::Silent))?;
        if !speaks {
            return Ok(None);
        }
    }

    let ours = shared.hello();
    let keys = locked(&shared.keys).clone();
    let session = session::Session::accept_any(stream, keys.keys(), PURPOSE, &super::greeting::encode(&ours)?);
    let session = session.inspect_err(|error| {
        shared.counters.add(match Refusal::of(error) {
            Some(Refusal::Key) => Cause::Key,
            Some(Refusal::Replayed) => Cause::Replayed,
            Some(Refusal::Malformed | Refusal::Record) => Cause::Malformed,
            None => Cause::Silent,
        });
    })?;
    let theirs = Hello::decode(&session.hello).inspect_err(|_| shared.counters.add(Cause::Malformed))?;
    if let Some(conflict) = ours.conflict(&theirs) {
        shared.counters.add(if theirs.cluster == ours.cluster { Cause::Node } else { Cause::Cluster });
        shared.refused(theirs);
        anyhow::bail!("refused: it {conflict}");
    }
    Ok(Some((session, theirs)))
}

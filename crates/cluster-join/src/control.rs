//! The control socket. Clients on this host send lines of JSON over it, as cluster-ctl(5) describes.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt, PermissionsExt, chown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::count::{Cause, Counters};
use crate::holders::{Holder, Holders};
use anyhow::{Context, bail};
use cluster_engine::engine::Caller;
use nines_proto::ctl::{self, Answer, Call, Failure, KeyOwner, MAX_CALL, MAX_LINE, Outcome, Request};
use nix::poll::PollFlags;
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::unistd::{Gid, Group};

/// How many clients can be connected at once.
const MAX_CONNECTIONS: usize = 512;
/// How many of the connected clients can be read-only clients.
const MAX_READ_ONLY: usize = 128;
/// How many bytes are read in one turn from a read-only client. The number is small, because a call of thirty bytes can
/// cause an answer of a hundred kilobytes.
const READ_ONLY_BYTES_PER_TURN: usize = 512;
/// The limit for answers that a client has not read yet, in bytes. Above it, the client is disconnected.
const MAX_UNREAD: usize = MAX_LINE;

/// An event from a client.
#[derive(Debug)]
pub enum ClientEvent {
    Call {
        caller: Caller,
        call: Call,
    },
    /// The connection has closed, and its locks and keys may be freed at once.
    Closed {
        connection: u64,
    },
    /// The client closed the connection, or died, and may not have given back all its locks and keys.
    Abandoned(Holder),
}

/// The socket and its connections.
#[derive(Debug)]
pub struct Control {
    path: PathBuf,
    listener: UnixListener,
    connections: BTreeMap<u64, Connection>,
    /// The number that the next connection gets.
    next: u64,
    counters: Arc<Counters>,
    holders: Holders,
    /// Set after accept(2) has failed. The next poll then skips the listener, because otherwise it would return at once
    /// and cause a busy loop.
    skips_listener: bool,
}

#[derive(Debug)]
struct Connection {
    stream: UnixStream,
    /// The client runs as root or as this daemon's user, and may make all calls. Any other client is read-only.
    may_change_state: bool,
    uid: u32,
    pid: i32,
    input: Vec<u8>,
    output: Vec<u8>,
    /// How many locks and keys the client has asked for, minus the locks that it has given back.
    unreleased: u32,
    /// Nothing more is read from the client. The connection closes when all output is written.
    ending: bool,
}

impl Control {
    /// Listens at `path`. This process's user may make all calls, and the members of `group` get read-only access. A
    /// socket that a dead daemon left behind is replaced. `former` are the lock holders of the daemon's previous run.
    ///
    /// # Errors
    /// Another daemon answers at `path`, no socket can be made there, or the group does not exist.
    pub fn bind(
        path: &Path,
        group: Option<&str>,
        counters: Arc<Counters>,
        former: Vec<Holder>,
    ) -> anyhow::Result<Self> {
        let name = path.display();
        let group = group.map(find_group).transpose()?;
        make_directory(path)?;
        match fs::symlink_metadata(path) {
            Ok(metadata) if !metadata.file_type().is_socket() => bail!("{name}: exists and is not a socket"),
            Ok(_) => match UnixStream::connect(path) {
                Ok(_) => bail!("{name}: another cluster-join already listens on this socket"),
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                    fs::remove_file(path).with_context(|| format!("{name}"))?;
                }
                Err(error) => return Err(error).with_context(|| format!("{name}")),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("{name}")),
        }

        // The umask of this process denies access to all other users from the moment that the socket is created.
        let listener = UnixListener::bind(path).with_context(|| format!("{name}"))?;
        listener.set_nonblocking(true)?;
        if let Some(group) = group {
            chown(path, None, Some(group.as_raw())).with_context(|| format!("{name}: --group"))?;
            fs::set_permissions(path, Permissions::from_mode(0o660)).with_context(|| format!("{name}"))?;
        }
        make_clients_file(path)?;
        let holders = Holders::open(path, former).with_context(|| format!("{name}.holders"))?;
        let connections = BTreeMap::new();
        Ok(Self { path: path.into(), listener, connections, next: 1, counters, holders, skips_listener: false })
    }

    /// The descriptors to poll, each with the number of its connection and the events to wait for. The listener has no
    /// number.
    pub fn poll_list(&self) -> Vec<(Option<u64>, BorrowedFd<'_>, PollFlags)> {
        let mut list = Vec::with_capacity(self.connections.len() + 1);
        if self.connections.len() < MAX_CONNECTIONS && !self.skips_listener {
            list.push((None, self.listener.as_fd(), PollFlags::POLLIN));
        }
        for (id, connection) in &self.connections {
            let mut flags = PollFlags::empty();
            let may_send = connection.may_change_state || connection.output.is_empty();
            flags.set(PollFlags::POLLIN, may_send && !connection.ending);
            flags.set(PollFlags::POLLOUT, !connection.output.is_empty());
            list.push((Some(*id), connection.stream.as_fd(), flags));
        }
        list
    }

    /// Accepts pending connections, if poll has reported the listener as readable.
    ///
    /// # Errors
    /// The kernel does not say which user has connected.
    pub fn accept(&mut self, is_readable: bool) -> anyhow::Result<()> {
        self.skips_listener = false;
        if !is_readable {
            return Ok(());
        }
        while self.connections.len() < MAX_CONNECTIONS {
            let stream = match self.listener.accept() {
                Ok((stream, _)) => stream,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => continue,
                // No descriptors or memory are left. They may be free again when other clients have disconnected.
                Err(_) => {
                    self.skips_listener = true;
                    break;
                }
            };
            stream.set_nonblocking(true)?;
            let peer = getsockopt(&stream, PeerCredentials).context("SO_PEERCRED")?;
            let may_change_state = peer.uid() == 0 || peer.uid() == nix::unistd::geteuid().as_raw();
            let read_only = || self.connections.values().filter(|connection| !connection.may_change_state).count();
            if !may_change_state && read_only() >= MAX_READ_ONLY {
                // Read-only clients must not use up the connections that other clients need.
                self.counters.add(Cause::HungUp);
                continue;
            }
            let connection = Connection {
                stream,
                may_change_state,
                uid: peer.uid(),
                pid: peer.pid(),
                input: Vec::new(),
                output: Vec::new(),
                unreleased: 0,
                ending: false,
            };
            self.connections.insert(self.next, connection);
            self.next += 1;
        }
        Ok(())
    }

    /// Reads from a connection, and adds the calls that are complete to `client_events`.
    pub fn read(&mut self, id: u64, client_events: &mut Vec<ClientEvent>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let mut buffer = [0; 16 << 10];
        // Earlier reads left no complete line, so the next newline can only be in the new bytes.
        let mut seen = connection.input.len();

        // Only one buffer is read in each turn, so that one busy client does not keep the others waiting.
        let most = if connection.may_change_state { buffer.len() } else { READ_ONLY_BYTES_PER_TURN };
        match connection.stream.read(&mut buffer[..most]) {
            Ok(0) => connection.ending = true,
            Ok(length) => connection.input.extend_from_slice(&buffer[..length]),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return,
            Err(_) => return self.close(id, client_events),
        }

        while let Some(end) = connection.input[seen..].iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = connection.input.drain(..=seen + end).collect();
            seen = 0;
            match serde_json::from_slice::<Call>(&line) {
                Ok(call) => {
                    if may_acquire(&call.request) {
                        if let Err(error) = self.holders.note(id, connection.pid, &connection.stream) {
                            let why = format!("refused, because the list of lock holders cannot be written: {error}");
                            connection.fail(call.id, &why);
                            continue;
                        }
                        connection.unreleased = connection.unreleased.saturating_add(1);
                    } else if releases(&call.request) {
                        connection.unreleased = connection.unreleased.saturating_sub(1);
                    }
                    let who = format!("uid {}", connection.uid);
                    let caller = Caller { connection: id, may_change_state: connection.may_change_state, who };
                    client_events.push(ClientEvent::Call { caller, call });
                }
                Err(error) => connection.fail(0, &format!("malformed request: {error}")),
            }
        }

        // A call with a configuration can be longer than `MAX_CALL`. Read-only clients never need to send one.
        let most = if connection.may_change_state { MAX_LINE } else { MAX_CALL };
        if connection.input.len() > most {
            connection.fail(0, &format!("the line is longer than {most} bytes"));
            connection.input = Vec::new();
            connection.ending = true;
            self.counters.add(Cause::HungUp);
        }
    }

    /// Writes the output that waits for a connection. Closes the connection if it is broken, if too much output waits,
    /// or if it is ending and everything is written.
    pub fn write(&mut self, id: u64, client_events: &mut Vec<ClientEvent>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let broken = connection.flush().is_err();
        let unread = connection.output.len() > MAX_UNREAD;
        if broken || unread || (connection.ending && connection.output.is_empty()) {
            if unread {
                self.counters.add(Cause::HungUp);
            }
            self.close(id, client_events);
        }
    }

    /// Closes a connection, and reports that in `client_events`.
    pub fn close(&mut self, id: u64, client_events: &mut Vec<ClientEvent>) {
        if let Some(connection) = self.connections.remove(&id) {
            // A client releases its locks only after it has ended the programs that need them. So if it has released
            // all locks, there are no programs to wait for, even if the log does not have the release yet.
            client_events.push(match self.holders.get(id) {
                Some(holder) if connection.unreleased > 0 => ClientEvent::Abandoned(holder.clone()),
                _ => ClientEvent::Closed { connection: id },
            });
        }
    }

    /// Whether the connection is in the holders file, which means that it may hold locks or keys.
    #[must_use]
    pub fn remembers(&self, id: u64) -> bool {
        self.holders.get(id).is_some()
    }

    /// Removes the connection from the holders file. Called when it holds no more locks or keys.
    pub fn forget(&mut self, id: u64) {
        // An error is harmless: the next run of the daemon only waits for this program without need.
        let _ = self.holders.forget(id);
    }

    /// Forgets a closed connection, after all programs that used its locks have ended.
    pub fn closed(&mut self, id: u64) {
        // An error is harmless: the next run of the daemon only waits for these programs without need.
        let _ = self.holders.closed(id);
    }

    /// Forgets the programs of the previous run, which have ended.
    pub fn forget_former(&mut self) {
        // If this fails, the next run of the daemon looks for these programs again.
        let _ = self.holders.forget_former();
    }

    /// Sends an answer. Bytes that the socket does not accept at once are buffered and sent later.
    ///
    /// # Errors
    /// The answer cannot be serialized as JSON.
    pub fn answer(&mut self, id: u64, answer: &Answer) -> anyhow::Result<()> {
        let Some(connection) = self.connections.get_mut(&id) else { return Ok(()) };
        if connection.output.len() > MAX_UNREAD {
            // The client sends calls and does not read the answers. Its connection is closed as soon as this turn is
            // over.
            return Ok(());
        }
        let mut line = serde_json::to_vec(answer)?;
        if line.len() >= MAX_LINE {
            let message = "the answer is too long for one line".to_owned();
            let failure = Failure { kind: ctl::ErrorKind::Invalid, message, holders: Vec::new() };
            line = serde_json::to_vec(&Answer { id: answer.id, outcome: Outcome::Error(failure) })?;
        }
        line.push(b'\n');
        connection.output.extend_from_slice(&line);
        // If this fails, the next poll reports the broken connection. If only a part was written, the rest follows
        // after the next poll.
        let _ = connection.flush();
        Ok(())
    }

    /// The connections to close now: everything is written, or too much output waits.
    pub fn finished(&self) -> Vec<u64> {
        let done = |connection: &Connection| {
            (connection.ending && connection.output.is_empty()) || connection.output.len() > MAX_UNREAD
        };
        self.connections.iter().filter(|(_, connection)| done(connection)).map(|(id, _)| *id).collect()
    }
}

fn find_group(name: &str) -> anyhow::Result<Gid> {
    let group = Group::from_name(name).with_context(|| format!("--group: {name}"))?;
    Ok(group.with_context(|| format!("--group: {name}: there is no such group"))?.gid)
}

fn make_directory(socket: &Path) -> anyhow::Result<()> {
    let Some(directory) = socket.parent().filter(|directory| !directory.as_os_str().is_empty()) else { return Ok(()) };
    if directory.is_dir() {
        return Ok(());
    }
    // Set the mode explicitly, whatever the umask is: the members of --group must be able to reach the socket.
    let name = || directory.display().to_string();
    DirBuilder::new().recursive(true).create(directory).with_context(name)?;
    fs::set_permissions(directory, Permissions::from_mode(0o755)).with_context(name)
}

/// Makes the empty file `SOCKET.clients`. Clients that follow the cluster-ctl(5) of 0.6.0 open and lock it.
fn make_clients_file(socket: &Path) -> anyhow::Result<()> {
    let mut path = socket.as_os_str().to_owned();
    path.push(".clients");
    let file = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&path);
    file.with_context(|| path.display().to_string())?;
    Ok(())
}

/// Whether the call may give the connection a lock or a key.
fn may_acquire(request: &Request) -> bool {
    matches!(
        request,
        Request::Lock { sticky: false, session: None, .. } | Request::Put { owner: KeyOwner::Connection, .. }
    )
}

/// Whether the call gives back a lock of the connection.
fn releases(request: &Request) -> bool {
    matches!(request, Request::Unlock { sticky: false, session: None, .. })
}

impl Connection {
    fn fail(&mut self, id: u64, message: &str) {
        let failure = Failure { kind: ctl::ErrorKind::Invalid, message: message.into(), holders: Vec::new() };
        if let Ok(mut line) = serde_json::to_vec(&Answer { id, outcome: Outcome::Error(failure) }) {
            line.push(b'\n');
            self.output.extend_from_slice(&line);
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(length) => {
                    self.output.drain(..length);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        // If this fails, the next start replaces the socket, because nobody listens there.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_may_only_look_asks_a_little_at_a_time() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/socket");
        let mut control = Control::bind(&path, None, Arc::default(), Vec::new()).unwrap();
        let mut client = UnixStream::connect(&path).unwrap();
        control.accept(true).unwrap();
        client.write_all(&b"{\"id\":1,\"op\":\"status\"}\n".repeat(200)).unwrap();
        let mut client_events = Vec::new();
        control.connections.get_mut(&1).unwrap().may_change_state = false;
        control.read(1, &mut client_events);
        assert!((1..=READ_ONLY_BYTES_PER_TURN / 20).contains(&client_events.len()), "{}", client_events.len());
        let asks = |control: &Control| control.poll_list().last().unwrap().2.contains(PollFlags::POLLIN);
        assert!(asks(&control));
        control.connections.get_mut(&1).unwrap().output = vec![b' '];
        assert!(!asks(&control), "it reads its answers first");
    }
}

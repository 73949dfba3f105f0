//! The control socket: a Unix socket on which local programs, such as fence_aoemask and aoe-stat, query the target and
//! deny or admit hosts. This file accepts their connections and passes requests and answers, one line each.
//!
//! Only its owner may open the socket (mode 0600), because its clients can change what the target does.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use nines_proto::aoe::control::Answer;
use nix::errno::Errno;
use nix::sys::epoll::EpollFlags;
use nix::sys::stat::{Mode, umask};

mod connection;

pub use connection::{Received, Ticket};

use connection::Connection;

/// How many clients that can still send requests may be connected.
const MAX_SENDING_CLIENTS: usize = 16;
/// How many clients may be connected in all, including those that send no more requests and only wait for answers.
const MAX_CLIENTS: usize = 256;

/// The socket and its connections.
#[derive(Debug)]
pub struct Control {
    path: PathBuf,
    listener: UnixListener,
    /// A spare file descriptor. When the process runs out of descriptors, it closes the spare so that it can accept the
    /// next client and close that connection at once.
    spare: Option<UnixListener>,
    connections: Vec<Connection>,
    /// The id of the newest connection. Ids begin at 1.
    next: u64,
}

impl Control {
    /// Listens at `path`.
    ///
    /// # Errors
    /// Another target listens there, there is a file that is no socket, or the folder's parent does not exist.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        Self::bind(path).with_context(|| path.display().to_string())
    }

    fn bind(path: &Path) -> anyhow::Result<Self> {
        match fs::symlink_metadata(path) {
            Ok(found) if !found.file_type().is_socket() => bail!("exists and is not a socket"),
            Ok(_) if UnixStream::connect(path).is_ok() => bail!("another target already listens on this socket"),
            // The socket is stale: it was left by a target that was killed.
            Ok(_) => fs::remove_file(path)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
        // The usual folder is in /run, which is empty after each boot.
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty() && !folder.exists()) {
            fs::create_dir(folder).with_context(|| folder.display().to_string())?;
        }
        // With this umask nobody else can open the socket, not even in the moment before its mode is set.
        let before = umask(Mode::from_bits_truncate(0o177));
        let listener = UnixListener::bind(path);
        umask(before);
        let listener = listener?;
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        listener.set_nonblocking(true)?;
        let spare = Some(listener.try_clone()?);
        Ok(Self { path: path.to_owned(), listener, spare, connections: Vec::new(), next: 0 })
    }

    /// The descriptors for epoll(7), each with an id and the wanted events. The listener has the id 0.
    pub fn waits(&self) -> impl Iterator<Item = (u64, BorrowedFd<'_>, EpollFlags)> {
        let connections = self.connections.iter().map(|one| (one.number(), one.as_fd(), one.events()));
        std::iter::once((0, self.listener.as_fd(), EpollFlags::EPOLLIN)).chain(connections)
    }

    /// Accepts new clients, sends pending answers, and returns the requests that have arrived. Never blocks.
    pub fn receive(&mut self) -> Vec<Received> {
        while let Some(stream) = self.accept() {
            // If there are too many connections, the new one is closed.
            let sending = self.connections.iter().filter(|connection| !connection.is_ending()).count();
            let has_room = sending < MAX_SENDING_CLIENTS && self.connections.len() < MAX_CLIENTS;
            if !has_room {
                continue;
            }
            if stream.set_nonblocking(true).is_ok() {
                self.next += 1;
                self.connections.push(Connection::new(self.next, stream));
            }
        }
        let mut received = Vec::new();
        for connection in &mut self.connections {
            connection.read(&mut received);
        }
        self.send();
        received
    }

    /// Accepts the next client. If the process has no free descriptor, closes the client's connection: left in the
    /// backlog, the client would wake the event loop again and again.
    fn accept(&mut self) -> Option<UnixStream> {
        if self.spare.is_none() {
            self.spare = self.listener.try_clone().ok();
        }
        loop {
            match self.listener.accept() {
                Ok((stream, _)) => return Some(stream),
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) if out_of_descriptors(&error) && self.spare.is_some() => {
                    self.spare = None;
                    // accept(2) reports a lack of descriptors even if no client is waiting.
                    let refused = self.listener.accept();
                    let was_nobody_waiting = refused.is_err();
                    drop(refused);
                    self.spare = self.listener.try_clone().ok();
                    if was_nobody_waiting {
                        return None;
                    }
                }
                Err(_) => return None,
            }
        }
    }

    /// Answers a request, if its connection is still open. The answer is sent after the answers to earlier requests.
    pub fn answer(&mut self, ticket: Ticket, answer: &Answer) {
        let asker = self.connections.iter_mut().find(|connection| connection.number() == ticket.connection);
        if let Some(connection) = asker {
            connection.answer(ticket, answer);
        }
        self.send();
    }

    fn send(&mut self) {
        self.connections.retain_mut(|connection| connection.write().is_ok());
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        // Ignore the error: the next target that starts replaces a stale socket.
        let _ = fs::remove_file(&self.path);
    }
}

fn out_of_descriptors(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EMFILE | Errno::ENFILE))
}

#[cfg(test)]
mod tests;

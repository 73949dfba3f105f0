//! A blocking client of the control socket of `cluster-join`, for programs that send one request at a time. All our
//! programs reach the cluster's status, locks and keys through it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{Answer, Call, Failure, KeyEntry, LockState, MAX_LINE, Request, SOCKET, Status, Value};

mod keys;
mod locks;
mod steer;

pub use locks::{Granted, Whose};

/// The maximum number of attempts of [`Client::snapshot`] to get consistent answers.
const MAX_SNAPSHOT_ATTEMPTS: u32 = 5;
/// The timeout for calls that wait for no other client. `cluster-join` answers or refuses them within milliseconds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// One connection to `cluster-join`. Dropping it releases the locks taken over it, except sticky ones.
#[derive(Debug)]
pub struct Client {
    path: PathBuf,
    reader: BufReader<UnixStream>,
    next_id: u64,
    /// The beginning of an answer whose rest has not arrived yet.
    line: Vec<u8>,
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Nothing listens on the socket.
    #[error("{}: {}", path.display(), connect_hint(source))]
    Connect { path: PathBuf, source: io::Error },
    /// The connection broke, and its locks are lost.
    #[error("{}: the connection to cluster-join broke", path.display())]
    Broken { path: PathBuf, source: io::Error },
    /// The daemon has not answered before the deadline. A call that is under way when quorum is lost waits too.
    #[error("{}: cluster-join has not answered within {} s: is quorum lost, or its disk slow?", path.display(), waited.as_secs())]
    Slow { path: PathBuf, waited: Duration },
    /// The daemon refused the call.
    #[error("{0}")]
    Refused(Failure),
}

fn connect_hint(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::PermissionDenied { "cannot be opened" } else { "is cluster-join running?" }
}

impl ClientError {
    /// The reason, if `cluster-join` has refused the call.
    #[must_use]
    pub fn refusal(&self) -> Option<&Failure> {
        match self {
            Self::Refused(failure) => Some(failure),
            _ => None,
        }
    }

    /// The error in one line, with its causes.
    #[must_use]
    pub fn with_causes(&self) -> String {
        let mut text = self.to_string();
        let mut source = std::error::Error::source(self);
        while let Some(cause) = source {
            text = format!("{text}: {cause}");
            source = cause.source();
        }
        text
    }
}

impl Client {
    /// Returns the path of the control socket: `socket` if given, otherwise `$CLUSTER_SOCKET`, otherwise [`SOCKET`].
    #[must_use]
    pub fn path(socket: Option<&Path>) -> PathBuf {
        let named = socket.map(Path::to_path_buf).or_else(|| std::env::var_os("CLUSTER_SOCKET").map(PathBuf::from));
        named.unwrap_or_else(|| PathBuf::from(SOCKET))
    }

    /// The socket to which this client is connected.
    #[must_use]
    pub fn socket(&self) -> &Path {
        &self.path
    }

    /// Connects to the socket of [`Client::path`].
    ///
    /// # Errors
    /// [`ClientError::Connect`] when nothing listens there.
    pub fn connect(socket: Option<&Path>) -> Result<Self, ClientError> {
        let path = Self::path(socket);
        match UnixStream::connect(&path) {
            Ok(stream) => Ok(Self { path, reader: BufReader::new(stream), next_id: 1, line: Vec::new() }),
            Err(source) => Err(ClientError::Connect { path, source }),
        }
    }

    /// Sends one request and waits for its answer, up to `deadline` when one is set.
    ///
    /// # Errors
    /// [`ClientError::Broken`] when the connection broke, [`ClientError::Slow`] when the deadline
    /// passed, [`ClientError::Refused`] when the daemon refused the call.
    pub fn call(&mut self, request: Request, deadline: Option<Duration>) -> Result<Value, ClientError> {
        let id = self.ask(request)?;
        self.wait_for(id, deadline)
    }

    /// Sends one request and returns its id. [`Client::wait_for`] returns the answer.
    ///
    /// # Errors
    /// [`ClientError::Broken`] when the connection broke.
    pub fn ask(&mut self, request: Request) -> Result<u64, ClientError> {
        let id = self.next_id;
        self.next_id += 1;
        let call = Call { id, request };
        let mut line = serde_json::to_vec(&call).map_err(|error| self.failure(error.into(), None))?;
        line.push(b'\n');
        self.reader.get_mut().write_all(&line).map_err(|error| self.failure(error, None))?;
        Ok(id)
    }

    /// Waits for the answer to the request `id`, up to `deadline` when one is set, and drops the
    /// answers to other requests. After [`ClientError::Slow`] the caller can wait again.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn wait_for(&mut self, id: u64, deadline: Option<Duration>) -> Result<Value, ClientError> {
        let answer = self.receive(id, deadline).map_err(|source| self.failure(source, deadline))?;
        Result::from(answer.outcome).map_err(ClientError::Refused)
    }

    /// Cancels the waiting request `id`. Its answer is then [`super::ErrorKind::Cancelled`], unless it has already
    /// succeeded or failed.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub fn cancel(&mut self, id: u64) -> Result<(), ClientError> {
        self.ask(Request::Cancel { call: id }).map(drop)
    }

    fn failure(&self, source: io::Error, deadline: Option<Duration>) -> ClientError {
        let path = self.path.clone();
        match (source.kind(), deadline) {
            (io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut, Some(waited)) => ClientError::Slow { path, waited },
            // The error's own text, "Broken pipe", does not say who has closed the connection.
            (io::ErrorKind::BrokenPipe, _) => ClientError::Broken {
                path,
                source: io::Error::new(io::ErrorKind::ConnectionReset, "cluster-join has closed the socket"),
            },
            _ => ClientError::Broken { path, source },
        }
    }

    fn receive(&mut self, id: u64, deadline: Option<Duration>) -> io::Result<Answer> {
        let until = deadline.map(|deadline| Instant::now() + deadline);
        loop {
            // A socket does not accept a timeout of zero.
            let left = until.map(|until| until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1)));
            self.reader.get_ref().set_read_timeout(left)?;
            // After a timeout `self.line` keeps what has arrived, and the next call reads the rest.
            let room = (MAX_LINE - self.line.len().min(MAX_LINE)) as u64;
            (&mut self.reader).take(room).read_until(b'\n', &mut self.line)?;
            if self.line.last() != Some(&b'\n') {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let line = std::mem::take(&mut self.line);
            let answer: Answer = serde_json::from_slice(&line)?;
            // The answer to an earlier call, whose caller no longer waits, may arrive first.
            if answer.id == id {
                return Ok(answer);
            }
        }
    }

    /// # Errors
    /// As [`Client::call`].
    pub fn status(&mut self) -> Result<Status, ClientError> {
        match self.call(Request::Status, Some(REPLY_TIMEOUT))? {
            Value::Status(status) => Ok(*status),
            other => Err(self.unexpected(&other)),
        }
    }

    /// The status, the keys that begin with `prefix`, and the locks, as this host last saw them. Needs no majority.
    ///
    /// The daemon sends them in three answers, which are consistent if the cluster's log got no new entry in between.
    /// Otherwise everything is read again, a few times at most.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn snapshot(&mut self, prefix: &str) -> Result<(Status, Vec<KeyEntry>, Vec<LockState>), ClientError> {
        let mut former = self.status()?;
        let mut attempts = 0;
        loop {
            let (_, entries) = self.last_seen_keys(prefix)?;
            let locks = self.locks()?;
            // Read the status last. Then, if a lock is free because its host has left, the status shows that too.
            let status = self.status()?;
            attempts += 1;
            if attempts == MAX_SNAPSHOT_ATTEMPTS || former.applied == status.applied {
                return Ok((status, entries, locks));
            }
            former = status;
        }
    }

    /// Makes a call whose answer has no value.
    fn done(&mut self, request: Request, deadline: Option<Duration>) -> Result<(), ClientError> {
        match self.call(request, deadline)? {
            Value::Done {} => Ok(()),
            other => Err(self.unexpected(&other)),
        }
    }

    fn unexpected(&self, value: &Value) -> ClientError {
        let source =
            io::Error::new(io::ErrorKind::InvalidData, format!("unexpected answer from cluster-join: {value:?}"));
        ClientError::Broken { path: self.path.clone(), source }
    }
}

/// Lets a caller poll for the end of the connection.
impl AsFd for Client {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reader.get_ref().as_fd()
    }
}

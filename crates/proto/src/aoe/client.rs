//! A client of the targets on this host, over their control sockets ([`super::control`]).

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::control::{Answer, Request};

/// The longest accepted answer, in bytes. A thousand exports with long lists fit into it.
const MAX_ANSWER: u64 = 64 << 20;

/// Why a target has not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unanswered(String);

/// A connection to a target.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
    answers: BufReader<UnixStream>,
}

impl Client {
    /// Connects to a target. Each request may take up to `timeout`. A healthy target answers at once, between two
    /// batches of frames.
    ///
    /// # Errors
    /// Nothing listens on `socket`, or the caller may not connect to it.
    pub fn connect(socket: &Path, timeout: Duration) -> Result<Self, Unanswered> {
        let open = || -> io::Result<Self> {
            let stream = UnixStream::connect(socket)?;
            stream.set_read_timeout(Some(timeout))?;
            stream.set_write_timeout(Some(timeout))?;
            let answers = BufReader::new(stream.try_clone()?);
            Ok(Self { stream, answers })
        };
        open().map_err(|error| Unanswered(error.to_string()))
    }

    /// Sends a request and waits for its answer.
    ///
    /// # Errors
    /// The target does not answer in time, closes the connection, or sends something that is not an
    /// answer.
    pub fn ask(&mut self, request: &Request) -> Result<Answer, Unanswered> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::WouldBlock => Unanswered("does not answer".into()),
            _ => Unanswered(error.to_string()),
        };
        let malformed = |error: serde_json::Error| Unanswered(format!("not an answer of aoe-vblade: {error}"));
        let mut line = serde_json::to_vec(request).map_err(malformed)?;
        line.push(b'\n');
        self.stream.write_all(&line).map_err(failed)?;
        let mut line = Vec::new();
        Read::by_ref(&mut self.answers).take(MAX_ANSWER).read_until(b'\n', &mut line).map_err(failed)?;
        if line.last() != Some(&b'\n') {
            return Err(Unanswered("closed the connection without an answer".into()));
        }
        serde_json::from_slice(&line).map_err(malformed)
    }
}

/// Lists the targets' sockets in `folder`, sorted by name. The list is empty if the folder does not exist.
///
/// # Errors
/// The folder cannot be read.
pub fn sockets(folder: &Path) -> Result<Vec<PathBuf>, Unanswered> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(|error| Unanswered(format!("{}: {error}", folder.display())))?,
    };
    let mut sockets: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    sockets.retain(|path| path.extension().is_some_and(|extension| extension == "sock"));
    sockets.sort();
    Ok(sockets)
}

//! Encrypted sessions between hosts, with the Noise protocol over one TCP connection. Both ends first prove that they
//! have the cluster's key. A message that is changed, lost, repeated or out of order ends the session.
//!
//! The pattern is `NNpsk0`: each session has new Curve25519 keys, which are mixed with the cluster's key before the
//! first byte of payload. A host without the key fails at its first message. Somebody who learns the key later cannot
//! decrypt a recorded session.
//!
//! On the stream, each Noise message is a big-endian u16 length and that many bytes. An application message can take
//! several Noise messages: after the handshake, the first decrypted byte of each says whether the next one continues it
//! ([`MORE`]) or not. The host that opens the session sends an empty message first. This proves that its handshake is
//! not a replay.

mod key;
pub mod lobby;

pub use key::{Key, KeyError, Keyring};

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;

use snow::{HandshakeState, StatelessTransportState};

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s";
/// The largest Noise message, in bytes, as the Noise specification says.
const MAX_NOISE: usize = 65_535;
/// The bytes of a Noise message that are not the application's: the authentication tag, and [`MORE`] or [`LAST`].
const OVERHEAD: usize = 17;
/// The largest number of the application's bytes in one Noise message.
pub const CHUNK: usize = MAX_NOISE - OVERHEAD;
/// The longest greeting that either side may send in the handshake, in bytes.
pub const MAX_HELLO: usize = 4096;

/// The shortest message of the handshake, in bytes: a Curve25519 key and the tag of an empty payload.
const MIN_GREETING: usize = 48;

// The first byte of a Noise message: whether it ends the application's message, or more follows.
const LAST: u8 = 0;
const MORE: u8 = 1;

/// Sends messages of a session. [`Sender`] and [`Receiver`] may live in different threads.
#[derive(Debug)]
pub struct Sender {
    stream: TcpStream,
    state: Arc<StatelessTransportState>,
    nonce: u64,
    // Reusable buffers for one Noise message: unencrypted, and as it is on the stream.
    plain: Vec<u8>,
    wire: Vec<u8>,
}

/// Receives messages of a session.
#[derive(Debug)]
pub struct Receiver {
    stream: TcpStream,
    state: Arc<StatelessTransportState>,
    nonce: u64,
    plain: Vec<u8>,
    wire: Vec<u8>,
}

/// An established session.
#[derive(Debug)]
pub struct Session {
    pub sender: Sender,
    pub receiver: Receiver,
    /// The peer's greeting from the handshake. Only a host with the key can have sent it.
    pub hello: Vec<u8>,
    /// The key that the session was opened with.
    pub key: Key,
}

/// Why a peer is not trusted, or no longer trusted. It is the inner error of an [`io::Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the peer does not hold this cluster's key")]
    Key,
    #[error("the peer does not speak this protocol: is another program using this port?")]
    Malformed,
    #[error("the peer has replayed a recorded greeting")]
    Replayed,
    #[error("a message from the peer was changed, lost or repeated on its way")]
    Record,
}

impl Refusal {
    /// The refusal inside an error of a session, if there is one.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> Self {
        let kind = match refusal {
            Refusal::Key => io::ErrorKind::PermissionDenied,
            Refusal::Malformed | Refusal::Replayed | Refusal::Record => io::ErrorKind::InvalidData,
        };
        Self::new(kind, refusal)
    }
}

impl Session {
    /// Opens a session over a connected stream. `purpose` must be equal on both ends, so that a
    /// session of one service cannot be redirected to another; `hello` is our greeting.
    /// The caller sets the stream's timeouts before, and may change them after.
    ///
    /// # Errors
    /// The peer does not hold the key, speaks something else, or the stream broke.
    pub fn connect(stream: TcpStream, key: &Key, purpose: &str, hello: &[u8]) -> io::Result<Self> {
        let mut noise = handshake(key, purpose, true)?;
        write_hello(&mut &stream, &mut noise, hello)?;
        let wire = read_wire(&mut &stream)?;
        let theirs = open_hello(&wire, &mut noise)?;
        let mut session = Self::established(stream, noise, theirs, key.clone())?;
        session.sender.send(b"")?;
        Ok(session)
    }

    /// Accepts a session that the peer opens with [`Session::connect`] and any of `keys`. The peer's greeting could be
    /// a replay. So this function also waits for the next message, which only a host with the key can send.
    ///
    /// # Errors
    /// As [`Session::connect`].
    pub fn accept_any(stream: TcpStream, keys: &[Key], purpose: &str, hello: &[u8]) -> io::Result<Self> {
        let wire = read_wire(&mut &stream)?;
        let (mut noise, theirs, key) = try_keys(&wire, keys, purpose)?;
        write_hello(&mut &stream, &mut noise, hello)?;
        let mut session = Self::established(stream, noise, theirs, key)?;
        match session.receiver.receive(0) {
            Ok(Some(_)) => Ok(session),
            Ok(None) => Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if Refusal::of(&error) == Some(Refusal::Record) => Err(Refusal::Replayed.into()),
            Err(error) => Err(error),
        }
    }

    fn established(stream: TcpStream, noise: HandshakeState, hello: Vec<u8>, key: Key) -> io::Result<Self> {
        let state = Arc::new(noise.into_stateless_transport_mode().map_err(noise_error)?);
        let other = stream.try_clone()?;
        let plain = vec![0; MAX_NOISE];
        let wire = vec![0; MAX_NOISE + 2];
        let sender =
            Sender { stream: other, state: Arc::clone(&state), nonce: 0, plain: plain.clone(), wire: wire.clone() };
        let receiver = Receiver { stream, state, nonce: 0, plain, wire };
        Ok(Self { sender, receiver, hello, key })
    }
}

impl Sender {
    /// Sends one message of any length.
    ///
    /// # Errors
    /// The stream broke; the session is of no further use.
    pub fn send(&mut self, message: &[u8]) -> io::Result<()> {
        self.send_joined(&[], message)
    }

    /// Sends `head` and `body` as one message.
    ///
    /// # Errors
    /// As [`send`](Self::send).
    pub fn send_joined<'a>(&mut self, mut head: &'a [u8], mut body: &'a [u8]) -> io::Result<()> {
        loop {
            let mut end = 1;
            for part in [&mut head, &mut body] {
                let (now, later) = part.split_at(part.len().min(CHUNK + 1 - end));
                self.plain[end..end + now.len()].copy_from_slice(now);
                end += now.len();
                *part = later;
            }
            let is_last = head.is_empty() && body.is_empty();
            self.plain[0] = if is_last { LAST } else { MORE };
            let length =
                self.state.write_message(self.nonce, &self.plain[..end], &mut self.wire[2..]).map_err(noise_error)?;
            // The nonce cannot overflow: a session ends long before 2^64 messages.
            self.nonce += 1;
            self.wire[..2].copy_from_slice(&length_prefix(length)?);
            self.stream.write_all(&self.wire[..length + 2]).map_err(explain_timeout)?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Ends the session in both directions. A waiting [`Receiver`] returns.
    pub fn close(&self) {
        // `shutdown` fails only if the stream is closed already.
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    /// The stream, for its addresses and timeouts.
    #[must_use]
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }
}

impl Receiver {
    /// Receives one message of at most `limit` bytes. Returns `None` if the peer closed the stream between two
    /// messages.
    ///
    /// # Errors
    /// The stream broke within a message, a message is longer than `limit`, or somebody has changed, repeated or
    /// reordered messages.
    pub fn receive(&mut self, limit: usize) -> io::Result<Option<Vec<u8>>> {
        let mut message = Vec::new();
        let has_message = self.receive_into(&mut message, limit)?;
        Ok(has_message.then_some(message))
    }

    /// Receives one message into memory that the caller already has. Returns whether there was a message.
    ///
    /// # Errors
    /// As [`receive`](Self::receive).
    pub fn receive_into(&mut self, message: &mut Vec<u8>, limit: usize) -> io::Result<bool> {
        message.clear();
        loop {
            let Some(length) = read_length(&mut self.stream, message.is_empty())? else { return Ok(false) };
            self.stream.read_exact(&mut self.wire[..length]).map_err(explain_timeout)?;
            let plain = self.state.read_message(self.nonce, &self.wire[..length], &mut self.plain);
            let plain = plain.map_err(|_| Refusal::Record)?;
            self.nonce += 1;
            let Some((more, chunk)) = self.plain[..plain].split_first() else {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "malformed message from the peer: it is empty"));
            };
            if message.len() + chunk.len() > limit {
                let error = format!("the peer has sent a message of more than {limit} bytes");
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
            message.extend_from_slice(chunk);
            match *more {
                LAST => return Ok(true),
                MORE if !chunk.is_empty() => {}
                other => {
                    let error = format!("malformed message from the peer: it starts with {other:#04x}");
                    return Err(io::Error::new(io::ErrorKind::InvalidData, error));
                }
            }
        }
    }

    /// The stream, for its addresses and timeouts.
    #[must_use]
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }
}

fn handshake(key: &Key, purpose: &str, initiator: bool) -> io::Result<HandshakeState> {
    let pattern = PATTERN.parse().map_err(noise_error)?;
    let builder = snow::Builder::new(pattern)
        .psk(0, key.bytes())
        .and_then(|builder| builder.prologue(purpose.as_bytes()))
        .map_err(noise_error)?;
    let state = if initiator { builder.build_initiator() } else { builder.build_responder() };
    state.map_err(noise_error)
}

fn write_hello(stream: &mut impl Write, noise: &mut HandshakeState, hello: &[u8]) -> io::Result<()> {
    if hello.len() > MAX_HELLO {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the greeting is longer than 4096 bytes"));
    }
    let mut wire = vec![0; MAX_HELLO + 128];
    let length = noise.write_message(hello, &mut wire[2..]).map_err(noise_error)?;
    wire[..2].copy_from_slice(&length_prefix(length)?);
    stream.write_all(&wire[..length + 2]).map_err(explain_timeout)
}

/// Reads one message of the handshake, still encrypted.
fn read_wire(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let Some(length) = read_length(stream, false)? else { return Err(io::ErrorKind::UnexpectedEof.into()) };
    if !(MIN_GREETING..=MAX_HELLO + 128).contains(&length) {
        return Err(Refusal::Malformed.into());
    }
    let mut wire = vec![0; length];
    stream.read_exact(&mut wire).map_err(explain_timeout)?;
    Ok(wire)
}

/// Decrypts a message of the handshake, and returns the peer's greeting.
fn open_hello(wire: &[u8], noise: &mut HandshakeState) -> io::Result<Vec<u8>> {
    let mut hello = vec![0; wire.len()];
    let length = noise.read_message(wire, &mut hello).map_err(|_| Refusal::Key)?;
    hello.truncate(length);
    Ok(hello)
}

/// Decrypts an initiator's greeting with the first of `keys` that fits. The greeting does not name its key.
fn try_keys(wire: &[u8], keys: &[Key], purpose: &str) -> io::Result<(HandshakeState, Vec<u8>, Key)> {
    for key in keys {
        let mut noise = handshake(key, purpose, false)?;
        if let Ok(hello) = open_hello(wire, &mut noise) {
            return Ok((noise, hello, key.clone()));
        }
    }
    Err(Refusal::Key.into())
}

/// Reads the next message's length. At the end of the stream, returns `None` if `may_end`, otherwise an error.
fn read_length(stream: &mut impl Read, may_end: bool) -> io::Result<Option<usize>> {
    let mut prefix = [0; 2];
    let read = loop {
        match stream.read(&mut prefix) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => break read.map_err(explain_timeout)?,
        }
    };
    if read == 0 {
        return if may_end { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
    }
    stream.read_exact(&mut prefix[read..]).map_err(explain_timeout)?;
    Ok(Some(usize::from(u16::from_be_bytes(prefix))))
}

/// A socket reports the end of its time limit as "Resource temporarily unavailable". The error keeps its kind.
fn explain_timeout(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::WouldBlock { io::Error::new(error.kind(), "the peer is silent") } else { error }
}

fn length_prefix(length: usize) -> io::Result<[u8; 2]> {
    u16::try_from(length).map(u16::to_be_bytes).map_err(io::Error::other)
}

// `map_err` passes the error by value.
#[allow(clippy::needless_pass_by_value)]
fn noise_error(error: snow::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("session: {error}"))
}

#[cfg(test)]
mod tests;

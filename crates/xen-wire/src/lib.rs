//! The connection that carries a guest's memory to another host, for a live migration or for a standby twin. The source
//! writes to an [`Outlet`], and the destination reads from an [`Inlet`].
//!
//! The connection begins as an authenticated Noise session. But that copies each byte several times, and its cipher is
//! slower than a fast network. So before any memory, the source sends the letter `K` and a new random key. From then on
//! it writes records that are encrypted with this key (see `cipher`). The last byte of a record says whether the rest
//! is an ordinary message or a piece of memory from the [`packer`]. The destination's few messages stay in the Noise
//! session.
#![forbid(unsafe_code)]

mod cipher;
pub mod packer;
mod priority;

use std::io;
use std::os::fd::AsFd;
use std::sync::mpsc::{self, SyncSender};

use nines_proto::session::{Receiver, Sender};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use cipher::{Cipher, Key};
use packer::Packer;
pub use priority::{end_giving_way, give_way};

/// Longest message: a domain's configuration, or a piece of its memory.
pub const MAX_MESSAGE: usize = 2 << 20;
/// Largest piece of memory in one message. Large pieces mean fewer handovers between threads or processes, and each
/// handover costs time.
pub const PIECE: usize = 256 << 10;
/// How many packed pieces may be under way that the destination's xl has not taken yet.
pub const WINDOW: usize = 16;

/// The first byte of the message that has the key.
const KEY: u8 = b'K';
/// The last byte of a record that has a message.
const ORDINARY: u8 = 0;
/// The last byte of a record that has a piece of memory.
const PACKED: u8 = 1;

/// Gives `bytes` this length, by cutting it or adding zeros. `Vec::resize` would need a millisecond for each piece in
/// an unoptimised build.
pub fn set_length(bytes: &mut Vec<u8>, length: usize) {
    while bytes.len() < length {
        bytes.extend_from_slice(&[0; 4096]);
    }
    bytes.truncate(length);
}

/// Memory for a piece, with room for what is appended to it on its way.
pub fn new_buffer() -> Vec<u8> {
    Vec::with_capacity(PIECE + 8192)
}

/// The error for a message that cannot be decoded.
pub fn unreadable(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// Sends messages to the other host.
#[derive(Debug)]
pub struct Outlet {
    session: Sender,
    cipher: Option<Cipher>,
    packer: Packer,
}

impl Outlet {
    pub fn new(session: Sender) -> Self {
        Self { session, cipher: None, packer: Packer::default() }
    }

    /// Sends a new key, and switches from the Noise session to the faster records.
    pub fn start_packing(&mut self) -> io::Result<()> {
        let mut key = Key::default();
        getrandom::fill(&mut key).map_err(|error| io::Error::other(error.to_string()))?;
        self.cipher = Some(Cipher::new(&key));
        self.session.send_joined(&[KEY], &key)
    }

    /// Whether a send would have to wait for the network.
    pub fn is_full(&self) -> bool {
        poll(&mut [PollFd::new(self.session.stream().as_fd(), PollFlags::POLLOUT)], PollTimeout::ZERO) == Ok(0)
    }

    pub fn send(&mut self, message: &[u8]) -> io::Result<()> {
        let Some(cipher) = &mut self.cipher else { return self.session.send(message) };
        cipher.write(self.session.stream(), &mut [message, &[ORDINARY]].concat()).map(drop)
    }

    /// Sends a piece of memory, and returns how many bytes that took. The contents of `piece` are lost.
    /// [`Self::start_packing`] comes first.
    pub fn send_piece(&mut self, piece: &mut Vec<u8>, may_compress: bool) -> io::Result<usize> {
        let Some(cipher) = &mut self.cipher else {
            return Err(io::Error::other("internal error: memory is sent before its key"));
        };
        self.packer.pack(piece, may_compress);
        piece.push(PACKED);
        cipher.write(self.session.stream(), piece)
    }

    pub fn close(&self) {
        self.session.close();
    }
}

/// What has arrived from the source.
#[derive(Debug)]
pub enum Received {
    /// A piece of the guest's memory, already unpacked.
    Piece(Vec<u8>),
    Message(Vec<u8>),
}

/// Receives the source's messages.
#[derive(Debug)]
pub struct Inlet {
    session: Receiver,
    cipher: Option<Cipher>,
    packer: Packer,
    /// Buffers that the caller has given back.
    spare: mpsc::Receiver<Vec<u8>>,
}

impl Inlet {
    /// Also returns a channel, on which the caller gives the buffers of used pieces back. A new buffer would cost a
    /// page fault for each page.
    pub fn new(session: Receiver) -> (Self, SyncSender<Vec<u8>>) {
        let (used, spare) = mpsc::sync_channel(WINDOW);
        (Self { session, cipher: None, packer: Packer::default(), spare }, used)
    }

    /// The next message. `None`: the source has closed the connection.
    pub fn receive(&mut self) -> io::Result<Option<Received>> {
        let mut bytes = self.spare.try_recv().unwrap_or_else(|_| new_buffer());
        let Some(cipher) = &mut self.cipher else { return self.receive_in_session(bytes) };
        if !cipher.read(self.session.stream(), &mut bytes, MAX_MESSAGE + 1)? {
            return Ok(None);
        }
        match bytes.pop() {
            Some(ORDINARY) => Ok(Some(Received::Message(bytes))),
            Some(PACKED) => match self.packer.unpack(bytes) {
                Some(piece) => Ok(Some(Received::Piece(piece))),
                None => Err(unreadable("the guest's memory that the other host has sent cannot be unpacked")),
            },
            _ => Err(unreadable("protocol error: the other host has sent neither a message nor the guest's memory")),
        }
    }

    /// Until the key has come, messages travel in the Noise session.
    fn receive_in_session(&mut self, mut bytes: Vec<u8>) -> io::Result<Option<Received>> {
        if !self.session.receive_into(&mut bytes, MAX_MESSAGE)? {
            return Ok(None);
        }
        if let Some(key) = bytes.strip_prefix(&[KEY]).and_then(|key| key.try_into().ok()) {
            self.cipher = Some(Cipher::new(key));
            return self.receive();
        }
        Ok(Some(Received::Message(bytes)))
    }
}

//! A connection to the control socket. Each request is a line, and the answers are sent in the order of the requests.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use nines_proto::aoe::control::{Answer, MAX_REQUEST, Request};
use nix::sys::epoll::EpollFlags;

/// The most read(2) calls on one connection at a time. Without this limit, a client that sends without a pause would
/// delay the disk I/O.
const MAX_READS: usize = 4;
/// How many bytes of answers a client may leave unread before its connection is closed.
const MAX_UNREAD_BYTES: usize = 4 << 20;

/// Identifies a request by its connection and its sequence number on that connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    pub(super) connection: u64,
    request: u64,
}

/// A request, or the reason why a line is not a valid one.
pub type Received = (Ticket, Result<Request, String>);

/// One client of the control socket, with its unparsed input and its unsent answers.
#[derive(Debug)]
pub(super) struct Connection {
    number: u64,
    stream: UnixStream,
    input: Vec<u8>,
    output: Vec<u8>,
    /// One entry for each request, in the order in which they arrived: its answer, or `None` until there is one.
    answers: VecDeque<Option<Vec<u8>>>,
    /// The number of the request that the first of `answers` belongs to.
    first: u64,
    /// The client sends nothing more. The connection is closed once all answers have been sent.
    ending: bool,
}

impl Connection {
    pub fn new(number: u64, stream: UnixStream) -> Self {
        let input = Vec::new();
        let output = Vec::new();
        let answers = VecDeque::new();
        Self { number, stream, input, output, answers, first: 0, ending: false }
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn is_ending(&self) -> bool {
        self.ending
    }

    /// The epoll(7) events to wait for on this connection.
    pub fn events(&self) -> EpollFlags {
        let mut events = EpollFlags::empty();
        // After end of file the socket is always readable, so EPOLLIN would wake the event loop again and again.
        events.set(EpollFlags::EPOLLIN, !self.ending);
        events.set(EpollFlags::EPOLLOUT, !self.output.is_empty());
        events
    }

    /// Reads from the socket, and appends each complete request to `received`.
    pub fn read(&mut self, received: &mut Vec<Received>) {
        let mut buffer = [0; MAX_REQUEST];
        for _ in 0..MAX_READS {
            if self.ending {
                return;
            }
            match self.stream.read(&mut buffer) {
                Ok(0) => self.ending = true,
                Ok(length) => self.input.extend_from_slice(&buffer[..length]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    self.ending |= error.kind() != ErrorKind::WouldBlock;
                    return;
                }
            }
            while let Some(end) = self.input.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.input.drain(..=end).collect();
                received.push((self.ticket(), parse(&line[..end])));
            }
            if self.input.len() >= MAX_REQUEST {
                received.push((self.ticket(), Err(format!("the request is longer than {MAX_REQUEST} bytes"))));
                self.input.clear();
                self.ending = true;
            }
        }
    }

    /// Reserves a place in `answers` for a new request, and returns the ticket of that request.
    fn ticket(&mut self) -> Ticket {
        self.answers.push_back(None);
        Ticket { connection: self.number, request: self.first + self.answers.len() as u64 - 1 }
    }

    /// Answers a request. The answer is sent after the answers to all earlier requests.
    pub fn answer(&mut self, ticket: Ticket, answer: &Answer) {
        let place = ticket.request.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        // `to_vec` cannot fail here, because an answer consists of strings and numbers.
        if let Some(place) = place.and_then(|at| self.answers.get_mut(at))
            && let Ok(mut line) = serde_json::to_vec(answer)
        {
            line.push(b'\n');
            *place = Some(line);
        }
        while let Some(Some(line)) = self.answers.front_mut() {
            self.output.append(line);
            self.answers.pop_front();
            self.first += 1;
        }
    }

    /// Writes as much of the pending output as the socket accepts without blocking.
    ///
    /// # Errors
    /// The connection must be closed: it is broken, the client does not read, or the last answer has been sent.
    pub fn write(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(sent) => {
                    self.output.drain(..sent);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock && self.output.len() <= MAX_UNREAD_BYTES => {
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
        // A client may close its half of the connection and still read its answers.
        if self.ending && self.answers.is_empty() { Err(ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

fn parse(line: &[u8]) -> Result<Request, String> {
    serde_json::from_slice(line).map_err(|error| error.to_string())
}

//! A simple AoE initiator that sends messages and waits for the answers.

use std::io;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use nines_proto::aoe::{Address, Command, ETHERTYPE, Header};
use nines_proto::mac::Mac;
use nines_sys::packet::link::Link;
use nines_sys::packet::{Instruction, PacketSocket};
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};

/// A packet filter that accepts AoE answers to any host.
pub(crate) const ANSWERS: [Instruction; 4] =
    [Instruction::Load8(14), Instruction::IfAnyBit(0x08, 0, 1), Instruction::Accept, Instruction::Refuse];

/// A buffer size that is enough for the frames of every interface.
const FRAME: usize = 1 << 17;

/// An initiator on an interface.
#[derive(Debug)]
pub struct Initiator {
    pub socket: PacketSocket,
    /// The source address of the initiator's frames. This is the interface's address, but tests may change it.
    pub mac: Mac,
    /// The MTU of the interface when it was opened.
    pub mtu: usize,
    tag: u32,
    frame: Vec<u8>,
}

impl Initiator {
    /// Opens an interface. The initiator receives all AoE answers there, also those to other hosts.
    ///
    /// # Errors
    /// There is no such interface, or the process has no CAP_NET_RAW.
    pub fn open(interface: &str) -> io::Result<Self> {
        let socket = PacketSocket::open(ETHERTYPE, &ANSWERS)?;
        socket.set_buffers(8 << 20)?;
        let link = Link::named(interface)?;
        socket.bind(link.index)?;
        Ok(Self { socket, mac: Mac(link.address), mtu: link.mtu, tag: 0x4000_0000, frame: vec![0; FRAME] })
    }

    pub fn next_tag(&mut self) -> u32 {
        self.tag += 1;
        self.tag
    }

    /// Returns the header of a new request to the broadcast address.
    pub fn request(&mut self, address: Address, command: Command) -> Header {
        Header::request(Mac::BROADCAST, self.mac, address, command, self.next_tag())
    }

    /// Waits for the next answer to any request.
    ///
    /// # Errors
    /// The interface fails. When the interface goes down, the error `NetworkDown` is returned only once.
    pub fn next(&mut self, deadline: Instant) -> io::Result<Option<Vec<u8>>> {
        loop {
            match self.socket.receive(&mut self.frame) {
                Ok(length) => return Ok(Some(self.frame[..length.min(FRAME)].to_vec())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            if !poll_until(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], Some(deadline))? {
                return Ok(None);
            }
        }
    }

    /// Sends a message.
    ///
    /// # Errors
    /// The interface fails or its queue is full.
    pub fn send(&self, header: &Header, argument: &[u8]) -> io::Result<()> {
        self.socket.send(&header.with_argument(argument))
    }

    /// Sends a message and waits for its answer. The message is not repeated.
    ///
    /// # Errors
    /// The interface fails.
    pub fn ask(&mut self, header: &Header, argument: &[u8], wait: Duration) -> io::Result<Option<Vec<u8>>> {
        self.ask_raw(&header.with_argument(argument), header.tag, wait)
    }

    /// Like [`ask`](Self::ask), but repeats the message every second, because frames can be lost.
    ///
    /// # Errors
    /// The interface fails.
    pub fn insist(&mut self, header: &Header, argument: &[u8], seconds: u32) -> io::Result<Option<Vec<u8>>> {
        for _ in 0..seconds {
            if let Some(answer) = self.ask(header, argument, Duration::from_secs(1))? {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    /// Sends any bytes as a frame and waits for the answer with this tag.
    ///
    /// # Errors
    /// The interface fails.
    pub fn ask_raw(&mut self, frame: &[u8], tag: u32, wait: Duration) -> io::Result<Option<Vec<u8>>> {
        let deadline = Instant::now() + wait;
        self.socket.send(frame)?;
        while let Some(answer) = self.next(deadline)? {
            if Header::parse(&answer).is_ok_and(|(header, _)| header.tag == tag) {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }
}

//! Sends AoE queries and receives the answers without the kernel's driver, with a packet socket for each interface.
//!
//! The tags have bit 31 set, like those of all user tools, so that the driver ignores the answers.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_cli::cause;
pub use nines_proto::aoe::Question;
use nines_proto::aoe::{Address, Command, ETHERTYPE, Flags, Header};
use nines_proto::mac::Mac;
use nines_sys::packet::link::Link;
use nines_sys::packet::{ETHERNET_HEADER, Instruction, OTHER_HOST, PacketSocket};
use nines_sys::poll::poll_until;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags};

/// Bit 31, which user tools set in their tags, so that the kernel's driver ignores the answers.
pub const USER_TAG: u32 = 1 << 31;
/// The size of the receive buffer. All targets of a network may answer at the same time.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
/// The retransmit timeout of the programs that query many targets.
pub const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long [`ask`] waits for an answer before it sends the question again.
const ASK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A network interface with an open socket.
#[derive(Debug)]
pub struct Port {
    /// The interface's name.
    pub name: String,
    /// The interface's index, Ethernet address and MTU.
    pub link: Link,
    socket: PacketSocket,
}

/// A path from one of our interfaces to one Ethernet address of a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Path {
    /// The target's shelf and slot.
    pub address: Address,
    /// The index of our interface.
    pub port: usize,
    /// The target's Ethernet address.
    pub mac: Mac,
}

/// A received answer.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The index of the port that received the answer.
    pub port: usize,
    /// The AoE header of the answer.
    pub header: Header,
    /// The whole frame with Ethernet's padding.
    pub frame: Vec<u8>,
}

impl Answer {
    /// The path on which the answer arrived.
    #[must_use]
    pub fn path(&self) -> Path {
        Path { address: self.header.address, port: self.port, mac: self.header.source }
    }

    /// The bytes after the header.
    #[must_use]
    pub fn argument(&self) -> &[u8] {
        self.frame.get(Header::LENGTH..).unwrap_or_default()
    }

    /// The error code, if the target refused the request.
    #[must_use]
    pub fn refusal(&self) -> Option<u8> {
        self.header.flags.has(Flags::ERROR).then_some(self.header.error)
    }
}

/// The text for an error code.
#[must_use]
pub fn refusal_words(error: u8) -> &'static str {
    match error {
        1 => "unrecognised command",
        2 => "bad argument",
        3 => "device unavailable",
        4 => "a config string is set already",
        5 => "unsupported version",
        6 => "reserved by another host",
        _ => "unknown error",
    }
}

impl Port {
    /// Opens the interface of this name.
    ///
    /// # Errors
    /// There is no such interface, it is not an Ethernet interface, or the process has no CAP_NET_RAW.
    pub fn open(name: &str) -> anyhow::Result<Self> {
        Self::try_open(name).map_err(|error| anyhow::anyhow!("{name}: {}", cause(&error)))
    }

    fn try_open(name: &str) -> io::Result<Self> {
        let link = Link::named(name)?;
        // Accept answers to this host. They may be short, because nobody pads frames on a virtual interface.
        let flags = u32::try_from(ETHERNET_HEADER).unwrap_or(0);
        let filter = [
            Instruction::LoadPacketType,
            Instruction::IfEqual(OTHER_HOST, 2, 0),
            Instruction::Load8(flags),
            Instruction::IfAnyBit(u32::from(Flags::RESPONSE.0), 1, 0),
            Instruction::Refuse,
            Instruction::Accept,
        ];
        let socket = PacketSocket::open(ETHERTYPE, &filter)?;
        socket.set_buffers(RECEIVE_BUFFER_BYTES)?;
        socket.bind(link.index)?;
        Ok(Self { name: name.to_owned(), link, socket })
    }

    /// The Ethernet address of the interface.
    #[must_use]
    pub fn mac(&self) -> Mac {
        Mac(self.link.address)
    }

    /// Sends a request, padded to the minimum length of an Ethernet frame.
    ///
    /// # Errors
    /// As send(2).
    pub fn send(&self, question: &Question<'_>) -> io::Result<()> {
        self.socket.send(&question.frame(self.mac()))
    }

    /// Receives one frame without waiting, and returns its length. `None`: there is no usable frame now.
    fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        match self.socket.receive(buffer) {
            // Every valid answer fits into the buffer, so a longer frame is ignored.
            Ok(length) => Ok((length <= buffer.len()).then_some(length)),
            // ENETDOWN is reported once when the interface goes down. Frames arrive again when it is back up.
            Err(error) if matches!(errno(&error), Errno::EAGAIN | Errno::EINTR | Errno::ENETDOWN) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Opens these interfaces.
///
/// # Errors
/// As [`Port::open`].
pub fn open_all(names: &[String]) -> anyhow::Result<Vec<Port>> {
    names.iter().map(|name| Port::open(name)).collect()
}

fn errno(error: &io::Error) -> Errno {
    error.raw_os_error().map_or(Errno::UnknownErrno, Errno::from_raw)
}

/// Whether the error only means that this frame was lost, so that it can be sent again.
#[must_use]
pub fn is_loss(error: &io::Error) -> bool {
    matches!(errno(error), Errno::EAGAIN | Errno::ENOBUFS | Errno::EINTR)
}

/// Waits for the next answer on any of the ports. Returns `None` at `until`.
///
/// # Errors
/// A port failed.
pub fn wait(ports: &[Port], until: Instant) -> anyhow::Result<Option<Answer>> {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let mut polled: Vec<PollFd<'_>> =
            ports.iter().map(|port| PollFd::new(port.socket.as_fd(), PollFlags::POLLIN)).collect();
        if !poll_until(&mut polled, Some(until)).map_err(|error| anyhow::anyhow!("poll: {}", cause(&error)))? {
            return Ok(None);
        }
        let ready: Vec<bool> = polled.iter().map(|fd| fd.any().unwrap_or(false)).collect();
        for (at, port) in ports.iter().enumerate().filter(|(at, _)| ready[*at]) {
            let length = port.receive(&mut buffer).map_err(|error| anyhow::Error::msg(cause(&error)));
            let Some(length) = length.with_context(|| port.name.clone())? else { continue };
            let Ok((header, _)) = Header::parse(&buffer[..length]) else { continue };
            if header.flags.has(Flags::RESPONSE) && header.destination == port.mac() {
                return Ok(Some(Answer { port: at, header, frame: buffer[..length].to_vec() }));
            }
        }
        if Instant::now() >= until {
            return Ok(None);
        }
    }
}

/// Sends a request, and retransmits it every second if `repeat` is set. Passes each answer to `take` until `take`
/// returns `Some`. Returns `None` at `deadline`.
///
/// # Errors
/// The port failed, or `take` did. If the question cannot be sent, the error begins with `what`.
pub fn ask<T>(
    port: &Port,
    question: &Question<'_>,
    repeat: bool,
    deadline: Option<Instant>,
    what: &str,
    mut take: impl FnMut(&Answer) -> anyhow::Result<Option<T>>,
) -> anyhow::Result<Option<T>> {
    let mut asked = false;
    loop {
        if repeat || !asked {
            match port.send(question) {
                Err(error) if !is_loss(&error) => anyhow::bail!("{}: {what}: {}", port.name, cause(&error)),
                _ => asked = true,
            }
        }
        let next = Instant::now() + ASK_RETRY_DELAY;
        let until = deadline.map_or(next, |deadline| deadline.min(next));
        while let Some(answer) = wait(std::slice::from_ref(port), until)? {
            let header = &answer.header;
            let is_ours = header.tag == question.tag
                && header.command == question.command
                && question.address.reaches(header.address);
            if is_ours && let Some(taken) = take(&answer)? {
                return Ok(Some(taken));
            }
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Ok(None);
        }
    }
}

/// Sends an ATA request for each tag in `open`, on the path that belongs to the tag. Passes each answer and its tag to
/// `take`, which removes the finished tags from `open`. Returns when `open` is empty, or after [`RETRANSMIT_TIMEOUT`].
///
/// # Errors
/// A port failed.
pub fn ask_disks(
    ports: &[Port],
    open: &mut BTreeMap<u32, Path>,
    request: impl Fn(u32, &Path) -> Vec<u8>,
    mut take: impl FnMut(&mut BTreeMap<u32, Path>, u32, &Answer),
) -> anyhow::Result<()> {
    for (tag, path) in &*open {
        let to = path.mac;
        let address = path.address;
        let argument = request(*tag, path);
        // A request that cannot be sent counts as lost.
        let _ = ports[path.port].send(&Question { to, address, command: Command::Ata, tag: *tag, argument: &argument });
    }
    let until = Instant::now() + RETRANSMIT_TIMEOUT;
    while !open.is_empty()
        && let Some(answer) = wait(ports, until)?
    {
        let tag = answer.header.tag;
        if answer.header.command == Command::Ata && open.get(&tag) == Some(&answer.path()) {
            take(open, tag, &answer);
        }
    }
    Ok(())
}

//! An open network interface: its packet sockets, its link state, and its traffic counters.

use std::fmt;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use nines_cli::log;
use nines_proto::aoe::{Address, ETHERTYPE, sectors_per_frame, statistics};
use nines_sys::packet::PacketSocket;
use nines_sys::packet::batch::Batch;
use nines_sys::packet::link::Link;
use nines_sys::packet::shared::ReceiveRing;

use crate::address_locks::AddressLocks;
use crate::slots::{Slots, id};

mod filter;
mod send;

use filter::{PROBE_FILTER, filter};

/// The small and the large size of the receive ring, in frames: enough for two and for eight hosts that each fill a
/// target's queue. The ring is locked memory, so with jumbo frames it stays small until it has overflowed.
const SMALL_RING_FRAMES: usize = 256;
const LARGE_RING_FRAMES: usize = 1024;
/// Interfaces with an MTU up to this value get the large receive ring from the start.
const USUAL_MTU: usize = 1500;
/// The smallest and the largest size of a socket's buffers, in bytes.
const MIN_BUFFER_BYTES: usize = 1 << 20;
const MAX_BUFFER_BYTES: usize = 64 << 20;

id! {
    /// The index of an interface in the list of all interfaces.
    InterfaceId
}

/// All interfaces that are open.
pub type Interfaces = Slots<InterfaceId, Interface>;

/// An open interface.
#[derive(Debug)]
pub struct Interface {
    name: String,
    /// The receive ring. `None`: it could not be allocated, so each received frame costs a system call.
    ring: Option<ReceiveRing>,
    /// The size of the receive ring, in frames.
    ring_frames: usize,
    socket: PacketSocket,
    /// The socket for probes: the messages by which targets detect that two of them use the same AoE address.
    probes: PacketSocket,
    /// The addresses that this process serves on this interface.
    pub addresses: AddressLocks,
    /// `None` while the interface does not exist.
    link: Option<Link>,
    /// The interface has been down since [`refresh`](Self::refresh) was last called.
    was_down: bool,
    /// The sum of the buffer counts (`-b`) of all targets on this interface, including targets that were removed.
    buffers: usize,
    /// Reusable memory for sending several frames with one system call.
    batch: Batch,
    /// Sent frames bypass the queueing discipline.
    bypasses: bool,
    traffic: Traffic,
}

/// How many frames an interface has sent and lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Frames that the kernel accepted for sending.
    pub sent: u64,
    /// Frames that could not be sent.
    pub unsent: u64,
    /// Received frames that the kernel dropped because the socket's buffer was full.
    pub dropped: u64,
    /// Received frames that were not AoE, were truncated, or were too long.
    pub malformed: u64,
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sent, unsent, dropped, malformed } = self;
        write!(f, "sent={sent} unsent={unsent} dropped={dropped} malformed={malformed}")
    }
}

/// Returns an error message if the interface is a port of a bridge, because a port receives no frames itself. sysfs may
/// belong to another network namespace, so it is trusted only if it shows the same interface index.
#[must_use]
pub fn bridge_port_error(name: &str) -> Option<String> {
    let folder = std::path::Path::new("/sys/class/net").join(name);
    let index = Link::named(name).ok()?.index;
    let shown_index = std::fs::read_to_string(folder.join("ifindex")).ok()?;
    if shown_index.trim() != index.to_string() {
        return None;
    }
    let bridge = std::fs::read_link(folder.join("brport/bridge")).ok()?;
    let bridge = bridge.file_name()?.display();
    Some(format!("{name}: is a port of the bridge {bridge}, which gets all its frames: name {bridge} instead"))
}

impl Interface {
    /// Opens the interface. With `only`, it receives only the requests for that AoE address.
    ///
    /// # Errors
    /// There is no such interface, it is not an Ethernet interface, or the process has no CAP_NET_RAW.
    pub fn open(name: &str, only: Option<Address>) -> anyhow::Result<Self> {
        let named = |error: io::Error| anyhow::Error::msg(format!("{name}: {}", nines_cli::cause(&error)));
        let link = Link::named(name).map_err(named)?;
        let socket = PacketSocket::open(ETHERTYPE, &filter(only)).map_err(named)?;
        let probes = PacketSocket::open(ETHERTYPE, &PROBE_FILTER).map_err(named)?;
        // If the kernel refuses the bypass, frames go through the queueing discipline, which is slower.
        let bypasses = socket.bypass_queue(true).is_ok();
        let mut interface = Self {
            name: name.to_owned(),
            ring: None,
            ring_frames: if link.mtu > USUAL_MTU { SMALL_RING_FRAMES } else { LARGE_RING_FRAMES },
            socket,
            probes,
            addresses: AddressLocks::open(name),
            link: Some(link),
            was_down: false,
            buffers: 0,
            batch: Batch::default(),
            bypasses,
            traffic: Traffic::default(),
        };
        interface.size_buffers(link.mtu).map_err(named)?;
        interface.bind(link.index).map_err(named)?;
        Ok(interface)
    }

    fn bind(&self, index: u32) -> io::Result<()> {
        self.socket.bind(index)?;
        self.probes.bind(index)
    }

    /// Enlarges the socket buffers for one more target, which can queue `buffers` messages.
    pub fn add_target(&mut self, buffers: usize) {
        self.buffers += buffers;
        if let Some(link) = self.link {
            self.make_room(link);
        }
    }

    fn make_room(&mut self, link: Link) {
        if let Err(error) = self.size_buffers(link.mtu) {
            log(format_args!("{}: the socket's buffers cannot be made larger: {error}", self.name));
        }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The interface's state, if it exists.
    #[must_use]
    pub fn link(&self) -> Option<Link> {
        self.link
    }

    /// Makes the socket buffers large enough for several hosts that each fill the queues of the targets. The kernel
    /// charges a frame in the send buffer with its allocated memory (a power of two), not with its length.
    fn size_buffers(&mut self, mtu: usize) -> io::Result<()> {
        let charged = (mtu + 1024).next_power_of_two() + 1024;
        let bytes = 16 * self.buffers * charged;
        self.socket.set_buffers(bytes.clamp(MIN_BUFFER_BYTES, MAX_BUFFER_BYTES))?;
        // Keep the ring if its slots are large enough for the MTU, because replacing it loses the frames in it.
        if self.ring.as_ref().is_some_and(|ring| ring.fits(mtu)) {
            return Ok(());
        }
        self.new_ring(mtu)
    }

    fn new_ring(&mut self, mtu: usize) -> io::Result<()> {
        if let Some(former) = self.ring.take() {
            // The kernel frees a ring only when it is no longer mapped.
            drop(former);
            self.socket.unshare()?;
        }
        match self.socket.share(self.ring_frames, mtu) {
            Ok(ring) => self.ring = Some(ring),
            Err(error) => {
                log(format_args!(
                    "{}: cannot set up a receive ring: {error}; frames are received more slowly",
                    self.name
                ));
            }
        }
        Ok(())
    }

    /// Reads the interface's state again: it may be down, up, gone, back under another index, or have another MTU or
    /// address. Returns true if it exists and has changed, or was down for a moment.
    pub fn refresh(&mut self) -> bool {
        let name = &self.name;
        let before = self.link;
        let now = Link::named(&self.name).ok();
        if now == before && !self.was_down {
            return false;
        }
        self.was_down = false;
        self.link = now;
        let Some(link) = now else {
            log(format_args!("{name}: gone"));
            return false;
        };
        if before.is_none_or(|before| before.index != link.index)
            && let Err(error) = self.bind(link.index)
        {
            // The interface has been removed again. Netlink reports it when the interface comes back.
            log(format_args!("{name}: bind: {error}"));
            self.link = None;
            return false;
        }
        self.make_room(link);
        let state = if link.running { "up" } else { "down" };
        let sectors = sectors_per_frame(link.mtu);
        log(format_args!("{}: {state}, MTU {}, {sectors} sectors a frame", self.name, link.mtu));
        true
    }

    /// Copies the next received frame into `bytes`, if there is one. Returns the frame's length on the network. If that
    /// is more than the length of `bytes`, the frame was cut.
    pub fn receive(&mut self, bytes: &mut [u8]) -> Option<usize> {
        let Some(ring) = &mut self.ring else { return self.socket.receive(bytes).ok() };
        let length = ring.take(bytes);
        let may_enlarge = length.is_none() && self.ring_frames < LARGE_RING_FRAMES;
        if may_enlarge && (ring.has_overflowed() || self.traffic.dropped > 0) {
            self.enlarge_ring();
        }
        length
    }

    /// Enlarges the receive ring. That loses frames, so it is done only after an overflow, when hosts retry anyway.
    fn enlarge_ring(&mut self) {
        let Some(link) = self.link else { return };
        self.ring_frames = LARGE_RING_FRAMES;
        match self.new_ring(link.mtu) {
            Ok(()) => log(format_args!(
                "{}: frames arrived too fast; the receive ring now holds {} frames",
                self.name, self.ring_frames
            )),
            Err(error) => log(format_args!("{}: cannot enlarge the receive ring: {error}", self.name)),
        }
    }

    /// Clears the socket's error (the interface was down), so that epoll(7) stops reporting it.
    pub fn take_error(&mut self) {
        self.was_down |= matches!(self.socket.take_error(), Ok(Some(_)));
    }

    /// Sends a probe for an AoE address to other targets. Probes are not counted as traffic: no host has caused them.
    pub fn send_probe(&self, frame: &[u8]) {
        let _ = self.probes.send(frame);
    }

    /// Receives the next probe or probe answer of another target. The returned length may exceed that of `frame`.
    pub fn receive_probe(&self, frame: &mut [u8]) -> Option<usize> {
        self.probes.receive(frame).ok()
    }

    /// The descriptor that is readable when [`receive_probe`](Self::receive_probe) has something to return.
    #[must_use]
    pub fn probes(&self) -> BorrowedFd<'_> {
        self.probes.as_fd()
    }

    /// Counts a received frame that was not AoE, was truncated, or was too long.
    pub fn count_malformed(&mut self) {
        self.traffic.malformed += 1;
    }

    /// The interface's state and traffic, as the control socket shows them.
    pub fn statistics(&mut self) -> statistics::Interface {
        let Traffic { sent, unsent, dropped, malformed } = self.traffic();
        let (running, mtu) = self.link.map_or((false, 0), |link| (link.running, link.mtu as u64));
        statistics::Interface { interface: self.name.clone(), running, mtu, sent, unsent, dropped, malformed }
    }

    /// How many frames the interface has sent and lost so far.
    pub fn traffic(&mut self) -> Traffic {
        // The kernel resets its counter at each read, so the values are added up here.
        self.traffic.dropped += self.socket.statistics().map_or(0, |statistics| statistics.dropped.into());
        self.traffic
    }
}

impl AsFd for Interface {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

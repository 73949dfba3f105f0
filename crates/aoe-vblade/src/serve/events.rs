//! The event loop's epoll(7) set. Unlike poll(2), epoll does not get slower with many descriptors.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

use anyhow::Context;
use nines_sys::disk::Engine;
use nines_sys::packet::link::LinkWatch;
use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::signalfd::SignalFd;

use crate::control::Control;
use crate::interface::Interfaces;

// The kinds of descriptors. Each descriptor is registered with its kind, and epoll returns that with the event.
const SIGNALS: u64 = 0;
const LINKS: u64 = 1;
const ENGINE: u64 = 2;
const CONTROL: u64 = 3;
const FRAMES: u64 = 4;
const PROBES: u64 = 5;

/// The events that a wait has found. Frames and completed requests are left out: the loop always checks for them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Found {
    pub signal: bool,
    /// An interface has appeared, gone or changed.
    pub links: bool,
    pub control: bool,
    /// Another target has sent a probe for an address, or an answer to a probe.
    pub probes: bool,
    /// A socket has an error: its interface was down.
    pub error: bool,
}

/// The interfaces' sockets that belong into the epoll set, each with the kind of its event. `has_room`: a frame buffer
/// is free. Otherwise the request sockets are left out.
fn watched_sockets(has_room: bool, interfaces: &Interfaces) -> impl Iterator<Item = (BorrowedFd<'_>, u64)> {
    let receiving = if has_room { interfaces.len() } else { 0 };
    let frames = interfaces.iter().take(receiving).map(|(_, interface)| (interface.as_fd(), FRAMES));
    let probes = interfaces.iter().map(|(_, interface)| (interface.probes(), PROBES));
    frames.chain(probes)
}

/// The epoll set, and a record of the descriptors in it.
#[derive(Debug)]
pub(super) struct Events {
    epoll: Epoll,
    /// The sockets of the interfaces.
    interfaces: Vec<RawFd>,
    /// The ids of the control socket and its connections, each with the events that are waited for.
    control: Vec<(u64, EpollFlags)>,
}

impl Events {
    pub fn new(signals: &SignalFd, links: &LinkWatch, engine: &Engine) -> io::Result<Self> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let add = |fd: BorrowedFd<'_>, data| epoll.add(fd, EpollEvent::new(EpollFlags::EPOLLIN, data));
        add(signals.as_fd(), SIGNALS)?;
        add(links.as_fd(), LINKS)?;
        add(engine.as_fd(), ENGINE)?;
        Ok(Self { epoll, interfaces: Vec::new(), control: Vec::new() })
    }

    /// Updates the interfaces' sockets in the epoll set. Request sockets are watched only while a frame is free.
    pub fn follow_interfaces(&mut self, has_room: bool, interfaces: &Interfaces) -> anyhow::Result<()> {
        let wanted = || watched_sockets(has_room, interfaces);
        let is_unchanged = self.interfaces.iter().copied().eq(wanted().map(|(fd, _)| fd.as_raw_fd()));
        if is_unchanged {
            return Ok(());
        }
        for (_, interface) in interfaces.iter() {
            // An error only means that the socket was not in the set.
            let _ = self.epoll.delete(interface.as_fd());
            let _ = self.epoll.delete(interface.probes());
        }
        self.interfaces.clear();
        for (fd, what) in wanted() {
            self.epoll.add(fd, EpollEvent::new(EpollFlags::EPOLLIN, what)).context("epoll")?;
            self.interfaces.push(fd.as_raw_fd());
        }
        Ok(())
    }

    /// Forces an update of the epoll set. Call it after closing an interface: the descriptor numbers may be reused.
    pub fn forget_interfaces(&mut self) {
        self.interfaces.clear();
    }

    /// Puts the control socket and its present connections into the set.
    pub fn follow_control(&mut self, control: Option<&Control>) -> anyhow::Result<()> {
        let wanted = || control.into_iter().flat_map(Control::waits);
        let is_unchanged = self.control.iter().copied().eq(wanted().map(|(number, _, flags)| (number, flags)));
        if is_unchanged {
            return Ok(());
        }
        for (_, fd, _) in wanted() {
            let _ = self.epoll.delete(fd);
        }
        self.control.clear();
        for (number, fd, flags) in wanted() {
            // Leave out a connection that waits for no event: epoll(7) would still report its hangup, in a busy loop.
            if !flags.is_empty() {
                self.epoll.add(fd, EpollEvent::new(flags, CONTROL)).context("epoll")?;
            }
            self.control.push((number, flags));
        }
        Ok(())
    }

    /// Waits for an event.
    pub fn wait(&self, timeout: Option<Duration>) -> anyhow::Result<Found> {
        let mut events = [EpollEvent::empty(); 16];
        // epoll_wait(2) takes whole milliseconds, so `timeout` is rounded down. Add one, or the wait would end too early.
        let timeout = timeout.map(|timeout| timeout + Duration::from_millis(u64::from(!timeout.is_zero())));
        let timeout = timeout.map_or(EpollTimeout::NONE, |timeout| timeout.try_into().unwrap_or(EpollTimeout::MAX));
        let count = match self.epoll.wait(&mut events, timeout) {
            Err(Errno::EINTR) => 0,
            other => other.context("epoll")?,
        };
        let mut found = Found::default();
        for event in &events[..count] {
            match event.data() {
                SIGNALS => found.signal = true,
                LINKS => found.links = true,
                CONTROL => found.control = true,
                PROBES => found.probes = true,
                FRAMES => found.error |= event.events().contains(EpollFlags::EPOLLERR),
                _ => {}
            }
        }
        Ok(found)
    }
}

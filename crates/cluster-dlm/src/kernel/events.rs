//! Receives the kernel's uevents about lockspaces, from a netlink socket. The DLM sends one when a program wants to
//! join or leave a lockspace, for example to mount or unmount GFS2.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use anyhow::Context;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, setsockopt, socket, sockopt,
};

/// The netlink group with the events that the kernel itself sends.
const GROUP: u32 = 1;
/// The size of the receive buffer. It must hold the events of several thousand devices, which use the same socket.
const BUFFER: usize = 16 << 20;

#[derive(Debug)]
pub struct Events(OwnedFd);

/// The events since the last call of [`Events::take`].
#[derive(Debug, Default)]
pub struct News {
    /// Whether there was an event about any lockspace.
    pub any: bool,
    /// The lockspaces whose program waits to leave. Only the event shows this; sysfs does not.
    pub ending: Vec<String>,
}

impl Events {
    pub fn open() -> anyhow::Result<Self> {
        let open = || -> nix::Result<Self> {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let fd = socket(AddressFamily::Netlink, SockType::Datagram, flags, SockProtocol::NetlinkKObjectUEvent)?;
            setsockopt(&fd, sockopt::RcvBufForce, &BUFFER)?;
            bind(fd.as_raw_fd(), &NetlinkAddr::new(0, GROUP))?;
            Ok(Self(fd))
        };
        open().context("cannot open the socket for the kernel's uevents")
    }

    /// # Errors
    /// Events were lost. The daemon then exits, and its next run finds out what was missed.
    pub fn take(&self) -> anyhow::Result<News> {
        let mut news = News::default();
        let mut buffer = [0; 4096];
        loop {
            let length = match recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
                Err(Errno::EAGAIN) => return Ok(news),
                other => other.context("cannot read the kernel's uevents")?,
            };
            // An event begins with ACTION@PATH and a zero byte.
            let head = buffer[..length].split(|byte| *byte == 0).next().unwrap_or_default();
            if let Some((action, space)) = String::from_utf8_lossy(head).split_once("@/kernel/dlm/") {
                news.any = true;
                if action == "offline" {
                    news.ending.push(space.to_owned());
                }
            }
        }
    }
}

impl AsFd for Events {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

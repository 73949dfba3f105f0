//! The protocol between the nvme-disks daemons of two hosts: JSON messages in a session that is encrypted with the
//! cluster's key. Each side greets with its node's name. A session has one call, or `Connect` and then `Connected`.

use std::fmt::Write;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use nines_proto::session::{Keyring, Session};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};

use crate::hosts::Hosts;

pub(crate) const PORT: u16 = 8004;
pub(crate) const PURPOSE: &str = "nvme-disks 1";
/// How long a host may take to pick up, and to answer what needs no disk.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// We dial again if the peer has not answered within this time. The kernel would repeat its SYN only after one second,
/// and Linux 6.1 then after two more.
const REDIAL_INTERVAL: Duration = Duration::from_millis(500);
/// Some calls may wait long for a disk, but only these seconds for a host that has reset.
const SILENCE_SECONDS: u32 = 15;
/// The most queues of a connection. Each takes memory in the target, for each host and disk.
pub(crate) const QUEUES: u16 = 4;
const MAX_MESSAGE: usize = 64 << 10;

/// A request to another host's daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Call {
    /// Which disks do you export?
    List,
    /// I have no connection to this disk. `boot` is the id of the caller's boot.
    Connect {
        export: String,
        boot: String,
        takes_secret: bool,
        /// The caller's id in its cluster.conf. A machine that was replaced may have the name and address of its successor.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        nodeid: Option<u64>,
        /// How many queues the caller will use.
        queues: u16,
    },
    /// The ticket is used. The caller writes only after the answer.
    Connected,
    /// Is your connection with this NQN still unbroken?
    Has(String),
    /// Wait for the requests of all broken connections to this disk.
    Settle(String),
}

/// The answer to a [`Call`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    Exports(Vec<String>),
    Ticket(Ticket),
    /// The caller gets no ticket while it runs these domains: see `lost_cache`.
    Restart(Vec<String>),
    Yes,
    No,
    Error(String),
}

/// The credentials with which the caller's kernel may make one NVMe/TCP connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The name of the subsystem to connect to.
    pub nqn: String,
    /// The initiator's UUID in this connection.
    pub host: [u8; 16],
    /// For DH-HMAC-CHAP.
    pub secret: Option<[u8; 32]>,
}

impl Ticket {
    #[must_use]
    pub fn host_id(&self) -> String {
        let mut text = String::new();
        for (at, byte) in self.host.iter().enumerate() {
            if [4, 6, 8, 10].contains(&at) {
                text.push('-');
            }
            let _ = write!(text, "{byte:02x}");
        }
        text
    }

    #[must_use]
    pub fn host_name(&self) -> String {
        format!("nqn.2014-08.org.nvmexpress:uuid:{}", self.host_id())
    }

    /// The secret and its CRC-32 in base64, as the kernel takes it (Linux, drivers/nvme/common/auth.c).
    #[must_use]
    pub fn secret_text(&self) -> Option<String> {
        const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
        let secret = self.secret?;
        let bytes = [&secret[..], &crc32fast::hash(&secret).to_le_bytes()].concat();
        let numbers = bytes.chunks(3).map(|three| three.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)));
        let digits = numbers.flat_map(|number| [18, 12, 6, 0].map(|shift| char::from(DIGITS[number >> shift & 63])));
        Some(format!("DHHC-1:00:{}:", digits.collect::<String>()))
    }
}

/// A session with another host's daemon.
pub(crate) struct Link(pub Session);

/// Connects a port of another host, from this host's address in the cluster.
pub(crate) fn dial(hosts: &Hosts, node: &str, port: u16) -> anyhow::Result<TcpStream> {
    let to = SocketAddr::new(hosts.address_of(node)?, port);
    let stream = connect(hosts.address, to).with_context(|| format!("cannot connect to TCP port {port}"))?;
    prepare(stream)
}

fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let began = Instant::now();
    loop {
        let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
        socket.bind(&SocketAddr::new(from, 0).into())?;
        match socket.connect_timeout(&to.into(), REDIAL_INTERVAL) {
            Err(error) if error.kind() == ErrorKind::TimedOut && began.elapsed() < REPLY_TIMEOUT => {}
            result => return result.map(|()| socket.into()),
        }
    }
}

/// Listens also while the address is away: systemd-networkd removes it from a NIC without a carrier.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv4() {
        socket.set_freebind_v4(true)?;
    } else {
        socket.set_freebind_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(128)?;
    Ok(socket.into())
}

pub(crate) fn prepare(stream: TcpStream) -> anyhow::Result<TcpStream> {
    stream.set_nodelay(true)?;
    nines_sys::tcp::end_after_silence(&stream, SILENCE_SECONDS)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
    Ok(stream)
}

impl Link {
    pub fn to(hosts: &Hosts, node: &str) -> anyhow::Result<Self> {
        let mut refusal = anyhow!("no cluster key is loaded");
        for key in Keyring::load(&hosts.key)?.keys() {
            match Session::connect(dial(hosts, node, PORT)?, key, PURPOSE, hosts.own.as_bytes()) {
                Ok(session) => {
                    ensure!(session.hello == node.as_bytes(), "another node answers at this node's address");
                    return Ok(Self(session));
                }
                Err(error) => refusal = error.into(),
            }
        }
        Err(refusal)
    }

    pub fn send(&mut self, message: &impl Serialize) -> anyhow::Result<()> {
        Ok(self.0.sender.send(&serde_json::to_vec(message)?)?)
    }

    pub fn receive<T: DeserializeOwned>(&mut self, limit: Duration) -> anyhow::Result<T> {
        self.0.receiver.stream().set_read_timeout(Some(limit))?;
        let message = self.0.receiver.receive(MAX_MESSAGE).context("no answer from the other host")?;
        Ok(serde_json::from_slice(&message.context("the other host has closed the connection")?)?)
    }

    pub fn call(&mut self, call: &Call, limit: Duration) -> anyhow::Result<Reply> {
        self.send(call)?;
        match self.receive(limit)? {
            Reply::Error(why) => bail!(why),
            reply => Ok(reply),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_keep_their_form() {
        for line in include_str!("../../../tests/golden/nvme-disks/messages.txt").lines() {
            let pair: (Call, Reply) = serde_json::from_str(line).unwrap();
            assert_eq!(serde_json::to_string(&pair).unwrap(), line);
            assert!((0..line.len()).all(|end| serde_json::from_str::<(Call, Reply)>(&line[..end]).is_err()));
        }
    }

    #[test]
    fn a_host_that_comes_back_during_a_dial_is_reached_within_half_a_second() {
        // A listener whose queue is full drops each SYN.
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        socket2::SockRef::from(&listener).listen(0).unwrap();
        let to = listener.local_addr().unwrap();
        let _queued = TcpStream::connect(to).unwrap();
        let dial = std::thread::spawn(move || connect(to.ip(), to).map(|_| Instant::now()));
        // Time is what is tested: the queue stays full until just after the kernel has repeated its first SYN.
        std::thread::sleep(Duration::from_millis(1150));
        listener.accept().unwrap();
        let back = Instant::now();
        let waited = dial.join().unwrap().unwrap() - back;
        assert!(waited < Duration::from_millis(700), "{waited:?}");
    }

    #[test]
    fn a_ticket_has_the_forms_of_the_kernel() {
        let ticket = Ticket { nqn: String::new(), host: [0xa5; 16], secret: Some([0xfb; 32]) };
        assert_eq!(ticket.host_id(), "a5a5a5a5-a5a5-a5a5-a5a5-a5a5a5a5a5a5");
        assert_eq!(ticket.secret_text().unwrap(), "DHHC-1:00:+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/vOhPLI:");
    }
}

//! The encrypted TCP connection over which a guest's host sends checkpoints to the twin's host, and gets the
//! confirmations. [`crate::message`] describes what is sent.

use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use nines_proto::session::{Key, Receiver, Session};
use xen_wire::{Outlet, PIECE};

use crate::message::{Kind, PURPOSE, Start};

/// How long the twin may be silent while it is being built. The guest's output is not held then.
const BUILD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long output may wait for a silent twin or guest. A silent disk has as long, see aoe.conf.
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(8);
/// Flow control for the first copy of the memory: after this many bytes the twin is asked for a receipt. TCP alone
/// would queue gigabytes of compressed zeros, which the twin would work through while the guest is suspended.
const RECEIPT_BYTES: usize = 2 * PIECE;
/// Sending stops while more receipts than this are outstanding.
const MAX_AWAITED_RECEIPTS: usize = 4;

/// Lets the daemon's main thread cancel a feed. It shuts the connection down, which also ends a wait for the twin.
#[derive(Debug, Default)]
pub struct Canceller {
    /// The reason for the cancellation, once there is one.
    reason: OnceLock<String>,
    stream: Mutex<Option<TcpStream>>,
}

impl Canceller {
    /// Cancels the feed. Only the first reason is kept.
    pub fn cancel(&self, reason: String) {
        self.reason.get_or_init(|| reason);
        self.close();
    }

    /// Shuts the present connection down, without cancelling the feed.
    pub fn close(&self) {
        self.replace(None);
    }

    fn replace(&self, stream: Option<TcpStream>) {
        let mut current = self.stream.lock().unwrap_or_else(PoisonError::into_inner);
        let former = std::mem::replace(&mut *current, stream);
        drop(current);
        if let Some(former) = former {
            // This fails if it is closed already.
            let _ = former.shutdown(Shutdown::Both);
        }
    }

    /// Fails with the reason if the feed has been cancelled.
    pub fn check(&self) -> anyhow::Result<()> {
        match self.reason.get() {
            Some(reason) => Err(anyhow!("{reason}")),
            None => Ok(()),
        }
    }
}

/// The feed's end of the connection.
#[derive(Debug)]
pub struct Link {
    outlet: Outlet,
    answers: Receiver,
    /// A reusable buffer for the piece of memory that is being sent.
    piece: Vec<u8>,
    /// The bytes that were sent since the last request for a receipt.
    bytes_since_request: usize,
    /// The receipts that have not come yet.
    awaited_answers: usize,
}

impl Link {
    /// Connects to the twin's host, sends `start`, and waits until that host has accepted the twin.
    pub fn open(address: SocketAddr, start: &Start, canceller: &Canceller) -> anyhow::Result<Self> {
        let key = Key::load(&cluster_conf::file::key(&cluster_conf::file::path())?)?;
        let stream = TcpStream::connect_timeout(&address, HOLD_TIMEOUT)
            .context("xen-standby on the twin's host does not answer")?;
        canceller.replace(Some(stream.try_clone()?));
        canceller.check()?;
        stream.set_nodelay(true)?;
        nines_sys::tcp::end_after_silence(&stream, crate::SILENCE_TIMEOUT_SECONDS)?;
        xen_wire::give_way(&stream);
        set_timeouts(&stream, BUILD_TIMEOUT)?;

        let Session { sender, receiver, .. } = Session::connect(stream, &key, PURPOSE, &[])?;
        let mut link = Self {
            outlet: Outlet::new(sender),
            answers: receiver,
            piece: xen_wire::new_buffer(),
            bytes_since_request: 0,
            awaited_answers: 0,
        };
        link.outlet.send(&serde_json::to_vec(start)?)?;
        link.await_answer()?;
        link.outlet.start_packing()?;
        Ok(link)
    }

    /// Sends a piece of the first copy, as fast as the twin takes it. No wait lasts beyond the `deadline`.
    pub fn send_first(&mut self, piece: &[u8], deadline: Option<Instant>) -> anyhow::Result<()> {
        self.limit_waits_to(deadline)?;
        self.send_memory(piece)?;
        self.bytes_since_request += piece.len();
        if self.bytes_since_request >= RECEIPT_BYTES {
            self.outlet.send(&[Kind::Receipt as u8]).map_err(explain)?;
            self.bytes_since_request = 0;
            self.awaited_answers += 1;
        }
        self.await_answers(MAX_AWAITED_RECEIPTS, deadline)
    }

    /// Waits until the twin has all of the first copy.
    pub fn end_first(&mut self, deadline: Instant) -> anyhow::Result<()> {
        // From now on the guest waits for this stream.
        xen_wire::end_giving_way(self.answers.stream());
        self.limit_waits_to(Some(deadline))?;
        self.outlet.send(&[Kind::Copied as u8]).map_err(explain)?;
        self.awaited_answers += 1;
        self.await_answers(0, Some(deadline))?;
        Ok(set_timeouts(self.answers.stream(), HOLD_TIMEOUT)?)
    }

    /// Reads answers until at most `allowed` are outstanding.
    fn await_answers(&mut self, allowed: usize, deadline: Option<Instant>) -> anyhow::Result<()> {
        while self.awaited_answers > allowed {
            self.limit_waits_to(deadline)?;
            self.await_answer()?;
            self.awaited_answers -= 1;
        }
        Ok(())
    }

    fn limit_waits_to(&self, deadline: Option<Instant>) -> anyhow::Result<()> {
        let Some(left) = deadline.map(|it| it.saturating_duration_since(Instant::now())) else { return Ok(()) };
        ensure!(!left.is_zero(), "its twin answers too late");
        Ok(set_timeouts(self.answers.stream(), left.min(BUILD_TIMEOUT))?)
    }

    /// Always compresses, because checkpoints never end and share their network with AoE.
    pub fn send_memory(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        for piece in bytes.chunks(PIECE) {
            piece.clone_into(&mut self.piece);
            self.outlet.send_piece(&mut self.piece, true).map_err(explain)?;
        }
        Ok(())
    }

    pub fn send(&mut self, kind: Kind, bytes: &[u8]) -> anyhow::Result<()> {
        for piece in bytes.chunks(PIECE) {
            self.outlet.send(&[&[kind as u8], piece].concat()).map_err(explain)?;
        }
        Ok(())
    }

    /// Ends a checkpoint, and waits until the twin has it.
    pub fn commit(&mut self) -> anyhow::Result<()> {
        self.outlet.send(&[Kind::Commit as u8]).map_err(explain)?;
        self.await_answer()
    }

    /// Reads one answer of the twin. An empty answer is a success, any other is an error message.
    fn await_answer(&mut self) -> anyhow::Result<()> {
        let answer = self.answers.receive(PIECE).map_err(explain)?.context("its twin has ended")?;
        ensure!(answer.is_empty(), "{}", nines_cli::clean(&String::from_utf8_lossy(&answer)));
        Ok(())
    }
}

fn explain(error: std::io::Error) -> anyhow::Error {
    // A socket reports the end of its time limit as EAGAIN.
    if error.kind() == std::io::ErrorKind::WouldBlock {
        anyhow!("its twin does not answer")
    } else {
        anyhow::Error::new(error).context("the connection to its twin has failed")
    }
}

fn set_timeouts(stream: &TcpStream, time: Duration) -> std::io::Result<()> {
    stream.set_read_timeout(Some(time))?;
    stream.set_write_timeout(Some(time))
}

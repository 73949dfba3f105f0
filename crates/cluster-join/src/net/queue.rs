//! The send queue of one session. The main loop puts messages in without blocking, and a thread sends them. So a slow
//! or dead node cannot hold up the main loop.

use std::io;
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::RecvTimeoutError::{Disconnected, Timeout};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Instant;

use cluster_engine::ms;
use cluster_engine::peer::is_ping;
use nines_proto::session::Sender;
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};

use super::{HEADER, Shared};

/// The limits of one session's send queue, in messages and in bytes. Further messages are dropped. That is safe,
/// because the consensus protocol repeats lost messages.
const MAX_MESSAGES: usize = 1024;
const MAX_BYTES: usize = 96 << 20;

/// The producer's end of the queue. When it is dropped, [`Waiting::send_all`] returns.
#[derive(Debug)]
pub struct Queue {
    frames: SyncSender<Arc<[u8]>>,
    bytes: Arc<AtomicUsize>,
}

/// The end of the queue for the thread that sends the messages.
#[derive(Debug)]
pub struct Waiting {
    frames: Receiver<Arc<[u8]>>,
    bytes: Arc<AtomicUsize>,
}

pub fn queue() -> (Queue, Waiting) {
    let (sender, frames) = sync_channel(MAX_MESSAGES);
    let bytes = Arc::new(AtomicUsize::new(0));
    (Queue { frames: sender, bytes: Arc::clone(&bytes) }, Waiting { frames, bytes })
}

impl Queue {
    /// Queues a frame. Returns false if the queue is full.
    pub fn offer(&self, frame: &Arc<[u8]>) -> bool {
        let length = frame.len();
        let queued_before = self.bytes.fetch_add(length, Ordering::Relaxed);
        if queued_before + length <= MAX_BYTES {
            let sent = self.frames.try_send(Arc::clone(frame));
            if sent.is_ok() {
                return true;
            }
        }
        self.bytes.fetch_sub(length, Ordering::Relaxed);
        false
    }
}

impl Waiting {
    /// Sends what is queued, until the other end of the queue is dropped.
    ///
    /// The main loop sends several messages within each token timeout, unless it is held up, as by a slow watchdog
    /// driver or a large snapshot. Meanwhile this thread repeats the last ping, to show that this host is still
    /// running. The repeated ping has an old time stamp, so it extends no lease.
    ///
    /// # Errors
    /// The session broke.
    pub fn send_all(&self, sender: &mut Sender, shared: &Shared) -> io::Result<()> {
        let mut ping: Option<Arc<[u8]>> = None;
        let mut last_frame_at = Instant::now();
        loop {
            let next = self.take(shared, ping.is_some());
            let frame = match (next, &ping) {
                (Ok(frame), _) => {
                    last_frame_at = Instant::now();
                    if is_ping(&frame[HEADER..]) {
                        ping = Some(Arc::clone(&frame));
                    }
                    frame
                }
                (Err(Timeout), Some(again)) if may_repeat(shared, last_frame_at) => Arc::clone(again),
                (Err(Timeout), _) => {
                    ping = None;
                    continue;
                }
                (Err(Disconnected), _) => return Ok(()),
            };
            if has_ended(sender.stream())? {
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the node has closed the session"));
            }
            sender.send(&frame)?;
        }
    }

    /// Returns the next frame. With `has_timeout`, waits for at most half a token time.
    fn take(&self, shared: &Shared, has_timeout: bool) -> Result<Arc<[u8]>, RecvTimeoutError> {
        let frame = if has_timeout { self.frames.recv_timeout(shared.token() / 2)? } else { self.frames.recv()? };
        self.bytes.fetch_sub(frame.len(), Ordering::Relaxed);
        Ok(frame)
    }
}

#[cfg(test)]
impl Waiting {
    /// Takes all frames that wait, and returns how many there were.
    pub fn count(&self) -> usize {
        self.frames.try_iter().count()
    }
}

fn may_repeat(shared: &Shared, last_frame_at: Instant) -> bool {
    !shared.is_silent() && ms(last_frame_at.elapsed()) < shared.silence_ms.load(Ordering::Relaxed)
}

/// Whether the other end has closed the connection. A write shows that too late: the first write after the close
/// succeeds, and its data is lost.
fn has_ended(stream: &TcpStream) -> io::Result<bool> {
    match recv(stream.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT) {
        Ok(length) => Ok(length == 0),
        Err(Errno::EAGAIN | Errno::EINTR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

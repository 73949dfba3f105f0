//! Sends and receives frames in batches. The load generator must need less processor time than the target.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use nines_proto::aoe::ETHERTYPE;
use nines_proto::aoe::ata::DATA;
use nines_sys::frames::Frames;
use nines_sys::packet::batch::{BATCH, Batch};
use nines_sys::packet::link::Link;
use nines_sys::packet::{ETHERNET_HEADER, Instruction, PacketSocket};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// The longest wait for frames. After it the caller can check its timers.
const WAIT: Duration = Duration::from_millis(5);

/// A packet socket with buffers for a batch in each direction.
#[derive(Debug)]
pub struct Wire {
    socket: PacketSocket,
    batch: Batch,
    input: Frames,
    output: Frames,
    order: Vec<usize>,
    /// Frames that are written but not sent yet: index and length.
    unsent: Vec<(usize, usize)>,
    /// Frames of the last batch that was received: index and length.
    received: Vec<(usize, usize)>,
}

impl Wire {
    /// Opens an interface. The filter selects the frames to receive.
    ///
    /// # Errors
    /// There is no such interface, or the process has no CAP_NET_RAW.
    pub fn open(link: &Link, filter: &[Instruction]) -> io::Result<Self> {
        let socket = PacketSocket::open(ETHERTYPE, filter)?;
        socket.set_buffers(64 << 20)?;
        socket.set_receive_timeout(WAIT)?;
        // Old kernels do not support this. Without it, sending only takes more time.
        let _ = socket.bypass_queue(true);
        socket.bind(link.index)?;
        let length = (link.mtu + ETHERNET_HEADER).max(DATA + 24);
        let frames = || Frames::new(BATCH, DATA, length);
        let input = frames()?;
        let output = frames()?;
        let unsent = Vec::with_capacity(BATCH);
        let received = Vec::with_capacity(BATCH);
        Ok(Self { socket, batch: Batch::default(), input, output, order: (0..BATCH).collect(), unsent, received })
    }

    /// Adds a frame to the batch, which is sent when it is full, or by [`flush`](Self::flush). `write` fills the buffer
    /// and returns the frame's length. The buffer is not cleared first: it still contains an earlier frame.
    ///
    /// # Errors
    /// The interface fails.
    pub fn send(&mut self, write: impl FnOnce(&mut [u8]) -> usize) -> io::Result<()> {
        let frame = self.unsent.len();
        let length = write(self.output.bytes_mut(frame));
        self.unsent.push((frame, length));
        if self.unsent.len() == BATCH { self.flush() } else { Ok(()) }
    }

    /// Sends the batch. Frames are dropped if the interface is down or has no memory for them.
    ///
    /// # Errors
    /// The interface fails.
    pub fn flush(&mut self) -> io::Result<()> {
        send_all(&self.socket, &mut self.batch, &self.output, &self.unsent)?;
        self.unsent.clear();
        Ok(())
    }

    /// Waits a moment for frames and calls `handle` with each.
    ///
    /// # Errors
    /// The interface fails.
    pub fn receive(&mut self, mut handle: impl FnMut(&[u8])) -> io::Result<()> {
        self.receive_batch()?;
        for (frame, length) in &self.received {
            // A frame that is longer than the buffer cannot be an answer to this program.
            if let Some(bytes) = self.input.bytes(*frame).get(..*length) {
                handle(bytes);
            }
        }
        Ok(())
    }

    /// Waits a moment for frames and answers them. `answer` gets a frame and its length, overwrites it with the answer,
    /// and returns the new length.
    ///
    /// # Errors
    /// The interface fails.
    pub fn answer(&mut self, mut answer: impl FnMut(&mut [u8], usize) -> Option<usize>) -> io::Result<()> {
        self.receive_batch()?;
        let input = &mut self.input;
        self.received.retain_mut(|(frame, length)| match answer(input.bytes_mut(*frame), *length) {
            Some(answered) => {
                *length = answered;
                true
            }
            None => false,
        });
        send_all(&self.socket, &mut self.batch, &self.input, &self.received)
    }

    /// Waits a moment for frames, and lists them in `received`.
    fn receive_batch(&mut self) -> io::Result<()> {
        self.received.clear();
        let note = |frame, length| self.received.push((frame, length));
        match self.socket.receive_batch(&mut self.batch, &mut self.input, &self.order, note) {
            Err(error) if !idle(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

/// Whether the error only means that there was no frame, or that the interface is down for a moment.
fn idle(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, NetworkDown, WouldBlock};
    [WouldBlock, Interrupted, NetworkDown].contains(&error.kind())
}

fn send_all(socket: &PacketSocket, batch: &mut Batch, frames: &Frames, these: &[(usize, usize)]) -> io::Result<()> {
    let mut rest = these;
    while !rest.is_empty() {
        match socket.send_batch(batch, frames, rest) {
            Ok(sent) => rest = &rest[sent..],
            Err(error) => match Errno::try_from(error)? {
                Errno::EAGAIN => {
                    let mut fds = [PollFd::new(socket.as_fd(), PollFlags::POLLOUT)];
                    poll(&mut fds, PollTimeout::from(1_u8))?;
                }
                // Drop one frame, as a network does. The sender repeats it when no answer comes.
                Errno::ENOBUFS | Errno::ENETDOWN => rest = &rest[1..],
                Errno::EINTR => {}
                errno => return Err(errno.into()),
            },
        }
    }
    Ok(())
}

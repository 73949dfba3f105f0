//! The pool of frame buffers. The answer is written into the buffer of its request, so a buffer stays in use until the
//! answer has been sent. If a frame gets no answer, its buffer is freed at once.

use anyhow::Context;
use nines_cli::log;
use nines_proto::aoe::ata;
use nines_sys::disk::{Engine, Kind};
use nines_sys::frames::Frames;
use nines_sys::packet::ETHERNET_HEADER;
use nines_sys::packet::batch::BATCH;

use crate::args::table::MOST as EXPORTS;
use crate::interface::{Interface, Interfaces};
use crate::slots::id;

/// The fewest frame buffers in a pool, however small the targets' queues are.
const MIN_FRAMES: usize = 256;
/// The most frame buffers in a pool. This many still fit into the memory of a small machine.
const MAX_FRAMES: usize = 1024;
/// The MTU of jumbo frames. Frame buffers are at least this long, so they seldom have to be replaced when an MTU is
/// raised.
const JUMBO: usize = 9000;

id! {
    /// The index of a frame buffer. It also identifies the request in that buffer.
    FrameId
}

/// All frames, and the engine that moves their data to and from the disks.
#[derive(Debug)]
pub(super) struct FramePool {
    /// Owns the frames' memory.
    pub engine: Engine,
    count: usize,
    free: Vec<FrameId>,
    /// The buffer length that is needed for the largest MTU of all interfaces.
    needed: usize,
}

impl FramePool {
    /// Allocates the memory for about `count` frames.
    ///
    /// # Errors
    /// There is not enough memory, or the kernel allows neither io_uring nor threads.
    pub fn new(kind: Option<Kind>, count: usize) -> anyhow::Result<Self> {
        let count = count.clamp(MIN_FRAMES, MAX_FRAMES);
        let needed = ETHERNET_HEADER + JUMBO;
        let free = (0..count).rev().map(FrameId::from).collect();
        Ok(Self { engine: engine(kind, count, needed)?, count, free, needed })
    }

    /// How many frames there are, free or in use.
    pub fn count(&self) -> usize {
        self.count
    }

    /// How many frames are free.
    pub fn free(&self) -> usize {
        self.free.len()
    }

    /// Whether no frame is in use.
    pub fn all_free(&self) -> bool {
        self.free.len() == self.count
    }

    pub fn can_receive(&self) -> bool {
        !self.free.is_empty() && !self.is_too_short()
    }

    fn is_too_short(&self) -> bool {
        self.needed > self.engine.frames().length()
    }

    /// The largest MTU whose frames fit into the buffers.
    pub fn mtu(&self) -> usize {
        self.engine.frames().length() - ETHERNET_HEADER
    }

    pub fn bytes(&self, frame: FrameId) -> &[u8] {
        self.engine.frames().bytes(frame.into())
    }

    pub fn bytes_mut(&mut self, frame: FrameId) -> &mut [u8] {
        self.engine.frames_mut().bytes_mut(frame.into())
    }

    /// Takes a free frame.
    pub fn take(&mut self) -> Option<FrameId> {
        self.free.pop()
    }

    /// Makes a frame free: its answer has been sent, or there is none.
    pub fn release(&mut self, frame: FrameId) {
        self.free.push(frame);
    }

    /// Receives up to a batch of frames. Adds each to `received`, with its length on the network. If that length
    /// exceeds the buffer, the frame was truncated.
    pub fn receive(&mut self, interface: &mut Interface, received: &mut Vec<(FrameId, usize)>) {
        for _ in 0..BATCH {
            // Use the frame that was released last, because it is probably still in the CPU's cache.
            let Some(frame) = self.free.last().copied() else { return };
            let Some(length) = interface.receive(self.bytes_mut(frame)) else { return };
            self.free.pop();
            received.push((frame, length));
        }
    }

    /// Computes the buffer length that the largest MTU of the interfaces needs. If the buffers are too short, no frame
    /// is received until [`grow`](Self::grow) has replaced them.
    pub fn fit(&mut self, interfaces: &Interfaces) {
        let mtu = interfaces.iter().filter_map(|(_, interface)| interface.link()).map(|link| link.mtu).max();
        self.needed = ETHERNET_HEADER + mtu.unwrap_or(0).max(JUMBO);
    }

    /// Replaces the frame buffers if they are too short and none is in use.
    ///
    /// # Errors
    /// There is not enough memory.
    pub fn grow(&mut self) -> anyhow::Result<()> {
        if self.is_too_short() && self.all_free() {
            // Keep the engine, because the sandbox may refuse a new one.
            self.engine.renew(frames(self.count, self.needed)?);
        }
        Ok(())
    }
}

fn frames(count: usize, length: usize) -> anyhow::Result<Frames> {
    // Allocate one extra sector, so that a frame that is slightly too long is not truncated.
    Frames::new(count, ata::DATA, length + 512).context("cannot allocate memory for frames")
}

/// Starts the engine `kind`. `None`: io_uring, or threads if the kernel refuses io_uring.
fn engine(kind: Option<Kind>, count: usize, length: usize) -> anyhow::Result<Engine> {
    let kinds: &[Kind] = match &kind {
        Some(kind) => std::slice::from_ref(kind),
        None => &[Kind::Ring, Kind::Threads],
    };
    let mut refused = None;
    for kind in kinds {
        match Engine::new(*kind, frames(count, length)?, count + EXPORTS) {
            Ok(engine) => {
                if let Some(refused) = refused {
                    log(format_args!("{refused}; using {kind}"));
                }
                return Ok(engine);
            }
            Err(error) => refused = Some(format!("{kind}: {}", nines_cli::cause(&error))),
        }
    }
    Err(anyhow::Error::msg(refused.unwrap_or_default()))
}

//! Collects the answers that are ready to be sent, so that each interface can send them in batches.

use super::frames::{FrameId, FramePool};
use crate::export::ExportId;
use crate::interface::{InterfaceId, Interfaces};

/// An answer that needs no disk I/O. It may have to wait for a save of the state or for an exclusion before it is sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reply {
    pub export: ExportId,
    pub interface: InterfaceId,
    pub frame: FrameId,
    pub length: usize,
}

/// A queue of answers for each interface.
#[derive(Debug)]
pub(super) struct Outbox {
    /// For each interface, the frames to send and the lengths of the answers in them.
    queues: Vec<Vec<(usize, usize)>>,
    /// The total number of frames, which is the capacity of each queue.
    most: usize,
}

impl Outbox {
    pub fn new(most: usize) -> Self {
        Self { queues: Vec::new(), most }
    }

    /// Queues the answer in a frame.
    pub fn queue(&mut self, interface: InterfaceId, frame: FrameId, length: usize) {
        let interface = usize::from(interface);
        if self.queues.len() <= interface {
            self.queues.resize_with(interface + 1, || Vec::with_capacity(self.most));
        }
        self.queues[interface].push((frame.into(), length));
    }

    /// Sends all queued answers, and frees their frames.
    pub fn send(&mut self, frames: &mut FramePool, interfaces: &mut Interfaces) {
        for (id, interface) in interfaces.iter_mut() {
            if let Some(queue) = self.queues.get_mut(usize::from(id)).filter(|queue| !queue.is_empty()) {
                interface.send(frames.engine.frames(), queue);
                for (frame, _) in queue.drain(..) {
                    frames.release(frame.into());
                }
            }
        }
    }
}

//! The record that the event loop keeps of each disk request, from its parsing to its answer, and the table of them
//! all.

use std::ops::{Index, IndexMut};
use std::time::Instant;

use nines_proto::mac::Mac;

use crate::ata::{Extent, Failure};
use crate::export::ExportId;
use crate::interface::InterfaceId;
use crate::serve::frames::FrameId;
use crate::stats::ClientId;
use crate::store::Durability;
use crate::target::Pending;

/// What the disk has to do.
#[derive(Debug, Clone, Copy)]
pub enum Work {
    Read(Extent),
    Write(Extent),
    Flush,
    /// A discard. Its sector ranges are in the frame, after the ATA registers.
    Trim,
}

impl Work {
    pub fn extent(self) -> Option<Extent> {
        match self {
            Self::Read(extent) | Self::Write(extent) => Some(extent),
            Self::Flush | Self::Trim => None,
        }
    }

    /// Bytes to read or write.
    pub fn length(self) -> usize {
        self.extent().map_or(0, Extent::length)
    }

    /// What the client is told if the disk has failed to do the work.
    pub fn failure(self) -> Failure {
        match self {
            Self::Read(_) => Failure::UNREADABLE,
            Self::Write(_) | Self::Flush | Self::Trim => Failure::FAULT,
        }
    }

    /// The name of the work, for messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read(_) => "read",
            Self::Write(_) => "write",
            Self::Flush => "flush",
            Self::Trim => "trim",
        }
    }
}

/// A request, from its admission to its answer.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    pub(super) export: ExportId,
    pub(super) interface: InterfaceId,
    pub(super) client: ClientId,
    pub(super) work: Work,
    /// When its frame was received.
    pub(super) arrived: Instant,
    /// The answer, which waits for the disk.
    pub(super) pending: Pending,
    /// The bytes transferred so far or, for a trim, the number of ranges discarded so far.
    pub(super) progress: usize,
    /// At least a part of the request has been submitted to the disk.
    pub(super) begun: bool,
    /// How the write is made durable. It is set when the write is submitted to the disk.
    pub(super) durability: Durability,
    /// A flush failed after this request began. Its data may be lost, and later flushes would not report the loss.
    pub(super) lost: bool,
    /// The next request of the same job.
    pub(super) next: Option<FrameId>,
    /// The request must not be merged with others, because a merged job that contained it has failed.
    pub(super) alone: bool,
}

impl Request {
    pub fn new(
        export: ExportId,
        interface: InterfaceId,
        client: ClientId,
        arrived: Instant,
        work: Work,
        pending: Pending,
    ) -> Self {
        Self {
            export,
            interface,
            client,
            work,
            arrived,
            pending,
            progress: 0,
            begun: false,
            durability: Durability::None,
            lost: false,
            next: None,
            alone: false,
        }
    }

    pub fn arrived(&self) -> Instant {
        self.arrived
    }

    pub fn export(&self) -> ExportId {
        self.export
    }

    /// The Ethernet address of the host that sent the request.
    pub fn host(&self) -> Mac {
        self.pending.client()
    }

    /// Whether `next` may follow this request in the same job.
    pub(super) fn joins(&self, next: &Self) -> bool {
        let whole = |request: &Self| request.progress == 0 && !request.alone;
        let is_adjacent = match (self.work, next.work) {
            (Work::Read(one), Work::Read(next)) | (Work::Write(one), Work::Write(next)) => {
                one.range().end == next.first
            }
            _ => false,
        };
        is_adjacent && self.export == next.export && whole(self) && whole(next)
    }
}

/// All requests. The index of a request is the frame that it came in.
#[derive(Debug)]
pub(super) struct Table(Box<[Option<Request>]>);

impl Table {
    pub fn new(frames: usize) -> Self {
        Self(vec![None; frames].into())
    }

    pub fn iter(&self) -> impl Iterator<Item = &Request> {
        self.0.iter().flatten()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Request> {
        self.0.iter_mut().flatten()
    }
}

impl Index<FrameId> for Table {
    type Output = Option<Request>;

    fn index(&self, frame: FrameId) -> &Option<Request> {
        &self.0[usize::from(frame)]
    }
}

impl IndexMut<FrameId> for Table {
    fn index_mut(&mut self, frame: FrameId) -> &mut Option<Request> {
        &mut self.0[usize::from(frame)]
    }
}

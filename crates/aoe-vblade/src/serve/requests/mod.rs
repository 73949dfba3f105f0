//! Requests for the disks, from their admission to their answer.
//!
//! A request owns its frame until its answer has been sent. It starts at once, or after earlier requests that overlap
//! it ([`Order`](crate::order::Order)). The module `jobs` starts it, and `results` answers it. A write that does not
//! sync itself waits for a flush, see `flush`.

mod flush;
mod jobs;
mod pack;
mod request;
mod results;
#[cfg(test)]
pub(super) mod tests;

use std::time::Instant;

use anyhow::Context;
use nines_proto::aoe::trim::{Range, Ranges};
use nines_proto::aoe::{SECTOR, ata};
use nines_sys::disk::{Done, PARTS, Part};

use super::exports::Exports;
use super::frames::{FrameId, FramePool};
use super::outbox::Outbox;
use crate::args::table::MOST as EXPORTS;
use crate::export::ExportId;
use crate::order::{Access, Admission};

pub(super) use request::{Request, Work};

use request::Table;
use results::Answered;

/// The requests in flight, for all exports.
#[derive(Debug)]
pub(super) struct Requests {
    pub frames: FramePool,
    pub outbox: Outbox,
    table: Table,
    /// Requests that may start.
    ready: Vec<FrameId>,
    /// Exports that may have to start a flush.
    dirty: Vec<ExportId>,
    /// Requests whose answers have been queued and not yet been sent.
    answered: Vec<Answered>,
    /// The cached time. It is updated when frames or disk results arrive, and when answers are sent.
    now: Instant,
    /// Reusable lists, empty between two calls. They avoid a memory allocation for each request.
    spare: ReusableLists,
}

#[derive(Debug)]
struct ReusableLists {
    starting: Vec<FrameId>,
    parts: Vec<Part>,
    flushed: Vec<u32>,
    done: Vec<Done>,
}

impl Requests {
    pub fn new(frames: FramePool) -> Self {
        let count = frames.count();
        Self {
            outbox: Outbox::new(count),
            table: Table::new(count),
            ready: Vec::with_capacity(count),
            dirty: Vec::with_capacity(count),
            answered: Vec::with_capacity(count),
            now: Instant::now(),
            spare: ReusableLists {
                starting: Vec::with_capacity(count),
                parts: Vec::with_capacity(PARTS),
                flushed: Vec::with_capacity(count),
                done: Vec::with_capacity(count + EXPORTS),
            },
            frames,
        }
    }

    /// The cached time from the last call of `read_clock`.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Reads the clock. This is done once for a batch of frames, and not for each frame.
    pub fn read_clock(&mut self) {
        self.now = Instant::now();
    }

    /// Whether `is_selected` is true for any request.
    pub fn any(&self, is_selected: impl Fn(&Request) -> bool) -> bool {
        self.table.iter().any(is_selected)
    }

    /// Accepts the request in `frame`. It starts at once, or after the earlier requests that overlap it.
    pub fn admit(&mut self, exports: &mut Exports, frame: FrameId, request: Request) {
        let shares_frames = exports.served().len() > 1;
        let Request { export: id, client, work, .. } = request;
        let export = &mut exports[id];
        if export.clients.queued() == 0 {
            export.note_progress(self.now);
        }
        // A hung disk never frees its frames. Drop its new requests once it holds more frames than are still free.
        let holds_too_many = export.clients.queued() > self.frames.free();
        if shares_frames && export.hangs(self.now) && holds_too_many {
            export.clients.tally(client).ignored += 1;
            return self.frames.release(frame);
        }

        export.clients.queue(client);
        self.table[frame] = Some(request);
        let (sectors, access) = match work {
            Work::Read(extent) => (extent.range(), Access::Read),
            Work::Write(extent) => (extent.range(), Access::Write),
            // A trim can name several ranges. For ordering, it is one write from its first sector to its last.
            Work::Trim => (self.trimmed(frame), Access::Write),
            Work::Flush => return self.admit_flush(exports, frame),
        };
        let export = &mut exports[id];
        let Admission { runs, repeats } = export.order.add(token(frame), &sectors, access, client.into());
        export.clients.tally(client).duplicates += u64::from(repeats);
        if runs {
            self.ready.push(frame);
        }
    }

    /// Drops the requests for which `is_selected` is true, unless they were submitted to the disk. They get no answer.
    pub fn withdraw(&mut self, exports: &mut Exports, is_selected: impl Fn(&Exports, &Request) -> bool) {
        for frame in (0..self.frames.count()).map(FrameId::from) {
            let Some(request) = self.table[frame] else { continue };
            if request.begun || !is_selected(exports, &request) {
                continue;
            }
            self.table[frame] = None;
            let clients = &mut exports[request.export].clients;
            clients.leave(request.client);
            clients.tally(request.client).ignored += 1;
            self.frames.release(frame);
            // The request may be on the ready list, for example because this loop has dropped a request before it.
            self.ready.retain(|ready| *ready != frame);
            self.unblock_overlapping(exports, request.export, frame);
        }
    }

    /// Submits all ready requests and all due flushes to the disks.
    ///
    /// # Errors
    /// The kernel refuses the engine's requests, which should not happen.
    pub fn start(&mut self, exports: &mut Exports) -> anyhow::Result<()> {
        self.start_ready(exports);
        self.start_flushes(exports);
        self.frames.engine.submit().context(self.frames.engine.kind())
    }

    /// Waits until a disk job completes. Returns at once if no job is in flight.
    ///
    /// # Errors
    /// The kernel refuses to wait, which should not happen.
    pub fn wait(&mut self) -> anyhow::Result<()> {
        if self.frames.engine.in_flight() == 0 {
            return Ok(());
        }
        self.frames.engine.wait().context(self.frames.engine.kind())
    }

    /// The ranges that a trim names. The target has checked that they are on the disk.
    fn ranges(&self, frame: FrameId) -> impl Iterator<Item = Range> + '_ {
        let sectors = self.table[frame].map_or(0, |request| request.pending.count());
        let data = &self.frames.bytes(frame)[ata::DATA..][..usize::from(sectors) * SECTOR];
        Ranges::parse(data).iter()
    }

    /// The smallest range of sectors that contains all ranges of a trim.
    fn trimmed(&self, frame: FrameId) -> std::ops::Range<u64> {
        let first = self.ranges(frame).map(|range| range.first).min().unwrap_or(0);
        let end = self.ranges(frame).map(Range::end).max().unwrap_or(0);
        first..end.max(first)
    }
}

/// The number that identifies a request to the engine and to `Order`: the number of its frame. For a flush it is the
/// number of the export plus the total number of frames.
#[expect(clippy::cast_possible_truncation, reason = "there are a few thousand at most")]
fn token(number: impl Into<usize>) -> u32 {
    number.into() as u32
}

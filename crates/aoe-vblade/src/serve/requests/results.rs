//! Handles the results of disk jobs: repeats what was transferred only in part, lets a write wait for its flush, and
//! queues and sends the answers.

use std::io;
use std::time::Instant;

use nines_proto::aoe::{SECTOR, ata};
use nines_sys::disk::Done;

use super::request::{Request, Work};
use super::{Requests, token};
use crate::ata::Failure;
use crate::export::{Export, ExportId};
use crate::interface::Interfaces;
use crate::serve::exports::Exports;
use crate::serve::frames::FrameId;
use crate::stats::ClientId;
use crate::store::Durability;

/// What the statistics need to know about a request after its answer has been queued.
#[derive(Debug, Clone, Copy)]
pub(super) struct Answered {
    export: ExportId,
    client: ClientId,
    arrived: Instant,
    read: bool,
    /// How the write was made durable. `None` for other requests.
    durability: Option<Durability>,
}

impl Requests {
    /// Collects and handles the results of completed disk jobs. Returns whether there were any.
    pub fn complete(&mut self, exports: &mut Exports) -> bool {
        let mut done = std::mem::take(&mut self.spare.done);
        self.frames.engine.finished(&mut done);
        let any = !done.is_empty();
        if any {
            // Update the cached time, because `answer` records it as the disk's last progress.
            self.read_clock();
        }
        for Done { token, result } in done.drain(..) {
            // A request's token is its frame. A flush's token is the number of frames plus the id of its export.
            match (token as usize).checked_sub(self.frames.count()) {
                Some(export) => self.flush_ended(exports, export.into(), result.map(drop)),
                None => self.job_ended(exports, FrameId::from(token as usize), result),
            }
        }
        self.spare.done = done;
        any
    }

    /// Handles the result of the job that begins with the request in `frame`.
    fn job_ended(&mut self, exports: &mut Exports, frame: FrameId, result: io::Result<usize>) {
        let Some(request) = &mut self.table[frame] else { return };
        if matches!(request.work, Work::Write(_)) {
            exports[request.export].commit.write_ended();
        }
        match (request.work, result) {
            (_, Err(error)) => self.job_failed(exports, frame, error),
            (Work::Trim, Ok(_)) => {
                request.progress += 1;
                self.ready.push(frame);
            }
            (_, Ok(0)) => self.job_failed(exports, frame, io::ErrorKind::UnexpectedEof.into()),
            (_, Ok(bytes)) => self.bytes_moved(exports, frame, bytes),
        }
    }

    /// Credits the transferred `bytes` to the requests of a job. After a short transfer, the rest is submitted again.
    pub(super) fn bytes_moved(&mut self, exports: &mut Exports, frame: FrameId, mut bytes: usize) {
        let mut next = Some(frame);
        while let Some(frame) = next {
            let Some(request) = &mut self.table[frame] else { return };
            next = request.next.take();
            let length = request.work.length();
            let here = bytes.min(length - request.progress);
            bytes -= here;
            request.progress += here;
            if request.progress == length {
                self.end(exports, frame, Ok(()));
            } else if here % SECTOR != 0 {
                // The transfer stopped in the middle of a sector, where direct I/O cannot continue.
                self.end(exports, frame, Err(io::ErrorKind::UnexpectedEof.into()));
            } else {
                self.ready.push(frame);
            }
        }
    }

    /// Handles a failed job. The requests of a merged job are retried one by one, because the error may concern only
    /// one of them.
    pub(super) fn job_failed(&mut self, exports: &mut Exports, frame: FrameId, error: io::Error) {
        let was_interrupted = error.kind() == io::ErrorKind::Interrupted;
        let Some(Request { next, .. }) = self.table[frame] else { return };
        if next.is_none() && !was_interrupted {
            return self.end(exports, frame, Err(error));
        }
        let mut next = Some(frame);
        while let Some(frame) = next {
            let Some(request) = &mut self.table[frame] else { return };
            next = request.next.take();
            request.alone |= !was_interrupted;
            self.ready.push(frame);
        }
    }

    /// Handles a request whose I/O has ended: answers it now or after a flush, and unblocks overlapping requests.
    pub(super) fn end(&mut self, exports: &mut Exports, frame: FrameId, result: io::Result<()>) {
        let Some(Request { export: id, work, durability, lost, .. }) = self.table[frame] else { return };
        let is_durable = match work {
            Work::Read(_) => true,
            Work::Write(_) => matches!(durability, Durability::Each | Durability::Synchronous),
            Work::Flush | Work::Trim => false,
        };
        let needs_flush = match work {
            Work::Trim => true,
            Work::Write(_) => durability == Durability::Flush,
            Work::Read(_) | Work::Flush => false,
        };
        let result = match result {
            Ok(()) if lost && !is_durable => Err(Failure::FAULT),
            Ok(()) => Ok(()),
            Err(error) => {
                exports[id].report_failure(work.name(), work.extent(), &error);
                Err(work.failure())
            }
        };

        let mut next = Some(frame);
        while let Some(frame) = next {
            let Some(request) = &mut self.table[frame] else { return };
            request.begun = true;
            request.durability = durability;
            count(&mut exports[id], request.client, work);
            self.unblock_overlapping(exports, id, frame);
            next = self.take_retransmission(frame);
            if result.is_ok() && needs_flush {
                self.await_flush(exports, id, frame);
            } else {
                self.answer(exports, frame, result);
            }
        }
    }

    /// Removes a retransmission of the finished write in `frame` from the ready list, and returns it. A retransmission has
    /// the same sectors and bytes, so the caller answers it without writing to the disk again.
    ///
    /// Linux repeats a late write ten times a second, and heeds only the answer to the last copy. If each copy went to a
    /// disk that takes a second for a write, that answer would come after ten seconds, when the host has given the disk up.
    fn take_retransmission(&mut self, frame: FrameId) -> Option<FrameId> {
        let last = *self.ready.last()?;
        let waiting_write = self.written_by(last)?;
        let finished_write = self.written_by(frame)?;
        if waiting_write == finished_write { self.ready.pop() } else { None }
    }

    /// The export, the first sector and the data of the write in `frame`. `None`: it is no write.
    fn written_by(&self, frame: FrameId) -> Option<(ExportId, u64, &[u8])> {
        let Request { export, work: Work::Write(extent), .. } = self.table[frame]? else { return None };
        Some((export, extent.first, &self.frames.bytes(frame)[ata::DATA..][..extent.length()]))
    }

    /// Marks as ready the requests that waited only for the request in `frame`.
    pub(super) fn unblock_overlapping(&mut self, exports: &mut Exports, export: ExportId, frame: FrameId) {
        let ready = &mut self.ready;
        exports[export].order.done(token(frame), |request| ready.push(FrameId::from(request as usize)));
    }

    /// Ends a request, and queues its answer.
    pub(super) fn answer(&mut self, exports: &mut Exports, frame: FrameId, result: Result<(), Failure>) {
        let Some(request) = self.table[frame].take() else { return };
        let Request { export: id, interface, client, work, arrived, pending, durability, .. } = request;
        let export = &mut exports[id];
        export.note_progress(self.now);
        export.clients.leave(client);
        export.clients.tally(client).errors += u64::from(result.is_err());
        let read = matches!(work, Work::Read(_));
        let durability = matches!(work, Work::Write(_)).then_some(durability);
        self.answered.push(Answered { export: id, client, arrived, read, durability });
        let length = pending.finish(result, self.frames.bytes_mut(frame));
        self.outbox.queue(interface, frame, length);
    }

    /// Sends the answers. Reads the clock only once for all of them, and notes how long each took.
    pub fn send(&mut self, exports: &mut Exports, interfaces: &mut Interfaces) {
        self.outbox.send(&mut self.frames, interfaces);
        if self.answered.is_empty() {
            return;
        }
        self.read_clock();
        for Answered { export, client, arrived, read, durability } in self.answered.drain(..) {
            if let Some(export) = exports.get_mut(export) {
                let time = self.now.duration_since(arrived);
                export.clients.took(client, read, time);
                if let Some(durability) = durability {
                    export.commit.took(durability == Durability::Flush, time);
                }
            }
        }
    }
}

/// Adds a completed request to the counters of its export and of its client.
fn count(export: &mut Export, client: ClientId, work: Work) {
    let counters = &mut export.counters;
    let tally = export.clients.tally(client);
    match work {
        Work::Read(extent) => {
            counters.reads += 1;
            counters.sectors_read += u64::from(extent.sectors);
            tally.reads += 1;
            tally.bytes_read += extent.length() as u64;
        }
        Work::Write(extent) => {
            counters.writes += 1;
            counters.sectors_written += u64::from(extent.sectors);
            tally.writes += 1;
            tally.bytes_written += extent.length() as u64;
        }
        Work::Trim => {
            counters.trims += 1;
            tally.trims += 1;
        }
        // Flushes are counted in `flush_ended`.
        Work::Flush => {}
    }
}

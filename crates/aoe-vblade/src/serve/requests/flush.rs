//! Starts the flushes of the disks, and answers the requests that waited for them. A flush makes all writes of an
//! export durable that had ended when it began. [`Commit`](crate::commit::Commit) decides when one is due.

use std::io;

use nines_sys::disk::Job;

use super::request::{Request, Work};
use super::{Requests, token};
use crate::export::ExportId;
use crate::serve::exports::Exports;
use crate::serve::frames::FrameId;

impl Requests {
    /// Accepts a client's FLUSH command. It is answered after the next flush.
    pub(super) fn admit_flush(&mut self, exports: &mut Exports, frame: FrameId) {
        let Some(request) = &mut self.table[frame] else { return };
        request.begun = true;
        let export = request.export;
        self.await_flush(exports, export, frame);
    }

    /// Queues a request that is answered when the next flush has ended.
    pub(super) fn await_flush(&mut self, exports: &mut Exports, export: ExportId, frame: FrameId) {
        let is_first = exports[export].commit.add(token(frame));
        if is_first {
            self.dirty.push(export);
        }
    }

    /// Starts the flushes that are due.
    pub(super) fn start_flushes(&mut self, exports: &mut Exports) {
        let mut dirty = std::mem::take(&mut self.dirty);
        // An export stays on the list only while its flush waits for writes in flight.
        dirty.retain(|id| {
            if !exports[*id].commit.begin() {
                return exports[*id].commit.is_flush_delayed();
            }
            self.start_flush(exports, *id);
            false
        });
        // `flush_ended` may have added exports to `self.dirty` during the loop above. Keep them.
        dirty.append(&mut self.dirty);
        self.dirty = dirty;
    }

    fn start_flush(&mut self, exports: &mut Exports, id: ExportId) {
        let store = &exports[id].store;
        let job = Job::Sync { data: !store.syncs_timestamps() };
        // The tokens below the number of frames belong to requests.
        let token = token(self.frames.count() + usize::from(id));
        if let Err(error) = self.frames.engine.start(store.file(), &job, token) {
            self.flush_ended(exports, id, Err(error));
        }
    }

    /// Answers the requests that a flush has covered. If the flush has failed, all submitted writes fail too, except
    /// those that sync themselves. Linux drops the data that it could not write and reports the error only once, so a
    /// later flush would succeed although the data is lost.
    pub(super) fn flush_ended(&mut self, exports: &mut Exports, id: ExportId, result: io::Result<()>) {
        let Some(export) = exports.get_mut(id) else { return };
        if let Err(error) = &result {
            export.report_failure(Work::Flush.name(), None, error);
        }
        let result = result.map_err(|_| Work::Flush.failure());
        let mut flushed = std::mem::take(&mut self.spare.flushed);
        let needs_another = export.commit.end(result.is_err(), |request| flushed.push(request));
        if needs_another {
            self.dirty.push(id);
        }
        if result.is_err() {
            for request in self.table.iter_mut().filter(|request| request.export == id && request.begun) {
                request.lost = true;
            }
        }

        for frame in flushed.drain(..).map(|request| FrameId::from(request as usize)) {
            if let Some(Request { work: Work::Flush, client, .. }) = self.table[frame] {
                exports[id].counters.flushes += 1;
                exports[id].clients.tally(client).flushes += 1;
            }
            self.answer(exports, frame, result);
        }
        self.spare.flushed = flushed;
    }
}

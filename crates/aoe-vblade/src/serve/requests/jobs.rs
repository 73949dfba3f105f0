//! Disk jobs. A job is one request, or several requests for adjacent sectors that are merged.
//!
//! If a host reads or writes more than fits into a frame, it sends several requests. Requests for adjacent sectors that
//! are ready at the same time are merged into one job. With frames of 1500 bytes, a page of 4096 bytes takes four
//! requests, and the merged job needs only one durable write.

use std::io;

use nines_proto::aoe::trim::Range;
use nines_proto::aoe::{SECTOR, ata, sectors_per_frame};
use nines_sys::disk::{Job, PARTS, Part};

use super::pack::pack;
use super::request::{Request, Work};
use super::{Requests, token};
use crate::export::{Export, ExportId};
use crate::interface::Interfaces;
use crate::serve::exports::Exports;
use crate::serve::frames::FrameId;
use crate::store::Durability;

/// Bytes in a block of most file systems.
const BLOCK: u64 = 4096;

/// What has become of a job at its start.
enum Started {
    /// The page cache has served it.
    Done,
    /// The engine will report its result.
    InFlight,
}

impl Requests {
    /// How many requests are ready to start.
    pub fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Whether more requests should be merged into the next job: the job has room, or its last write ends in the middle
    /// of a file system block.
    pub fn takes_more(&self, exports: &Exports) -> bool {
        self.ready.len() < PARTS || self.ready.last().is_some_and(|frame| self.ends_within_block(exports, *frame))
    }

    /// Whether a request writes the beginning of a file system's block but not its end. Such a write is slow: the
    /// kernel runs a direct write of a partial block only while no other write to the file is under way.
    fn ends_within_block(&self, exports: &Exports, frame: FrameId) -> bool {
        let Some(Request { export, work: Work::Write(extent), .. }) = self.table[frame] else { return false };
        !exports[export].store.position(extent.range().end).is_multiple_of(BLOCK)
    }

    /// Returns the export of the last ready request if a request for the adjacent sectors is worth waiting for. `None`:
    /// the request does not fill its frame, so the transfer is complete, or the page cache may serve it.
    pub fn export_expecting_more(&self, exports: &Exports, interfaces: &Interfaces) -> Option<ExportId> {
        let last = *self.ready.last()?;
        let Request { export, interface, work, progress, .. } = self.table[last]?;
        if progress != 0 {
            return None;
        }
        let store = &exports[export].store;
        let bypasses_cache =
            if matches!(work, Work::Write(_)) { store.writes_bypass_cache() } else { store.reads_bypass_cache() };
        let link = interfaces[interface].link()?;
        let extent = work.extent()?;
        let fills_frame = extent.sectors == sectors_per_frame(link.mtu);
        if bypasses_cache && fills_frame && self.frames.free() > 0 { Some(export) } else { None }
    }

    /// Starts the requests that are ready. If some of them end at once, also starts those that waited for them.
    pub(super) fn start_ready(&mut self, exports: &mut Exports) {
        while !self.ready.is_empty() {
            self.sort_ready();
            let mut starting = std::mem::take(&mut self.spare.starting);
            std::mem::swap(&mut starting, &mut self.ready);
            let mut rest = &starting[..];
            while !rest.is_empty() {
                let (together, others) = rest.split_at(self.count_mergeable(rest));
                self.start_job(exports, together);
                rest = others;
            }
            starting.clear();
            self.spare.starting = starting;
        }
    }

    /// Sorts the ready requests by sector if they came over several interfaces. A Linux host alternates between its
    /// interfaces frame by frame, but we read one interface after the other. Ready requests may run in any order.
    pub fn sort_ready(&mut self) {
        let table = &self.table;
        let interface = |frame: &FrameId| table[*frame].map(|request| request.interface);
        if self.ready.windows(2).any(|pair| interface(&pair[0]) != interface(&pair[1])) {
            self.ready.sort_unstable_by_key(|frame| {
                let Request { export, work, .. } = table[*frame]?;
                let extent = work.extent()?;
                let is_write = matches!(work, Work::Write(_));
                Some((export, is_write, extent.first))
            });
        }
    }

    /// How many requests from the start of `frames` can be merged into one job.
    pub(super) fn count_mergeable(&self, frames: &[FrameId]) -> usize {
        let joins = |pair: &[FrameId]| match (self.table[pair[0]], self.table[pair[1]]) {
            (Some(one), Some(next)) => one.joins(&next),
            _ => false,
        };
        1 + frames.windows(2).take(PARTS - 1).take_while(|pair| joins(pair)).count()
    }

    /// Starts merged requests, or the rest of a partly done request, as one job with the first request's token.
    fn start_job(&mut self, exports: &mut Exports, together: &[FrameId]) {
        let [frame, ..] = *together else { return };
        let Some(Request { export, work, progress, .. }) = self.table[frame] else { return };
        let Export { store, commit, .. } = &mut exports[export];
        let shares_flush = match work {
            // This counts the write for the next choice.
            Work::Write(_) => commit.next_write_shares_flush(),
            Work::Read(_) | Work::Flush | Work::Trim => false,
        };
        let durability = store.durability(shares_flush);
        for (at, frame) in together.iter().enumerate() {
            if let Some(request) = &mut self.table[*frame] {
                request.begun = true;
                request.next = together.get(at + 1).copied();
                // If an earlier part of this write needs a flush, keep that: the whole request must wait for the flush.
                if request.progress == 0 || request.durability != Durability::Flush {
                    request.durability = durability;
                }
            }
        }

        let result = match work {
            Work::Flush => return,
            Work::Read(extent) | Work::Write(extent) => {
                let mut parts = std::mem::take(&mut self.spare.parts);
                parts.extend(together.iter().filter_map(|frame| self.rest_of(*frame)));
                if matches!(work, Work::Write(_)) && exports[export].store.writes_bypass_cache() {
                    pack(self.frames.engine.frames_mut(), &mut parts);
                }
                let offset = exports[export].store.position(extent.first) + progress as u64;
                let result = self.transfer(exports, frame, &parts, offset);
                parts.clear();
                self.spare.parts = parts;
                result
            }
            Work::Trim => {
                let next = self.ranges(frame).nth(progress);
                let Some(Range { first, sectors }) = next else { return self.end(exports, frame, Ok(())) };
                let store = &exports[export].store;
                let job = Job::Discard { offset: store.position(first), length: u64::from(sectors) * SECTOR as u64 };
                self.frames.engine.start(store.file(), &job, token(frame)).map(|()| Started::InFlight)
            }
        };
        match result {
            Ok(Started::InFlight) => {}
            Ok(Started::Done) => {
                for frame in together {
                    self.end(exports, *frame, Ok(()));
                }
            }
            Err(error) => self.job_failed(exports, frame, error),
        }
    }

    /// The part of a request's data that has not been read or written yet, and the frame that contains it.
    fn rest_of(&self, frame: FrameId) -> Option<Part> {
        let Request { work, progress, .. } = self.table[frame]?;
        Some(Part { frame: frame.into(), range: ata::DATA + progress..ata::DATA + work.length() })
    }

    /// Reads or writes `parts`, through the page cache at once if that is possible.
    fn transfer(&mut self, exports: &mut Exports, frame: FrameId, parts: &[Part], offset: u64) -> io::Result<Started> {
        let Some(Request { export, work, progress, durability, .. }) = self.table[frame] else {
            return Ok(Started::InFlight);
        };
        let Export { store, commit, .. } = &mut exports[export];
        let engine = &mut self.frames.engine;
        let reads = matches!(work, Work::Read(_));

        if progress == 0 {
            let is_done = if reads {
                store.read_at_once(engine.frames_mut(), parts, offset)
            } else {
                store.write_at_once(engine.frames(), parts, offset)
            };
            if is_done {
                return Ok(Started::Done);
            }
        }

        if reads {
            engine.start(store.file(), &Job::Read { parts, offset }, token(frame))?;
        } else {
            let job = Job::Write { parts, offset, durable: durability == Durability::Each };
            engine.start(store.file_to_write(), &job, token(frame))?;
            commit.write_began();
        }
        Ok(Started::InFlight)
    }
}

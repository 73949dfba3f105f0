//! The receiving half of the event loop. It reads frames from the interfaces, passes each to the target at its AoE
//! address, and carries out what that target decides: ignore the frame, answer it, or queue it for the disk.

use std::time::{Duration, Instant};

use nines_proto::aoe::config::{self, Config};
use nines_proto::aoe::{Command, Flags, Header, ata};
use nines_proto::mac::Mac;

use super::Server;
use super::arrivals::Held;
use super::frames::FrameId;
use super::outbox::Reply;
use super::requests::{Request, Work};
use crate::export::ExportId;
use crate::interface::InterfaceId;
use crate::target::Step;

/// How long to wait for a request for the adjacent sectors. Gigabit Ethernet needs this long to transfer a kilobyte.
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_micros(10);

impl Server {
    /// Receives a batch of frames. Returns whether there were any.
    pub(super) fn receive(&mut self, id: InterfaceId) -> bool {
        let Some(interface) = self.interfaces.get_mut(id) else { return false };
        let mut received = std::mem::take(&mut self.received);
        self.requests.frames.receive(interface, &mut received);
        let any = !received.is_empty();
        if any {
            self.requests.read_clock();
        }
        for (frame, length) in received.drain(..) {
            self.dispatch(id, frame, length);
        }
        self.received = received;
        any
    }

    /// Waits briefly if the next request is likely to be for the adjacent sectors. Both requests are then merged into
    /// one disk job, which is faster than two jobs in spite of the wait.
    pub(super) fn await_neighbours(&mut self) {
        wait_while_growing(Instant::now, || self.receive_neighbours());
    }

    /// Receives frames for the export of the last ready request. Returns how many requests are ready. `None`: no further
    /// request is worth waiting for.
    fn receive_neighbours(&mut self) -> Option<usize> {
        let export = self.requests.export_expecting_more(&self.exports, &self.interfaces)?;
        for at in 0..self.exports[export].interfaces().len() {
            let interface = *self.exports[export].interfaces().get(at)?;
            self.receive(interface);
        }
        self.requests.sort_ready();
        self.requests.takes_more(&self.exports).then_some(self.requests.ready())
    }

    /// Delivers a frame to the targets that it is for.
    pub(super) fn dispatch(&mut self, interface: InterfaceId, frame: FrameId, length: usize) {
        // This is `None` if the frame was longer than its buffer.
        let bytes = self.requests.frames.bytes(frame).get(..length);
        let Some(Ok((header, _))) = bytes.map(Header::parse) else {
            self.interfaces[interface].count_malformed();
            return self.requests.frames.release(frame);
        };
        if header.address.is_wild() {
            for at in 0..self.exports.served().len() {
                let (address, export) = self.exports.served()[at];
                if header.address.reaches(address) && self.exports[export].interfaces().contains(&interface) {
                    self.deliver_copy(export, interface, frame, length);
                }
            }
            return self.requests.frames.release(frame);
        }
        match self.exports.at(header.address) {
            Some(export) if self.exports[export].interfaces().contains(&interface) => {
                self.deliver(export, interface, frame, length);
            }
            Some(_) => self.requests.frames.release(frame),
            None if self.arrivals.awaits(header.address) => {
                let held = Held { address: header.address, interface, frame, length };
                self.arrivals.hold(&mut self.requests.frames, held);
            }
            None => self.requests.frames.release(frame),
        }
    }

    /// Gives one target its own copy of a broadcast frame. If no frame is free, the target gets no copy. That is
    /// harmless, because hosts repeat their broadcasts.
    fn deliver_copy(&mut self, export: ExportId, interface: InterfaceId, frame: FrameId, length: usize) {
        if self.requests.frames.free() == 0 {
            // Send the queued answers to free their frames. A table may have as many exports as there are frames.
            self.send();
        }
        let Some(copy) = self.requests.frames.take() else { return };
        self.scratch[..length].copy_from_slice(&self.requests.frames.bytes(frame)[..length]);
        self.requests.frames.bytes_mut(copy)[..length].copy_from_slice(&self.scratch[..length]);
        self.deliver(export, interface, copy, length);
    }

    /// Delivers a frame to a target, and does what the target decides: ignore it, answer it, or pass it to the disk.
    fn deliver(&mut self, id: ExportId, interface: InterfaceId, frame: FrameId, length: usize) {
        let Self { exports, requests, scratch, .. } = self;
        let export = &mut exports[id];
        if let Some(link) = self.interfaces[interface].link() {
            // If the MTU has just been raised, our frame buffers may still be too short for it. Use the smaller size.
            export.target.set_link(Mac(link.address), link.mtu.min(requests.frames.mtu()));
        }
        export.counters.frames += 1;
        let bytes = &requests.frames.bytes(frame)[..length];
        let source = source(bytes);
        let confirms = confirms_state(bytes);
        let (work, pending) = match export.target.decide(bytes, scratch) {
            Step::Ignore(why) => {
                export.counters.ignored(why);
                export.clients.ignored(source);
                requests.frames.release(frame);
                // The frame may have changed the target even if it is ignored, because its answer may exceed the MTU.
                self.changes.log_change(&mut export.target, source);
                return;
            }
            Step::Answer(length) => {
                let changed = export.target.changed();
                let client = export.clients.id(source);
                let tally = export.clients.tally(client);
                tally.others += 1;
                tally.refused += u64::from(refuses(&scratch[..length]));
                requests.frames.bytes_mut(frame)[..length].copy_from_slice(&scratch[..length]);
                self.changes.log_change(&mut export.target, source);
                let reply = Reply { export: id, interface, frame, length };
                if changed && confirms && self.state.has_files() {
                    self.reply_when_saved(reply);
                } else {
                    self.exclusions.reply(&mut self.requests, &mut self.exports, reply);
                }
                return;
            }
            Step::Read(extent, pending) => (Work::Read(extent), pending),
            Step::Write(extent, _, pending) => (Work::Write(extent), pending),
            Step::Flush(pending) => (Work::Flush, pending),
            Step::Trim(_, pending) => (Work::Trim, pending),
        };
        let client = export.clients.id(source);
        let request = Request::new(id, interface, client, requests.now(), work, pending);
        requests.admit(exports, frame, request);
    }
}

/// The Ethernet address of a frame's sender.
fn source(frame: &[u8]) -> Mac {
    frame.get(6..12).and_then(|bytes| bytes.try_into().ok()).map_or(Mac([0; 6]), Mac)
}

/// Whether the answer to a frame confirms state that `--state` saves. A config query that changes nothing is answered
/// at once, even while nothing can be saved, because hosts use such queries to find the target.
fn confirms_state(frame: &[u8]) -> bool {
    Header::parse(frame).is_ok_and(|(header, argument)| match header.command {
        Command::Config => {
            Config::parse(argument).is_ok_and(|it| matches!(it.action, config::Action::Set | config::Action::ForceSet))
        }
        // A host that has read the mask list or the reservation relies on it even after a restart of the target.
        Command::Mask | Command::Reserve => true,
        Command::Ata | Command::Other(_) => false,
    })
}

/// Whether an answer reports an AoE error or an ATA error.
fn refuses(answer: &[u8]) -> bool {
    Header::parse(answer).is_ok_and(|(header, argument)| {
        if header.flags.has(Flags::ERROR) {
            return true;
        }
        header.command == Command::Ata
            && ata::Registers::parse(argument).is_ok_and(|(it, _)| it.command_status & ata::status::ERROR != 0)
    })
}

/// Polls `count_ready`, which returns how many requests are ready, until it returns `None` or the number has not changed for
/// `NEIGHBOUR_TIMEOUT`. Other frames do not prolong the wait, because any host could send them without end.
fn wait_while_growing(mut clock: impl FnMut() -> Instant, mut count_ready: impl FnMut() -> Option<usize>) {
    let mut newest = None;
    while let Some(count) = count_ready() {
        let now = clock();
        match newest {
            Some((known, since)) if known == count => {
                if now.duration_since(since) >= NEIGHBOUR_TIMEOUT {
                    return;
                }
            }
            _ => newest = Some((count, now)),
        }
        std::hint::spin_loop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often `count_ready` is called if it returns these numbers, one in each microsecond.
    fn looks(counts: impl IntoIterator<Item = usize>) -> usize {
        let start = Instant::now();
        let mut microseconds = 0;
        let mut looks = 0;
        let mut counts = counts.into_iter();
        let clock = || {
            microseconds += 1;
            start + Duration::from_micros(microseconds)
        };
        wait_while_growing(clock, || {
            looks += 1;
            assert!(looks < 1000, "it never ends");
            counts.next()
        });
        looks
    }

    #[test]
    fn a_continuation_is_waited_for_ten_microseconds_and_other_frames_do_not_prolong_that() {
        assert_eq!(looks([]), 1, "nothing to wait for");
        assert_eq!(looks(std::iter::repeat(1)), 11);
        assert_eq!(looks([1, 1, 1, 2, 2, 3].into_iter().chain(std::iter::repeat(4))), 17);
        assert_eq!(looks([1, 2, 3, 4]), 5, "as many as one job holds");
    }
}

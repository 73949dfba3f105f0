//! Sends frames over an interface, and handles a full queue or a link that was down without ending the event loop.

use std::time::Duration;

use nines_sys::frames::Frames;
use nines_sys::packet::batch::BATCH;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::os::fd::AsFd;

use super::Interface;

/// How long to wait for room in a full send buffer.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);

impl Interface {
    /// Sends `answers`, each given as the index of its buffer in `frames` and its length. A frame that the interface
    /// refuses is dropped: the initiator repeats its request.
    pub fn send(&mut self, frames: &Frames, answers: &[(usize, usize)]) {
        let mut at = 0;
        let mut has_waited = false;
        let mut has_retried_link = false;
        while at < answers.len() {
            let these = &answers[at..answers.len().min(at + BATCH)];
            let done = match these {
                [(frame, length)] => self.socket.send(&frames.bytes(*frame)[..*length]).map(|()| 1),
                _ => self.socket.send_batch(&mut self.batch, frames, these),
            };
            let error = match done {
                Ok(taken) => {
                    self.traffic.sent += taken as u64;
                    at += taken;
                    continue;
                }
                Err(error) => error,
            };
            match Errno::from_raw(error.raw_os_error().unwrap_or(0)) {
                Errno::EINTR => {}
                // The first send after the link was down fails with ENETDOWN, even if the link is up again. Retry once.
                Errno::ENETDOWN if !has_retried_link => {
                    has_retried_link = true;
                    self.was_down = true;
                }
                // The driver's queue is full. From now on, frames wait in the queueing discipline.
                Errno::ENOBUFS if self.bypasses => {
                    let switched = self.socket.bypass_queue(false);
                    if switched.is_ok() {
                        self.bypasses = false;
                    } else {
                        self.traffic.unsent += 1;
                        at += 1;
                    }
                }
                Errno::EAGAIN if !has_waited => {
                    has_waited = true;
                    self.wait_for_room();
                }
                // The send buffer is still full after the wait, so the interface is stuck. Drop the remaining frames.
                Errno::EAGAIN => {
                    self.traffic.unsent += (answers.len() - at) as u64;
                    break;
                }
                _ => {
                    self.traffic.unsent += 1;
                    at += 1;
                }
            }
        }
    }

    /// Sends one frame that is not an answer to a request. It takes the socket that does not bypass the filters of tc.
    /// So the frame does not leave a host that has cut itself off with such filters after losing its lease (a "seal").
    pub fn send_now(&mut self, frame: &[u8]) {
        // The first send after the link was down fails, so try twice.
        match self.probes.send(frame).or_else(|_| self.probes.send(frame)) {
            Ok(()) => self.traffic.sent += 1,
            Err(_) => self.traffic.unsent += 1,
        }
    }

    fn wait_for_room(&self) {
        let mut fds = [PollFd::new(self.socket.as_fd(), PollFlags::POLLOUT)];
        let timeout = PollTimeout::try_from(SEND_TIMEOUT).unwrap_or(PollTimeout::ZERO);
        // The result does not matter: the next attempt to send shows whether there is room.
        let _ = poll(&mut fds, timeout);
    }
}

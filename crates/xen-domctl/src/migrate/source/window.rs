//! Flow control: xl's stream is read only as fast as the destination's xl takes it.
//!
//! TCP alone would not do. Its buffers can hold gigabytes of packed zeros, which the destination would work through
//! while the guest is suspended. And the kernel gives up on a connection that stays full, as if its peer were dead.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use xen_wire::{new_buffer, set_length};

use crate::migrate::message::{PIECE, PIECES_PER_ACK, WINDOW};

/// How many pieces may be read and not yet sent.
const READ_AHEAD: usize = 4;
/// How long the destination may take nothing while the guest is suspended. The guest had better resume here.
const SUSPENDED_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Shared by the threads that read xl's stream, send it, and hear from the destination.
#[derive(Debug, Default)]
pub struct Window {
    pieces: Mutex<Pieces>,
    changed: Condvar,
}

/// Counts the pieces of the guest's memory at each stage of their way.
#[derive(Debug, Default)]
struct Pieces {
    read: usize,
    sent: usize,
    /// The destination has acknowledged these: its xl has got them.
    taken: usize,
    /// The buffers of sent pieces, for reuse.
    spare: Vec<Vec<u8>>,
    is_closed: bool,
    /// The guest is suspended, so a stall is tolerated only briefly.
    is_suspended: bool,
}

impl Pieces {
    fn is_full(&self) -> bool {
        self.read >= self.sent + READ_AHEAD || self.read >= self.taken + WINDOW
    }
}

/// Why no more is to be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shut {
    Closed,
    /// The destination has taken nothing for this long.
    Stalled(Duration),
}

impl Window {
    fn pieces(&self) -> MutexGuard<'_, Pieces> {
        self.pieces.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Pieces)) {
        change(&mut self.pieces());
        self.changed.notify_one();
    }

    /// Waits until another piece may be read, and returns memory for it.
    pub fn await_room(&self, stall_timeout: Duration) -> Result<Vec<u8>, Shut> {
        let mut pieces = self.pieces();
        let began = Instant::now();
        while !pieces.is_closed && pieces.is_full() {
            let limit = if pieces.is_suspended { SUSPENDED_STALL_TIMEOUT } else { stall_timeout };
            let left = limit.checked_sub(began.elapsed()).ok_or(Shut::Stalled(limit))?;
            pieces = self.changed.wait_timeout(pieces, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        if pieces.is_closed {
            return Err(Shut::Closed);
        }

        pieces.read += 1;
        let mut buffer = pieces.spare.pop().unwrap_or_else(new_buffer);
        drop(pieces);
        set_length(&mut buffer, PIECE);
        Ok(buffer)
    }

    pub fn note_sent(&self, buffer: Vec<u8>, is_suspended: bool) {
        self.change(|pieces| {
            pieces.is_suspended = is_suspended;
            pieces.sent += 1;
            pieces.spare.push(buffer);
        });
    }

    pub fn note_taken(&self) {
        self.change(|pieces| pieces.taken += PIECES_PER_ACK);
    }

    /// Whether the network or the destination is slower than this host. Only then is there time to compress.
    pub fn is_backed_up(&self) -> bool {
        let pieces = self.pieces();
        pieces.sent >= pieces.taken + WINDOW / 2
    }

    pub fn close(&self) {
        self.change(|pieces| pieces.is_closed = true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send_all(window: &Window) -> usize {
        (0..100)
            .take_while(|_| window.await_room(Duration::ZERO).map(|piece| window.note_sent(piece, false)).is_ok())
            .count()
    }

    #[test]
    fn reading_waits_for_a_destination_that_acknowledges() {
        let window = Window::default();
        assert!(!window.is_backed_up());
        assert_eq!(send_all(&window), WINDOW);
        assert!(window.is_backed_up());
        window.note_taken();
        assert_eq!(send_all(&window), PIECES_PER_ACK);
        assert_eq!(window.await_room(Duration::ZERO), Err(Shut::Stalled(Duration::ZERO)));
        window.close();
        assert_eq!(window.await_room(Duration::from_secs(60)), Err(Shut::Closed));
    }
}

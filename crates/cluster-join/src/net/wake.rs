//! Wakes the main loop from its poll.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug)]
pub struct Waker {
    stream: UnixStream,
    woken: Arc<AtomicBool>,
}

/// The receiving end of the wake-up socket, which the main loop polls.
#[derive(Debug)]
pub struct Wakeup {
    stream: UnixStream,
    woken: Arc<AtomicBool>,
}

pub fn pair() -> io::Result<(Waker, Wakeup)> {
    let (ours, theirs) = UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    theirs.set_nonblocking(true)?;
    let woken = Arc::new(AtomicBool::new(false));
    Ok((Waker { stream: ours, woken: Arc::clone(&woken) }, Wakeup { stream: theirs, woken }))
}

impl Waker {
    /// Wakes the main loop. Queue the event for the main loop before calling this.
    pub fn wake(&self) {
        if !self.woken.swap(true, Ordering::SeqCst) {
            // The error is ignored: if the socket is full, it is readable, so the main loop wakes up anyway.
            let _ = (&self.stream).write(&[0]);
        }
    }
}

impl Wakeup {
    /// Resets the wake-up, so that the next [`Waker::wake`] wakes the main loop again. Call this before reading the
    /// event queue, so that no event is missed.
    pub fn clear(&self) {
        let mut bytes = [0; 16];
        let _ = (&self.stream).read(&mut bytes);
        self.woken.store(false, Ordering::SeqCst);
    }
}

impl AsFd for Wakeup {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

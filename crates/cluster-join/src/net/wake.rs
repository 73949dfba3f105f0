//! Lets another thread wake the main loop from its poll(2), through an eventfd.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::eventfd::{EfdFlags, EventFd};

#[derive(Debug)]
struct Shared {
    event: EventFd,
    /// Set while a wake-up is pending. Further wake-ups then need no system call.
    woken: AtomicBool,
}

/// The end for the threads that have news for the main loop.
#[derive(Debug)]
pub struct Waker(Arc<Shared>);

/// The end that the main loop polls.
#[derive(Debug)]
pub struct Wakeup(Arc<Shared>);

pub fn pair() -> io::Result<(Waker, Wakeup)> {
    let event = EventFd::from_flags(EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC)?;
    let shared = Arc::new(Shared { event, woken: AtomicBool::new(false) });
    Ok((Waker(Arc::clone(&shared)), Wakeup(shared)))
}

impl Waker {
    /// Wakes the main loop. Queue the event for the main loop before calling this.
    pub fn wake(&self) {
        let was_woken = self.0.woken.swap(true, Ordering::SeqCst);
        if !was_woken {
            // This fails only if the counter is full, and then the main loop wakes up anyway.
            let _ = self.0.event.write(1);
        }
    }
}

impl Wakeup {
    /// Resets the wake-up, so that the next [`Waker::wake`] wakes the main loop again. Call this before reading the
    /// event queue, so that no event is missed.
    pub fn clear(&self) {
        let _ = self.0.event.read();
        self.0.woken.store(false, Ordering::SeqCst);
    }
}

impl AsFd for Wakeup {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.event.as_fd()
    }
}

//! Keeps a command from waiting at a gate for good. The kernel suspends or removes a device only when its requests have
//! ended, and those in a gate may wait for days. The command has the group's lock meanwhile, so no host could start a guest.
//!
//! So such a call is not begun while a gate below the device waits. And because a disk can fail just afterwards, the call
//! runs in a thread that the command can leave behind. The intent file then lets a later command finish the work.

use std::cell::RefCell;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use nines_sys::dm::{By, Control};
use replica::gate::Gate;

/// How long a command waits for a gate. vg-keeper drops most copies sooner, and other hosts wait a minute for the lock.
const PATIENCE: Duration = Duration::from_secs(15);
const LOOK: Duration = Duration::from_millis(250);
/// The threads do next to nothing, and their stacks may be locked in memory.
const STACK: usize = 64 << 10;

#[derive(Debug)]
pub struct Patience {
    control: Arc<Control>,
    /// The devices for which a call was left behind. They are not touched again.
    stuck: RefCell<Vec<String>>,
    /// How long this command has waited for gates.
    waited: RefCell<Duration>,
}

impl Patience {
    pub fn new(control: Arc<Control>) -> Self {
        Self { control, stuck: RefCell::default(), waited: RefCell::default() }
    }

    pub fn is_waiting(&self, uuid: &str) -> bool {
        Gate::below(&self.control, uuid).iter().any(Gate::is_waiting)
    }

    /// Waits until no gate below the device has waiting requests.
    pub fn await_gates(&self, uuid: &str) -> io::Result<()> {
        while self.is_waiting(uuid) {
            self.spend(LOOK)?;
            thread::sleep(LOOK);
        }
        Ok(())
    }

    /// Makes a call about the device `uuid`, unless it waits for a gate too long.
    pub fn call<T: Send + 'static>(
        &self,
        uuid: &str,
        call: impl FnOnce(&Control, By<'_>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        // A table that is only being loaded has nothing below it yet. The first 36 characters are the same in a group.
        let is_waiting = |gate: &Gate| gate.is_waiting() && uuid.get(4..36) == gate.id.get(..32);
        self.call_while(uuid, call, || {
            if Gate::all(&self.control)?.iter().any(is_waiting) { self.spend(LOOK) } else { Ok(()) }
        })
    }

    /// Removes a device. If it combines the legs of a volume that nobody uses, only the kernel's own requests can wait in
    /// their gates, and these are failed.
    pub fn remove<T: Send + 'static>(
        &self,
        uuid: &str,
        remove: impl FnOnce(&Control, By<'_>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (control, by) = (&*self.control, By::Uuid(uuid));
        let has_legs = control.table(by, false)?.iter().any(|target| ["raid", "mirror"].contains(&&*target.kind));
        if !has_legs || control.status(by)?.is_none_or(|info| info.open_count > 0) {
            return self.call(uuid, remove);
        }
        let legs = Gate::below(control, uuid);
        let fail = || legs.iter().filter(|gate| gate.has_failed(control)).try_for_each(|gate| gate.fail(control));
        self.call_while(uuid, remove, fail)
    }

    /// Makes a call in a thread, and calls `meanwhile` again and again until the call has ended or that fails.
    fn call_while<T: Send + 'static>(
        &self,
        uuid: &str,
        call: impl FnOnce(&Control, By<'_>) -> io::Result<T> + Send + 'static,
        meanwhile: impl Fn() -> io::Result<()>,
    ) -> io::Result<T> {
        if self.stuck.borrow().iter().any(|stuck| stuck == uuid) {
            return Err(waits());
        }
        let ((done, result), control, own) = (mpsc::channel(), Arc::clone(&self.control), uuid.to_owned());
        thread::Builder::new().stack_size(STACK).spawn(move || {
            // The group's locks are open files. Without this they would last as long as the call, even after a kill.
            let _ = nines_sys::fds::keep_only(control.as_fd());
            drop(done.send(call(&control, By::Uuid(&own))));
        })?;
        let began = Instant::now();
        loop {
            match result.recv_timeout(LOOK) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => return Err(io::Error::other("a thread has failed")),
                // A call that is merely slow is not blamed for the time that others have waited.
                Err(RecvTimeoutError::Timeout) => match meanwhile() {
                    Err(error) if began.elapsed() >= PATIENCE / 3 => {
                        self.stuck.borrow_mut().push(uuid.to_owned());
                        return Err(error);
                    }
                    _ => {}
                },
            }
        }
    }

    fn spend(&self, time: Duration) -> io::Result<()> {
        let mut waited = self.waited.borrow_mut();
        *waited += time;
        if *waited < PATIENCE { Ok(()) } else { Err(waits()) }
    }
}

fn waits() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "its requests wait for a disk that has failed; see cluster-stat")
}

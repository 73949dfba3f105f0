//! Makes device-mapper calls with a time limit, so that a failed disk cannot block a command for ever.
//!
//! A gate queues the requests of a failed disk, perhaps for days. The kernel suspends or removes a device only when all
//! its requests have ended, so such a call would block just as long. The command holds the group's lock meanwhile, and
//! no host could start a guest. Three measures prevent that:
//!
//! - A suspend is not begun while a gate below the device has queued requests.
//! - A disk can fail just after that check. So each call runs in a thread, which the command abandons after a timeout.
//!   The intent file lets a later command finish the work.
//! - While a mirror is being started or removed, its gates hold only md's own requests, and none of a guest. So the
//!   command makes these gates return their errors.

use std::cell::{Cell, RefCell};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use lvm2_format::name::{dm_name, split_dm_name};
use nines_proto::records::mirrors::whole_name;
use nines_sys::dm::{By, Control, Info};
use replica::gate::Gate;
use replica::host_raid::{LEGS, maps_legs};

/// How long a command waits for a gate. vg-keeper drops most copies sooner, and other hosts wait a minute for the lock.
const GATE_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The threads do next to nothing, and their stacks may be locked in memory.
const STACK_SIZE: usize = 64 << 10;

/// Runs the device-mapper calls of one command, and keeps count of how long they have waited for gates.
#[derive(Debug)]
pub struct BoundedCalls {
    control: Arc<Control>,
    /// The uuids of the devices whose call was abandoned. Further calls for these devices fail at once.
    stuck: RefCell<Vec<String>>,
    /// How long this command has waited for gates.
    waited: RefCell<Duration>,
    /// Whether a leg has failed while a mirror was starting. [`Self::take_lost_leg`] resets it.
    has_lost_leg: Cell<bool>,
    /// The ids of the hidden volumes (a leg's data or metadata) that have failed while their mirror was starting.
    failed_parts: RefCell<Vec<String>>,
}

impl BoundedCalls {
    pub fn new(control: Arc<Control>) -> Self {
        Self {
            control,
            stuck: RefCell::default(),
            waited: RefCell::default(),
            has_lost_leg: Cell::new(false),
            failed_parts: RefCell::default(),
        }
    }

    /// Whether a gate below the device has queued requests.
    pub fn is_waiting(&self, uuid: &str) -> bool {
        Gate::below(&self.control, uuid).iter().any(Gate::is_waiting)
    }

    /// Waits until no gate below the device has waiting requests.
    pub fn await_gates(&self, uuid: &str) -> io::Result<()> {
        while self.is_waiting(uuid) {
            self.count_wait(POLL_INTERVAL)?;
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Runs `call` for the device `uuid`, and gives up if gates block it for too long.
    ///
    /// If the device is a mirror that is starting, the gates of failed legs are made to return their errors, and the call
    /// then counts as failed.
    pub fn call<T: Send + 'static>(
        &self,
        uuid: &str,
        call: impl FnOnce(&Control, By<'_>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        // A mirror is starting if the device that combines its legs has no live table yet.
        if let Some(info) = self.legs_device(uuid)?
            && !info.live_table
        {
            let has_failed = Cell::new(false);
            let result = self.call_while(uuid, call, || {
                let failed = self.fail_legs(&info.name, &[])?;
                if !failed.is_empty() {
                    has_failed.set(true);
                }
                self.failed_parts.borrow_mut().extend(failed);
                self.count_wait_if_blocked(uuid)
            });
            if has_failed.get() {
                // The table must not run: it would do without a leg that the cluster counts as in sync.
                self.has_lost_leg.set(true);
                return Err(io::Error::other("the disk of a leg has just failed"));
            }
            return result;
        }
        self.call_while(uuid, call, || self.count_wait_if_blocked(uuid))
    }

    /// Whether a leg has failed while a mirror was starting, since the last call of this function.
    pub fn take_lost_leg(&self) -> bool {
        self.has_lost_leg.take()
    }

    /// Whether the hidden volume with this id has failed while its mirror was starting.
    pub fn has_failed_at_start(&self, id: &str) -> bool {
        self.failed_parts.borrow().iter().any(|failed| failed == id)
    }

    /// Removes a device, without waiting for the legs of a mirror that nobody uses.
    pub fn remove<T: Send + 'static>(
        &self,
        uuid: &str,
        remove: impl FnOnce(&Control, By<'_>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let Some(info) = self.control.status(By::Uuid(uuid))? else { return self.call(uuid, remove) };
        if uuid.ends_with(LEGS) && info.open_count == 0 {
            // A leg that was split off has another name by now, so its gate is found through the table.
            let is_mirror = maps_legs(&self.control.table(By::Uuid(uuid), false)?);
            let below = if is_mirror { Gate::below(&self.control, uuid) } else { Vec::new() };
            return self.call_while(uuid, remove, || {
                self.fail_legs(&info.name, &below)?;
                self.count_wait_if_blocked(uuid)
            });
        }
        // A command may have been killed while it removed a mirror. The mirror's device is then no longer listed, but
        // still keeps its legs open until their gates return the errors.
        if info.open_count > 0
            && let Some((vg, lv)) = mirror_of(&info.name)
        {
            let legs = dm_name(&vg, &lv) + LEGS;
            if self.control.status(By::Name(&legs))?.is_none() {
                self.fail_legs(&legs, &[])?;
            }
        }
        self.call(uuid, remove)
    }

    /// The status of the device, if its uuid is that of a device which combines a mirror's legs. `None` for other devices.
    fn legs_device(&self, uuid: &str) -> io::Result<Option<Info>> {
        if uuid.ends_with(LEGS) { self.control.status(By::Uuid(uuid)) } else { Ok(None) }
    }

    /// Makes the gates of a mirror's failed disks return their errors, and returns the ids of these gates.
    ///
    /// `name` is the device that combines the legs, whose gates are found by their names. `known` adds further gates. No
    /// guest may be using the mirror, so that only md's own requests get the errors.
    fn fail_legs(&self, name: &str, known: &[Gate]) -> io::Result<Vec<String>> {
        let volume = name.strip_suffix(LEGS).and_then(split_dm_name);
        let parts = self.control.list()?.into_iter().filter(|part| volume.is_some() && mirror_of(&part.name) == volume);
        let ids: Vec<_> = parts.filter_map(|part| Some(part.uuid?.strip_prefix("LVM-")?.to_owned())).collect();
        let is_leg = |gate: &Gate| ids.contains(&gate.id) || known.iter().any(|known| known.id == gate.id);
        let failed: Vec<_> = Gate::all(&self.control)?.into_iter().filter(|gate| gate.failed && is_leg(gate)).collect();
        failed.iter().try_for_each(|gate| gate.fail(&self.control))?;
        Ok(failed.into_iter().map(|gate| gate.id).collect())
    }

    /// Counts one poll interval against [`GATE_TIMEOUT`] if any gate in the device's volume group has queued requests.
    /// The whole group is checked, because a table that is still being loaded has no devices below it yet.
    fn count_wait_if_blocked(&self, uuid: &str) -> io::Result<()> {
        // A uuid is `LVM-`, the group's id of 32 characters, and the volume's id. A gate's id lacks the `LVM-`.
        let is_waiting = |gate: &Gate| gate.is_waiting() && uuid.get(4..36) == gate.id.get(..32);
        if Gate::all(&self.control)?.iter().any(is_waiting) { self.count_wait(POLL_INTERVAL) } else { Ok(()) }
    }

    /// Runs `call` in a thread, and calls `meanwhile` at each poll interval. Abandons the thread if `meanwhile` fails.
    fn call_while<T: Send + 'static>(
        &self,
        uuid: &str,
        call: impl FnOnce(&Control, By<'_>) -> io::Result<T> + Send + 'static,
        meanwhile: impl Fn() -> io::Result<()>,
    ) -> io::Result<T> {
        if self.stuck.borrow().iter().any(|stuck| stuck == uuid) {
            return Err(timeout_error());
        }
        let (sender, receiver) = mpsc::channel();
        let control = Arc::clone(&self.control);
        let own_uuid = uuid.to_owned();
        thread::Builder::new().stack_size(STACK_SIZE).spawn(move || {
            // The group's locks are open files. Without this they would last as long as the call, even after a kill.
            let _ = nines_sys::fds::keep_only(control.as_fd());
            let result = call(&control, By::Uuid(&own_uuid));
            // The send fails if the command has left this thread behind.
            let _ = sender.send(result);
        })?;
        let began = Instant::now();
        loop {
            match receiver.recv_timeout(POLL_INTERVAL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(io::Error::other("internal error: a device-mapper call has crashed"));
                }
                // Earlier calls may have used up the timeout. Each call still gets a third of it, in case it is only slow.
                Err(RecvTimeoutError::Timeout) => match meanwhile() {
                    Err(error) if began.elapsed() >= GATE_TIMEOUT / 3 => {
                        self.stuck.borrow_mut().push(uuid.to_owned());
                        return Err(error);
                    }
                    _ => {}
                },
            }
        }
    }

    /// Adds `time` to the command's total wait. Fails once that total has reached [`GATE_TIMEOUT`].
    fn count_wait(&self, time: Duration) -> io::Result<()> {
        let mut waited = self.waited.borrow_mut();
        *waited += time;
        if *waited < GATE_TIMEOUT { Ok(()) } else { Err(timeout_error()) }
    }
}

/// The names of the group and of the mirrored volume that the device `name` is a part of. `None`: it is no such part.
fn mirror_of(name: &str) -> Option<(String, String)> {
    let (vg, lv) = split_dm_name(name)?;
    let part = format!("{vg}/{lv}");
    let whole = whole_name(&part);
    if whole == part {
        return None;
    }
    let (_, whole) = whole.split_once('/')?;
    Some((vg, whole.to_owned()))
}

fn timeout_error() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "its requests wait for a disk that has failed; see cluster-stat")
}

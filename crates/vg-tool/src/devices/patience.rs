//! Keeps a command from waiting at a gate for good. The kernel suspends or removes a device only when its requests have
//! ended, and those in a gate may wait for days. The command has the group's lock meanwhile, so no host could start a guest.
//!
//! So such a call is not begun while a gate below the device waits. And because a disk can fail just afterwards, the call
//! runs in a thread that the command can leave behind. The intent file then lets a later command finish the work.
//!
//! A mirror that is starting or ending has no guest's request in its gates. There the command fails the gates itself.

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

#[derive(Debug)]
pub struct Patience {
    control: Arc<Control>,
    /// The devices for which a call was left behind. They are not touched again.
    stuck: RefCell<Vec<String>>,
    /// How long this command has waited for gates.
    waited: RefCell<Duration>,
    has_lost_leg: Cell<bool>,
    /// The ids of the parts that have failed during the first table of a mirror.
    failed: RefCell<Vec<String>>,
}

impl Patience {
    pub fn new(control: Arc<Control>) -> Self {
        Self {
            control,
            stuck: RefCell::default(),
            waited: RefCell::default(),
            has_lost_leg: Cell::new(false),
            failed: RefCell::default(),
        }
    }

    pub fn is_waiting(&self, uuid: &str) -> bool {
        Gate::below(&self.control, uuid).iter().any(Gate::is_waiting)
    }

    /// Waits until no gate below the device has waiting requests.
    pub fn await_gates(&self, uuid: &str) -> io::Result<()> {
        while self.is_waiting(uuid) {
            self.spend(POLL_INTERVAL)?;
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Makes a call about the device `uuid`, unless it waits for a gate too long. The first table of a mirror waits for none.
    pub fn call<T: Send + 'static>(
        &self,
        uuid: &str,
        call: impl FnOnce(&Control, By<'_>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if let Some(info) = self.legs_device(uuid)?.filter(|info| !info.live_table) {
            let has_failed = Cell::new(false);
            let result = self.call_while(uuid, call, || {
                let failed = self.fail_legs(&info.name, &[])?;
                if !failed.is_empty() {
                    has_failed.set(true);
                }
                self.failed.borrow_mut().extend(failed);
                self.wait_for_group(uuid)
            });
            if has_failed.get() {
                // The table must not run: it would do without a leg that the cluster counts as in sync.
                self.has_lost_leg.set(true);
                return Err(io::Error::other("the disk of a leg has just failed"));
            }
            return result;
        }
        self.call_while(uuid, call, || self.wait_for_group(uuid))
    }

    /// Whether a leg has failed during the first table of a mirror, since this was last asked.
    pub fn take_lost_leg(&self) -> bool {
        self.has_lost_leg.take()
    }

    pub fn has_failed(&self, id: &str) -> bool {
        self.failed.borrow().iter().any(|failed| failed == id)
    }

    /// Removes a device, without waiting for the legs of a mirror that nobody uses.
    pub fn remove<T: Send + 'static>(
        &self,
        uuid: &str,
        remove: impl FnOnce(&Control, By<'_>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let Some(info) = self.control.status(By::Uuid(uuid))? else { return self.call(uuid, remove) };
        if uuid.ends_with(LEGS) && info.open_count == 0 {
            // A leg that is split off has another name by now.
            let is_mirror = maps_legs(&self.control.table(By::Uuid(uuid), false)?);
            let below = if is_mirror { Gate::below(&self.control, uuid) } else { Vec::new() };
            return self.call_while(uuid, remove, || {
                self.fail_legs(&info.name, &below)?;
                self.wait_for_group(uuid)
            });
        }
        // If a command was killed in that removal, the mirror has no name any more, and still keeps its legs open.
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

    fn legs_device(&self, uuid: &str) -> io::Result<Option<Info>> {
        if uuid.ends_with(LEGS) { self.control.status(By::Uuid(uuid)) } else { Ok(None) }
    }

    /// Fails the gates whose disks have failed, among `known` and those of the mirror whose legs the device `name` combines.
    /// No guest may be using it, so that only md's own requests wait there. Returns their ids.
    fn fail_legs(&self, name: &str, known: &[Gate]) -> io::Result<Vec<String>> {
        let volume = name.strip_suffix(LEGS).and_then(split_dm_name);
        let parts = self.control.list()?.into_iter().filter(|part| volume.is_some() && mirror_of(&part.name) == volume);
        let ids: Vec<_> = parts.filter_map(|part| Some(part.uuid?.strip_prefix("LVM-")?.to_owned())).collect();
        let is_leg = |gate: &Gate| ids.contains(&gate.id) || known.iter().any(|known| known.id == gate.id);
        let failed: Vec<_> = Gate::all(&self.control)?.into_iter().filter(|gate| gate.failed && is_leg(gate)).collect();
        failed.iter().try_for_each(|gate| gate.fail(&self.control))?;
        Ok(failed.into_iter().map(|gate| gate.id).collect())
    }

    /// Counts the time against [`GATE_TIMEOUT`] if any gate of the device's group waits. A table that is only being loaded has nothing below it yet.
    fn wait_for_group(&self, uuid: &str) -> io::Result<()> {
        // The first 36 characters of a uuid are the same in a group.
        let is_waiting = |gate: &Gate| gate.is_waiting() && uuid.get(4..36) == gate.id.get(..32);
        if Gate::all(&self.control)?.iter().any(is_waiting) { self.spend(POLL_INTERVAL) } else { Ok(()) }
    }

    /// Makes a call in a thread, and calls `meanwhile` again and again until the call has ended or that fails.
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
                // A call that is merely slow is not blamed for the time that others have waited.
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

    fn spend(&self, time: Duration) -> io::Result<()> {
        let mut waited = self.waited.borrow_mut();
        *waited += time;
        if *waited < GATE_TIMEOUT { Ok(()) } else { Err(timeout_error()) }
    }
}

/// The group and the name of the mirrored volume that has a part with this device's name.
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

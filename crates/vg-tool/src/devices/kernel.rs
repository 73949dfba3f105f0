//! The kernel's device-mapper, and udev, which also makes the names of devices in /dev.
//!
//! udev has a list of the names that it made for each device, and removes them together with the device, whichever
//! program removed it. A name that is not on this list would stay when LVM2 deactivates the volume, and would then
//! point to the next volume that gets the same number. So udev is told to create the names of vg-tool's volumes too.
//! Before a command unlocks the group, it waits until udev has handled all changes. Otherwise udev could remove names
//! that the next command has just made.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use nines_sys::dm::{By, Control, Cookie, Event, Info, Listed, Target};
use nines_sys::proc::Realtime;
use nix::sys::signal::{SigSet, SigmaskHow};
use replica::mapped;

use super::Mapper;
use super::bounded_calls::BoundedCalls;

/// The longest wait for udev. udev itself allows three minutes for an event, but a volume can be used long before that.
const UDEV_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether udev creates the names in /dev, and whether commands wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Udev {
    /// udev does not run, or leaves these devices alone (`DM_DISABLE_UDEV`).
    Absent,
    /// udev makes names, and commands do not wait for that (`--noudevsync`).
    NotAwaited,
    /// udev makes names, and a command waits for that before it unlocks the group.
    Awaited,
}

impl Udev {
    /// Finds out whether udev handles the devices on this host. `wait` says whether the command waits for udev.
    #[must_use]
    pub fn here(wait: bool) -> Self {
        let absent = std::env::var_os("DM_DISABLE_UDEV").is_some() || !Cookie::is_answered();
        match (absent, wait) {
            (true, _) => Self::Absent,
            (false, false) => Self::NotAwaited,
            (false, true) => Self::Awaited,
        }
    }
}

/// The [`Mapper`] that uses the kernel's device-mapper, and synchronises with udev.
#[derive(Debug)]
pub struct Kernel {
    control: Arc<Control>,
    calls: BoundedCalls,
    udev: Udev,
    /// Counts this command's events that udev has not handled yet.
    pending: RefCell<Option<Cookie>>,
    /// Whether this command has removed a device whose names udev may not have removed yet.
    removed: Cell<bool>,
    /// Blocks signals from the first suspend of a device until the group is unlocked.
    blocked_signals: RefCell<Option<BlockedSignals>>,
    suspended: RefCell<Suspended>,
}

/// The devices that this command has suspended. Their guests wait, so the command runs before the host's other work.
#[derive(Debug, Default)]
struct Suspended {
    uuids: BTreeSet<String>,
    priority: Option<Realtime>,
}

impl Suspended {
    fn add(&mut self, uuid: &str) {
        self.uuids.insert(uuid.into());
        if self.priority.is_none() {
            self.priority = Realtime::begin();
        }
    }

    fn remove(&mut self, uuid: &str) {
        self.uuids.remove(uuid);
        if self.uuids.is_empty() {
            self.priority = None;
        }
    }
}

/// A guard that blocks signals until it is dropped. A fatal signal would leave a device suspended, and an interrupted
/// suspend of a gate would leave the gate unable to queue requests.
#[derive(Debug)]
pub struct BlockedSignals(SigSet);

impl BlockedSignals {
    pub fn begin() -> io::Result<Self> {
        Ok(Self(SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?))
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        // Restoring the signal mask fails only if the mask is invalid.
        let _ = self.0.thread_set_mask();
    }
}

impl Kernel {
    /// Opens device-mapper's control device.
    ///
    /// # Errors
    /// As [`Control::open`].
    pub fn open(udev: Udev) -> io::Result<Self> {
        let control = Arc::new(Control::open()?);
        Ok(Self {
            calls: BoundedCalls::new(Arc::clone(&control)),
            control,
            udev,
            pending: RefCell::new(None),
            removed: Cell::new(false),
            blocked_signals: RefCell::new(None),
            suspended: RefCell::default(),
        })
    }

    /// Calls `act`, which changes a device. `act` returns whether the change has sent an event to udev.
    fn event<T>(&self, is_public: bool, act: impl FnOnce(Event) -> io::Result<(T, bool)>) -> io::Result<T> {
        let mut pending = self.pending.borrow_mut();
        if self.udev == Udev::Awaited {
            // The cookie is a semaphore that counts udev's events. If none can be created, the command does not wait.
            let cookie = pending.take().or_else(|| Cookie::new().ok());
            if let Some(cookie) = cookie
                && cookie.expect().is_ok()
            {
                *pending = Some(cookie);
            }
        }
        let event = match self.udev {
            Udev::Absent => Event::OURS,
            Udev::NotAwaited | Udev::Awaited if is_public => Event::NAMED,
            Udev::NotAwaited | Udev::Awaited => Event::HIDDEN,
        };
        let result = act(pending.as_ref().map_or(event, |cookie| event.counted(cookie)));
        let has_sent_event = matches!(result, Ok((_, true)));
        if let Some(cookie) = &*pending
            && !has_sent_event
        {
            // No event was sent, so undo the count. That fails only if the semaphore is gone, and then nobody waits.
            let _ = cookie.retract();
        }
        result.map(|(value, _)| value)
    }

    /// Unblocks signals, and waits until udev has handled the devices that this command has created and removed.
    ///
    /// # Errors
    /// `TimedOut`: udev has not handled everything in time.
    pub fn finish(&self) -> io::Result<()> {
        self.suspended.take();
        self.blocked_signals.take();
        self.settle()
    }

    fn settle(&self) -> io::Result<()> {
        self.removed.set(false);
        self.pending.take().map_or(Ok(()), |cookie| cookie.wait(UDEV_TIMEOUT))
    }
}

impl Mapper for Kernel {
    fn list(&self) -> io::Result<Vec<Listed>> {
        self.control.list()
    }

    fn status(&self, uuid: &str) -> io::Result<Option<Info>> {
        self.control.status(By::Uuid(uuid))
    }

    fn create(&self, name: &str, uuid: &str) -> io::Result<()> {
        if self.removed.get() {
            self.settle()?;
        }
        self.control.create(name, uuid).map(drop)
    }

    fn load(&self, uuid: &str, targets: &[Target], read_only: bool) -> io::Result<()> {
        // Only these targets read their devices when they are loaded.
        const READING_KINDS: [&str; 5] = ["raid", "thin-pool", "thin", "snapshot", "snapshot-merge"];
        if targets.iter().any(|target| READING_KINDS.contains(&target.kind.as_str())) {
            let targets = targets.to_vec();
            return self.calls.call(uuid, move |control, by| control.load(by, &targets, read_only));
        }
        self.control.load(By::Uuid(uuid), targets, read_only)
    }

    fn clear(&self, uuid: &str) -> io::Result<()> {
        // A raid table writes its bitmap when it is dropped, even if it has never run.
        self.calls.call(uuid, |control, by| control.clear(by))
    }

    fn suspend(&self, uuid: &str, freeze: bool) -> io::Result<()> {
        self.await_gates(uuid)?;
        let mut blocked_signals = self.blocked_signals.borrow_mut();
        if blocked_signals.is_none() {
            *blocked_signals = Some(BlockedSignals::begin()?);
            // Lock memory: a page fault would hang if this program's file is on the suspended device. Best effort.
            let _ = nines_sys::proc::lock_memory();
        }
        self.suspended.borrow_mut().add(uuid);
        // Type `mirror` queues writes when a leg has failed. A suspend with a flush would fail these writes.
        self.calls
            .call(uuid, move |control, by| if freeze { control.suspend(by, true) } else { control.hold(by) })
            .map(drop)
    }

    fn resume(&self, uuid: &str, is_public: bool) -> io::Result<Info> {
        let _blocked_signals = BlockedSignals::begin()?;
        let info = self.event(is_public, |event| self.calls.call(uuid, move |control, by| control.swap(by, event)))?;
        self.suspended.borrow_mut().remove(uuid);
        Ok(info)
    }

    fn rename(&self, old: &str, new: &str, is_public: bool) -> io::Result<()> {
        self.event(is_public, |event| self.control.rename(old, new, event)).map(drop)
    }

    fn remove(&self, uuid: &str, is_public: bool) -> io::Result<()> {
        self.removed.set(true);
        self.event(is_public, |event| {
            let has_sent_event = self.calls.remove(uuid, move |control, by| control.remove(by, event))?;
            Ok(((), has_sent_event))
        })
    }

    fn is_waiting(&self, uuid: &str) -> bool {
        self.calls.is_waiting(uuid)
    }

    fn await_gates(&self, uuid: &str) -> io::Result<()> {
        self.calls.await_gates(uuid)
    }

    fn take_lost_leg(&self) -> bool {
        self.calls.take_lost_leg()
    }

    fn has_failed_a_start(&self, id: &str) -> bool {
        self.calls.has_failed_at_start(id)
    }

    fn state(&self, uuid: &str) -> io::Result<Vec<Target>> {
        self.control.table(By::Uuid(uuid), true)
    }

    fn message(&self, uuid: &str, text: &str) -> io::Result<String> {
        self.control.message(By::Uuid(uuid), text)
    }

    fn disks(&self, uuid: &str) -> mapped::Disks {
        mapped::read(uuid)
    }

    fn note_disks(&self, uuid: &str, disks: &mapped::Disks) -> io::Result<()> {
        mapped::write(uuid, disks)
    }

    fn table(&self, uuid: &str) -> io::Result<Vec<Target>> {
        self.control.table(By::Uuid(uuid), false)
    }
}

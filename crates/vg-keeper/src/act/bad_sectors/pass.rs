//! Gives each request that waits in a gate the disk's own answer: a read of a bad sector fails, and the others succeed.
//! This procedure is called a pass. It is needed when no other copy has the data of the bad sector.
//!
//! A gate that passes errors on fails every request after the first error. So the waiting requests are first collected
//! in the device behind the gate, which is suspended. Then the gate is suspended too. That turns its queueing off, and
//! keeps new requests out until the collected ones have ended (Linux, `drivers/md/dm-mpath.c`, `multipath_presuspend`).

use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

use nines_sys::dm::{By, Control, Event};
use replica::gate::{FAIL, Gate, HOLDS, passes_errors};
use replica::mapped;

use super::rescue::wait_until;

/// A file for each gate that may be suspended, named by its id. It has the message that restores the gate's queueing.
const UNFINISHED: &str = "/run/vg-keeper/passing";
/// The kernel does not tell when it has handed the waiting requests on, nor when a suspension keeps new ones out. Both
/// take far less than this.
pub const KERNEL_DELAY: Duration = Duration::from_millis(100);
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Lets the requests through that wait in `gate`, and opens it. `idle` is the old gate of a converted volume above it,
/// which would fail all requests after one error.
pub fn pass(control: &Control, gate: &Gate, idle: Option<&Gate>) -> io::Result<()> {
    let behind = gate.behind_uuid();
    let lock = mapped::lock()?;
    // vg-tool has suspended the device, and only it may resume it. The gate fails again, and is examined then.
    let is_suspended_or_gone = control.status(By::Uuid(&behind))?.is_none_or(|info| info.suspended);
    if is_suspended_or_gone || mapped::held().contains(&behind) {
        return gate.open(control);
    }
    note(gate, HOLDS)?;
    let begun = begin(control, gate, idle);
    thread::sleep(KERNEL_DELAY);
    let resumed = control.swap(By::Uuid(&behind), Event::OURS);
    drop(lock);
    resumed?;
    let suspending = begun?;
    suspending.join().unwrap_or_else(|_| Err(io::Error::other("a thread that handles bad sectors has crashed")))
}

/// Collects the waiting requests in the device behind the gate, and begins to suspend the gates.
fn begin(control: &Control, gate: &Gate, idle: Option<&Gate>) -> io::Result<JoinHandle<io::Result<()>>> {
    control.hold(By::Uuid(&gate.behind_uuid()))?;
    gate.open(control)?;
    // An earlier pass still suspends the idle gate if the mirror has tried the same read again.
    if let Some(idle) = idle.filter(|idle| !is_passing(idle)) {
        // With queueing, the requests that come meanwhile survive until the idle gate is open again.
        let final_message = if idle.holds { HOLDS } else { FAIL };
        // With `HOLDS` in the note, the next vg-keeper would also resume the device behind it, which is not ours.
        note(idle, FAIL)?;
        control.message(By::Uuid(&idle.uuid()), HOLDS)?;
        // Nobody waits for this thread: the requests in the mirror may need `gate` again.
        drop(suspend(control, idle, final_message)?);
    }
    suspend(control, gate, HOLDS)
}

/// Starts a thread that suspends the gate until its requests have ended, and sends it the message `final_message` afterwards.
/// Returns when the gate has stopped queueing.
fn suspend(control: &Control, gate: &Gate, final_message: &'static str) -> io::Result<JoinHandle<io::Result<()>>> {
    let own = gate.clone();
    let uuid = gate.uuid();
    let thread = thread::Builder::new().name("pass".into()).spawn(move || {
        let control = Control::open()?;
        let suspended = control.suspend(By::Uuid(&own.uuid()), false);
        finish(&control, &own, final_message)?;
        suspended.map(drop)
    })?;
    let queues = || control.table(By::Uuid(&uuid), false).is_ok_and(|table| !passes_errors(&table));
    // The thread may have to wait for a suspension by vg-tool, and that for the requests which this pass keeps back.
    wait_until(SUSPEND_TIMEOUT, || thread.is_finished() || !queues());
    Ok(thread)
}

/// Writes the gate's file in [`UNFINISHED`], so that the next vg-keeper can finish the pass after a crash.
fn note(gate: &Gate, final_message: &str) -> io::Result<()> {
    fs::create_dir_all(UNFINISHED)?;
    fs::write(Path::new(UNFINISHED).join(&gate.id), final_message)
}

/// Resumes and opens the gate, sends it `final_message`, and removes its file in [`UNFINISHED`].
fn finish(control: &Control, gate: &Gate, final_message: &str) -> io::Result<()> {
    let uuid = gate.uuid();
    control.swap(By::Uuid(&uuid), Event::OURS)?;
    gate.open(control)?;
    control.message(By::Uuid(&uuid), final_message)?;
    fs::remove_file(Path::new(UNFINISHED).join(&gate.id))
}

/// Whether a pass through this gate has begun and is not finished.
pub fn is_passing(gate: &Gate) -> bool {
    Path::new(UNFINISHED).join(&gate.id).exists()
}

/// Whether no gate is suspended by a pass.
pub fn is_finished() -> bool {
    fs::read_dir(UNFINISHED).into_iter().flatten().next().is_none()
}

/// Resumes what an earlier vg-keeper has left suspended when it was killed.
pub fn finish_earlier(control: &Control) -> io::Result<()> {
    let gates = [Gate::all(control)?, Gate::idle(control)?].concat();
    for entry in fs::read_dir(UNFINISHED).into_iter().flatten().flatten() {
        let Some(gate) = gates.iter().find(|gate| entry.file_name() == *gate.id) else {
            fs::remove_file(entry.path())?;
            continue;
        };
        let is_idle = fs::read_to_string(entry.path())? == FAIL;
        let behind = gate.behind_uuid();
        finish(control, gate, if is_idle { FAIL } else { HOLDS })?;
        if !is_idle && !mapped::held().contains(&behind) {
            control.swap(By::Uuid(&behind), Event::OURS)?;
        }
    }
    Ok(())
}

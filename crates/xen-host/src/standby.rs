//! What the other programs of a host need to know about xen-standby(8). That daemon keeps a *twin* of a guest: a paused copy
//! on another host, which takes over if the guest's host fails. The guest's output is held until the twin has caught up.
//!
//! On the guest's host the domain has [`Mark::Standby`]. xen-standby gives the twin up as soon as a command takes the domain's
//! guard, so no command has to know about twins. On the twin's host the domain has [`Mark::Twin`], and a socket through which
//! the twin is told to run.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nines_cli::No;
use nines_proto::records::Access;
use nines_sys::poll::{Polling, poll_until};
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use nix::unistd::Pid;

use crate::domain::Domain;
use crate::needs;
use crate::notes::{self, Guard, Mark, RunDir};
use crate::row::{Row, incoming};
use crate::xl::Xl;

/// How long it may take to give a twin up.
const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a twin may take to start. Each of xl's hotplug scripts may take 40 s.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a guest's output may wait for its twin.
pub const LONGEST_HOLD: Duration = Duration::from_secs(16);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// xen-standby's answer when the twin has taken over.
const RUNS: &str = "runs";
/// The most memory of a guest with a twin, in MiB. Each renewal copies all of it.
const MAX_MEMORY: u64 = 4096;
/// Devices whose output cannot be held, beside those of the host.
const UNBUFFERED_DEVICES: [&str; 10] =
    ["channel", "p9", "pvcalls", "usbctrl", "vdispl", "vfb", "virtio", "vkb", "vsnd", "vtpm"];

/// # Errors
/// A twin would do the guest more harm than good, or could take back what the guest has shown.
pub fn check(domain: &Domain) -> Result<(), No> {
    let unbuffered = UNBUFFERED_DEVICES.into_iter().filter(|key| domain.lists(key));
    if let Some(key) = needs::devices(domain).chain(unbuffered).next() {
        return Err(No(format!(
            "--standby cannot hold the output of the devices in `{key}' back until the twin is in sync"
        )));
    }
    if domain.memory() > MAX_MEMORY {
        return Err(No(format!("--standby is for guests of up to {MAX_MEMORY} MiB")));
    }
    if !domain.may_be_linux() {
        return Err(No("--standby needs Linux in the guest".into()));
    }
    Ok(())
}

/// The paths of a domain's disks.
///
/// # Errors
/// The domain's file shows that it cannot have a twin.
pub fn disks(domain: &Domain) -> Result<Vec<&Path>, No> {
    if domain.is_hvm() || domain.is_pv() {
        return Err(No("--standby needs a guest of the type pvh".into()));
    }
    let are_own = !domain.disks.is_empty() && domain.disks.iter().all(|disk| disk.access == Access::Write);
    let paths: Option<Vec<_>> = domain.disks.iter().map(|disk| disk.path()).collect();
    match paths {
        Some(paths) if are_own => Ok(paths),
        _ => Err(No("--standby needs a disk, and none that is read-only or shared".into())),
    }
}

/// Whether the guest's answers wait for its twin. Unless something has failed, that takes at most [`LONGEST_HOLD`].
#[must_use]
pub fn holds_output(name: &str) -> bool {
    RunDir::from_env().marked(name, Mark::Standby).is_some()
}

/// Waits until the domain has no twin on another host, and its output is not held.
pub(crate) fn await_end(run: &RunDir, name: &str) -> anyhow::Result<()> {
    let has_ended = Polling::new(GIVE_UP_TIMEOUT, POLL_INTERVAL).until(|| !run.path_of(name, Mark::Standby).exists());
    ensure!(has_ended, "{name}: cannot end its standby twin; that needs xen-standby, and a majority");
    Ok(())
}

/// Takes the twins out of xl's table and returns them. Shows a guest as blocked that is only suspended for a checkpoint.
pub(crate) fn hide(rows: &mut Vec<Row>) -> Vec<Row> {
    let run = RunDir::from_env();
    let marked = |mark| run.with_mark(mark).unwrap_or_default();
    for row in rows.iter_mut().filter(|row| row.is_suspended() && marked(Mark::Standby).contains(&row.name)) {
        row.state = "-b----".into();
    }
    let is_twin = |row: &mut Row| row.is_half_moved() && marked(Mark::Twin).iter().any(|it| row.name == incoming(it));
    rows.extract_if(.., is_twin).collect()
}

/// The id of the domain's twin on this host.
pub fn twin_id(name: &str) -> anyhow::Result<Option<u32>> {
    Ok(Xl::from_env().list_with_twins()?.iter().find(|row| row.name == incoming(name)).map(|row| row.id))
}

/// Removes what is left of a twin that nobody feeds any more.
pub fn clear_away(run: &RunDir, name: &str) -> anyhow::Result<()> {
    if let Some(id) = twin_id(name)? {
        // Its xl may be doing the same.
        let _ = Xl::from_env().program.ask(&["destroy", &id.to_string()], GIVE_UP_TIMEOUT);
        ensure!(twin_id(name)?.is_none(), "{name}: its twin with id {id} cannot be destroyed");
    }
    notes::remove(&socket(run, name))?;
    notes::remove(&hotplug_file(run, name))?;
    run.unmark(name, Mark::Twin)
}

/// The file that runs before each of Xen's hotplug scripts for the twin.
#[must_use]
pub fn hotplug_file(run: &RunDir, name: &str) -> PathBuf {
    run.hidden(&format!("{name}.hotplug"))
}

fn socket(run: &RunDir, name: &str) -> PathBuf {
    run.hidden(&format!("{name}.twin"))
}

/// Lets the domain's twin on this host run if it has this `id`, and destroys it otherwise. Returns whether it runs.
pub fn ask(run: &RunDir, name: &str, guard: &Guard, id: Option<&str>) -> anyhow::Result<bool> {
    if run.marked(name, Mark::Twin).is_none() {
        return Ok(false);
    }
    let answer = call(&socket(run, name), guard, id.unwrap_or_default());
    if answer.is_ok_and(|answer| answer == RUNS) {
        return Ok(true);
    }
    clear_away(run, name)?;
    Ok(false)
}

/// Sends the guard and the id to xen-standby, and returns its answer.
fn call(socket: &Path, guard: &Guard, id: &str) -> io::Result<String> {
    let mut stream = UnixStream::connect(socket)?;
    nines_sys::fds::send(&stream, &[guard.as_fd()])?;
    stream.write_all(id.as_bytes())?;
    stream.shutdown(Shutdown::Write)?;

    let deadline = Instant::now() + START_TIMEOUT;
    let has_answered = poll_until(&mut [PollFd::new(stream.as_fd(), PollFlags::POLLIN)], Some(deadline))?;
    // Kill xen-standby if it hangs. Otherwise it could still write to the volumes after the guest has booted.
    if !has_answered && let pid @ 1.. = getsockopt(&stream, PeerCredentials)?.pid() {
        kill(Pid::from_raw(pid), Signal::SIGKILL)?;
    }
    io::read_to_string(stream)
}

/// Opens the socket of a new twin.
pub fn listen(run: &RunDir, name: &str) -> anyhow::Result<UnixListener> {
    let path = socket(run, name);
    notes::remove(&path)?;
    let listener = UnixListener::bind(&path).with_context(|| path.display().to_string())?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// The other end of [`ask`].
#[derive(Debug)]
pub struct Call {
    pub id: String,
    stream: UnixStream,
    /// With this the domain stays guarded if the caller is killed.
    _guard: [OwnedFd; 1],
}

impl Call {
    /// The call that is waiting, if there is one.
    #[must_use]
    pub fn next(listener: &UnixListener) -> Option<Self> {
        let (stream, _) = listener.accept().ok()?;
        let guard = nines_sys::fds::receive(&stream).ok()?;
        let id = io::read_to_string((&stream).take(256)).ok()?;
        Some(Self { id, stream, _guard: guard })
    }

    /// Tells the caller whether the twin runs now, or was destroyed.
    pub fn answer(mut self, runs: bool) -> io::Result<()> {
        self.stream.write_all(if runs { RUNS } else { "destroyed" }.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_guest_and_one_with_other_devices_get_no_twin() {
        let is_taken = |line| {
            let file = crate::file::parse(format!("name = 'g'; kernel = '/k'; {line}").as_bytes()).unwrap();
            check(&Domain::resolved(&file).unwrap()).is_ok()
        };
        assert!(is_taken("memory = 4096; p9 = []"));
        assert_eq!(
            ["memory = 4097", "p9 = ['tag=a']", "pci = ['1:0.0']", "guest_os = 'other'"].map(is_taken),
            [false; 4]
        );
    }
}

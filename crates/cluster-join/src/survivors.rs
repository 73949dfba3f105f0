//! Finds programs that still use a lock after its client or the daemon has ended.
//!
//! A program that seems idle may still write later: it may be stopped, swapped out, or waiting for a disk. So this
//! module searches /proc for processes that still have the client's connection open, or were started by a process that
//! had it open. Processes that do not end by themselves are killed. As long as a process cannot be killed, the locks of
//! the previous run stay held.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use cluster_engine::engine::Survivor;
use cluster_engine::peer::MAX_LEFTOVERS;
use nines_cli::log;
use nines_proto::ctl::CONNECTION_VARIABLE;
use nines_sys::proc::Process;

use crate::holders::Holder;
use crate::net::Waker;

/// How long surviving programs may take to end by themselves. clvm-lock kills its command after two seconds.
const KILL_DELAY: Duration = Duration::from_millis(2500);
/// How long a starting daemon waits for the surviving programs to end. After that it starts anyway, but keeps the locks
/// of the previous run held until they have ended.
const STARTUP_WAIT: Duration = Duration::from_millis(500);

/// The inode number of the client's socket, if the process was started under a lock. clvm-lock puts the number into the
/// environment of its command.
fn started_under(process: &Process) -> Option<u64> {
    let environment = nines_sys::proc::environment(process.pid).ok()?;
    environment.split(|byte| *byte == 0).find_map(|variable| {
        let value = variable.strip_prefix(CONNECTION_VARIABLE.as_bytes())?.strip_prefix(b"=")?;
        let inode: u64 = std::str::from_utf8(value).ok()?.parse().ok()?;
        if inode == 0 { None } else { Some(inode) }
    })
}

/// Whether `holder` records this very process, and not an earlier one with the same pid.
fn is_same_process(holder: &Holder, process: &Process) -> bool {
    holder.pid == process.pid && holder.start == process.start
}

/// The inode number in the target of a link in `/proc/PID/fd`, if the descriptor is a socket.
fn socket_inode(target: &Path) -> Option<u64> {
    let number = target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?;
    number.parse().ok()
}

/// Whether the process has the connection of one of `holders`, or was started under one of their locks.
fn uses_locks_of(process: &Process, holders: &[Holder]) -> bool {
    // The number is the inode of the client's socket. The kernel reuses a number only after four billion others. So it
    // cannot match a program of another cluster's daemon.
    let is_holders_socket = |inode: u64| holders.iter().any(|holder| holder.socket == inode);
    if started_under(process).is_some_and(is_holders_socket) {
        return true;
    }
    let files = match fs::read_dir(format!("/proc/{}/fd", process.pid)) {
        Ok(files) => files,
        // The process has ended since it was listed.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return false,
        Err(_) => return holders.iter().any(|holder| is_same_process(holder, process)),
    };
    // Without the number of its socket, there is no way to check whether the program still has its connection. So the
    // program counts as a holder for as long as it runs.
    if holders.iter().any(|holder| is_same_process(holder, process) && holder.socket == 0) {
        return true;
    }
    let mut targets = files.flatten().filter_map(|file| fs::read_link(file.path()).ok());
    targets.any(|target| socket_inode(&target).is_some_and(is_holders_socket))
}

/// The processes that use the locks of `holders`: those that [`uses_locks_of`] finds, and all their descendants.
fn find(holders: &[Holder]) -> Vec<Process> {
    if holders.is_empty() {
        return Vec::new();
    }
    let myself = i32::try_from(std::process::id()).unwrap_or_default();
    let names = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = names.filter_map(|name| name.file_name().to_str()?.parse().ok());
    let mut all: BTreeMap<i32, Process> = BTreeMap::new();
    for pid in pids.filter(|pid: &i32| *pid != myself && *pid != 1) {
        if let Some(process) = Process::read(pid)
            && !process.over
        {
            all.insert(pid, process);
        }
    }
    let mut found: BTreeSet<i32> =
        all.values().filter(|process| uses_locks_of(process, holders)).map(|process| process.pid).collect();
    loop {
        let more: Vec<i32> = all
            .values()
            .filter(|process| found.contains(&process.parent) && !found.contains(&process.pid))
            .map(|process| process.pid)
            .collect();
        if more.is_empty() {
            return all.into_values().filter(|process| found.contains(&process.pid)).collect();
        }
        found.extend(more);
    }
}

/// Kills a process, unless its pid has been reused by another process.
fn kill(process: &Process) -> io::Result<()> {
    let handle = nines_sys::proc::open_process(process.pid.unsigned_abs())?;
    if Process::read(process.pid).is_some_and(|now| now.start == process.start) {
        nines_sys::proc::kill_process(handle.as_fd())?;
    }
    Ok(())
}

/// The first few of the processes, with names that are fit for a log and a greeting.
fn named(processes: &[Process]) -> Vec<Survivor> {
    let survivor = |process: &Process| {
        let name = process.name.chars().map(|c| if c.is_control() { '?' } else { c }).take(32).collect();
        Survivor::Process { pid: process.pid, name }
    };
    processes.iter().take(MAX_LEFTOVERS).map(survivor).collect()
}

/// Reports which programs use the locks of `holders`, at the start and after each change, until there are none. Kills
/// them after [`KILL_DELAY`].
///
/// # Errors
/// The thread for this cannot be started.
pub fn watch(mut holders: Vec<Holder>, waker: Arc<Waker>) -> io::Result<Receiver<Vec<Survivor>>> {
    let (sender, changes) = channel();
    let begun = Instant::now();
    let run = move || {
        let mut last = None;
        let mut killed = BTreeSet::new();
        loop {
            let found = find(&holders);
            let names = named(&found);
            if last.as_ref() != Some(&names) {
                last = Some(names.clone());
                if sender.send(names).is_err() {
                    return;
                }
                waker.wake();
            }
            if found.is_empty() {
                return;
            }
            let waited = begun.elapsed();
            if waited >= KILL_DELAY {
                for process in &found {
                    // This process counts as a holder from now on. So the processes that it has started are found even
                    // after its own end.
                    if !holders.iter().any(|holder| is_same_process(holder, process)) {
                        holders.push(Holder { pid: process.pid, start: process.start, ..Holder::default() });
                    }
                    let result = kill(process);
                    let is_first_try = killed.insert((process.pid, process.start));
                    if is_first_try {
                        let how =
                            result.map_or_else(|error| format!("cannot be killed: {error}"), |()| "killed".into());
                        log(format_args!(
                            "pid {} ({}) still runs, although its cluster lock is lost: {how}",
                            process.pid, process.name
                        ));
                    }
                }
            }
            thread::sleep(poll_interval(waited));
        }
    };
    thread::Builder::new().name("survivors".into()).spawn(run)?;
    Ok(changes)
}

fn poll_interval(waited: Duration) -> Duration {
    if waited < STARTUP_WAIT {
        Duration::from_millis(10)
    } else if waited < 4 * KILL_DELAY {
        Duration::from_millis(100)
    } else {
        Duration::from_secs(1)
    }
}

/// Waits until no surviving program is left, at most until [`STARTUP_WAIT`] after `since`. Returns those that still run.
#[must_use]
pub fn wait_for_their_end(changes: &Receiver<Vec<Survivor>>, since: Instant) -> Vec<Survivor> {
    let mut left = vec![Survivor::Unknown];
    while !left.is_empty() {
        let wait = (since + STARTUP_WAIT).saturating_duration_since(Instant::now());
        match changes.recv_timeout(wait) {
            Ok(found) => left = found,
            Err(_) => break,
        }
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::net::UnixStream;
    use std::os::unix::process::CommandExt;
    use std::process::{Command, Stdio};

    fn holder(pid: u32) -> Holder {
        let pid = i32::try_from(pid).unwrap();
        Holder { pid, start: Process::read(pid).unwrap().start, ..Holder::default() }
    }

    #[test]
    fn a_stopped_program_and_what_it_started_are_still_there() {
        let script = "sleep 1000 & echo; kill -STOP $$; wait";
        let mut child =
            Command::new("/bin/sh").args(["-c", script]).process_group(0).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = [0];
        child.stdout.as_mut().unwrap().read_exact(&mut line).unwrap();
        let holders = [holder(child.id())];
        let found = find(&holders);
        assert_eq!(found.len(), 2, "{found:?}");
        found.iter().for_each(|process| kill(process).unwrap());
        child.wait().unwrap();
        // The `sleep` process is an orphan now. It disappears when init has reaped it.
        while Process::read(found[1].pid).is_some_and(|process| !process.over) {
            thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(find(&holders), []);
    }

    #[test]
    fn a_program_that_has_ended_since_it_was_listed_is_none_of_them() {
        let mut child = Command::new("sleep").arg("1000").spawn().unwrap();
        let holders = [holder(child.id())];
        let listed = Process::read(holders[0].pid).unwrap();
        assert!(uses_locks_of(&listed, &holders));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!uses_locks_of(&listed, &holders));
    }

    #[test]
    fn a_program_that_closed_its_connection_is_none_of_them() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let mut child = Command::new("sleep").arg("1000").stdin(std::os::fd::OwnedFd::from(theirs)).spawn().unwrap();
        let number = |file: &str| fs::read_link(file).unwrap().to_str().unwrap()[8..].trim_end_matches(']').to_owned();
        let socket: u64 = number(&format!("/proc/{}/fd/0", child.id())).parse().unwrap();
        drop(ours);
        let known = Holder { socket, ..holder(child.id()) };
        assert_eq!(find(std::slice::from_ref(&known)).len(), 1);
        assert_eq!(find(&[Holder { socket: socket + 1_000_000, ..known }]), []);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn what_was_started_under_a_lock_is_known_by_its_environment() {
        let mut child = Command::new("sleep").arg("1000").env(CONNECTION_VARIABLE, "918273645").spawn().unwrap();
        let under = |socket| Holder { pid: -1, socket, ..Holder::default() };
        let found = find(&[under(918_273_645)]);
        assert_eq!(found.iter().map(|process| process.pid.unsigned_abs()).collect::<Vec<_>>(), [child.id()]);
        assert_eq!(find(&[under(918_273_646)]), []);
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

//! Finds and ends the lab's own processes.
//!
//! The lab's processes are found by their program and by the lab's socket directory in their arguments. So a process is
//! also found if the `lab` that started it died before it could write anything down, and no other process is taken for
//! one of them.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nines_sys::proc;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A process. Its start time tells it from a later process with the same number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    pub pid: Pid,
    started: u64,
}

/// The programs that a lab runs in the background.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Qemu,
    Nbdkit,
}

impl Program {
    fn name(self) -> &'static str {
        match self {
            Self::Qemu => "qemu-system-x86_64",
            Self::Nbdkit => "nbdkit",
        }
    }
}

/// The processes of `program` with a socket in `dir`.
///
/// # Errors
/// /proc cannot be read.
pub fn find(program: Program, dir: &Path) -> Result<Vec<Process>> {
    with_argument(program, &format!("{}/", dir.display()))
}

/// The processes of `program` that have `needle` in an argument.
///
/// # Errors
/// /proc cannot be read.
pub fn with_argument(program: Program, needle: &str) -> Result<Vec<Process>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").context("/proc")? {
        let name = entry?.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse().ok()) else { continue };
        // The process has ended in the meantime.
        let Ok(cmdline) = fs::read(format!("/proc/{pid}/cmdline")) else { continue };
        let cmdline = String::from_utf8_lossy(&cmdline);
        let mut words = cmdline.split('\0');
        let is_program = words.next().is_some_and(|first| first.rsplit('/').next() == Some(program.name()));
        if is_program && words.any(|word| word.contains(needle)) {
            found.extend(Process::with_number(pid));
        }
    }
    Ok(found)
}

/// Sends a signal to those of these processes that still run.
pub fn signal(processes: &[Process], signal: Signal) {
    for process in processes.iter().filter(|process| process.is_there()) {
        // The process may have ended since the check.
        let _ = kill(process.pid, signal);
    }
}

/// Waits for the end of killed processes.
///
/// # Errors
/// One of them still runs after ten seconds.
pub fn wait_for_end(processes: &[Process]) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(10);
    for process in processes {
        if !process.wait(deadline) {
            bail!("process {}: does not end", process.pid);
        }
    }
    Ok(())
}

impl Process {
    /// The process that has this number now.
    pub fn with_number(pid: i32) -> Option<Self> {
        Some(Self { pid: Pid::from_raw(pid), started: start_time(pid)? })
    }

    pub fn is_there(&self) -> bool {
        start_time(self.pid.as_raw()).is_some_and(|started| started == self.started)
    }

    /// Waits until the process has ended. Returns false if it still runs at the deadline. It is not a child of this
    /// process, so this looks again and again.
    #[must_use]
    pub fn wait(&self, deadline: Instant) -> bool {
        while self.is_there() {
            if Instant::now() > deadline {
                return false;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        true
    }
}

/// When the process started. `None`: it has ended.
fn start_time(pid: i32) -> Option<u64> {
    proc::Process::read(pid).filter(|process| !process.over).map(|process| process.start)
}

/// This process and those that started it.
pub fn ancestors() -> Vec<i32> {
    let mut pid = Pid::this().as_raw();
    let mut line = vec![pid];
    while pid > 1 {
        pid = proc::Process::read(pid).map_or(0, |process| process.parent);
        line.push(pid);
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    #[test]
    fn a_process_is_there_until_it_ends() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let process = Process { pid: Pid::from_raw(pid), started: start_time(pid).unwrap() };
        assert!(process.is_there());
        signal(std::slice::from_ref(&process), Signal::SIGKILL);
        child.wait().unwrap();
        assert!(!process.is_there());
        wait_for_end(&[process]).unwrap();
    }

    #[test]
    fn a_later_process_of_the_same_number_is_not_signalled() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
        signal(&[Process { pid, started: 0 }], Signal::SIGKILL);
        drop(child.stdin.take());
        assert_eq!(child.wait().unwrap().code(), Some(0));
    }

    #[test]
    fn a_test_is_its_own_ancestor() {
        assert_eq!(ancestors().first(), Some(&Pid::this().as_raw()));
    }
}

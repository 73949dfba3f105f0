//! Finds leftovers: resources in use on this host that only a member may use. These are lockspaces of the kernel's DLM,
//! and whatever the check programs in `leftovers.d` find, such as domains or active volumes. After a new boot, a host
//! with leftovers may not join, because no locks protect them.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use cluster_engine::peer::{MAX_LEFTOVER, MAX_LEFTOVERS};
use nines_proto::ctl::one_line;
use nines_sys::child;

use crate::net::Waker;

/// The directory in which the kernel lists its lockspaces.
const DLM: &str = "/sys/kernel/dlm";
/// How long one check program may take.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a starting daemon waits for all check programs.
const STARTUP_WAIT: Duration = Duration::from_secs(1);
/// The pause before a host with leftovers is checked again.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The most bytes that are read from a program's output.
const MAX_OUTPUT: usize = 16 << 10;

/// Lists the leftovers on this host: the DLM lockspaces, and what the check programs in `directory` report.
#[must_use]
pub fn collect(directory: &Path) -> Vec<String> {
    let mut found: Vec<String> =
        names(Path::new(DLM)).into_iter().map(|name| format!("the DLM lockspace {name}")).collect();
    for name in names(directory) {
        let path = directory.join(&name);
        let Ok(metadata) = fs::metadata(&path) else { continue };
        if metadata.is_file() && metadata.permissions().mode() & 0o111 != 0 {
            found.extend(run_check(&path, &name));
        }
    }
    found.truncate(MAX_LEFTOVERS);
    found.into_iter().map(|line| one_line(&line, MAX_LEFTOVER)).collect()
}

fn names(directory: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let mut names: Vec<String> =
        entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// Runs one program. Exit status 0 means that the host is clean, and 1 that the program's lines name leftovers. After
/// any other result, the host is not known to be clean.
fn run_check(path: &Path, name: &str) -> Vec<String> {
    let (status, text) = match child::output(&mut Command::new(path), MAX_OUTPUT, PROGRAM_TIMEOUT) {
        Ok(Some(ended)) => ended,
        Ok(None) => {
            return vec![format!("unknown leftovers ({name}: killed after {} s)", PROGRAM_TIMEOUT.as_secs())];
        }
        Err(error) => return vec![format!("unknown leftovers ({name}: {error})")],
    };
    let lines = String::from_utf8_lossy(&text);
    let lines: Vec<String> = lines.lines().filter(|line| !line.trim().is_empty()).map(str::to_owned).collect();
    match status.code() {
        Some(0) => Vec::new(),
        Some(1) if !lines.is_empty() => lines,
        _ => vec![format!("unknown leftovers ({name}: {status})")],
    }
}

/// Starts a thread that sends the list of leftovers, and sends it again after each change until it is empty.
///
/// # Errors
/// The thread for this cannot be started.
pub fn watch(directory: PathBuf, waker: Arc<Waker>) -> io::Result<Receiver<Vec<String>>> {
    let (sender, changes) = channel();
    let run = move || {
        let mut last = None;
        loop {
            let found = collect(&directory);
            let clean = found.is_empty();
            if last.as_ref() != Some(&found) {
                last = Some(found.clone());
                if sender.send(found).is_err() {
                    return;
                }
                waker.wake();
            }
            if clean {
                return;
            }
            thread::sleep(POLL_INTERVAL);
        }
    };
    thread::Builder::new().name("leftovers".into()).spawn(run)?;
    Ok(changes)
}

/// Waits briefly, counted from `since`, for the list of leftovers. If it is not ready, returns a text which says that
/// they are unknown. The daemon cannot wait for slow programs while the watchdog runs. It also need not wait if the
/// cluster already knows this boot of the host.
#[must_use]
pub fn wait_for_first_list(changes: &Receiver<Vec<String>>, since: Instant) -> Vec<String> {
    let left = (since + STARTUP_WAIT).saturating_duration_since(Instant::now());
    changes.recv_timeout(left).unwrap_or_else(|_| vec!["unknown leftovers (still looking for them)".into()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_name_the_leftovers_and_a_program_that_fails_does_not_prove_that_there_are_none() {
        let directory = tempfile::tempdir().unwrap();
        let program = |name: &str, text: &str, mode: u32| {
            let path = directory.path().join(name);
            fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        };
        assert_eq!(collect(directory.path()), Vec::<String>::new());
        program("clean", "exit 0", 0o755);
        program("domains", "echo 'domain web1'; echo domain web2; exit 1", 0o755);
        program("not-a-program", "echo x; exit 1", 0o644);
        program("odd", "exit 3", 0o755);
        let found = collect(directory.path());
        assert_eq!(found[..2], ["domain web1", "domain web2"]);
        assert_eq!(found[2], "unknown leftovers (odd: exit status: 3)");
        assert_eq!(found.len(), 3);
        program("many", "seq 100; exit 1", 0o755);
        assert_eq!(collect(directory.path()).len(), MAX_LEFTOVERS);
        assert!(collect(Path::new("/nonexistent")).is_empty());
    }
}

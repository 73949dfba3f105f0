//! Drops every privilege that a daemon no longer needs when it starts to serve: capabilities, access to files, and
//! system calls. An attacker who takes the daemon over has none of them.
//!
//! There are two steps. [`confine`] must be called before threads are started, because it applies only to the calling
//! thread and to the threads that it starts later. [`seal`] is the last step and applies to all threads. If the kernel
//! lacks a feature, the functions report that and continue: serving a disk without a sandbox is better than not serving
//! it.

mod calls;
mod files;

use std::io;
use std::path::PathBuf;

use caps::{CapSet, Capability, CapsHashSet};
use nix::sys::prctl::set_no_new_privs;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};

/// What a daemon still needs while it serves. A folder includes everything in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    /// The daemon will open more packet sockets, for interfaces that are added later.
    pub more: bool,
    /// Files, or folders with files, that the daemon reads.
    pub read: Vec<PathBuf>,
    /// Files, devices or folders that the daemon opens for reading and writing.
    pub write: Vec<PathBuf>,
    /// Folders in which the daemon creates, replaces and reads files.
    pub keep: Vec<PathBuf>,
    /// Folders in which the daemon removes files.
    pub clear: Vec<PathBuf>,
}

/// Drops capabilities, and access to all files that `needs` does not list. This applies to the calling thread and to
/// threads that it starts later. Returns a message for each step that failed.
#[must_use]
pub fn confine(needs: &Needs) -> Vec<String> {
    let mut missing = Vec::new();
    // Raise the limit on locked memory first: io_uring locks memory, and the limit applies without CAP_IPC_LOCK.
    let _ = raise_memlock_limit();
    if let Err(error) = drop_capabilities(needs.more) {
        missing.push(format!("capabilities: {error}"));
    }
    if let Err(error) = set_no_new_privs() {
        missing.push(format!("no_new_privs: {error}"));
    }
    if let Err(error) = files::confine(needs) {
        missing.push(format!("landlock: {error}"));
    }
    missing
}

/// Forbids the system calls that the daemon does not need, for all threads.
///
/// # Errors
/// The kernel or the architecture does not support a seccomp filter. The error is a message for the log.
pub fn seal(needs: &Needs) -> Result<(), String> {
    calls::seal(needs.more).map_err(|error| format!("seccomp: {error}"))
}

/// Removes the limit on locked memory, or raises it as far as possible.
fn raise_memlock_limit() -> nix::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_MEMLOCK)?;
    setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY)
        .or_else(|_| setrlimit(Resource::RLIMIT_MEMLOCK, hard, hard))
}

/// Drops all capabilities. With `raw`, keeps CAP_NET_RAW, which packet sockets need.
fn drop_capabilities(raw: bool) -> io::Result<()> {
    let failed = |error: caps::errors::CapsError| io::Error::other(error.to_string());
    let have = caps::read(None, CapSet::Permitted).map_err(failed)?;
    let mut keep = CapsHashSet::new();
    if raw && have.contains(&Capability::CAP_NET_RAW) {
        keep.insert(Capability::CAP_NET_RAW);
    }

    // The bounding set limits the capabilities that an executed program can regain. A process without CAP_SETPCAP may
    // not change the set, but has few capabilities to regain anyway.
    for cap in caps::all() {
        let _ = caps::drop(None, CapSet::Bounding, cap);
    }
    let _ = caps::clear(None, CapSet::Ambient);
    caps::set(None, CapSet::Effective, &keep).map_err(failed)?;
    caps::set(None, CapSet::Permitted, &keep).map_err(failed)?;
    caps::clear(None, CapSet::Inheritable).map_err(failed)
}

#[cfg(test)]
mod tests;

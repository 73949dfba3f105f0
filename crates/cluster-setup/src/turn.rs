//! Lets only one command at a time add machines and disks. Two would give out the same ids and addresses.
//!
//! A command first locks a file on its own host, and then looks at that file on all others. So of two commands at least one
//! sees the other. A lock of the cluster would arm this host's watchdog, and a dead host would keep it.

use std::fs::File;

use anyhow::Result;
use nines_cli::No;
use nix::fcntl::{Flock, FlockArg};

/// `is_busy` in `host.sh` tries this file.
const FILE: &str = "/run/cluster-setup.turn";

/// Takes this host's lock, the *turn*, until the result is dropped. `None`: the file cannot be opened, because the
/// user is not root. The survey reports that next.
pub fn take() -> Result<Option<Flock<File>>> {
    let Ok(file) = nines_sys::file::open_lock(FILE.as_ref()) else { return Ok(None) };
    match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => Ok(Some(lock)),
        Err(_) => Err(busy("this host")),
    }
}

/// Fails if there is a `host`, on which another command holds that lock.
pub fn refuse_beside(host: Option<&str>) -> Result<()> {
    match host {
        Some(host) => Err(busy(host)),
        None => Ok(()),
    }
}

fn busy(host: &str) -> anyhow::Error {
    No(format!("another cluster-setup is at work on {host}: wait for its end, and type this command again")).into()
}

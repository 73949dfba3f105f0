//! Shows other programs this host's lockspaces and the state of its cluster-dlm, for instance before the host leaves.
#![forbid(unsafe_code)]

pub mod name;
pub mod presence;

use std::fs;

/// The kernel has a directory here for each lockspace.
pub const SYSFS: &str = "/sys/kernel/dlm";

/// The names of this host's lockspaces.
#[must_use]
pub fn lockspaces() -> Vec<String> {
    let entries = fs::read_dir(SYSFS).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

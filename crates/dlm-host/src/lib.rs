//! Lets other programs see this host's DLM lockspaces, and whether cluster-dlm runs. A lockspace is the set of locks of
//! one shared file system in the kernel's lock manager. A host must not leave the cluster while it has one.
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

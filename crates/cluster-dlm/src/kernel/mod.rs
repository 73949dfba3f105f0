//! Reads and controls the kernel's lock manager, the DLM. It has a directory in sysfs for each lockspace, and takes the
//! members and their addresses through configfs.

mod events;
mod peers;
mod restart;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use dlm_host::{SYSFS, lockspaces, name};
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};

use crate::decide::{Kernel, Lockspace, Phase};
pub(crate) use events::Events;
pub(crate) use peers::{add_peer, remove_peer, set_identity};

const CONFIGFS: &str = "/sys/kernel/config";
const CLUSTER: &str = "/sys/kernel/config/dlm/cluster";
const MONITOR: &str = "/dev/dlm-monitor";

/// The `id` of a released lockspace; a new lockspace has 0. So a restarted daemon can read the phase from the `id`.
const GONE: u32 = u32::MAX;

/// Makes the DLM usable, and returns its monitor device. When the device is closed, the kernel stops all lockspaces and
/// refuses new ones. So no lockspace runs without the daemon.
pub(crate) fn open() -> anyhow::Result<File> {
    if !Path::new(SYSFS).exists() {
        let mut modprobe = Command::new("modprobe");
        let status =
            nines_sys::proc::unblock_signals(modprobe.arg("dlm")).status().context("cannot run modprobe dlm")?;
        if !status.success() {
            bail!("modprobe dlm: {status}: this host needs a kernel with CONFIG_DLM");
        }
    }
    if !Path::new(CONFIGFS).join("dlm").exists() {
        mount(Some("configfs"), CONFIGFS, Some("configfs"), MsFlags::empty(), None::<&str>).context(CONFIGFS)?;
    }
    make(Path::new(CLUSTER))?;
    // The cluster's name, node ids and addresses may have changed. They can be set again only while nothing uses them.
    if lockspaces().is_empty() {
        peers::remove_all()?;
    }
    let monitor = File::open(MONITOR).context(MONITOR)?;
    restart::finish_interrupted()?;
    Ok(monitor)
}

pub(crate) fn read_state() -> Kernel {
    Kernel { spaces: spaces(), peers: peers::list() }
}

fn spaces() -> BTreeMap<String, Lockspace> {
    // The files are missing for a moment while the kernel makes or removes a lockspace. An event follows.
    let read = |name: String| {
        let instance = fs::metadata(Path::new(SYSFS).join(&name)).ok()?.ino();
        let id = fs::read_to_string(attribute(&name, "id")).ok()?;
        let phase = match id.trim().parse().ok()? {
            0 => Phase::New,
            GONE => Phase::Gone,
            _ => Phase::Joined,
        };
        let nodes = numbers(&configured(&name).join("nodes"));
        Some((name, Lockspace { instance, phase, nodes }))
    };
    lockspaces().into_iter().filter_map(read).collect()
}

/// Stops the lockspace. Returns when the kernel grants no more locks in it.
pub(crate) fn stop(space: &str) -> anyhow::Result<()> {
    set(&attribute(space, "control"), "0")
}

/// Starts the kernel's recovery with these members. A program that waits for a new lockspace continues afterwards.
pub(crate) fn start(space: &str, nodes: &BTreeSet<u32>, is_new: bool) -> anyhow::Result<()> {
    make(&configured(space))?;
    for node in nodes {
        let directory = configured(space).join(format!("nodes/{node}"));
        make(&directory)?;
        set(&directory.join("nodeid"), node.to_string())?;
    }
    if is_new {
        set(&attribute(space, "id"), name::id(space).to_string())?;
    }
    set(&attribute(space, "control"), "1")?;
    if is_new { answer(space, None) } else { Ok(()) }
}

pub(crate) fn remove_node(space: &str, node: u32) -> anyhow::Result<()> {
    remove(&configured(space).join(format!("nodes/{node}")))
}

/// Lets the kernel remove the lockspace. A program that waits to join the lockspace gets `error`.
pub(crate) fn release(space: &str, error: Option<Errno>) -> anyhow::Result<()> {
    remove(&configured(space))?;
    mark_gone(space)?;
    answer(space, error)
}

fn mark_gone(space: &str) -> anyhow::Result<()> {
    set(&attribute(space, "id"), GONE.to_string())
}

/// Wakes the program that waits to join or leave the lockspace. If no program waits, the kernel keeps the answer for
/// the next program, and then removes the lockspace without asking the daemon.
fn answer(space: &str, error: Option<Errno>) -> anyhow::Result<()> {
    set(&attribute(space, "event_done"), error.map_or(0, |error| -(error as i32)).to_string())
}

/// The path of one of the lockspace's files in sysfs.
fn attribute(space: &str, name: &str) -> PathBuf {
    [SYSFS, space, name].iter().collect()
}

/// The lockspace's directory in configfs.
fn configured(space: &str) -> PathBuf {
    [CLUSTER, "spaces", space].iter().collect()
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

fn numbers(directory: &Path) -> BTreeSet<u32> {
    names(directory).iter().filter_map(|name| name.parse().ok()).collect()
}

fn set(path: &Path, value: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let written = File::options().write(true).open(path).and_then(|mut file| file.write_all(value.as_ref()));
    written.with_context(|| path.display().to_string())
}

fn make(directory: &Path) -> anyhow::Result<()> {
    unless(io::ErrorKind::AlreadyExists, fs::create_dir(directory), directory)
}

fn remove(directory: &Path) -> anyhow::Result<()> {
    unless(io::ErrorKind::NotFound, fs::remove_dir(directory), directory)
}

/// Returns the `result` of a change of `path`. The error `done` counts as success: the change was not needed.
fn unless(done: io::ErrorKind, result: io::Result<()>, path: &Path) -> anyhow::Result<()> {
    match result {
        Err(error) if error.kind() == done => Ok(()),
        other => other.with_context(|| path.display().to_string()),
    }
}

//! Limits a guest's disks with `io.max` of a cgroup (Linux, `Documentation/admin-guide/cgroup-v2.rst`).
//!
//! The cgroup contains the guest's threads of xen-blkback, and its qemu. The limit is on the device that the guest is given,
//! so the resync of a mirror below that device is not limited.
//!
//! A request that the limit delays has not reached device-mapper yet. Waiting for the requests in flight there would miss
//! it. So [`lift`] must be called just before a guest is suspended.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use nines_sys::file::open_lock;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::blkfront::frontend::BACK_ENDS;
use crate::notes::RunDir;

pub const CGROUPS: &str = "/sys/fs/cgroup";
/// The parent of the guests' cgroups. While it enables `io` for its children, systemd cannot take that controller away.
const PARENT: &str = "/sys/fs/cgroup/fivenines";

/// The most bytes and requests per second. Each limit applies to reading and to writing separately. `None`: no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limit {
    pub bytes: Option<u64>,
    pub requests: Option<u32>,
}

impl Limit {
    /// The line of `io.max` for this device, as the kernel prints it.
    fn line(self, device: &str) -> String {
        let text = |number: Option<u64>| number.map_or_else(|| "max".into(), |number| number.to_string());
        let bytes = text(self.bytes);
        let requests = text(self.requests.map(Into::into));
        format!("{device} rbps={bytes} wbps={bytes} riops={requests} wiops={requests}")
    }
}

fn cgroup(id: u32) -> PathBuf {
    Path::new(PARENT).join(id.to_string())
}

fn write(cgroup: &Path, file: &str, text: &str) -> anyhow::Result<()> {
    fs::write(cgroup.join(file), text).with_context(|| cgroup.join(file).display().to_string())
}

/// Whether this host's kernel can limit a disk.
///
/// # Errors
/// Why it cannot.
pub fn check() -> anyhow::Result<()> {
    let controllers = fs::read_to_string(Path::new(CGROUPS).join("cgroup.controllers"));
    let controllers = controllers.map_err(|_| anyhow::anyhow!("{CGROUPS} is not cgroup version 2"))?;
    ensure!(controllers.split_whitespace().any(|it| it == "io"), "{CGROUPS} has no controller io");
    Ok(())
}

fn make(cgroup: &Path) -> anyhow::Result<()> {
    for parent in [CGROUPS, PARENT].map(Path::new) {
        fs::create_dir_all(parent).context(PARENT)?;
        write(parent, "cgroup.subtree_control", "+io")?;
        // qemu writes through the page cache. Without this, those writes would belong to no guest.
        let _ = write(parent, "cgroup.subtree_control", "+memory");
    }
    fs::create_dir(cgroup).with_context(|| cgroup.display().to_string())
}

/// Why a domain's lock is taken. The lock keeps [`apply`] and [`lift`] apart.
#[derive(Debug, Clone, Copy)]
enum Purpose {
    /// The lock is exclusive, and is not waited for.
    Apply,
    /// The lock is shared, and is waited for.
    Lift,
}

/// Locks the byte of the domain `id` in a file, until the result is dropped. `None`: another process has it.
fn lock(id: u32, purpose: Purpose) -> anyhow::Result<Option<File>> {
    let path = RunDir::open()?.hidden("limits.lock");
    let file = open_lock(&path)?;
    let byte = libc::flock { l_type: 0, l_whence: 0, l_start: id.into(), l_len: 1, l_pid: 0 };
    let locked = match purpose {
        Purpose::Apply => {
            let exclusive = libc::flock { l_type: libc::F_WRLCK.try_into()?, ..byte };
            fcntl(&file, FcntlArg::F_OFD_SETLK(&exclusive))
        }
        Purpose::Lift => {
            let shared = libc::flock { l_type: libc::F_RDLCK.try_into()?, ..byte };
            fcntl(&file, FcntlArg::F_OFD_SETLKW(&shared))
        }
    };
    match locked {
        Ok(_) => Ok(Some(file)),
        Err(Errno::EAGAIN) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Gives each disk of the domain `id` this limit, and moves the processes `servers` into its cgroup. It does nothing while
/// the limit is lifted.
///
/// # Errors
/// The kernel refuses.
pub fn apply(id: u32, limit: Limit, servers: &[u32]) -> anyhow::Result<()> {
    let Some(_lock) = lock(id, Purpose::Apply)? else { return Ok(()) };
    let cgroup = cgroup(id);
    if !cgroup.exists() {
        make(&cgroup)?;
    }
    let limits = fs::read_to_string(cgroup.join("io.max")).unwrap_or_default();
    let members = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    for device in devices(id) {
        add_line(&cgroup, "io.max", &limits, &limit.line(&device))?;
    }
    for pid in servers {
        add_line(&cgroup, "cgroup.procs", &members, &pid.to_string())?;
    }
    Ok(())
}

/// Writes a line to a file of the cgroup, unless the file's `content` has it.
fn add_line(cgroup: &Path, file: &str, content: &str, line: &str) -> anyhow::Result<()> {
    if content.lines().any(|known| known == line) {
        return Ok(());
    }
    match write(cgroup, file, line) {
        // The disk or the thread has just gone.
        Err(error) if matches!(code(&error), Some(libc::ENODEV | libc::ESRCH)) => Ok(()),
        result => result,
    }
}

fn code(error: &anyhow::Error) -> Option<i32> {
    error.downcast_ref::<io::Error>()?.raw_os_error()
}

/// The numbers of the devices behind the disks of the domain `id`, as `254:7`.
fn devices(id: u32) -> Vec<String> {
    let prefix = format!("vbd-{id}-");
    let own = fs::read_dir(BACK_ENDS).into_iter().flatten().flatten();
    let own = own.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    own.filter_map(|entry| crate::load::device_behind(&entry.path())).map(whole_disk).collect()
}

/// The kernel limits no partition, only its disk.
fn whole_disk(device: String) -> String {
    let folder = Path::new("/sys/dev/block").join(&device);
    if !folder.join("partition").exists() {
        return device;
    }
    fs::read_to_string(folder.join("../dev")).map_or(device, |numbers| numbers.trim_end().into())
}

fn remove_limits(cgroup: &Path) -> anyhow::Result<()> {
    let limits = fs::read_to_string(cgroup.join("io.max")).unwrap_or_default();
    let mut devices = limits.lines().filter_map(|line| line.split(' ').next());
    devices.try_for_each(|device| write(cgroup, "io.max", &Limit::default().line(device)))
}

/// While this value exists, xen-keeper does not apply a domain's limit.
#[derive(Debug)]
pub struct Lifted {
    _lock: Option<File>,
}

/// The domain `id` has no limit until the result is dropped.
///
/// # Errors
/// The kernel refuses.
pub fn lift(id: u32) -> anyhow::Result<Lifted> {
    let lock = lock(id, Purpose::Lift)?;
    remove_limits(&cgroup(id))?;
    Ok(Lifted { _lock: lock })
}

/// Ends the limits of all domains but those that `stays` names. Returns whether a cgroup is left to remove later.
pub fn end_others(stays: impl Fn(u32) -> bool) -> bool {
    let ids =
        fs::read_dir(PARENT).into_iter().flatten().flatten().filter_map(|it| it.file_name().to_str()?.parse().ok());
    let mut has_leftovers = false;
    for cgroup in ids.filter(|id| !stays(*id)).map(cgroup) {
        // A cgroup cannot be removed until its threads have ended.
        let removed = remove_limits(&cgroup).and_then(|()| Ok(fs::remove_dir(&cgroup)?));
        has_leftovers |= removed.is_err();
    }
    has_leftovers
}

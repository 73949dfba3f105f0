//! A common interface to the two transports that carry disks between hosts, AoE and NVMe/TCP. Through it the keepers
//! and vg-tool learn which disks are remote and which host has them. They can also fail a disk at once, find it again,
//! shut a host out, and wait for late writes. Nothing above this crate knows which transport carries a disk.
//!
//! With both, a disk has an address such as `e0.1`, and the device `/dev/etherd/e0.1`.
#![forbid(unsafe_code)]

mod aoe;
pub mod folder;
pub mod late_writes;
pub mod nvme;
pub mod target;

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nines_sys::child::Running;

/// The initiator's side of a transport. The methods are described where [`Disk`] and this crate's functions call them.
trait Driver: Debug + Sync {
    /// The disk that has this folder, if it is one of this driver.
    fn disk(&self, folder: &Path) -> Option<Disk>;
    /// All whole disks, also those that have failed and are still open.
    fn all(&self) -> Vec<Disk>;
    fn owner(&self, disk: &Disk) -> Option<String>;
    fn is_down(&self, disk: &Disk) -> bool;
    fn users(&self, disk: &Disk) -> io::Result<Vec<(String, PathBuf)>>;
    fn watch(&self, disk: &Disk) -> io::Result<Box<dyn Watch>>;
    fn fail(&self, disks: &[&Disk]) -> io::Result<()>;
    fn discover(&self);
    fn needs_flushes(&self) -> bool;
    fn most_zeros(&self) -> Option<u64> {
        None
    }
    /// Makes sure that no earlier write of another host can land on the disk after one of this host.
    fn settle(&self, disk: &Disk) -> Result<(), String>;
}

const DRIVERS: [&dyn Driver; 2] = [&aoe::Aoe, &nvme::Nvme];

/// Reads a disk again and again until this value is dropped, so that it shows at once when the disk stops answering.
pub trait Watch: Send {
    /// Whether it still watches this very disk. The disk at its address may have another transport now.
    fn covers(&mut self, disk: &Disk) -> bool;
    /// For how long the disk has answered no request. `None`: it answers. Call this several times a second.
    fn silence(&mut self) -> Option<Duration>;
}

/// A disk of another host, or a partition of one.
#[derive(Debug, Clone)]
pub struct Disk {
    driver: &'static dyn Driver,
    /// Such as `e0.1` or `e0.1p2`.
    pub name: String,
    /// See [`folder`].
    pub folder: PathBuf,
}

impl PartialEq for Disk {
    fn eq(&self, other: &Self) -> bool {
        self.folder == other.folder
    }
}

impl Eq for Disk {}

impl Disk {
    /// `None`: the device with this folder is local.
    #[must_use]
    pub fn of(folder: &Path) -> Option<Self> {
        DRIVERS.iter().find_map(|driver| driver.disk(folder))
    }

    /// All whole disks. An address can occur twice: as a disk that is down, and as its successor.
    #[must_use]
    pub fn all() -> Vec<Self> {
        DRIVERS.iter().flat_map(|driver| driver.all()).collect()
    }

    /// The address of the whole disk.
    #[must_use]
    pub fn address(&self) -> &str {
        self.name.split('p').next().unwrap_or_default()
    }

    #[must_use]
    pub fn device(&self) -> PathBuf {
        devices().join(&self.name)
    }

    /// The disk's name in the notes of active volumes, which outlast an upgrade.
    #[must_use]
    pub fn noted_name(&self) -> String {
        format!("{}{}", aoe::PREFIX, self.name)
    }

    /// The name by which the transport knows the disk's host: a MAC address for AoE, a node name for NVMe/TCP.
    /// `records::hosts_by_owner` maps it to the node.
    #[must_use]
    pub fn owner(&self) -> Option<String> {
        self.driver.owner(self)
    }

    /// Whether the driver has given the disk up. Its users must close it, and open what [`folder::present`] finds.
    #[must_use]
    pub fn is_down(&self) -> bool {
        self.driver.is_down(self)
    }

    /// Whether a write can be answered before it is durable.
    #[must_use]
    pub fn needs_flushes(&self) -> bool {
        self.driver.needs_flushes()
    }

    /// The most bytes that may be zeroed with one request, if the kernel does not split longer ones itself.
    #[must_use]
    pub fn most_zeros(&self) -> Option<u64> {
        self.driver.most_zeros()
    }

    /// Whether a mount, a mapping, an array or a guest uses the disk.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        aoe_driver::in_use(self.name.as_ref())
    }

    /// Begins to test the disk with reads.
    ///
    /// # Errors
    /// The system allows no more processes or threads.
    pub fn watch(&self) -> io::Result<Box<dyn Watch>> {
        self.driver.watch(self)
    }
}

/// The folder with the devices of all remote disks.
#[must_use]
pub fn devices() -> PathBuf {
    aoe_driver::paths::etherd()
}

/// Fails the requests of disks whose hosts are lost, without waiting for the driver's timeout.
///
/// # Errors
/// A disk is not given up yet.
pub fn fail(disks: &[&Disk]) -> io::Result<()> {
    // Each driver gets its turn, even after an error.
    let mut result = Ok(());
    for driver in DRIVERS {
        let own: Vec<_> = disks.iter().copied().filter(|disk| driver.disk(&disk.folder).is_some()).collect();
        if !own.is_empty() {
            let failed = driver.fail(&own);
            result = result.and(failed);
        }
    }
    result
}

/// Whether this host's kernel still waits for all its requests on the connection that a disk's host calls `name`. AoE has no
/// connections.
#[must_use]
pub fn is_unbroken(name: &str) -> bool {
    nvme::is_connected(name)
}

/// Looks for disks that are new or back. They appear a moment later.
pub fn discover() {
    DRIVERS.iter().for_each(|driver| driver.discover());
}

fn run(command: &mut Command, limit: Duration) -> io::Result<()> {
    let mut running = Running::start(command.stderr(Stdio::piped()), Vec::new(), 4 << 10)?;
    match running.wait(Instant::now() + limit)? {
        Some(status) if status.success() => Ok(()),
        Some(_) => Err(io::Error::other(running.last_line())),
        None => Err(io::Error::other(format!("{} has timed out", command.get_program().display()))),
    }
}

//! The transport NVMe/TCP, on the initiator's side. nvme-disks(8) makes the connections of the kernel's nvme-tcp
//! driver, and keeps a [`Note`] for each. This module finds the disks by those notes, tests them with reads, and fails
//! them.

mod name;
mod note;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

pub use name::Name;
use nines_proto::aoe::control::FOLDER;
use nines_sys::blk;
pub use note::Note;

use crate::folder::{entries, line};
use crate::target::Target;
use crate::{Disk, Driver, Watch, run};

/// The TCP port of the kernel's target.
pub const PORT: u16 = 4420;
/// The most bytes that one request can zero. Its length has 16 bits, and the kernel's target names no limit. So the
/// initiator cuts a longer request short, and reports success (Linux, `drivers/nvme/host/core.c`, `nvme_setup_write_zeroes`).
const MOST_ZEROS: u64 = 32 << 20;
/// Time between two reads of a watched disk.
const READ_INTERVAL: Duration = Duration::from_millis(500);
/// The same after an error. The kernel logs only ten failed requests in five seconds, for all disks together. A dead disk
/// must not use these up: the log alone tells of a bad sector in the last copy.
const FAILED_READ_INTERVAL: Duration = Duration::from_secs(5);

/// The control socket of nvme-disks. It lies beside those of aoe-vblade, and takes the same requests.
#[must_use]
pub fn socket() -> PathBuf {
    Path::new(FOLDER).join("nvme.sock")
}

/// Whether this host's kernel has an unbroken connection to the subsystem `nqn`, and so waits for all its requests there.
#[must_use]
pub fn is_connected(nqn: &str) -> bool {
    let mut disks = entries("/sys/block").filter_map(|folder| Note::of(&folder));
    disks.any(|note| note.name.to_string() == nqn && note.is_live())
}

#[derive(Debug)]
pub(crate) struct Nvme;

fn disk(note: Note) -> Disk {
    Disk { driver: &Nvme, folder: note.folder(), name: note.name.export }
}

impl Driver for Nvme {
    fn disk(&self, folder: &Path) -> Option<Disk> {
        Note::of(folder).map(disk)
    }

    fn all(&self) -> Vec<Disk> {
        Note::all().into_iter().map(disk).collect()
    }

    /// The name of the node.
    fn owner(&self, disk: &Disk) -> Option<String> {
        Some(Note::of(&disk.folder)?.name.target)
    }

    fn is_down(&self, disk: &Disk) -> bool {
        !disk.folder.exists() || !Note::of(&disk.folder).is_some_and(|note| note.is_live())
    }

    fn users(&self, disk: &Disk) -> io::Result<Vec<(String, PathBuf)>> {
        let uuids = Note::of(&disk.folder).ok_or(io::ErrorKind::NotFound)?.users()?;
        Ok(uuids.into_iter().map(|uuid| (uuid, disk.folder.clone())).collect())
    }

    fn watch(&self, disk: &Disk) -> io::Result<Box<dyn Watch>> {
        let began = Arc::new(Mutex::new(None));
        let device = disk.device();
        let shared = Arc::downgrade(&began);
        thread::Builder::new().name("watch".into()).spawn(move || keep_reading(&device, &shared))?;
        Ok(Box::new(Reader { folder: disk.folder.clone(), began }))
    }

    /// Ends the TCP connections. Deleting a controller would first wait for its requests, and for the target's answer.
    fn fail(&self, disks: &[&Disk]) -> io::Result<()> {
        let addresses: BTreeSet<_> = disks.iter().filter_map(|disk| target_address(disk)).collect();
        for address in addresses {
            let peer = format!("[{address}]:{PORT}");
            run(Command::new("ss").args(["-tnK", "dst", &peer]).stdout(Stdio::null()), Duration::from_secs(10))?;
        }
        Ok(())
    }

    /// nvme-disks looks for missing disks twice a second anyway.
    fn discover(&self) {}

    fn needs_flushes(&self) -> bool {
        true
    }

    fn most_zeros(&self) -> Option<u64> {
        Some(MOST_ZEROS)
    }

    /// The kernel's target keeps no order. nvme-disks passes the request on to the disk's host.
    fn settle(&self, disk: &Disk) -> Result<(), String> {
        let settled = Target(socket()).settle(Some(disk.address()));
        // A target admits a host only after it has settled.
        if settled.is_err() && disk.is_down() { Ok(()) } else { settled }
    }
}

/// The IP address of the disk's host, while the connection lasts.
fn target_address(disk: &Disk) -> Option<String> {
    let options = line(&Note::of(&disk.folder)?.controller()?.join("address"))?;
    options.split(',').find_map(|option| option.strip_prefix("traddr=")).map(str::to_owned)
}

/// Reads the device again and again, until its [`Reader`] is dropped.
fn keep_reading(device: &Path, began: &Weak<Mutex<Option<Instant>>>) {
    while let Some(began) = began.upgrade() {
        let set_began = |time| *began.lock().unwrap_or_else(PoisonError::into_inner) = time;
        set_began(Some(Instant::now()));
        // An error is an answer too.
        let answer = blk::Disk::open_killable(device).and_then(|disk| disk.read(0, 512));
        set_began(None);
        thread::sleep(if answer.is_ok() { READ_INTERVAL } else { FAILED_READ_INTERVAL });
    }
}

/// Watches a disk: a thread keeps reading it.
struct Reader {
    folder: PathBuf,
    /// When the read that is under way has begun.
    began: Arc<Mutex<Option<Instant>>>,
}

impl Watch for Reader {
    fn covers(&mut self, disk: &Disk) -> bool {
        disk.folder == self.folder
    }

    fn silence(&mut self) -> Option<Duration> {
        let began = (*self.began.lock().unwrap_or_else(PoisonError::into_inner))?;
        let waited = began.elapsed();
        if waited >= READ_INTERVAL { Some(waited) } else { None }
    }
}

//! Watches the remote disks that domains use or may need. When a disk stops answering because its host is lost, this
//! module makes the driver fail the disk at once, so that guests need not wait for the driver's timeout.
//! [`SilentDisk::is_dead`] decides that.
//!
//! The "owner" of a disk is the name by which the transport knows the disk's host, see [`Disk::owner`].
//!
//! This has its own thread, because the main loop may block for seconds on xl or on a quorum read.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use nines_cli::log;
use nines_proto::ctl::{Client, ClientError};
use nines_proto::records::BACKUP_SNAPSHOT;
use nines_proto::records::keys;
use nines_sys::dm::{By, Control};
use replica::gate::BEHIND;
use transport::{Disk, Watch, folder};

use crate::act::reconnect::{holders, is_shielded};
use crate::decide::cluster_view::Known;
use crate::decide::silent_disks::{DiskState, SilentDisk};
use crate::log_once::LastError;

/// Time between two checks of the disks. The kernel sends no event when a request is late.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time between two searches for new disks.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3);

/// Starts the thread. It ends with the process.
///
/// # Errors
/// The system allows no more threads.
pub fn start(socket: Option<PathBuf>) -> io::Result<Targets> {
    let targets = Targets::default();
    let mut disks =
        Disks { socket, disks: BTreeMap::new(), targets: targets.clone(), last_error: LastError::default() };
    thread::Builder::new().name("disks".into()).spawn(move || disks.run())?;
    Ok(targets)
}

/// All remote disks that were ever seen, by name. They are remembered here because the driver removes a failed disk.
#[derive(Clone, Default)]
pub struct Targets(Arc<Mutex<BTreeMap<String, SeenDisk>>>);

struct SeenDisk {
    owner: String,
    /// The disk's folder in sysfs.
    folder: PathBuf,
}

impl Targets {
    fn note(&self, disks: &[Disk]) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for disk in disks {
            if let Some(owner) = disk.owner() {
                seen.insert(disk.name.clone(), SeenDisk { owner, folder: disk.folder.clone() });
            }
        }
    }

    /// The present state of each disk.
    pub fn states(&self) -> Vec<DiskState> {
        let disks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let state = |disk: &SeenDisk| {
            let is_down = folder::is_down(&folder::present(&disk.folder));
            DiskState { owner: disk.owner.clone(), is_up: !is_down }
        };
        disks.values().map(state).collect()
    }
}

/// The state of the thread.
struct Disks {
    socket: Option<PathBuf>,
    /// The watched disks, by name, such as `e0.1`.
    disks: BTreeMap<String, (Disk, Box<dyn Watch>)>,
    targets: Targets,
    last_error: LastError,
}

impl Disks {
    fn run(&mut self) {
        loop {
            self.search();
            let next = Instant::now() + SEARCH_INTERVAL;
            while Instant::now() < next {
                thread::sleep(if self.disks.is_empty() { SEARCH_INTERVAL } else { POLL_INTERVAL });
                self.fail_dead();
            }
        }
    }

    /// Begins to watch the disks behind gates, and all disks that the cluster's hosts export. Even a host without
    /// domains must know when those fail, because it may have to start domains in a failover.
    fn search(&mut self) {
        if self.disks.values().any(|(disk, _)| disk.is_down()) {
            transport::discover();
        }
        let mut new = Disk::all();
        new.retain(|disk| folder::present(&disk.folder) == disk.folder);
        self.targets.note(&new);
        new.retain(|disk| !self.is_watched(disk));
        if new.is_empty() {
            return;
        }

        let known = self.hosts().unwrap_or_default();
        let is_known = |disk: &Disk| disk.owner().is_some_and(|owner| known.owners.contains_key(&owner));
        let has_gate = |disk: &Disk| users(disk).iter().any(|uuid| uuid.ends_with(BEHIND));
        for disk in new.into_iter().filter(|disk| is_known(disk) || has_gate(disk)) {
            match disk.watch() {
                Ok(watch) => {
                    self.disks.insert(disk.name.clone(), (disk, watch));
                }
                Err(error) => self.last_error.report(
                    "",
                    &format!("cannot watch a remote disk: {error}: a lost host may stop guests for 15 seconds"),
                ),
            }
        }
    }

    fn is_watched(&mut self, disk: &Disk) -> bool {
        self.disks.get_mut(&disk.name).is_some_and(|(_, watch)| watch.covers(disk))
    }

    fn silent_disks(&mut self) -> Vec<(SilentDisk, Disk)> {
        let mut silent = Vec::new();
        for (disk, watch) in self.disks.values_mut() {
            if let Some(silent_for) = watch.silence()
                && let Some(owner) = disk.owner()
            {
                silent.push((SilentDisk { silent_for, owner, has_ungated_user: has_ungated_user(disk) }, disk.clone()));
            }
        }
        silent
    }

    fn fail_dead(&mut self) {
        let silent = self.silent_disks();
        if silent.is_empty() {
            return;
        }
        // Ignore the error: the main loop already logs when cluster-join does not answer.
        let Ok(known) = self.hosts() else { return };
        let dead: Vec<_> = silent.iter().filter(|(silent, _)| silent.is_dead(&known)).map(|(_, disk)| disk).collect();
        if dead.is_empty() {
            return;
        }

        let names = dead.iter().map(|disk| disk.name.as_str()).collect::<Vec<_>>().join(" ");
        match transport::fail(&dead) {
            Ok(()) => {
                self.last_error = LastError::default();
                log(format_args!("{names}: I/O is failed on purpose, because the exporting host is lost"));
            }
            Err(error) => self
                .last_error
                .report("", &format!("{names}: its host is lost, but the disk cannot be failed yet: {error}")),
        }
    }

    /// Asks cluster-join which hosts are lost or fenced, and which host each owner is. This needs no quorum.
    fn hosts(&self) -> Result<Known, ClientError> {
        let mut client = Client::connect(self.socket.as_deref())?;
        let status = client.status()?;
        let (_, reports) = client.last_seen_keys(&keys::host(""))?;
        let (known, _broken) = Known::read(&status, &reports, &[]);
        Ok(known)
    }
}

/// The uuids of the devices that are built on the disk.
fn users(disk: &Disk) -> Vec<String> {
    holders(&disk.folder).unwrap_or_default()
}

/// Whether something uses the disk without a gate, and so would get I/O errors if the disk were failed.
fn has_ungated_user(disk: &Disk) -> bool {
    let users = users(disk);
    if users.is_empty() {
        return disk.is_in_use();
    }
    let Ok(control) = Control::open() else { return true };
    !users.iter().all(|uuid| is_shielded(&control, uuid) || is_of_backup(&control, uuid))
}

/// Whether the device is the store of a backup's snapshot. Its errors cost only that snapshot (Linux,
/// `drivers/md/dm-snap.c`, `pending_complete`).
fn is_of_backup(control: &Control, uuid: &str) -> bool {
    matches!(control.status(By::Uuid(uuid)), Ok(Some(device)) if device.name.ends_with(&format!("{BACKUP_SNAPSHOT}-cow")))
}

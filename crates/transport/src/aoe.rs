//! The transport AoE, on the initiator's side. It reads the state of the kernel's aoe driver from sysfs, and uses
//! aoe-warm(8) to test a disk with reads, and aoe-flush(8) to fail one.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use aoe_driver::{control, paths, sysfs};
use nines_sys::proc::{die_with_parent, unblock_signals};
use nix::sys::signal::Signal;

use crate::folder::{holders, line, whole};
use crate::{Disk, Driver, Watch, run};

/// The names of AoE disks and of their partitions in sysfs begin with this.
pub const PREFIX: &str = "etherd!";
/// How long aoe-flush may take. It gives up by itself after 30 seconds.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug)]
pub struct Aoe;

impl Driver for Aoe {
    fn disk(&self, folder: &Path) -> Option<Disk> {
        let name = folder.file_name()?.to_str()?.strip_prefix(PREFIX)?.to_owned();
        Some(Disk { driver: &Self, name, folder: folder.to_owned() })
    }

    fn all(&self) -> Vec<Disk> {
        // /sys/block has ten devices for each mirrored volume, so skip reading it if the module aoe is not loaded.
        let modules = paths::sysfs().join("module");
        if !modules.join("aoe").exists() && modules.exists() {
            return Vec::new();
        }
        crate::folder::entries(paths::sysfs().join("block")).filter_map(|folder| self.disk(&folder)).collect()
    }

    /// The Ethernet address of the target.
    fn owner(&self, disk: &Disk) -> Option<String> {
        line(&whole(&disk.folder).join("mac"))
    }

    fn is_down(&self, disk: &Disk) -> bool {
        match line(&whole(&disk.folder).join("state")) {
            Some(state) => state.starts_with("down"),
            None => !disk.folder.exists(),
        }
    }

    fn users(&self, disk: &Disk) -> io::Result<Vec<(String, PathBuf)>> {
        holders(&disk.folder)
    }

    fn watch(&self, disk: &Disk) -> io::Result<Box<dyn Watch>> {
        let mut command = Command::new("aoe-warm");
        // Remove `NOTIFY_SOCKET`, because systemd complains if a child of the daemon reports that it is ready.
        command.args(["--interval", "0.5", &disk.name]).stdin(Stdio::null()).env_remove("NOTIFY_SOCKET");
        let warm = unblock_signals(die_with_parent(&mut command, Signal::SIGTERM)).spawn();
        let warm = warm.map_err(|error| io::Error::other(format!("aoe-warm: {error}")))?;
        Ok(Box::new(AoeWatch { warm, name: disk.name.clone(), busy: None }))
    }

    fn fail(&self, disks: &[&Disk]) -> io::Result<()> {
        run(Command::new("aoe-flush").arg("--dead").args(disks.iter().map(|disk| &disk.name)), FLUSH_TIMEOUT)
    }

    fn discover(&self) {
        // This fails on a host without the driver.
        let _ = control::write(&paths::etherd().join("discover"), b"\n");
    }

    fn needs_flushes(&self) -> bool {
        false
    }

    /// A target runs overlapping requests in the order of their arrival, whoever has sent them.
    fn settle(&self, _: &Disk) -> Result<(), String> {
        Ok(())
    }
}

/// Watches a disk: aoe-warm keeps reading it, and the driver's counters show whether the reads end.
struct AoeWatch {
    warm: Child,
    name: String,
    /// The count of finished requests, and when it last changed. `None`: the disk is idle.
    busy: Option<(u64, Instant)>,
}

impl Watch for AoeWatch {
    fn covers(&mut self, disk: &Disk) -> bool {
        Aoe.disk(&disk.folder).is_some() && matches!(self.warm.try_wait(), Ok(None))
    }

    fn silence(&mut self) -> Option<Duration> {
        let load = sysfs::load(&self.name);
        match self.busy {
            Some((ended, since)) if load.under_way > 0 && load.ended == ended && sysfs::is_up(&self.name) => {
                Some(since.elapsed())
            }
            _ => {
                self.busy = (load.under_way > 0).then(|| (load.ended, Instant::now()));
                None
            }
        }
    }
}

impl Drop for AoeWatch {
    fn drop(&mut self) {
        let _ = self.warm.kill().and_then(|()| self.warm.wait());
    }
}

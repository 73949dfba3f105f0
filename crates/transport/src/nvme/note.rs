//! Remembers which device numbers belonged to which NVMe/TCP connection.
//!
//! The kernel removes a disk from sysfs when its connection breaks, but volumes keep the disk's numbers in their
//! tables. So nvme-disks(8) keeps a folder for each connection, called its note, until nothing has the disk open any
//! more. The folder's name is `MAJOR:MINOR=NQN`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use nines_sys::dm::{By, Control};

use super::Name;
use crate::folder::{entries, holders, line};

const NOTES: &str = "/run/nvme-disks";

/// The connections that this process has found live. The daemons ask about each several times a second.
static LIVE: Mutex<Vec<(Note, OpenFiles)>> = Mutex::new(Vec::new());

/// Two open files of sysfs. A read fails once the file's device is gone, even if another one has taken its name.
struct OpenFiles {
    /// The controller's.
    state: File,
    /// The disk's, which can go while the controller stays.
    dev: File,
}

impl OpenFiles {
    fn is_live(&self) -> bool {
        let mut text = [0; 16];
        self.dev.read_at(&mut text, 0).is_ok()
            && self.state.read_at(&mut text, 0).is_ok_and(|length| text[..length] == *b"live\n")
    }
}

/// A connection of this host, and the numbers of its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// `MAJOR:MINOR`
    pub numbers: String,
    pub name: Name,
}

impl Note {
    #[must_use]
    pub fn all() -> Vec<Self> {
        entries(NOTES).filter_map(|folder| Self::of(&folder)).collect()
    }

    /// The note that belongs to this folder, which is either a note's own folder or a disk's folder in sysfs. A note's
    /// folder need not exist any more. `None`: the folder is of no connection of ours.
    #[must_use]
    pub fn of(folder: &Path) -> Option<Self> {
        let file = folder.file_name()?.to_str()?;
        if file.starts_with("nvme") {
            return Self::in_sysfs(folder);
        }
        let (numbers, name) = file.split_once('=')?;
        Some(Self { numbers: numbers.into(), name: Name::parse(name)? })
    }

    fn in_sysfs(folder: &Path) -> Option<Self> {
        let nqn = line(&folder.join("device/subsysnqn"))?;
        let name = Name::parse(&nqn)?;
        let numbers = line(&folder.join("dev"))?;
        Some(Self { numbers, name })
    }

    #[must_use]
    pub fn folder(&self) -> PathBuf {
        Path::new(NOTES).join(format!("{}={}", self.numbers, self.name))
    }

    fn sysfs(&self) -> PathBuf {
        Path::new("/sys/dev/block").join(&self.numbers)
    }

    /// Whether the device with the note's numbers is still this connection's disk.
    fn has_its_numbers(&self) -> bool {
        Self::in_sysfs(&self.sysfs()).as_ref() == Some(self)
    }

    /// The controller's folder in sysfs, if the connection has not broken.
    pub(super) fn controller(&self) -> Option<PathBuf> {
        if !self.has_its_numbers() {
            return None;
        }
        // With the kernel's multipath, the disk's parent is the subsystem, which has a link to the controller.
        let parent = self.sysfs().join("device");
        let is_live = |folder: &PathBuf| line(&folder.join("state")).is_some_and(|state| state == "live");
        entries(&parent).chain([parent.clone()]).find(is_live)
    }

    /// The disk's folders in sysfs. With the kernel's multipath, a hidden disk below it sends the requests.
    #[must_use]
    pub fn disks(&self) -> Vec<PathBuf> {
        let below = self.controller().into_iter().flat_map(entries);
        below.chain([self.sysfs()]).filter(|folder| folder.join("queue").exists()).collect()
    }

    /// Whether the connection is unbroken, and its disk still exists.
    #[must_use]
    pub fn is_live(&self) -> bool {
        let mut live = LIVE.lock().unwrap_or_else(PoisonError::into_inner);
        if live.iter().any(|(note, files)| note == self && files.is_live()) {
            return true;
        }
        live.retain(|(_, files)| files.is_live());
        let Some(controller) = self.controller() else { return false };
        let state = File::open(controller.join("state"));
        let dev = File::open(self.sysfs().join("dev"));
        // The numbers may have gone to another disk meanwhile.
        if let (Ok(state), Ok(dev)) = (state, dev)
            && self.has_its_numbers()
        {
            live.push((self.clone(), OpenFiles { state, dev }));
        }
        true
    }

    /// The uuids of the devices that have the disk in their tables.
    ///
    /// # Errors
    /// Device-mapper does not answer.
    pub fn users(&self) -> io::Result<Vec<String>> {
        if self.sysfs().exists() {
            // The numbers may be another disk's by now.
            let is_own = self.has_its_numbers();
            let holders = holders(&self.sysfs())?;
            return Ok(if is_own { holders.into_iter().map(|(uuid, _)| uuid).collect() } else { Vec::new() });
        }
        let Ok(control) = Control::open() else { return Ok(Vec::new()) };
        let is_it = |(major, minor): &(u32, u32)| format!("{major}:{minor}") == self.numbers;
        let uses = |uuid: &String| control.deps(By::Uuid(uuid)).is_ok_and(|disks| disks.iter().any(is_it));
        Ok(control.list()?.into_iter().filter_map(|device| device.uuid).filter(uses).collect())
    }
}

//! Makes writers wait by suspending their devices; this is called a hold. Each hold has a file, which is created before
//! the suspend and removed after the resume. So a restarted daemon can resume the devices that a killed one has left.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};

use nines_cli::log;
use nines_sys::dm::{By, Control, Event};
use nix::sys::stat::makedev;

/// vg-tool needs these paths, so their file systems are never suspended.
const NEEDED: [&str; 5] = ["/", "/etc/lvm", "/usr", "/usr/local", "/proc/self/exe"];

/// The devices that this daemon keeps suspended.
#[derive(Debug)]
pub struct Holds {
    folder: PathBuf,
    control: Control,
    /// The device numbers of the file systems in [`NEEDED`].
    needed: Vec<u64>,
    /// The holds by device uuid. The snapshots of one origin share the hold of that origin.
    held: Mutex<HashMap<String, Weak<Hold>>>,
    /// Whether this run is ending. A thread holds the read lock while it suspends a device.
    is_over: RwLock<bool>,
}

/// A device stays suspended until the last reference to its hold is dropped.
#[derive(Debug)]
pub struct Hold {
    uuid: String,
    holds: Arc<Holds>,
}

impl Holds {
    /// Opens the folder of the hold files. Also returns the holds of devices that an earlier run left suspended.
    pub fn open(folder: &Path, control: Control) -> io::Result<(Arc<Self>, Vec<Arc<Hold>>)> {
        fs::create_dir_all(folder)?;
        let needed = NEEDED.iter().filter_map(|path| Some(fs::metadata(path).ok()?.dev())).collect();
        let holds = Arc::new(Self {
            folder: folder.into(),
            control,
            needed,
            held: Mutex::default(),
            is_over: RwLock::default(),
        });
        let left = holds.files()?.iter().map(|uuid| holds.claim(uuid)).collect::<io::Result<_>>()?;
        Ok((holds, left))
    }

    /// The uuids of the devices that have a hold file.
    fn files(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    /// Returns the device's hold, and creates it and its file if there is none. This does not suspend the device.
    fn claim(self: &Arc<Self>, uuid: &str) -> io::Result<Arc<Hold>> {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(hold) = held.get(uuid).and_then(Weak::upgrade) {
            return Ok(hold);
        }
        File::create(self.folder.join(uuid))?;
        let hold = Arc::new(Hold { uuid: uuid.into(), holds: Arc::clone(self) });
        held.insert(uuid.into(), Arc::downgrade(&hold));
        Ok(hold)
    }

    /// Suspends a device, also if vg-tool has resumed it since the last call. `None`: the device is gone, another
    /// program has suspended it, or this host needs it to run vg-tool.
    pub fn hold(self: &Arc<Self>, uuid: &str) -> io::Result<Option<Arc<Hold>>> {
        let is_over = self.is_over.read().unwrap_or_else(PoisonError::into_inner);
        let Some(device) = self.control.status(By::Uuid(uuid))?.filter(|device| device.live_table) else {
            return Ok(None);
        };
        let is_needed = self.needed.contains(&makedev(device.major.into(), device.minor.into()));
        let is_suspended_by_other = device.suspended && !self.folder.join(uuid).exists();
        if *is_over || is_needed || is_suspended_by_other {
            return Ok(None);
        }
        let hold = self.claim(uuid)?;
        if !device.suspended {
            self.control.hold(By::Uuid(uuid))?;
        }
        Ok(Some(hold))
    }

    /// Resumes all devices, and suspends none from now on.
    pub fn end(&self) -> io::Result<()> {
        // Resume all devices first: another thread may be in a suspend that waits for one of them.
        for uuid in self.files()? {
            let _ = self.control.resume(By::Uuid(&uuid), Event::NAMED);
        }
        *self.is_over.write().unwrap_or_else(PoisonError::into_inner) = true;
        self.files()?.iter().try_for_each(|uuid| self.release(uuid))
    }

    fn release(&self, uuid: &str) -> io::Result<()> {
        if self.control.status(By::Uuid(uuid))?.is_some_and(|device| device.suspended) {
            let event = if uuid.ends_with(replica::gate::BEHIND) { Event::HIDDEN } else { Event::NAMED };
            self.control.resume(By::Uuid(uuid), event)?;
        }
        nines_sys::file::remove(&self.folder.join(uuid))
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut held = self.holds.held.lock().unwrap_or_else(PoisonError::into_inner);
        // Do not resume the device if another thread has just created a new hold for it.
        if held.get(&self.uuid).is_some_and(|hold| hold.strong_count() > 0) {
            return;
        }
        held.remove(&self.uuid);
        if let Err(error) = self.holds.release(&self.uuid) {
            log(format_args!(
                "{}: this suspended device cannot be resumed: {error}: try dmsetup resume -u {0}",
                self.uuid
            ));
        }
    }
}

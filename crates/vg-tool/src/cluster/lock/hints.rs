//! LVM2's file `/run/lvm/hints`, which lists the devices that are physical volumes. A command that adds or removes
//! physical volumes must empty it. Otherwise LVM2 does not look at the new ones.

use std::fs::{self, File};
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};

const RUN_DIR: &str = "/run/lvm";

/// The lock on LVM2's hints file. While it is held, LVM2 does not write a new list of devices.
#[derive(Debug)]
pub struct Hints {
    _lock: Option<Flock<File>>,
}

impl Hints {
    /// Empties LVM2's hints file, and keeps it locked until the result is dropped. Does nothing if LVM2 has never run
    /// on this host.
    #[must_use]
    pub fn forget() -> Self {
        Self { _lock: Self::clear(Path::new(RUN_DIR)) }
    }

    fn clear(dir: &Path) -> Option<Flock<File>> {
        if !dir.exists() {
            return None;
        }
        // LVM2 commands do not use the hints while the file `nohints` exists. So the lock below is free soon.
        let _ = File::create(dir.join("nohints"));
        let file = nines_sys::file::open_lock(&dir.join("hints"));
        let lock = file.ok().and_then(|file| Flock::lock(file, FlockArg::LockExclusive).ok());
        let _ = fs::remove_file(dir.join("nohints"));
        if let Some(lock) = &lock {
            let _ = lock.set_len(0);
        }
        let _ = File::create(dir.join("newhints"));
        lock
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_emptied_and_new_ones_asked_for() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("hints"), "scan:/dev/loop0").unwrap();
        let lock = Hints::clear(dir.path());
        assert!(lock.is_some());
        assert_eq!(fs::read(dir.path().join("hints")).unwrap(), b"");
        assert!(dir.path().join("newhints").exists() && !dir.path().join("nohints").exists());
        assert!(Hints::clear(&dir.path().join("absent")).is_none());
    }
}

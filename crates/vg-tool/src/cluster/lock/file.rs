//! Locks for the commands of one host, as LVM2 takes them with flock(2). There is one file for each volume group, and
//! one for everything that is in no group. The last lock holder removes the file. So a command that gets a lock checks
//! that the file still exists.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};

use nines_sys::file::open_lock_directory;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::unistd::Uid;

use crate::args::stop::{Context, Result, Stop};

/// Shared for reading, exclusive for changing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Shared,
    Exclusive,
}

/// A file lock that this command holds. Dropping the value releases the lock.
#[derive(Debug)]
pub struct FileLock {
    path: PathBuf,
    lock: Flock<File>,
}

impl FileLock {
    /// Takes the lock `name` (`V_vg`, `P_global`) in the locking directory. If `wait` is true, waits until the lock is
    /// free.
    ///
    /// # Errors
    /// The directory or the file cannot be made, or the lock is not free and `wait` is false.
    pub fn take(dir: &Path, name: &str, kind: Kind, wait: bool) -> Result<Self> {
        claim(dir).at(dir.display())?;
        let path = dir.join(name);
        // Every command first locks the file `NAME:aux`. A writer keeps that lock while it waits, so later readers
        // cannot starve the writer.
        let queue_lock = Self::flock(&dir.join(format!("{name}:aux")), FlockArg::LockExclusive, wait)?;
        if kind == Kind::Shared {
            drop(queue_lock);
            return Self::flock(&path, FlockArg::LockShared, wait);
        }
        Self::flock(&path, FlockArg::LockExclusive, wait)
    }

    fn flock(path: &Path, arg: FlockArg, wait: bool) -> Result<Self> {
        let arg = if wait {
            arg
        } else if arg == FlockArg::LockShared {
            FlockArg::LockSharedNonblock
        } else {
            FlockArg::LockExclusiveNonblock
        };
        loop {
            let file = File::options().read(true).append(true).create(true).mode(0o700).open(path).at(path.display())?;
            let mut held = file;
            let lock = loop {
                match Flock::lock(held, arg) {
                    Ok(lock) => break lock,
                    Err((file, Errno::EINTR)) => held = file,
                    Err((_, errno)) => {
                        return Err(Stop::failed(format_args!("{}: flock failed: {}", path.display(), errno.desc())));
                    }
                }
            };
            // During the wait, the file may have been removed and created again.
            if is_same(&lock, path) {
                return Ok(Self { path: path.to_path_buf(), lock });
            }
        }
    }
}

/// Makes the locking directory. Any user may have made it first in /run/lock, to keep locks there. Root then takes it over,
/// without that user's files.
fn claim(dir: &Path) -> io::Result<()> {
    let is_foreign = |path: &Path| fs::symlink_metadata(path).is_ok_and(|found| found.uid() != 0);
    let is_public = |parent: &Path| fs::metadata(parent).is_ok_and(|found| found.mode() & 0o002 != 0);
    if is_foreign(dir) && Uid::effective().is_root() && dir.parent().is_some_and(is_public) {
        // The sticky bit of /run/lock keeps the user from replacing it afterwards.
        lchown(dir, Some(0), Some(0))?;
        if fs::symlink_metadata(dir)?.is_dir() {
            open_lock_directory(dir)?;
            for path in fs::read_dir(dir)?.flatten().map(|entry| entry.path()).filter(|path| is_foreign(path)) {
                fs::remove_dir_all(&path).or_else(|_| nines_sys::file::remove(&path))?;
            }
        } else {
            nines_sys::file::remove(dir)?;
        }
    }
    if dir.exists() { Ok(()) } else { open_lock_directory(dir).map(drop) }
}

fn is_same(lock: &File, path: &Path) -> bool {
    match (lock.metadata(), fs::metadata(path)) {
        (Ok(ours), Ok(there)) => ours.dev() == there.dev() && ours.ino() == there.ino(),
        _ => false,
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Remove the file only if no other command holds the lock. A waiting command notices the removal and retries.
        let is_last_holder = self.lock.relock(FlockArg::LockExclusiveNonblock).is_ok();
        if is_last_holder && is_same(&self.lock, &self.path) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_share_and_a_writer_is_alone() {
        let dir = tempfile::tempdir().unwrap();
        let take = |kind| FileLock::take(dir.path(), "V_vg", kind, false);
        let one = take(Kind::Shared).unwrap();
        let two = take(Kind::Shared).unwrap();
        assert!(take(Kind::Exclusive).is_err());
        drop(one);
        drop(two);
        let writer = take(Kind::Exclusive).unwrap();
        assert!(take(Kind::Shared).is_err());
        drop(writer);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "the files are removed");
    }

    #[test]
    fn a_file_removed_while_waiting_is_taken_anew() {
        let dir = tempfile::tempdir().unwrap();
        let holder = FileLock::take(dir.path(), "V_vg", Kind::Exclusive, true).unwrap();
        let path = dir.path().to_path_buf();
        let waiter = std::thread::spawn(move || FileLock::take(&path, "V_vg", Kind::Exclusive, true).unwrap());
        // Wait until the other thread is blocked: it holds the `:aux` file from then on.
        while FileLock::flock(&dir.path().join("V_vg:aux"), FlockArg::LockExclusive, false).is_ok() {
            std::thread::yield_now();
        }
        drop(holder);
        let lock = waiter.join().unwrap();
        assert!(is_same(&lock.lock, &dir.path().join("V_vg")));
    }
}

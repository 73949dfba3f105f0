//! Finds out whether vg-keeper runs on this host. Volumes get gates only if it does: without vg-keeper, failed requests
//! would wait in a gate for ever.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

/// The lock file that allows only one vg-keeper on this host. The lock is released when the process ends.
#[derive(Debug)]
pub struct KeeperLock {
    _lock: Flock<File>,
}

impl KeeperLock {
    /// Takes the lock for this process. `None`: another vg-keeper is running.
    ///
    /// # Errors
    /// The file cannot be made.
    pub fn take() -> io::Result<Option<Self>> {
        let path = path();
        let open = || {
            fs::create_dir_all(path.parent().unwrap_or(&path))?;
            nines_sys::file::open_lock(&path)
        };
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let file = open().map_err(named)?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => Ok(Some(Self { _lock: lock })),
            Err((_, Errno::EWOULDBLOCK)) => Ok(None),
            Err((_, errno)) => Err(errno.into()),
        }
    }

    #[must_use]
    pub fn is_running() -> bool {
        let Ok(file) = File::open(path()) else { return false };
        matches!(Flock::lock(file, FlockArg::LockSharedNonblock), Err((_, Errno::EWOULDBLOCK)))
    }
}

/// The file that the running vg-keeper has locked. `$VG_KEEPER_LOCK` replaces it, for tests.
fn path() -> PathBuf {
    std::env::var_os("VG_KEEPER_LOCK").map_or_else(|| "/run/vg-keeper.lock".into(), PathBuf::from)
}

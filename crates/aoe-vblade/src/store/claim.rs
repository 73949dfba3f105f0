//! Locks an export's disk against other targets on this host: one writing target may have it, or any number of
//! read-only targets. Two writing targets would not keep the order of each other's requests.

use std::fs::{self, File};
use std::ops::Deref;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use anyhow::Context;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, Flock, FlockArg, fcntl};
use nix::libc;

/// An open file that is either locked already (`Held`) or still has to be locked (`Wanted`).
#[derive(Debug)]
pub(super) enum Claim {
    Wanted(File),
    Held(Flock<File>),
}

impl Claim {
    /// Locks the file for one writer or any number of readers. Returns false while another process holds the lock. A
    /// lock is used instead of O_EXCL, so that device-mapper on this host can use the device at the same time.
    pub fn take(&mut self, shared: bool) -> anyhow::Result<bool> {
        let Self::Wanted(file) = self else { return Ok(true) };
        let how = if shared { FlockArg::LockSharedNonblock } else { FlockArg::LockExclusiveNonblock };
        // Lock a duplicate of the descriptor, which shares its locks. Opening the file again for each attempt would
        // make udev examine the device each time.
        let held = match Flock::lock(file.try_clone()?, how) {
            Ok(held) => held,
            Err((_, Errno::EWOULDBLOCK)) => return Ok(false),
            Err((_, errno)) => return Err(errno).context("flock"),
        };
        if file.metadata()?.file_type().is_block_device() {
            if !lock_record(file, shared)? {
                return Ok(false);
            }
            // Downgrade to a shared flock, because udev ignores a disk with an exclusive flock. From here on, the
            // fcntl(2) lock keeps readers and writers apart.
            held.relock(FlockArg::LockShared).context("flock")?;
        }
        *self = Self::Held(held);
        Ok(true)
    }
}

/// Takes an fcntl(2) lock on one byte. Returns false if another process holds a conflicting lock.
fn lock_record(file: &File, shared: bool) -> anyhow::Result<bool> {
    let l_type = i16::try_from(if shared { libc::F_RDLCK } else { libc::F_WRLCK })?;
    // The offset avoids the bytes below 300, which qemu locks on its disks.
    let byte = libc::flock { l_type, l_whence: 0, l_start: 0xa0e, l_len: 1, l_pid: 0 };
    match fcntl(file, FcntlArg::F_OFD_SETLK(&byte)) {
        Ok(_) => Ok(true),
        Err(Errno::EAGAIN | Errno::EACCES) => Ok(false),
        Err(errno) => Err(errno).context("fcntl"),
    }
}

impl Deref for Claim {
    type Target = File;

    fn deref(&self) -> &File {
        match self {
            Self::Wanted(file) => file,
            Self::Held(file) => file,
        }
    }
}

/// Whether the kernel's NVMe target exports the device with this number. Such an export goes on when nvme-disks is
/// killed, and then no lock shows it.
pub(super) fn is_exported_by_nvmet(number: u64) -> bool {
    let subsystems = fs::read_dir("/sys/kernel/config/nvmet/subsystems").into_iter().flatten().flatten();
    let mut paths = subsystems.filter_map(|it| fs::read_to_string(it.path().join("namespaces/1/device_path")).ok());
    paths.any(|path| fs::metadata(path.trim_end()).is_ok_and(|device| device.rdev() == number))
}

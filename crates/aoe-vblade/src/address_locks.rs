//! Makes sure that only one target of this host serves an address on an interface. Two processes on the same interface
//! do not receive each other's frames, so they cannot ask each other. Instead, each interface has a file, in which a
//! target locks one byte for every address that it serves.

use std::fs::{self, File, OpenOptions};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use nines_proto::aoe::Address;
use nines_proto::aoe::control::FOLDER;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

/// The lock file of one interface, in which this process locks the AoE addresses that it serves.
#[derive(Debug)]
pub struct AddressLocks {
    /// `None` if the process may not write to the folder. Then it locks nothing.
    file: Option<File>,
    /// The number of the network namespace. Interfaces of two namespaces can have the same name. Then they use the same
    /// file, but lock different bytes of it.
    namespace: u64,
}

impl AddressLocks {
    /// Opens the file of an interface of this network namespace.
    #[must_use]
    pub fn open(interface: &str) -> Self {
        // Ignore the error: if the folder cannot be created, the open below fails, and then nothing is locked.
        let _ = fs::create_dir(FOLDER);
        let path = Path::new(FOLDER).join(format!("{interface}.lock"));
        let mut options = OpenOptions::new();
        // Only the owner may read the file, because everybody who can read it can also lock it.
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(path);
        let namespace = fs::metadata("/proc/thread-self/ns/net").map_or(0, |it| it.ino());
        Self { file: file.ok(), namespace }
    }

    /// Locks an address. If another process holds the lock, returns that process's name for a message. `None`: the
    /// address may be used, because it is locked now or because locking is not possible here.
    #[must_use]
    pub fn lock(&self, address: Address) -> Option<String> {
        let file = self.file.as_ref()?;
        let locked = fcntl(file.as_fd(), FcntlArg::F_SETLK(&self.byte(address, libc::F_WRLCK)));
        if !matches!(locked, Err(Errno::EACCES | Errno::EAGAIN)) {
            return None;
        }
        let mut holder = self.byte(address, libc::F_WRLCK);
        let _ = fcntl(file.as_fd(), FcntlArg::F_GETLK(&mut holder));
        // For a lock holder in another PID namespace, the kernel reports no process id.
        Some(if holder.l_pid > 0 { format!("process {}", holder.l_pid) } else { "another process".into() })
    }

    /// Releases an address.
    pub fn release(&self, address: Address) {
        if let Some(file) = &self.file {
            let _ = fcntl(file.as_fd(), FcntlArg::F_SETLK(&self.byte(address, libc::F_UNLCK)));
        }
    }

    /// The byte that is locked for an address. Its offset consists of the namespace, the shelf and the slot. The file
    /// stays empty, because fcntl(2) can lock bytes past the end of a file.
    fn byte(&self, address: Address, kind: libc::c_int) -> libc::flock {
        let place = self.namespace << 24 | u64::from(address.shelf.0) << 8 | u64::from(address.slot.0);
        libc::flock {
            l_type: i16::try_from(kind).unwrap_or_default(),
            l_whence: 0,
            l_start: (place & i64::MAX.cast_unsigned()).cast_signed(),
            l_len: 1,
            l_pid: 0,
        }
    }
}

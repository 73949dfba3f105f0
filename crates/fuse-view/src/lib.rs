//! Shows a program's data as files, for tools that read only files: restic, GRUB, debugfs and xfs_db.
//!
//! The program describes its files as a [`View`], mounts the FUSE [`device`] where and how it needs to, and calls
//! [`serve`]. Names and sizes must not change while the view is mounted.
#![forbid(unsafe_code)]

mod requests;

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
use fuser::{Errno, ReplyData, Session, SessionACL};

/// The kernel's device for FUSE.
pub const DEVICE: &str = "/dev/fuse";
/// The inode of the mount point, which may be a folder or a file.
pub const ROOT: u64 = 1;

/// The files of a mount, by their inode numbers.
pub trait View: Send + Sync + 'static {
    /// Whether the kernel may read ahead, and keep the files' bytes in its page cache.
    const IS_CACHED: bool;

    /// `None`: there is no such inode.
    fn attributes(&self, inode: u64) -> Option<Attributes>;

    /// The inode that has this name in a folder.
    fn find(&self, _folder: u64, _name: &str) -> Option<u64> {
        None
    }

    /// The inode and the name at `index` of a folder's list. `None` ends the list.
    fn entry(&self, _folder: u64, _index: usize) -> Option<(u64, String)> {
        None
    }

    /// The view may answer later, and from another thread.
    fn read(&self, inode: u64, read: Read);

    /// # Errors
    /// Not all bytes were written. The writer gets `EIO`.
    fn write(&self, _inode: u64, _offset: u64, _bytes: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

/// What stat(2) shows of an inode. Its owner is root.
#[derive(Debug, Clone, Copy)]
pub struct Attributes {
    pub is_folder: bool,
    pub size: u64,
    pub permissions: u16,
    pub modified: SystemTime,
}

impl Attributes {
    pub const FOLDER: Self = Self { is_folder: true, size: 0, permissions: 0o700, modified: UNIX_EPOCH };

    #[must_use]
    pub fn file(size: u64, permissions: u16) -> Self {
        Self { is_folder: false, size, permissions, modified: UNIX_EPOCH }
    }
}

/// A read that waits for its bytes. The reader gets `EIO` if this is dropped.
#[derive(Debug)]
pub struct Read {
    pub offset: u64,
    pub length: u32,
    reply: ReplyData,
}

impl Read {
    /// Fewer bytes than `length` mean that the file ends there.
    pub fn answer(self, bytes: &[u8]) {
        self.reply.data(bytes);
    }

    pub fn fail(self) {
        self.reply.error(Errno::EIO);
    }
}

/// Opens a connection for one mount.
///
/// # Errors
/// The kernel has no FUSE.
pub fn device() -> anyhow::Result<File> {
    File::options().read(true).write(true).open(DEVICE).context("cannot open /dev/fuse (modprobe fuse)")
}

/// Answers the requests of a mounted connection in a thread, which ends with the mount. The mount's options decide
/// which users may read.
///
/// # Errors
/// The connection is not mounted.
pub fn serve(view: impl View, connection: OwnedFd) -> io::Result<()> {
    let session = Session::from_fd(requests::Server { view }, connection, SessionACL::All, fuser::Config::default())?;
    std::thread::spawn(move || session.run());
    Ok(())
}

//! Shows each [`Device`] as a plain file in a FUSE mount, because tools such as debugfs can only open files. The name
//! of each file is its inode number.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use fuse_view::{Attributes, ROOT, Read};
use md_format::Medium;

use crate::device::Device;

const FIRST_INODE: u64 = ROOT + 1;

pub struct View {
    folder: PathBuf,
    files: Files,
}

/// The devices, in the order of their inode numbers. The FUSE thread shares the list.
#[derive(Clone, Default)]
struct Files(Arc<Mutex<Vec<Arc<Device>>>>);

impl View {
    /// Serves the mount until the process ends.
    pub fn serve(fuse: OwnedFd, folder: &Path) -> anyhow::Result<Self> {
        let files = Files::default();
        fuse_view::serve(files.clone(), fuse)?;
        Ok(Self { folder: folder.to_owned(), files })
    }

    /// Returns the path of a new file that has the device's bytes.
    pub fn show(&self, device: &Arc<Device>) -> PathBuf {
        let mut devices = self.files.0.lock().unwrap_or_else(PoisonError::into_inner);
        let inode = FIRST_INODE + devices.len() as u64;
        devices.push(Arc::clone(device));
        self.folder.join(inode.to_string())
    }
}

impl Files {
    fn device(&self, inode: u64) -> Option<Arc<Device>> {
        let index = usize::try_from(inode.checked_sub(FIRST_INODE)?).ok()?;
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(index).cloned()
    }
}

impl fuse_view::View for Files {
    /// With a cache the kernel would read ahead, and a damaged block that no tool needs would fail the command.
    const IS_CACHED: bool = false;

    fn attributes(&self, inode: u64) -> Option<Attributes> {
        if inode == ROOT {
            return Some(Attributes::FOLDER);
        }
        Some(Attributes::file(self.device(inode)?.size(), 0o700))
    }

    fn find(&self, _: u64, name: &str) -> Option<u64> {
        name.parse().ok().filter(|inode| *inode >= FIRST_INODE)
    }

    fn read(&self, inode: u64, read: Read) {
        let Some(device) = self.device(inode) else { return read.fail() };
        match device.read(read.offset, read.length.into()) {
            Ok(bytes) => read.answer(&bytes),
            Err(_) => read.fail(),
        }
    }

    fn write(&self, inode: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let device = self.device(inode).ok_or(io::ErrorKind::NotFound)?;
        device.write_all(offset, bytes)
    }
}

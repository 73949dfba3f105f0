//! Shows devices as plain files in a FUSE mount. The name of each file is its inode number.

use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner, OpenFlags,
    ReplyAttr, ReplyData, ReplyEntry, ReplyOpen, ReplyWrite, Request, Session, SessionACL, WriteFlags,
};
use md_format::Medium;

use crate::device::Device;

/// Number 1 is the folder.
const FIRST_INODE: u64 = 2;
/// Names and sizes never change.
const VALIDITY: Duration = Duration::from_secs(3600);

pub struct View {
    folder: PathBuf,
    files: Files,
}

#[derive(Clone, Default)]
struct Files(Arc<Mutex<Vec<Arc<Device>>>>);

impl View {
    /// Serves the mount until the process ends.
    pub fn serve(fuse: OwnedFd, folder: &Path) -> anyhow::Result<Self> {
        let files = Files::default();
        let session = Session::from_fd(files.clone(), fuse, SessionACL::All, fuser::Config::default())?;
        std::thread::spawn(move || session.run());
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
    fn device(&self, inode: INodeNo) -> Option<Arc<Device>> {
        let index = usize::try_from(inode.0.checked_sub(FIRST_INODE)?).ok()?;
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(index).cloned()
    }

    fn attributes(&self, ino: INodeNo) -> Option<FileAttr> {
        let (kind, size) = if ino == INodeNo::ROOT {
            (FileType::Directory, 0)
        } else {
            (FileType::RegularFile, self.device(ino)?.size())
        };
        Some(FileAttr {
            ino,
            size,
            blocks: size / 512,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind,
            perm: 0o700,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: 4096,
        })
    }
}

impl Filesystem for Files {
    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let inode = name.to_str().and_then(|name| name.parse().ok()).filter(|inode| *inode >= FIRST_INODE);
        match inode.and_then(|inode| self.attributes(INodeNo(inode))) {
            Some(attributes) => reply.entry(&VALIDITY, &attributes, Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.attributes(inode) {
            Some(attributes) => reply.attr(&VALIDITY, &attributes),
            None => reply.error(Errno::ENOENT),
        }
    }

    /// Without a cache nothing is read ahead, so a read that fails is one that a tool has needed.
    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.device(inode).map(|device| device.read(offset, length.into())) {
            Some(Ok(bytes)) => reply.data(&bytes),
            _ => reply.error(Errno::EIO),
        }
    }

    fn write(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match (self.device(inode).map(|device| device.write_all(offset, bytes)), u32::try_from(bytes.len())) {
            (Some(Ok(())), Ok(length)) => reply.written(length),
            _ => reply.error(Errno::EIO),
        }
    }
}

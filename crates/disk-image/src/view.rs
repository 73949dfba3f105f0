//! Shows the disk in an image as a plain file, to this process and its children alone.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context;
use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, INodeNo, LockOwner, OpenFlags, ReplyAttr, ReplyData, Request,
    Session, SessionACL,
};
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};

use crate::nbd::Reader;

/// The file that the view covers. Every user can reach it, and it is not needed any more.
pub const PATH: &str = "/dev/fuse";

struct View(Reader);

/// The view ends with the process, which must have no other thread yet.
pub fn mount(reader: Reader) -> anyhow::Result<()> {
    let device = File::options().read(true).write(true).open(PATH).context("cannot open /dev/fuse (modprobe fuse)")?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    nix::mount::mount(None::<&str>, "/dev", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    let options = format!("fd={},rootmode=100000,user_id=0,group_id=0,allow_other", device.as_raw_fd());
    nix::mount::mount(Some("image"), PATH, Some("fuse"), MsFlags::MS_RDONLY, Some(options.as_str()))?;
    let session = Session::from_fd(View(reader), device.into(), SessionACL::All, fuser::Config::default())?;
    std::thread::spawn(move || session.run());
    Ok(())
}

impl Filesystem for View {
    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let [atime, mtime, ctime, crtime] = [UNIX_EPOCH; 4];
        let (blocks, uid, gid, rdev, flags, blksize) = Default::default();
        let (size, kind, perm, nlink) = (self.0.size, FileType::RegularFile, 0o444, 1);
        let attributes = FileAttr {
            ino,
            size,
            blocks,
            atime,
            mtime,
            ctime,
            crtime,
            kind,
            perm,
            nlink,
            uid,
            gid,
            rdev,
            flags,
            blksize,
        };
        reply.attr(&Duration::from_secs(3600), &attributes);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.0.read(offset, length) {
            Ok(bytes) => reply.data(&bytes),
            Err(_) => reply.error(Errno::EIO),
        }
    }
}

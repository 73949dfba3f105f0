//! The adapter between the crate `fuser` and a [`View`]: it answers each FUSE request of the kernel from the view.

use std::ffi::OsStr;
use std::time::Duration;

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner, OpenFlags,
    ReplyAttr, ReplyData, ReplyDirectory, ReplyEntry, ReplyOpen, ReplyWrite, Request, WriteFlags,
};

use crate::{Read, View};

/// How long the kernel may keep a name or a size. Neither ever changes.
const CACHE_LIFETIME: Duration = Duration::from_secs(86_400);

pub struct Server<V> {
    pub view: V,
}

impl<V: View> Server<V> {
    fn attributes(&self, inode: u64) -> Option<FileAttr> {
        let attributes = self.view.attributes(inode)?;
        Some(FileAttr {
            ino: INodeNo(inode),
            size: attributes.size,
            blocks: attributes.size.div_ceil(512),
            atime: attributes.modified,
            mtime: attributes.modified,
            ctime: attributes.modified,
            crtime: attributes.modified,
            kind: if attributes.is_folder { FileType::Directory } else { FileType::RegularFile },
            perm: attributes.permissions,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: 4096,
        })
    }

    fn entry(&self, folder: u64, index: u64) -> Option<(FileAttr, String)> {
        let (inode, name) = self.view.entry(folder, usize::try_from(index).ok()?)?;
        Some((self.attributes(inode)?, name))
    }
}

impl<V: View> Filesystem for Server<V> {
    fn lookup(&self, _: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let inode = name.to_str().and_then(|name| self.view.find(folder.0, name));
        match inode.and_then(|inode| self.attributes(inode)) {
            Some(attributes) => reply.entry(&CACHE_LIFETIME, &attributes, Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.attributes(inode.0) {
            Some(attributes) => reply.attr(&CACHE_LIFETIME, &attributes),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn readdir(&self, _: &Request, folder: INodeNo, _: FileHandle, first: u64, mut reply: ReplyDirectory) {
        for index in first.. {
            let Some((attributes, name)) = self.entry(folder.0, index) else { break };
            let is_full = reply.add(attributes.ino, index + 1, attributes.kind, name);
            if is_full {
                break;
            }
        }
        reply.ok();
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let flags = if V::IS_CACHED { FopenFlags::empty() } else { FopenFlags::FOPEN_DIRECT_IO };
        reply.opened(FileHandle(0), flags);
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
        self.view.read(inode.0, Read { offset, length, reply });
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
        let written = self.view.write(inode.0, offset, bytes);
        match (written, u32::try_from(bytes.len())) {
            (Ok(()), Ok(length)) => reply.written(length),
            _ => reply.error(Errno::EIO),
        }
    }
}

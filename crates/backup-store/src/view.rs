//! A read-only file system with the files of [`crate::pieces`]. Its thread answers for names and folders, and passes
//! each read of a piece on to the caller.
//!
//! restic saves a snapshot even if it could not read some files. So a read that fails is not answered while restic lives.

use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner, OpenFlags,
    ReplyAttr, ReplyData, ReplyDirectory, ReplyEntry, ReplyOpen, Request, Session, SessionACL,
};
use nix::mount::{MntFlags, MsFlags, umount2};

use crate::pieces::{INDEX, Index, PER_FOLDER, file_name, folder_name, volume_name};
use crate::{length_at, offset_of};

/// How long the kernel may keep an answer. Nothing ever changes.
const VALID: Duration = Duration::from_secs(86_400);

/// restic waits for a part of this piece. It gets an error when the value is dropped.
#[derive(Debug)]
pub struct Wanted {
    pub volume: usize,
    pub number: usize,
    part: (u64, u32),
    reply: ReplyData,
}

impl Wanted {
    pub fn answer(self, piece: &[u8]) {
        self.reply.data(&cut([piece], self.part));
    }
}

/// # Errors
/// The kernel has no FUSE.
pub fn device() -> anyhow::Result<File> {
    File::options().read(true).write(true).open("/dev/fuse").context("cannot open /dev/fuse (modprobe fuse)")
}

/// Mounts the files at `folder`. `serial` must differ from that of the backup which restic compares them with.
///
/// # Errors
/// As mount(2).
pub fn mount(device: File, folder: &Path, index: Arc<Index>, serial: u32) -> anyhow::Result<Receiver<Wanted>> {
    unmount(folder);
    std::fs::create_dir_all(folder)?;
    let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let (reads, wanted) = mpsc::channel();
    let view = View { head: index.head()?, index, changed: UNIX_EPOCH + Duration::from_secs(serial.into()), reads };
    nix::mount::mount(Some("domu-backup"), folder, Some("fuse"), flags, Some(options.as_str()))?;
    // The kernel lets only root in. The thread ends with the mount.
    let session = Session::from_fd(view, device.into(), SessionACL::All, fuser::Config::default())?;
    std::thread::spawn(move || session.run());
    Ok(wanted)
}

/// Does nothing if there is no such mount. Requests that wait get errors.
pub fn unmount(folder: &Path) {
    let _ = umount2(folder, MntFlags::MNT_DETACH | MntFlags::MNT_FORCE);
    let _ = std::fs::remove_dir(folder);
}

/// The bytes at an offset of the joined `parts`.
fn cut<'a>(parts: impl IntoIterator<Item = &'a [u8]>, (offset, length): (u64, u32)) -> Vec<u8> {
    let (mut skip, mut bytes) = (usize::try_from(offset).unwrap_or(usize::MAX), Vec::new());
    for part in parts {
        let rest = part.get(skip..).unwrap_or_default();
        bytes.extend_from_slice(&rest[..rest.len().min(length as usize - bytes.len())]);
        skip = skip.saturating_sub(part.len());
    }
    bytes
}

/// A file or folder, with the index of its volume and its own number. Its inode number encodes all that.
#[derive(Debug, Clone, Copy)]
enum Node {
    Root,
    Index,
    Volume(usize),
    Folder(usize, usize),
    Piece(usize, usize),
}

impl Node {
    fn inode(self) -> INodeNo {
        let (kind, volume, number) = match self {
            Self::Root => (1, 0, 0),
            Self::Index => (2, 0, 0),
            Self::Volume(volume) => (3, volume, 0),
            Self::Folder(volume, number) => (4, volume, number),
            Self::Piece(volume, number) => (5, volume, number),
        };
        INodeNo((number as u64) << 16 | (volume as u64) << 4 | kind)
    }

    fn of(INodeNo(inode): INodeNo) -> Self {
        let (volume, number) = ((inode >> 4 & 0xfff) as usize, (inode >> 16 & 0xffff_ffff) as usize);
        match inode & 15 {
            1 => Self::Root,
            2 => Self::Index,
            3 => Self::Volume(volume),
            4 => Self::Folder(volume, number),
            _ => Self::Piece(volume, number),
        }
    }

    fn kind(self) -> FileType {
        if matches!(self, Self::Index | Self::Piece(..)) { FileType::RegularFile } else { FileType::Directory }
    }
}

struct View {
    index: Arc<Index>,
    head: Vec<u8>,
    /// The time of the file `contents`, whose name and size do not show that it is new.
    changed: SystemTime,
    reads: Sender<Wanted>,
}

impl View {
    fn child(&self, parent: Node, place: usize) -> Option<(Node, String)> {
        let hashes = &self.index.hashes;
        match parent {
            Node::Root if place == hashes.len() => Some((Node::Index, INDEX.into())),
            Node::Root if place < hashes.len() => Some((Node::Volume(place), volume_name(place))),
            Node::Volume(volume) if place < hashes[volume].len().div_ceil(PER_FOLDER) => {
                Some((Node::Folder(volume, place), folder_name(place)))
            }
            Node::Folder(volume, folder) if place < PER_FOLDER => {
                let number = folder * PER_FOLDER + place;
                Some((Node::Piece(volume, number), file_name(number, hashes[volume].get(number)?)))
            }
            _ => None,
        }
    }

    fn find(&self, parent: Node, name: &str) -> Option<Node> {
        let number = name.trim_start_matches(char::is_alphabetic).split('.').next()?.parse::<usize>().ok();
        let place = match parent {
            Node::Root => number.unwrap_or(self.index.hashes.len()),
            Node::Folder(..) => number? % PER_FOLDER,
            _ => number?,
        };
        self.child(parent, place).filter(|(_, own)| own == name).map(|(node, _)| node)
    }

    fn index_file(&self) -> impl Iterator<Item = &[u8]> {
        [&self.head[..]].into_iter().chain(self.index.hashes.iter().map(|hashes| hashes.as_flattened()))
    }

    fn attributes(&self, node: Node) -> FileAttr {
        let (size, time, perm) = match node {
            Node::Index => (self.index_file().map(<[u8]>::len).sum(), self.changed, 0o600),
            Node::Piece(volume, number) => {
                (length_at(self.index.contents.volumes[volume].bytes, offset_of(number)), UNIX_EPOCH, 0o600)
            }
            _ => (0, UNIX_EPOCH, 0o700),
        };
        FileAttr {
            ino: node.inode(),
            size: size as u64,
            blocks: size.div_ceil(512) as u64,
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind: node.kind(),
            perm,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: 4096,
        }
    }
}

impl Filesystem for View {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match name.to_str().and_then(|name| self.find(Node::of(parent), name)) {
            Some(node) => reply.entry(&VALID, &self.attributes(node), Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&VALID, &self.attributes(Node::of(inode)));
    }

    fn readdir(&self, _: &Request, inode: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        for place in offset.. {
            let child = usize::try_from(place).ok().and_then(|place| self.child(Node::of(inode), place));
            if child.is_none_or(|(node, name)| reply.add(node.inode(), place + 1, node.kind(), name)) {
                break;
            }
        }
        reply.ok();
    }

    /// A guest's data must not push the host's own out of the page cache.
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
        match Node::of(inode) {
            node if offset >= self.attributes(node).size => reply.data(&[]),
            Node::Piece(volume, number) => {
                drop(self.reads.send(Wanted { volume, number, part: (offset, length), reply }));
            }
            _ => reply.data(&cut(self.index_file(), (offset, length))),
        }
    }
}

//! Shows a backup's volumes to restic as the files of [`crate::pieces`], in a read-only FUSE file system. So restic can
//! back them up without a copy on disk. The file system's thread answers for names and folders, and passes each read of
//! a piece on to the caller.
//!
//! restic saves a snapshot even if it could not read some files. So a read that fails is not answered while restic lives.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use fuse_view::device;
use fuse_view::{Attributes, Read};
use nix::mount::{MntFlags, MsFlags, umount2};

use crate::pieces::{INDEX, Index, PER_FOLDER, file_name, folder_name, volume_name};
use crate::{length_at, offset_of};

/// A read of restic that waits for its data. restic gets an error when the value is dropped.
#[derive(Debug)]
pub struct Wanted {
    /// The volume's index in the backup.
    pub volume: usize,
    /// The number of the piece.
    pub number: usize,
    read: Read,
}

impl Wanted {
    pub fn answer(self, piece: &[u8]) {
        answer_from([piece], self.read);
    }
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
    // The kernel lets only root in.
    fuse_view::serve(view, device.into())?;
    Ok(wanted)
}

/// Does nothing if there is no such mount. Requests that wait get errors.
pub fn unmount(folder: &Path) {
    let _ = umount2(folder, MntFlags::MNT_DETACH | MntFlags::MNT_FORCE);
    let _ = std::fs::remove_dir(folder);
}

/// Answers a read of the file that consists of `parts`.
fn answer_from<'a>(parts: impl IntoIterator<Item = &'a [u8]>, read: Read) {
    let mut skip = usize::try_from(read.offset).unwrap_or(usize::MAX);
    let mut bytes = Vec::new();
    for part in parts {
        let rest = part.get(skip..).unwrap_or_default();
        let missing = read.length as usize - bytes.len();
        bytes.extend_from_slice(&rest[..rest.len().min(missing)]);
        skip = skip.saturating_sub(part.len());
    }
    read.answer(&bytes);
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
    fn inode(self) -> u64 {
        let (kind, volume, number) = match self {
            Self::Root => (1, 0, 0),
            Self::Index => (2, 0, 0),
            Self::Volume(volume) => (3, volume, 0),
            Self::Folder(volume, number) => (4, volume, number),
            Self::Piece(volume, number) => (5, volume, number),
        };
        (number as u64) << 16 | (volume as u64) << 4 | kind
    }

    fn of(inode: u64) -> Self {
        let volume = (inode >> 4 & 0xfff) as usize;
        let number = (inode >> 16 & 0xffff_ffff) as usize;
        match inode & 15 {
            1 => Self::Root,
            2 => Self::Index,
            3 => Self::Volume(volume),
            4 => Self::Folder(volume, number),
            _ => Self::Piece(volume, number),
        }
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
    /// The entry at the index `place` of a folder, with its name.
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
                let hash = hashes[volume].get(number)?;
                Some((Node::Piece(volume, number), file_name(number, hash)))
            }
            _ => None,
        }
    }

    fn child_named(&self, parent: Node, name: &str) -> Option<Node> {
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

    fn attributes_of(&self, node: Node) -> Attributes {
        match node {
            Node::Index => {
                let size: usize = self.index_file().map(<[u8]>::len).sum();
                Attributes { modified: self.changed, ..Attributes::file(size as u64, 0o600) }
            }
            Node::Piece(volume, number) => {
                let size = length_at(self.index.contents.volumes[volume].bytes, offset_of(number));
                Attributes::file(size as u64, 0o600)
            }
            Node::Root | Node::Volume(_) | Node::Folder(..) => Attributes::FOLDER,
        }
    }
}

impl fuse_view::View for View {
    /// A guest's data must not push the host's own out of the page cache.
    const IS_CACHED: bool = false;

    fn attributes(&self, inode: u64) -> Option<Attributes> {
        Some(self.attributes_of(Node::of(inode)))
    }

    fn find(&self, folder: u64, name: &str) -> Option<u64> {
        self.child_named(Node::of(folder), name).map(Node::inode)
    }

    fn entry(&self, folder: u64, index: usize) -> Option<(u64, String)> {
        let (node, name) = self.child(Node::of(folder), index)?;
        Some((node.inode(), name))
    }

    fn read(&self, inode: u64, read: Read) {
        match Node::of(inode) {
            node if read.offset >= self.attributes_of(node).size => read.answer(&[]),
            Node::Piece(volume, number) => drop(self.reads.send(Wanted { volume, number, read })),
            _ => answer_from(self.index_file(), read),
        }
    }
}

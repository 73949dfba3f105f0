//! Refuses a backup to a file if it would fill the file system. A common cause is a backup share that is not mounted,
//! so that the file would fill the host's own disk.

use std::fs::File;

use anyhow::ensure;
use backup_store::contents::Contents;
use backup_store::{PIECE, stream};
use nix::sys::statfs::{EXT4_SUPER_MAGIC, MSDOS_SUPER_MAGIC, TMPFS_MAGIC, XFS_SUPER_MAGIC, fstatfs};

/// A file system that may compress is filled only up to this many free bytes.
const RESERVE: u64 = 64 << 20;

/// What is known about the free space for one backup file, and what is still to be checked while it is written.
pub enum Room {
    /// The backup's size is not known yet, as when it comes from another host. These are its first bytes, which are
    /// collected until they have the table of contents.
    Unknown(Vec<u8>),
    /// This many bytes are still to come. They are checked again and again, because another backup may take their room.
    Needed(u64),
    /// The file may fit only if the file system compresses it. Only [`RESERVE`] is checked.
    Tight,
    /// Nothing is checked.
    Enough,
}

impl Room {
    /// Looks at the room for a backup in its empty `file`.
    pub fn of(file: &File, contents: &Contents) -> anyhow::Result<Self> {
        let bytes: u64 = contents.volumes.iter().map(|saved| saved.bytes).sum();
        let mut room = match space(file) {
            Some(space) if !space.may_compress => Self::Needed(bytes),
            Some(space) if space.free <= bytes => Self::Tight,
            _ => Self::Enough,
        };
        room.check(file, &[])?;
        Ok(room)
    }

    /// Call this before the next `bytes` are written.
    pub fn check(&mut self, file: &File, bytes: &[u8]) -> anyhow::Result<()> {
        let free = || space(file).map_or(u64::MAX, |space| space.free);
        match self {
            Self::Unknown(head) => {
                head.extend(bytes);
                match Contents::read(&mut &head[..], stream::VERSION) {
                    Ok((contents, _)) => *self = Self::of(file, &contents)?,
                    Err(_) if head.len() > PIECE => *self = Self::Tight,
                    Err(_) => {}
                }
            }
            Self::Needed(left) => {
                ensure!(
                    free() > *left,
                    "the backup needs {} MiB, and only {} are free: is the backup disk mounted?",
                    *left >> 20,
                    free() >> 20
                );
                *left = left.saturating_sub(bytes.len() as u64);
            }
            Self::Tight => {
                ensure!(free() >= RESERVE, "less than {} MiB are free: is the backup disk mounted?", RESERVE >> 20);
            }
            Self::Enough => {}
        }
        Ok(())
    }
}

struct Space {
    /// In bytes.
    free: u64,
    may_compress: bool,
}

/// `None`: the file system does not tell its size.
fn space(file: &File) -> Option<Space> {
    let system = fstatfs(file).ok().filter(|system| system.blocks() > 0)?;
    let is_plain =
        [EXT4_SUPER_MAGIC, MSDOS_SUPER_MAGIC, TMPFS_MAGIC, XFS_SUPER_MAGIC].contains(&system.filesystem_type());
    let free = system.blocks_free().saturating_mul(system.block_size().try_into().ok()?);
    Some(Space { free, may_compress: !is_plain })
}
